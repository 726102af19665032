//! A worker releases the outputs of deleted tasks.

use ipfs_kit_cluster::link::session::{ToLeader, Verdict};
use ipfs_kit_tasks::session::{
    outbox::{Outbox, PendingOutcome},
    runner::Runner,
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_old_outputs_are_released_after_one_heartbeat() {
    const COUNT: usize = 600;
    let node = Node::start().await;
    let mut outbox = Outbox::open(node.repo.state().clone()).unwrap();
    for _ in 0..COUNT {
        let task = TaskId(ipfs_kit_base::random::bytes());
        let fence = Fence { epoch: 1, index: 1 };
        let outcome = Outcome::Success {
            result: Some(unavailable(0)),
            bytes: 0,
            value: None,
        };
        let seq = outbox
            .put(PendingOutcome::new(task, fence, outcome, 0))
            .unwrap();
        outbox.decided(seq, true, 0).unwrap();
    }

    let (mut runner, mut ends) = Runner::new(
        node.data.clone(),
        outbox,
        node.tasks.child(),
        Default::default(),
    );
    let mut messages = runner.due_for_resend().unwrap();
    assert!(messages.len() < COUNT / 2);

    while node.data.refused.load(Ordering::SeqCst) < COUNT {
        for message in messages {
            let ToLeader::Complete { seq, .. } = message else {
                panic!("{message:?}")
            };
            runner.settle(seq, Verdict::Stale);
        }
        messages = tokio::time::timeout(TIMEOUT, runner.advance(&mut ends))
            .await
            .expect("the next ones follow");
    }
    node.stop().await;
}
