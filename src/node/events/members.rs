//! Sans-IO: derives member events by comparing successive statuses of the cluster. The Raft log is
//! not enough, because it records neither suspected members nor elections.

use std::collections::BTreeMap;

use ipfs_kit_base::{PeerId, Role};
use ipfs_kit_cluster::ClusterStatus;

use super::event::{Details, Notice, Topic};

/// The members as they were last reported.
#[derive(Default)]
pub(super) struct Members {
    /// The role and state of each member. The state stays text, so that one from a newer master is
    /// reported too.
    members: BTreeMap<PeerId, (Role, String)>,
    leader: Option<PeerId>,
}

pub(super) fn notice(kind: &str, peer: &PeerId, role: Role, state: Option<&String>) -> Notice {
    let peer = Some(peer.to_string());
    let role = Some(role.to_string());
    Notice::new(
        Topic::Members,
        kind,
        Details {
            peer,
            role,
            state: state.cloned(),
            ..Details::default()
        },
    )
}

impl Members {
    /// Records a new status, and returns a notice for each difference from the previous one.
    pub(super) fn update(&mut self, status: ClusterStatus) -> Vec<Notice> {
        let mut previous = std::mem::take(&mut self.members);
        let mut notices = Vec::new();
        for member in status.members {
            let kind = match previous.remove(&member.peer) {
                Some((role, state)) if role == member.role && state == member.state => None,
                Some(_) => Some("member.changed"),
                None => Some("member.joined"),
            };
            if let Some(kind) = kind {
                notices.push(notice(kind, &member.peer, member.role, Some(&member.state)));
            }
            self.members
                .insert(member.peer, (member.role, member.state));
        }

        for (peer, (role, _)) in &previous {
            notices.push(notice("member.left", peer, *role, None));
        }

        if let Some(leader) = status.leader
            && self.leader.replace(leader) != Some(leader)
        {
            notices.push(notice("member.elected", &leader, Role::Master, None));
        }
        notices
    }
}
