//! The leader logs which members are lost.

use ipfs_kit_cluster::{
    local::boot_ms,
    membership::{Members, detector::LOST_MS, leader::MAX_CHANGES},
    model::{MemberInfo, MemberState},
    state::{Command, Reply, Request, command::MAX_ENTRY_REQUESTS},
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn more_lost_members_than_one_entry_holds_are_all_logged() {
    let master = Node::start().await;
    master.cluster.init().await.unwrap();
    let raft = master.cluster.raft().unwrap();

    let admit = |_| {
        let peer = PeerId::random();
        let addrs = Vec::new();
        let member = MemberInfo {
            peer,
            storage_id: [1; 16],
            role: Role::Worker,
            addrs,
        };
        raft.propose(vec![Request::once(Command::Admit {
            member,
            token_id: [0; 16],
        })])
    };
    let admitted = futures::future::join_all((0..MAX_ENTRY_REQUESTS + 1).map(admit)).await;
    assert!(
        admitted
            .iter()
            .all(|replies| matches!(replies.as_deref(), Ok([Reply::Admitted { .. }])))
    );

    let leader = Members::new(master.cluster.link().unwrap(), raft.clone());
    raft.state()
        .members()
        .unwrap()
        .iter()
        .for_each(|member| leader.watch(member));
    let later = boot_ms() + LOST_MS;
    for _ in 0..=MAX_ENTRY_REQUESTS / MAX_CHANGES {
        leader.log_health(later).await;
    }

    let members = raft.state().members().unwrap();
    let lost = members
        .iter()
        .filter(|m| m.state == MemberState::Lost)
        .count();
    assert_eq!(
        (lost, members.len()),
        (MAX_ENTRY_REQUESTS + 1, MAX_ENTRY_REQUESTS + 2)
    );
    drop(leader);
    master.stop().await;
}

/// The proposal of an earlier leader may commit late, and so may one of this leader that has
/// timed out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_does_not_stay_lost_in_the_log() {
    let master = Node::start().await;
    master.cluster.init().await.unwrap();
    let worker = Node::joined(&master, Role::Worker).await;
    let raft = master.cluster.raft().unwrap();

    for node in [&worker, &master].map(|member| member.cluster.link().unwrap().node.unwrap()) {
        raft.propose(vec![Request::once(Command::Lost { node })])
            .await
            .unwrap();
        let state = || raft.state().member(node).unwrap().unwrap().state;
        poll("it is back", async || {
            (state() == MemberState::Alive).then_some(())
        })
        .await;
    }

    worker.stop().await;
    master.stop().await;
}
