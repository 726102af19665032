//! A dead leader is replaced before its lease has expired; one that a single follower cannot reach
//! stays.

use super::{masters::Masters, *};

/// No election timeout passes during a test.
const PATIENT: Timing = Timing {
    heartbeat_ms: 100,
    election_min_ms: 300_000,
    election_max_ms: 600_000,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_dead_leader_is_replaced_before_its_lease_is_over() {
    // Of more than two followers, some may grant a new lease to a leader that another one replaces
    // at once.
    let mut masters = Masters::timed(3, SnapshotPolicy::default(), PATIENT).await;
    for _ in 0..2 {
        let dead = masters.leader(&masters.running()).await;
        masters.stop(dead).await;
        let next = masters.leader(&masters.running()).await;
        assert_ne!(next, dead);
        masters.write("after", "1").await;
        masters.start(dead).await;
        masters.agree().await;
    }
    masters.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_one_follower_cannot_reach_stays() {
    let masters = Masters::timed(3, SnapshotPolicy::default(), PATIENT).await;
    let leader = masters.leader(&[1, 2, 3]).await;
    let term = masters.raft(leader).status().term;
    let lonely = leader % 3 + 1;

    masters.network.partition(&[peer(leader)], &[peer(lonely)]);
    // One attempt to reach it, then one with each pre-vote.
    masters.network.refused(peer(lonely), 6).await;
    masters.write("meanwhile", "1").await;

    masters.network.heal();
    masters.agree().await;
    let status = masters.raft(leader).status();
    assert!(status.is_leader && status.term == term, "{status:?}");
    masters.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_leadership_is_not_transferred_to_a_master_that_has_just_died() {
    let mut masters = Masters::timed(3, SnapshotPolicy::default(), PATIENT).await;
    masters.agree().await;
    masters.stop(2).await;

    let writing = async {
        for _ in 0..20 {
            masters.write_at(1, "meanwhile", "1").await.unwrap();
        }
    };
    tokio::select! {
        biased;
        ended = masters.raft(1).transfer_leader(node(2)) => panic!("{ended:?}"),
        () = writing => {}
    }

    let both = [node(2), node(3)];
    tokio::time::timeout(PATIENCE, masters.raft(1).transfer_to_any(&both))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(masters.leader(&[1, 3]).await, 3);
    masters.end().await;
}
