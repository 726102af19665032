//! Faults that have stopped other Raft clusters, or lost their data.

use tokio::time::timeout;

use super::{masters::Masters, *};

const ALL: [u8; 5] = [1, 2, 3, 4, 5];

/// Five masters, and their numbers with the leader's first.
async fn five() -> (Masters, [u8; 5]) {
    let masters = Masters::new(5, SnapshotPolicy::default()).await;
    let mut order = ALL;
    masters.agree().await;
    order.swap(0, usize::from(masters.leader(&ALL).await) - 1);
    (masters, order)
}

/// openraft#2080: its heartbeats would keep the one follower that it reaches from voting for
/// another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_leader_without_a_majority_lets_its_last_follower_elect_another() {
    let (mut masters, [leader, bridge, one, other, dead]) = five().await;
    masters.stop(dead).await;
    masters
        .network
        .partition(&[peer(leader)], &[one, other].map(peer));

    masters.leader(&[bridge, one, other]).await;
    masters.write("during", "1").await;
    masters.network.heal();
    masters.agree().await;
    masters.end().await;
}

/// openraft#2091: the master with the newest log is no voter by that log, and the other needs its
/// vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_leader_that_restarts_during_its_own_removal_completes_it() {
    // The lease has to outlast the steps up to the removal.
    let mut masters = Masters::timed(2, SnapshotPolicy::default(), Timing::WAN).await;
    masters.raft(1).change_halfway([node(2)]).await;
    masters.agree().await;

    masters.network.partition(&[peer(1)], &[peer(2)]);
    let raft = &masters.raft(1).inner.raft;
    let alone = Membership::new(
        vec![[node(2).0].into()],
        BTreeMap::from([(node(2).0, info(2).into())]),
    )
    .unwrap();
    tokio::select! {
        ended = raft.append_membership(alone, EntryPayload::Blank, []) => {
            panic!("without the other master: {ended:?}")
        }
        _ = masters.until(1, |status| status.voters.len() == 1) => {}
    }

    masters.stop(1).await;
    masters.start(1).await;
    masters.network.heal();
    masters
        .until(2, |status| status.is_leader && status.voters.len() == 1)
        .await;

    masters.write("afterwards", "1").await;
    assert!(
        masters
            .raft(2)
            .state()
            .setting("founded")
            .unwrap()
            .is_some()
    );
    masters.end().await;
}

/// nats-server#7545: a partition, the end of a majority and a removal, in quick succession.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_removal_without_a_majority_loses_no_acknowledged_write() {
    let (mut masters, [leader, one, other, removed, behind]) = five().await;
    masters.network.partition(
        &[leader, one, other].map(peer),
        &[removed, behind].map(peer),
    );
    let revision = masters.write("known to three", "1").await;

    masters
        .network
        .partition(&[peer(leader)], &[one, other].map(peer));
    for n in [one, other] {
        masters.stop(n).await;
    }

    for n in [leader, behind] {
        let removal = timeout(
            Duration::from_secs(2),
            masters.raft(n).remove(node(removed)),
        )
        .await;
        assert!(
            !matches!(removal, Ok(Ok(()))),
            "a minority has changed the membership"
        );
    }

    for n in [leader, removed] {
        masters.stop(n).await;
    }
    masters.network.heal();

    // The only one with the removal in its log returns last.
    for returning in [&[one, other][..], &[leader]] {
        for n in returning {
            masters.start(*n).await;
        }
        masters.write("afterwards", "1").await;
        masters.agree().await;
        assert_eq!(
            masters
                .raft(behind)
                .state()
                .setting("known to three")
                .unwrap()
                .unwrap()
                .revision,
            revision
        );
    }
    masters.end().await;
}
