//! Tests of the queue, with a second leader on the state of a real master.

use ipfs_kit_cluster::{
    model::MemberInfo,
    state::{
        Command, TaskCommand,
        tasks::{Audience, EncodedSpecs},
    },
};

use super::*;
use crate::test_member::Node;
use crate::{
    leader::{LeaderMsg, NewSession},
    submit::{self, NewTask},
};

/// Logs `count` tasks of an author, each as a batch of its own.
async fn log_tasks(
    leader: &Leader,
    author: PeerId,
    kind: &str,
    needs: &str,
    count: usize,
) -> Vec<TaskId> {
    let mut task = NewTask::of_kind(kind);
    task.params
        .extend((!needs.is_empty()).then(|| (NEEDS.into(), needs.into())));
    log_batches(leader, author, vec![task; count], 1).await
}

async fn log_batches(
    leader: &Leader,
    author: PeerId,
    tasks: Vec<NewTask>,
    size: usize,
) -> Vec<TaskId> {
    let mut specs = submit::specs(&leader.link, tasks, Duration::from_secs(600));
    specs.iter_mut().for_each(|spec| spec.author = author);

    let accept = |batch: &[TaskSpec]| TaskCommand::Accept {
        specs: EncodedSpecs::new(batch),
        audience: Audience::Nobody,
        quota: u64::MAX,
        assigned: Vec::new(),
    };
    for part in specs.chunks(200 * size) {
        let commands = part.chunks(size).map(|batch| accept(batch).into());
        leader.propose(commands.collect()).await.unwrap();
    }
    specs.iter().map(TaskSpec::id).collect()
}

fn take(leader: &mut Leader, task: TaskId) {
    let key = leader.pending.keys[&task];
    assert_eq!(leader.pending.take(key, 1), [task]);
}

/// A second leader on the state of `master`, with a worker that only it knows and that runs
/// `slow` and `quick`.
async fn leader_beside(master: &Node) -> Leader {
    let mut leader = master.second_leader().await;
    let node = NodeId::new(1, 98);
    let peer = PeerId::random();
    let role = Role::Worker;
    let down = tokio::sync::mpsc::channel(64).0;

    // An absent worker may run any kind, so the real leader leaves the tasks pending.
    let member = MemberInfo {
        peer,
        storage_id: [1; 16],
        role,
        addrs: Vec::new(),
    };
    leader
        .propose(vec![Command::Admit {
            member,
            token_id: [0; 16],
        }])
        .await
        .unwrap();

    let kinds = vec!["slow".into(), "quick".into()];
    let session = NewSession {
        id: 1,
        node,
        peer,
        role,
        kinds,
        capacity: 1,
        running: Vec::new(),
        down,
    };
    leader.handle_message(LeaderMsg::Session(Box::new(session)));
    leader
}

