//! Sans-IO: events of members, as the differences between two statuses of the cluster. The log
//! would not do: it has neither suspicions nor elections.

use std::collections::BTreeMap;

use super::event::{Details, Notice, Topic};
use crate::{
    base::{PeerId, Role},
    cluster::ClusterStatus,
};

/// The members as they were last reported.
#[derive(Default)]
pub struct Members {
    members: BTreeMap<PeerId, (Role, String)>,
    leader: Option<PeerId>,
}

pub fn notice(kind: &str, peer: &PeerId, role: Role, state: Option<&String>) -> Notice {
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
    pub fn update(&mut self, status: ClusterStatus) -> Vec<Notice> {
        let mut earlier = std::mem::take(&mut self.members);
        let mut out = Vec::new();
        for member in status.members {
            let now = (member.role, member.state);
            match earlier.remove(&member.peer) {
                Some(before) if before == now => {}
                Some(_) => out.push(notice("member.changed", &member.peer, now.0, Some(&now.1))),
                None => out.push(notice("member.joined", &member.peer, now.0, Some(&now.1))),
            }
            self.members.insert(member.peer, now);
        }
        out.extend(
            earlier
                .iter()
                .map(|(peer, (role, _))| notice("member.left", peer, *role, None)),
        );
        if let Some(leader) = status.leader
            && self.leader.replace(leader) != Some(leader)
        {
            out.push(notice("member.elected", &leader, Role::Master, None));
        }
        out
    }
}
