//! Jobs on a cluster of one node, whose clock jumps or which stops.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use test_support::poll;
use tokio::sync::{Semaphore, mpsc, oneshot};

use ipfs_kit_base::{Role, dag::read::DirEntry};
use ipfs_kit_cluster::{
    BoxFuture, TaskId, TaskState, Via,
    state::{Command, Request, TaskCommand},
};
use ipfs_kit_config::Config;
use ipfs_kit_ipfs::content::AddOptions;
use ipfs_kit_worker::{TaskContext, TaskHandler, TaskResult, WorkError};

use super::*;

const HOUR_MS: u64 = 3_600_000;
const LIMIT: Duration = Duration::from_secs(60);

/// Reports each attempt, and completes it when the test says so.
struct Gated(mpsc::Sender<(TaskId, oneshot::Sender<()>)>);

impl TaskHandler for Gated {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        let (open, gate) = oneshot::channel();
        self.0.try_send((context.task, open)).unwrap();
        Box::pin(async move {
            gate.await.map_err(|_| WorkError::Stopped)?;
            context.output(b"done".to_vec()).await
        })
    }
}

type Attempts = mpsc::Receiver<(TaskId, oneshot::Sender<()>)>;

/// A cluster of one node, a job of one [`Gated`] task, and its attempts.
async fn gated_job(folder: &tempfile::TempDir) -> (Node, Job, Attempts) {
    let (handler, attempts) = mpsc::channel(64);
    let builder = Node::builder()
        .repo(folder.path())
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let node = builder
        .task_handler("gated", Gated(handler))
        .start()
        .await
        .unwrap();
    node.online().unwrap().cluster.init().await.unwrap();
    let list = node
        .content()
        .add_bytes("one line\n", AddOptions::default())
        .await
        .unwrap()
        .cid;
    (node, Job::new("gated", list), attempts)
}

