//! Faults that tests bring about in a running master.

use std::collections::BTreeMap;

use openraft::{EntryPayload, Membership, async_runtime::WatchReceiver};

use ipfs_kit_base::NodeId;

use super::Raft;

impl Raft {
    /// Starts a change of the voters and stops it halfway: commits the joint membership, but does
    /// not propose the one with `voters` alone.
    pub async fn change_halfway(&self, voters: impl IntoIterator<Item = NodeId>) {
        let known = self
            .inner
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .clone();
        let mut configs = known.get_joint_config().clone();
        configs.push(voters.into_iter().map(|node| node.0).collect());
        let nodes: BTreeMap<_, _> = known
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect();
        let joint = Membership::new(configs, nodes).unwrap();
        self.inner
            .raft
            .append_membership(joint, EntryPayload::Blank, [])
            .await
            .unwrap();
    }
}
