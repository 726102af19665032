//! Interrupted changes of the voters, and the election of a single voter after a restart.

use std::collections::BTreeSet;

use super::{masters::Masters, *};
use crate::raft::ProposeError;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_change_that_stopped_halfway_outlives_its_leader_and_is_completed_by_the_next() {
    let mut masters = Masters::timed(3, SnapshotPolicy::default(), STEADY).await;
    let first = masters.leader(&[1, 2, 3]).await;
    let rest: Vec<u8> = (1..=3).filter(|n| *n != first).collect();

    masters
        .raft(first)
        .change_halfway(rest.iter().copied().map(node))
        .await;
    masters.stop(first).await;

    // The next leader commits an entry of its own, and with it the joint membership.
    masters.write("between", "1").await;
    let second = masters.leader(&rest).await;
    let group = masters.raft(second).group();
    assert!(group.joint && group.committed, "{group:?}");

    masters.raft(second).complete_change(&group).await.unwrap();
    masters.until(second, |s| s.voters.len() == 2).await;
    let group = masters.raft(second).group();
    assert!(!group.joint, "{group:?}");

    // The former voter becomes a learner; a change based on an outdated membership is refused.
    masters.start(first).await;
    masters.agree().await;
    let all = BTreeSet::from([1, 2, 3].map(node));
    masters
        .raft(second)
        .set_voters(&group, all.clone())
        .await
        .unwrap();
    let late = masters
        .raft(second)
        .set_voters(&group, BTreeSet::from([node(second)]))
        .await;
    assert!(matches!(late, Err(ProposeError::Membership(_))), "{late:?}");

    let status = masters.until(second, |s| s.voters.len() == 3).await;
    assert_eq!(
        status
            .voters
            .iter()
            .map(|(n, _)| *n)
            .collect::<BTreeSet<_>>(),
        all
    );
    masters.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_voter_leads_at_once_after_a_restart_and_in_a_new_term() {
    // An election timeout exceeds the limit of every wait.
    let timing = Timing {
        heartbeat_ms: 100,
        election_min_ms: 300_000,
        election_max_ms: 400_000,
    };
    let mut masters = Masters::timed(1, SnapshotPolicy::default(), timing).await;
    let term = masters.raft(1).status().term;

    masters.stop(1).await;
    masters.start(1).await;
    // In the same term it could reuse the log id of a lost entry.
    assert!(masters.until(1, |s| s.is_leader).await.term > term);
    masters.write("after", "1").await;
    masters.end().await;
}
