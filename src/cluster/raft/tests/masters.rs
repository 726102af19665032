//! A cluster of masters in one process, each with its own folder, that can be stopped, restarted
//! and partitioned.

use std::collections::{BTreeMap, BTreeSet};

use tempfile::TempDir;
use tokio::time::timeout;

use super::{test_network::TestNetwork, *};
use crate::{
    raft::{ProposeError, RaftStatus},
    state::{Command, Reply, Request},
};

struct Node {
    dir: TempDir,
    running: Option<(Raft, Tasks)>,
}

pub(super) struct Masters {
    pub network: TestNetwork,
    nodes: BTreeMap<u8, Node>,
    snapshots: SnapshotPolicy,
    timing: Timing,
}

impl Masters {
    pub(super) async fn new(count: u8, snapshots: SnapshotPolicy) -> Self {
        Masters::timed(count, snapshots, Timing::LAN).await
    }

    pub(super) async fn timed(count: u8, snapshots: SnapshotPolicy, timing: Timing) -> Self {
        let mut masters = Masters {
            network: TestNetwork::default(),
            nodes: BTreeMap::new(),
            snapshots,
            timing,
        };

        masters.add(1).await;
        masters.raft(1).initialize(info(1)).await.unwrap();
        // A learner is refused until the first membership is committed.
        masters.until(1, |s| s.is_leader && s.applied > 0).await;

        for n in 2..=count {
            masters.add(n).await;
            masters.raft(1).add_learner(node(n), info(n)).await.unwrap();
        }
        if count > 1 {
            timeout(PATIENCE, masters.promote_learners())
                .await
                .expect("all masters vote");
        }

        masters.write("founded", "1").await;
        masters
    }

    /// Makes all masters voters, even if the leader changes or loses its lease halfway.
    async fn promote_learners(&self) {
        let all = self.running();
        loop {
            let raft = self.raft(self.leader(&all).await);
            let group = raft.group();

            let is_done = if group.joint {
                raft.complete_change(&group).await.is_ok()
            } else if raft.status().voters.len() == all.len() {
                group.committed
            } else {
                let joined = all[1..].iter().copied().map(node).collect();
                raft.promote(joined).await.is_ok()
            };
            if is_done {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    pub(super) async fn add(&mut self, n: u8) {
        self.nodes.insert(
            n,
            Node {
                dir: tempfile::tempdir().unwrap(),
                running: None,
            },
        );
        self.start(n).await;
    }

    pub(super) async fn start(&mut self, n: u8) {
        let tasks = Tasks::new();
        let node = self.nodes.get_mut(&n).unwrap();
        let raft = start(
            node.dir.path(),
            n,
            &self.network,
            self.snapshots,
            self.timing,
            &tasks,
        )
        .await
        .unwrap();
        node.running = Some((raft, tasks));
    }

    pub(super) async fn stop(&mut self, n: u8) {
        let (raft, tasks) = self.nodes.get_mut(&n).unwrap().running.take().unwrap();
        assert!(tasks.shutdown(PATIENCE).await, "node {n} did not stop");
        drop(raft);
    }

    pub(super) fn raft(&self, n: u8) -> &Raft {
        &self.nodes[&n].running.as_ref().unwrap().0
    }

    pub(super) fn running(&self) -> Vec<u8> {
        self.nodes
            .iter()
            .filter(|(_, node)| node.running.is_some())
            .map(|(n, _)| *n)
            .collect()
    }

    pub(super) async fn until(&self, n: u8, is: impl FnMut(&RaftStatus) -> bool) -> RaftStatus {
        let mut status = self.raft(n).watch();
        let found = timeout(PATIENCE, status.wait_for(is))
            .await
            .map(|s| s.unwrap().clone());
        found.unwrap_or_else(|_| panic!("node {n} never got there: {:?}", self.raft(n).status()))
    }

    /// Waits until one of `among` is a leader with a majority.
    pub(super) async fn leader(&self, among: &[u8]) -> u8 {
        let watches = among.iter().map(|n| self.raft(*n).watch());
        let mut watches: Vec<_> = watches.collect();

        let found = timeout(PATIENCE, async {
            loop {
                let leading: Vec<u8> = among
                    .iter()
                    .copied()
                    .filter(|n| self.raft(*n).status().is_leader)
                    .collect();
                for n in &leading {
                    if self.raft(*n).read_barrier().await.is_ok() {
                        return *n;
                    }
                }
                if !leading.is_empty() {
                    // A follower may have missed a heartbeat, which changes no status.
                    tokio::task::yield_now().await;
                    continue;
                }
                let changes = watches.iter_mut().map(|w| Box::pin(w.changed()));
                let _ = futures::future::select_all(changes).await;
            }
        });

        let status = |n: &u8| self.raft(*n).status();
        found.await.unwrap_or_else(|_| {
            panic!(
                "no leader: {:?}",
                among.iter().map(status).collect::<Vec<_>>()
            )
        })
    }

    pub(super) async fn write_at(
        &self,
        n: u8,
        key: &str,
        value: &str,
    ) -> Result<u64, ProposeError> {
        let command = Command::SetSetting {
            key: key.into(),
            value: value.into(),
            expect: None,
        };
        match self
            .raft(n)
            .propose(vec![Request::once(found()), Request::once(command)])
            .await?
            .pop()
        {
            Some(Reply::Setting { revision }) => Ok(revision),
            other => panic!("{other:?}"),
        }
    }

    /// Writes through the leader and retries when it changes, which may happen at any time on a
    /// busy machine.
    pub(super) async fn write(&self, key: &str, value: &str) -> u64 {
        let writing = async {
            loop {
                let leader = self.leader(&self.running()).await;
                match self.write_at(leader, key, value).await {
                    Ok(revision) => return revision,
                    Err(
                        ProposeError::NotLeader { .. } | ProposeError::Timeout | ProposeError::Busy,
                    ) => {
                        tokio::task::yield_now().await;
                    }
                    Err(e) => panic!("{e}"),
                }
            }
        };
        timeout(PATIENCE, writing)
            .await
            .expect("a write goes through")
    }

    /// Waits until all running masters have applied what the leader has, and compares their states.
    pub(super) async fn agree(&self) {
        let running = self.running();
        let leader = self.leader(&running).await;
        // The entries that it has applied may not be in its status yet.
        let last = self.raft(leader).status().last_log;
        for n in &running {
            self.until(*n, |s| s.applied >= last).await;
        }

        let hashes: BTreeSet<_> = running
            .iter()
            .map(|n| self.raft(*n).state().state_hash().unwrap())
            .collect();
        assert_eq!(hashes.len(), 1, "the states differ");
    }

    pub(super) async fn end(mut self) {
        for n in self.running() {
            self.stop(n).await;
        }
    }
}

/// The founding command, which settings need; repeating it is harmless.
pub(super) fn found() -> Command {
    let founder = crate::model::MemberInfo {
        peer: peer(1),
        storage_id: [1; 16],
        role: Role::Master,
        addrs: vec![],
    };
    Command::Found {
        cluster: ClusterKey::from_seed([9; 32]).id(),
        founder,
    }
}
