//! Workers whose disk fails or stalls for a while.

use std::{ops::Bound, sync::atomic::AtomicBool};

use ipfs_kit_store::{Batch, Durability, Kv, KvPair, StoreError};

use super::*;

/// A key-value store that returns errors while `fails` is set, and whose commits wait during a
/// stall.
struct FailingKv {
    kv: Arc<dyn Kv>,
    fails: AtomicBool,
    /// Operations that have failed.
    failed: AtomicUsize,
    stall: Mutex<Option<watch::Receiver<()>>>,
    /// Commits that have begun.
    commits: AtomicUsize,
}

impl FailingKv {
    /// Makes commits wait until the returned guard is dropped.
    fn stall(&self) -> watch::Sender<()> {
        let (guard, stall) = watch::channel(());
        *self.stall.lock() = Some(stall);
        guard
    }

    fn check(&self) -> Result<(), StoreError> {
        if !self.fails.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.failed.fetch_add(1, Ordering::SeqCst);
        Err(StoreError::Io {
            doing: "testing",
            source: std::io::Error::other("the disk fails"),
        })
    }
}

impl Kv for FailingKv {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.check().and_then(|()| self.kv.get(table, key))
    }

    fn scan(
        &self,
        table: &str,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KvPair>, StoreError> {
        self.check()
            .and_then(|()| self.kv.scan(table, from, to, limit))
    }

    fn last(&self, table: &str) -> Result<Option<KvPair>, StoreError> {
        self.check().and_then(|()| self.kv.last(table))
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        self.commits.fetch_add(1, Ordering::SeqCst);
        let stall = self.stall.lock().clone();
        if let Some(mut stall) = stall {
            futures::executor::block_on(stall.changed()).unwrap_err();
        }

        self.check()
            .and_then(|()| self.kv.commit(batch, durability))
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        self.check().and_then(|()| self.kv.dump(tables, row))
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.check().and_then(|()| self.kv.sync())
    }
}

/// Starts a master, and a worker whose outbox is on the returned disk.
async fn start(fails: bool, stall_limit: Duration) -> (Node, Node, Arc<FailingKv>) {
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();

    let worker = Node::with_kinds(&["echo", "noop"]).await;
    let request = rpc::JoinRequest {
        role: Role::Worker,
        storage_id: worker.repo.storage_id(),
        peer_key: worker.repo.keypair().public().encode_protobuf(),
        addrs: Vec::new(),
    };
    let admission = join::join(
        &worker.net,
        &Clock::default(),
        master.addrs(),
        &token,
        request,
        None,
    )
    .await
    .unwrap()
    .admission;

    let file = MemberFile::new(admission.certificate, admission.masters);
    let link = Link::new(
        &worker.cluster.inner.parts,
        worker.tasks.child(),
        file,
        None,
    );

    let disk = Arc::new(FailingKv {
        kv: worker.repo.state().clone(),
        fails: AtomicBool::new(fails),
        stall: Mutex::default(),
        commits: AtomicUsize::default(),
        failed: AtomicUsize::default(),
    });
    worker.tasks.spawn(
        "worker",
        ipfs_kit_tasks::session::client::run_on(
            Services::new(
                &worker.cluster.inner.parts,
                link,
                tokio::sync::mpsc::channel(1).0,
            )
            .worker
            .clone(),
            disk.clone(),
            stall_limit,
        ),
    );
    (master, worker, disk)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_recovers_from_temporary_disk_errors() {
    let (master, worker, disk) = start(true, TIMEOUT).await;
    poll("it cannot begin", async || {
        (disk.failed.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    disk.fails.store(false, Ordering::SeqCst);

    // Its first outcome cannot be stored.
    worker.data.gate.send_replace(false);
    let input: Cid = "bafkqaaa".parse().unwrap();
    let task = master
        .cluster
        .submit("echo", Some(input), BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    poll("it runs", async || {
        (worker.data.runs.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;

    disk.fails.store(true, Ordering::SeqCst);
    worker.data.gate.send_replace(true);
    let reported_error = async || master.cluster.task(task).await.unwrap().error;
    assert!(
        poll("the master gets the error", reported_error)
            .await
            .contains("the disk fails")
    );

    disk.fails.store(false, Ordering::SeqCst);
    let outcome = master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    let ReceiptBody::Outcome {
        state: TaskState::Completed,
        result,
        ..
    } = outcome.body
    else {
        panic!("{outcome:?}")
    };
    assert_eq!(result, Some(input));

    // The leader's verdict on the outcome is stored in the end.
    let outbox_is_empty = async || {
        ipfs_kit_tasks::session::outbox::Outbox::open(disk.kv.clone())
            .unwrap()
            .is_empty()
            .then_some(())
    };
    poll("no outcome is left to report", outbox_is_empty).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_its_session_while_its_disk_stalls() {
    let (master, worker, disk) = start(false, TIMEOUT).await;
    let submit = async |kind: &str| {
        let input = Some("bafkqaaa".parse().unwrap());
        master
            .cluster
            .submit(kind, input, BTreeMap::new(), Via::Direct, TIMEOUT)
            .await
            .unwrap()
            .id
    };
    let runs_a_task = async || {
        master
            .cluster
            .wait_outcome(submit("noop").await, TIMEOUT)
            .await
            .unwrap()
    };

    let stall = disk.stall();
    worker.data.settles.send_replace(false);
    let mut with_outputs = vec![submit("echo").await];
    poll("its output is being saved", async || {
        (disk.commits.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    for _ in 0..6 {
        with_outputs.push(submit("echo").await);
    }

    // The second one runs while the verdict on the first waits for the disk too.
    runs_a_task().await;
    poll("it has a verdict", async || {
        (worker.data.confirmed.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    runs_a_task().await;
    for task in &with_outputs {
        let state = master.cluster.task(*task).await.unwrap().state;
        assert_eq!(
            state,
            TaskState::Assigned,
            "an output is reported only when it is saved"
        );
    }

    drop(stall);
    for task in with_outputs {
        master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
        assert_eq!(master.cluster.task(task).await.unwrap().attempts, 1);
    }
    let commits = disk.commits.load(Ordering::SeqCst);
    assert!(
        commits <= 4,
        "the outputs that waited share a commit: {commits}"
    );

    let saved = || {
        ipfs_kit_tasks::session::outbox::Outbox::open(disk.kv.clone())
            .unwrap()
            .len()
    };
    assert!(
        saved() >= 7,
        "outcomes stay until the data plane has applied their verdicts"
    );

    worker.data.settles.send_replace(true);
    poll("no outcome is left to report", async || {
        (saved() == 0).then_some(())
    })
    .await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn tasks_of_a_worker_whose_disk_hangs_run_elsewhere_until_it_recovers() {
    let (master, worker, disk) = start(false, Duration::from_secs(1)).await;
    let submit = async |kind: &str| {
        master
            .cluster
            .submit(kind, None, BTreeMap::new(), Via::Direct, TIMEOUT)
            .await
            .unwrap()
            .id
    };

    // The attempt hangs too, so no outcome is written.
    let stall = disk.stall();
    worker.data.gate.send_replace(false);
    let task = submit("noop").await;
    poll("it runs", async || {
        (worker.data.runs.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;

    let other = Node::joined(&master, Role::Worker).await;
    master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    assert_eq!(other.data.runs.load(Ordering::SeqCst), 1);

    drop(stall);
    worker.data.gate.send_replace(true);
    master
        .cluster
        .wait_outcome(submit("echo").await, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 2);
    stop_all([other, worker, master]).await;
}