/// Runs a job of one task. While each of its tasks runs, the clock jumps to the next of
/// `hours_ahead`; a further task completes. Returns the output and the tasks that ran.
async fn run_with_jumps(hours_ahead: &[u64]) -> (JobOutput, Vec<TaskId>) {
    let folder = tempfile::tempdir().unwrap();
    let progress = watch::Sender::default();
    let (node, job, mut attempts) = gated_job(&folder).await;
    let cluster = &node.online().unwrap().cluster;

    let mut ran = Vec::new();
    let mut gates = Vec::new();
    let steer = async {
        while let Some((task, open)) = attempts.recv().await {
            match hours_ahead.get(ran.len()) {
                Some(hours) => {
                    cluster.set_time_skipped(hours * HOUR_MS);
                    gates.push(open);
                }
                None => open.send(()).unwrap(),
            }
            ran.push(task);
        }
    };

    let output = tokio::select! {
        output = tokio::time::timeout(Duration::from_secs(120), node.run_job(&job, &progress)) => output,
        () = steer => unreachable!("the node keeps its handler"),
    };
    node.stop().await;
    (output.expect("the job ends").unwrap(), ran)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_task_is_submitted_again() {
    let (output, ran) = run_with_jumps(&[2]).await;
    assert!(output.failed.is_empty(), "{output:?}");
    assert!(
        matches!(ran[..], [first, second] if first != second),
        "{ran:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_expires_twice_has_failed() {
    let (output, ran) = run_with_jumps(&[2, 27]).await;
    let failed: Vec<_> = output
        .failed
        .iter()
        .map(|task| (task.id.clone(), &task.error[..]))
        .collect();
    assert_eq!(ran.len(), 2);
    let [(id, error)] = &failed[..] else {
        panic!("{failed:?}")
    };
    assert_eq!(*id, Some(ran[1].to_string()));
    assert!(error.starts_with("task timed out after "), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_cancels_the_tasks_of_its_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let (handler, mut attempts) = mpsc::channel(4);
    let builder = || {
        Node::builder()
            .repo(folder.path())
            .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()])
    };
    let node = builder()
        .task_handler("gated", Gated(handler))
        .start()
        .await
        .unwrap();
    node.online().unwrap().cluster.init().await.unwrap();
    let list = node
        .content()
        .add_bytes("one line\n", AddOptions::default())
        .await
        .unwrap()
        .cid;
    let job = Job::new("gated", list);
    let (progress, _) = watch::channel(JobProgress::default());

    let (output, task) = tokio::join!(node.run_job(&job, &progress), async {
        let (task, _gate) = attempts.recv().await.unwrap();
        node.stop().await;
        task
    });
    assert_eq!(output.unwrap_err().kind(), Kind::Offline);
    drop(node);

    let node = builder().start().await.unwrap();
    assert_eq!(
        node.online()
            .unwrap()
            .cluster
            .task(task)
            .await
            .unwrap()
            .state,
        TaskState::Cancelled
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_result_of_one_entry_has_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Node::builder()
        .repo(folder.path())
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let node = builder.start().await.unwrap();

    let mut entries = Vec::new();
    // As the results of a stage before.
    for name in ["a", "b", "result-0"] {
        let file = node
            .content()
            .add_bytes(name, AddOptions::default())
            .await
            .unwrap()
            .cid;
        entries.push(
            node.job_service()
                .unwrap()
                .link(name, file)
                .await
                .unwrap()
                .0,
        );
    }
    let (over, _) = node
        .content()
        .put_directory(&entries, &node.config().import)
        .await
        .unwrap();

    let mut job = Job::new("word-count", over);
    job.parallel = Some(0);
    job.chunk = std::num::NonZeroUsize::new(2);
    let output = node
        .run_job(&job, &watch::channel(JobProgress::default()).0)
        .await
        .unwrap();

    let results = node
        .content()
        .directory_links(output.cid.parse().unwrap())
        .await
        .unwrap();
    assert_eq!(
        results
            .iter()
            .map(|entry| &entry.name[..])
            .collect::<Vec<_>>(),
        [&b"result-0"[..], b"result-0_"]
    );
    node.stop().await;
}

/// A leecher in the cluster of `master`.
async fn leecher_of(master: &Node, folder: &tempfile::TempDir) -> Node {
    let builder = Node::builder()
        .repo(folder.path())
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let leecher = builder.start().await.unwrap();
    let master = master.online().unwrap();
    let token = master
        .cluster
        .token_create(Role::Leecher, LIMIT)
        .await
        .unwrap();
    leecher
        .online()
        .unwrap()
        .cluster
        .join(master.net.peers().listen_addrs(), &token, Role::Leecher)
        .await
        .unwrap();
    leecher
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_job_waits_for_its_masters_and_says_so() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (progress, mut reported) = watch::channel(JobProgress::default());
    let (master, job, mut attempts) = gated_job(&folders[0]).await;
    let node = leecher_of(&master, &folders[1]).await;
    node.content()
        .fetch(&job.over.parse().unwrap())
        .await
        .unwrap();

    let peers = master.online().unwrap().net.peers();
    peers.block(node.peer_id());
    poll("the cut", async || {
        (!peers.is_connected(&node.peer_id())).then_some(())
    })
    .await;

    let steer = async {
        reported
            .wait_for(|now| {
                now.waiting
                    .as_ref()
                    .is_some_and(|why| why.contains("no leader"))
            })
            .await
            .unwrap();
        peers.unblock(node.peer_id());
        attempts.recv().await.unwrap().1.send(()).unwrap();
    };
    let run = async {
        assert!(
            node.run_job(&job, &progress)
                .await
                .unwrap()
                .failed
                .is_empty()
        )
    };
    tokio::time::timeout(2 * LIMIT, async { tokio::join!(run, steer) })
        .await
        .unwrap();

    assert!(attempts.is_empty());
    node.stop().await;
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_job_waits_for_its_quota_and_says_so() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (progress, mut reported) = watch::channel(JobProgress::default());
    let (master, job, mut attempts) = gated_job(&folders[0]).await;
    master
        .online()
        .unwrap()
        .cluster
        .set_setting("tasks.per_author", "1")
        .await
        .unwrap();
    let node = leecher_of(&master, &folders[1]).await;
    let cluster = &node.online().unwrap().cluster;

    let submit = async |kind, limit| {
        cluster
            .submit(kind, None, [].into(), Via::Direct, limit)
            .await
    };
    submit("gated", LIMIT).await.unwrap();
    let refusal = async || {
        submit("noop", Duration::from_secs(1))
            .await
            .err()
            .filter(|e| e.kind() == Kind::Busy)
    };
    poll("the quota is used up", refusal).await;

    let steer = async {
        reported
            .wait_for(|now| {
                now.waiting
                    .as_ref()
                    .is_some_and(|why| why.contains("per_author"))
            })
            .await
            .unwrap();
        for _ in 0..2 {
            attempts.recv().await.unwrap().1.send(()).unwrap();
        }
    };
    let run = async {
        assert!(
            node.run_job(&job, &progress)
                .await
                .unwrap()
                .failed
                .is_empty()
        )
    };
    tokio::time::timeout(LIMIT, async { tokio::join!(run, steer) })
        .await
        .unwrap();
    node.stop().await;
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_task_runs_again_whose_record_was_pruned_while_its_job_was_suspended() {
    let folder = tempfile::tempdir().unwrap();
    let progress = watch::Sender::default();
    let (node, job, mut attempts) = gated_job(&folder).await;
    let cluster = &node.online().unwrap().cluster;

    let mut running = Box::pin(node.run_job(&job, &progress));
    let (task, open) = tokio::select! {
        output = &mut running => panic!("{output:?}"),
        attempt = attempts.recv() => attempt.unwrap(),
    };
    open.send(()).unwrap();
    poll("it is completed", async || {
        cluster.task(task).await.unwrap().result
    })
    .await;

    let author = cluster.task(task).await.unwrap().spec.author;
    cluster.set_time_skipped(HOUR_MS / 10);
    poll("it is pruned", async || {
        // A leader proposes this by itself only when it has very many records.
        let prune = Request::once(Command::from(TaskCommand::Prune {
            authors: vec![author],
            keep: 0,
            failed: false,
        }));
        cluster.raft().unwrap().propose(vec![prune]).await.unwrap();
        cluster.task(task).await.err()
    })
    .await;

    let run = async { assert!(running.await.unwrap().failed.is_empty()) };
    let steer = async { attempts.recv().await.unwrap().1.send(()).unwrap() };
    tokio::time::timeout(LIMIT, async { tokio::join!(run, steer) })
        .await
        .unwrap();
    node.stop().await;
}

/// Completes so many attempts without reading their inputs; later ones never end.
struct Stalling(Arc<Semaphore>);

impl TaskHandler for Stalling {
    fn run(&self, _: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        let completions = self.0.clone();
        Box::pin(async move {
            completions.acquire().await.unwrap().forget();
            Ok(TaskResult::default())
        })
    }

    fn reads_whole_input(&self) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn inputs_are_fetched_while_their_tasks_wait_for_a_slot() {
    let folder = tempfile::tempdir().unwrap();
    let builder = |name: &str| {
        let mut config = Config::new(folder.path().join(name));
        config.parallel_tasks = Some(1);
        Node::builder()
            .config(config)
            .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()])
    };

    let holder = builder("holder").start().await.unwrap();
    let mut entries = Vec::new();
    for name in (0..40).map(|number| number.to_string()) {
        // The job would fetch other blocks itself, in search of links.
        let mut options = AddOptions::default();
        options.params.raw_leaves = true;
        let file = holder
            .content()
            .add_bytes(name.clone(), options)
            .await
            .unwrap()
            .cid;
        entries.push(
            holder
                .job_service()
                .unwrap()
                .link(&name, file)
                .await
                .unwrap()
                .0,
        );
    }
    let (over, _) = holder
        .content()
        .put_directory(&entries, &holder.config().import)
        .await
        .unwrap();

    let address = holder.online().unwrap().net.peers().listen_addrs()[0]
        .clone()
        .with_p2p(holder.peer_id())
        .unwrap();
    for (name, parallel) in [("alone", Some(0)), ("cluster", None)] {
        let stalling = Stalling(Arc::new(Semaphore::new(20)));
        let node = builder(name)
            .private(false)
            .task_handler("stalling", stalling)
            .start()
            .await
            .unwrap();
        node.online().unwrap().cluster.init().await.unwrap();
        node.online()
            .unwrap()
            .net
            .peers()
            .connect(address.clone())
            .await
            .unwrap();

        let mut job = Job::new("stalling", over);
        job.parallel = parallel;
        job.chunk = std::num::NonZeroUsize::new(1);
        let progress = watch::Sender::default();
        let fetched = async {
            let mut pause = tokio::time::interval(Duration::from_millis(1));
            for entry in entries.iter().cycle() {
                if node.repo().blocks().has(&entry.cid).await.unwrap() {
                    return;
                }
                pause.tick().await;
            }
        };

        tokio::select! {
            output = node.run_job(&job, &progress) => panic!("{output:?}"),
            fetched = tokio::time::timeout(Duration::from_secs(30), fetched) => fetched.expect(name),
        }
        node.stop().await;
    }
    holder.stop().await;
}

/// Acts on the name of its input's only entry.
#[derive(Clone, Default)]
struct ByName {
    attempts: Arc<parking_lot::Mutex<BTreeMap<String, usize>>>,
}

impl TaskHandler for ByName {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        let this = self.clone();
        Box::pin(async move {
            let entry = context
                .content
                .directory_links(context.input()?)
                .await?
                .remove(0);
            let name = String::from_utf8(entry.name.clone()).unwrap();
            let attempt = *this
                .attempts
                .lock()
                .entry(name.clone())
                .and_modify(|n| *n += 1)
                .or_insert(1);

            if name.starts_with("once") && attempt == 1 {
                return Err(WorkError::Failed {
                    message: "not now".into(),
                    retryable: true,
                });
            }

            let mut names = vec![format!("a-{name}"), format!("z-{name}")];
            names.extend(name.ends_with("log").then(|| "log".to_owned()));
            let entries: Vec<_> = names
                .into_iter()
                .map(|name| DirEntry {
                    name: name.into(),
                    ..entry.clone()
                })
                .collect();
            let (cid, _) = context
                .content
                .put_directory(&entries, &Default::default())
                .await?;
            Ok(TaskResult {
                cid: Some(cid),
                bytes: 0,
                value: None,
            })
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_are_merged_whole_and_in_order_also_after_a_retry() {
    for parallel in [Some(0), None] {
        let folder = tempfile::tempdir().unwrap();
        let builder = Node::builder()
            .repo(folder.path())
            .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
        let node = builder
            .task_handler("by-name", ByName::default())
            .start()
            .await
            .unwrap();
        node.online().unwrap().cluster.init().await.unwrap();

        let mut entries = Vec::new();
        for name in ["once-log", "plain", "second-log"] {
            let file = node
                .content()
                .add_bytes(name, AddOptions::default())
                .await
                .unwrap()
                .cid;
            entries.push(
                node.job_service()
                    .unwrap()
                    .link(name, file)
                    .await
                    .unwrap()
                    .0,
            );
        }
        let (over, _) = node
            .content()
            .put_directory(&entries, &node.config().import)
            .await
            .unwrap();

        let mut job = Job::new("by-name", over);
        job.parallel = parallel;
        let output = node.run_job(&job, &Default::default()).await.unwrap();

        let results = node
            .content()
            .directory_links(output.cid.parse().unwrap())
            .await
            .unwrap();
        let names: Vec<_> = results
            .iter()
            .map(|entry| String::from_utf8_lossy(&entry.name))
            .collect();
        assert_eq!(
            names,
            ["a-once-log", "a-plain", "log", "z-once-log", "z-plain"],
            "{parallel:?}"
        );
        assert!(
            matches!(&output.failed[..], [task] if task.entries == ["second-log"]),
            "{output:?}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn tasks_that_fail_everywhere_do_not_suspend_their_kind() {
    struct Crashes;
    impl TaskHandler for Crashes {
        fn run(&self, _: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
            Box::pin(async {
                Err(WorkError::Failed {
                    message: "a bad input".into(),
                    retryable: true,
                })
            })
        }
    }

    let folder = tempfile::tempdir().unwrap();
    let builder = Node::builder()
        .repo(folder.path())
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let node = builder
        .task_handler("crashes", Crashes)
        .start()
        .await
        .unwrap();
    node.online().unwrap().cluster.init().await.unwrap();
    let list = node
        .content()
        .add_bytes("one line\n", AddOptions::default())
        .await
        .unwrap()
        .cid;

    assert_eq!(
        node.run_job(&Job::new("crashes", list), &Default::default())
            .await
            .unwrap()
            .failed
            .len(),
        1
    );
    let kinds = ipfs_kit_cluster::DataPlane::kinds(&node.job_service().unwrap().runner);
    assert!(kinds.contains(&"crashes".to_owned()), "{kinds:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_job_that_ends_without_its_masters_cancels_its_tasks_later() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let progress = watch::Sender::default();
    let (master, job, mut attempts) = gated_job(&folders[0]).await;
    let node = leecher_of(&master, &folders[1]).await;
    let peers = master.online().unwrap().net.peers();

    let cut_off = async {
        let attempt = attempts.recv().await.unwrap();
        peers.block(node.peer_id());
        poll("the cut", async || {
            (!peers.is_connected(&node.peer_id())).then_some(())
        })
        .await;
        attempt
    };
    let (task, _gate) = tokio::select! {
        output = node.run_job(&job, &progress) => panic!("{output:?}"),
        attempt = cut_off => attempt,
    };

    // These last longer than the job's first try.
    for _ in 0..2 {
        node.online()
            .unwrap()
            .cluster
            .cancel_task(task)
            .await
            .unwrap_err();
    }

    peers.unblock(node.peer_id());
    let state = async || {
        master
            .online()
            .unwrap()
            .cluster
            .task(task)
            .await
            .unwrap()
            .state
    };
    poll("the task is cancelled", async || {
        (state().await == TaskState::Cancelled).then_some(())
    })
    .await;
    node.stop().await;
    master.stop().await;
}
