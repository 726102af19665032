//! `kill -9` at each step of building, receiving and installing a snapshot. The test starts itself
//! as the process to kill.

use std::{
    env,
    os::unix::process::ExitStatusExt,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use rustix::process::{Signal, getpid, kill_process};
use tracing_subscriber::{layer::Context, prelude::*};

use super::{
    snapshots::{BY_HAND, fill, leader, until},
    test_network::TestNetwork,
    *,
};

const NAME: &str =
    "raft::tests::snapshot_kills::masters_killed_at_each_step_of_a_snapshot_lose_nothing";
const STEP: &str = "IPFS_KIT_TEST_KILL_AT";

/// Counts the log events with a `snapshot_step` down to the kill.
struct Killer(AtomicUsize);

impl<S: tracing::Subscriber> tracing_subscriber::Layer<S> for Killer {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if event.fields().any(|field| field.name() == "snapshot_step")
            && self.0.fetch_sub(1, Ordering::Relaxed) == 0
        {
            // A slow step: writes that ought to wait for it, such as a purge of the log, get their
            // chance not to.
            std::thread::park_timeout(Duration::from_millis(100));
            kill_process(getpid(), Signal::KILL).unwrap();
        }
    }
}

/// Starts a learner, which can get the state only from a snapshot, and stops both masters when it
/// has it.
async fn catch_up(dir: &Path, leader: &Raft, network: &TestNetwork, tasks: &Tasks) {
    let learner = start(&dir.join("two"), 2, network, BY_HAND, Timing::LAN, tasks)
        .await
        .unwrap();
    leader.add_learner(node(2), info(2)).await.unwrap();
    let last = leader.status().last_log;
    until(&learner, |status| status.applied >= last).await;
    assert_eq!(
        leader.state().state_hash().unwrap(),
        learner.state().state_hash().unwrap()
    );
    assert!(tasks.shutdown(PATIENCE).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn masters_killed_at_each_step_of_a_snapshot_lose_nothing() {
    if let Ok(step) = env::var(STEP) {
        tracing_subscriber::registry()
            .with(Killer(step.parse::<usize>().unwrap().into()))
            .init();
        let dir = env::current_dir().unwrap();
        let network = TestNetwork::default();
        let tasks = Tasks::new();
        return catch_up(
            &dir,
            &leader(&dir.join("one"), &network, &tasks).await,
            &network,
            &tasks,
        )
        .await;
    }

    for step in 0..50 {
        let dir = tempfile::tempdir().unwrap();
        let network = TestNetwork::default();
        let tasks = Tasks::new();

        let mut child = Command::new(env::current_exe().unwrap());
        child
            .args(["--ignored", "--exact", NAME])
            .env(STEP, step.to_string())
            .current_dir(&dir);
        let ended = child.output().unwrap();
        if ended.status.success() {
            return assert!(step >= 7, "only {step} steps were logged");
        }
        assert_eq!(ended.status.signal(), Some(9), "{ended:?}");
        println!("killed at step {step}");

        let leader = start(
            &dir.path().join("one"),
            1,
            &network,
            BY_HAND,
            Timing::LAN,
            &tasks,
        )
        .await
        .unwrap();
        until(&leader, |status| {
            status.is_leader && status.applied == status.last_log
        })
        .await;
        fill(&leader, 1).await;
        assert_eq!(leader.state().all_tasks().len(), 110);
        catch_up(dir.path(), &leader, &network, &tasks).await;
    }

    panic!("the snapshot did not finish within 50 steps");
}