/// How many tasks come before one in the queue.
fn position(leader: &Leader, task: TaskId) -> Option<usize> {
    let mut entries = leader.pending.queue.values();
    entries.position(|entry| entry.tasks.contains(&task))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_backlog_keeps_no_other_tasks_out_of_the_queue() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let [author, other] = [(); 2].map(|()| PeerId::random());
    let backlog = log_tasks(&leader, author, "slow", "", 2 * MAX_QUEUE + 1).await;
    let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
    let of_other_kind = log_tasks(&leader, author, "quick", "", 1).await[0];

    // As after an election.
    (0..4).for_each(|_| leader.refill());
    assert!(position(&leader, of_other).is_some_and(|before| before < 5));
    assert!(position(&leader, of_other_kind).is_some());

    // Other workers have run many tasks meanwhile.
    leader.pending.turns.advance_to(1_000_000);
    for task in log_tasks(&leader, author, "quick", "", 10).await {
        leader.enqueue_by_id(&[task]);
        assert!(position(&leader, task).is_some());
    }
    assert_eq!(leader.pending.len(), 2 * MAX_QUEUE);

    // The tasks that they have displaced come back first.
    backlog[..20]
        .iter()
        .for_each(|task| take(&mut leader, *task));
    (0..2).for_each(|_| leader.refill());
    let positions: Option<Vec<_>> = backlog[2 * MAX_QUEUE - 20..]
        .iter()
        .map(|task| position(&leader, *task))
        .collect();
    assert!(positions.is_some_and(|positions| positions.is_sorted()));

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_whose_needs_no_member_meets_do_not_fill_the_queue() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;

    for task in log_tasks(&leader, PeerId::random(), "slow", "gpu", MAX_UNRUNNABLE + 1).await {
        leader.enqueue_by_id(&[task]);
    }
    assert_eq!(leader.pending.len(), MAX_UNRUNNABLE);

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_that_pass_a_backlog_cost_no_other_author_its_turn() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let [author, other] = [(); 2].map(|()| PeerId::random());
    let backlog = log_tasks(&leader, author, "slow", "", 50).await;
    backlog
        .iter()
        .for_each(|task| leader.enqueue_by_id(&[*task]));

    for task in log_tasks(&leader, author, "quick", "", 100).await {
        leader.enqueue_by_id(&[task]);
        take(&mut leader, task);
    }
    leader.refill();

    let own = log_tasks(&leader, author, "slow", "", 1).await[0];
    let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
    [own, of_other]
        .into_iter()
        .for_each(|task| leader.enqueue_by_id(&[task]));
    assert_eq!(
        [of_other, own].map(|task| position(&leader, task)),
        [Some(2), Some(51)]
    );

    // A third class waits for the backlog, but not for its later tasks.
    let third = log_tasks(&leader, other, "quick", "", 1).await[0];
    leader.enqueue_by_id(&[third]);
    log_tasks(&leader, author, "slow", "", 10)
        .await
        .into_iter()
        .for_each(|task| leader.enqueue_by_id(&[task]));
    assert_eq!(position(&leader, third), Some(52));

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_displaced_task_gives_its_turn_back() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let [author, other] = [(); 2].map(|()| PeerId::random());
    log_tasks(&leader, author, "slow", "", 2 * MAX_QUEUE).await;
    (0..2).for_each(|_| leader.refill());

    let of_other = log_tasks(&leader, other, "slow", "", MAX_QUEUE + 100).await;
    of_other
        .iter()
        .for_each(|task| leader.enqueue_by_id(&[*task]));

    let first: Vec<_> = leader
        .pending
        .queue
        .values()
        .take(100)
        .map(|entry| entry.tasks[0])
        .collect();
    for task in first {
        take(&mut leader, task);
        leader
            .propose(vec![Command::Cancel { task }])
            .await
            .unwrap();
    }
    (0..4).for_each(|_| leader.refill());

    let queued = of_other
        .iter()
        .filter(|task| leader.pending.keys.contains_key(task))
        .count();
    assert!(queued.abs_diff(MAX_QUEUE) <= 1, "{queued}");

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_with_many_different_needs_share_the_turns_of_their_author() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let [author, other] = [(); 2].map(|()| PeerId::random());
    for cores in 1..20 {
        let task = log_tasks(&leader, author, "slow", &format!("cores={cores}"), 1).await[0];
        leader.enqueue_by_id(&[task]);
    }

    let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
    leader.enqueue_by_id(&[of_other]);
    assert_eq!(position(&leader, of_other), Some(1));

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_is_one_entry_and_takes_turns_with_other_authors() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let [author, other] = [(); 2].map(|()| PeerId::random());
    let slow = |count| vec![NewTask::of_kind("slow"); count];
    let serve = |leader: &mut Leader, most: usize| {
        let key = *leader.pending.queue.keys().next().unwrap();
        let count = leader.pending.next_tasks(key).len().min(most);
        leader.pending.take(key, count)
    };

    let many = log_batches(&leader, author, slow(128), 64).await;
    leader.enqueue_by_id(&many);
    assert_eq!(leader.pending.len(), 2);
    assert_eq!(serve(&mut leader, 10), many[..10]);

    let two = log_batches(&leader, other, slow(2), 64).await;
    leader.enqueue_by_id(&two);
    leader.pending.forget(&many[20]);
    let next = Vec::from_iter((0..7).flat_map(|_| serve(&mut leader, 1)));
    let positions = two.iter().map(|task| next.iter().position(|it| it == task));
    assert_eq!(Vec::from_iter(positions), [Some(1), Some(3)]);

    let rest = serve(&mut leader, usize::MAX);
    assert_eq!(rest, [&many[15..20], &many[21..64]].concat());
    assert_eq!(serve(&mut leader, usize::MAX), many[64..]);
    assert!(leader.pending.keys.is_empty());

    drop(leader);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_returns_to_the_queue_displaces_none_of_its_batch() {
    let master = Node::start().await;
    let mut leader = leader_beside(&master).await;
    let tasks = vec![NewTask::of_kind("slow"); 3];
    let tasks = log_batches(&leader, PeerId::random(), tasks, 3).await;
    leader.enqueue_by_id(&tasks);
    take(&mut leader, tasks[0]);

    // A retry does not wait again, so it gets the turn that the rest of its batch has.
    let mut retry = leader.known_runs(&tasks[..1]).unwrap().remove(0);
    retry.status.attempts = 1;
    leader.pending.forget(&tasks[0]);
    leader
        .pending
        .turns
        .advance_to(leader.pending.keys[&tasks[1]].position);
    leader.enqueue(&retry, false);
    assert!(tasks.iter().all(|task| position(&leader, *task).is_some()));

    drop(leader);
    master.stop().await;
}
