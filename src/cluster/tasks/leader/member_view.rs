//! Sans-IO: the scheduler's view of the members: which workers the log has, which are absent, and
//! what each offers.
//!
//! Log events and sessions change one member at a time, so no question about a task reads the
//! member table.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::base::{NodeId, PeerId, Role};
use crate::cluster::local::options::SUSPENDED;
use crate::cluster::model::{Member, MemberState, needs::FEATURE};

/// The connected members that list a kind or a feature.
type Offers = HashMap<String, BTreeSet<NodeId>>;

#[derive(Debug, Default)]
pub(super) struct MemberView {
    /// The workers in the log.
    pub workers: BTreeMap<NodeId, Member>,
    pub nodes: HashMap<PeerId, NodeId>,
    /// The workers without a session.
    pub absent: BTreeSet<NodeId>,
    /// The absent workers that are not yet known to be offline.
    pub expected: BTreeSet<NodeId>,
    /// The workers that never had a session with this leader.
    pub unreported: BTreeSet<NodeId>,
    /// The kinds and features of every member that had a session with this leader, until its
    /// removal.
    pub reported: BTreeMap<NodeId, Vec<String>>,
    /// How many members have reported each kind.
    pub kinds: BTreeMap<String, usize>,
    of_workers: Offers,
    of_masters: Offers,
}

/// The names of the kinds among a member's offers, suspended ones included.
pub(super) fn kind_names(offers: &[String]) -> impl Iterator<Item = &str> {
    offers
        .iter()
        .filter(|offer| !offer.starts_with(FEATURE))
        .map(|kind| kind.trim_start_matches(SUSPENDED))
}

impl MemberView {
    /// Takes a member's record from the log.
    pub fn update(&mut self, member: &Member, is_connected: bool) {
        let node = member.node;
        if member.role != Role::Worker || member.state == MemberState::Removed {
            return self.remove_worker(node);
        }

        self.workers.insert(node, member.clone());
        self.nodes.insert(member.peer, node);
        if !is_connected {
            self.absent.insert(node);
            self.expected.insert(node);
        }
        if !self.reported.contains_key(&node) {
            self.unreported.insert(node);
        }
    }

    /// Forgets a removed member, whose session is closed.
    pub fn remove(&mut self, node: NodeId) {
        self.remove_worker(node);
        self.forget_report(node);
    }

    fn remove_worker(&mut self, node: NodeId) {
        if let Some(worker) = self.workers.remove(&node)
            && self.nodes.get(&worker.peer) == Some(&node)
        {
            self.nodes.remove(&worker.peer);
        }
        self.stop_expecting(node);
    }

    fn stop_expecting(&mut self, node: NodeId) {
        self.absent.remove(&node);
        self.expected.remove(&node);
        self.unreported.remove(&node);
    }

    fn forget_report(&mut self, node: NodeId) {
        for kind in kind_names(&self.reported.remove(&node).unwrap_or_default()) {
            match self.kinds.get_mut(kind) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.kinds.remove(kind),
            }
        }
    }

    pub fn connected(&mut self, node: NodeId, role: Role, offers: &[String]) {
        self.stop_expecting(node);
        self.forget_report(node);
        self.reported.insert(node, offers.to_vec());

        for kind in kind_names(offers) {
            *self.kinds.entry(kind.into()).or_default() += 1;
        }
        for offer in offers {
            self.offers_mut(role)
                .entry(offer.clone())
                .or_default()
                .insert(node);
        }
    }

    pub fn disconnected(&mut self, node: NodeId, role: Role, offers: &[String]) {
        if self.workers.contains_key(&node) {
            self.absent.insert(node);
            self.expected.insert(node);
        }

        let all = self.offers_mut(role);
        for offer in offers {
            if all
                .get_mut(offer)
                .is_some_and(|nodes| nodes.remove(&node) && nodes.is_empty())
            {
                all.remove(offer);
            }
        }
    }

    fn offers_mut(&mut self, role: Role) -> &mut Offers {
        if role == Role::Master {
            &mut self.of_masters
        } else {
            &mut self.of_workers
        }
    }

    /// The connected members of a role that list a kind or a feature.
    pub fn offering<'a>(
        &'a self,
        role: Role,
        offer: &str,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let all = if role == Role::Master {
            &self.of_masters
        } else {
            &self.of_workers
        };
        all.get(offer).into_iter().flatten().copied()
    }

    pub fn is_offered_by(&self, role: Role, offer: &str) -> bool {
        self.offering(role, offer).next().is_some()
    }

    pub fn is_offered(&self, offer: &str) -> bool {
        self.of_workers.contains_key(offer) || self.of_masters.contains_key(offer)
    }

    /// Whether a connected member has suspended this kind.
    pub fn is_suspended(&self, kind: &str) -> bool {
        self.is_offered(&format!("{SUSPENDED}{kind}"))
    }
}
