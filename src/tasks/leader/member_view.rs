//! Sans-IO: the scheduler's view of the members: which workers the log has, which are absent, and
//! what each offers.
//!
//! Log events and sessions update one member at a time, so scheduling a task never reads the member
//! table.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipfs_kit_base::{NodeId, PeerId, Role};
use ipfs_kit_cluster::model::{Member, MemberState};

use crate::offer::Offer;

/// The connected members that list each [`Offer`], by its wire form.
type Offers = HashMap<String, BTreeSet<NodeId>>;

#[derive(Debug, Default)]
pub(super) struct MemberView {
    /// The workers in the log.
    pub workers: BTreeMap<NodeId, Member>,
    /// The workers' node ids.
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
    worker_offers: Offers,
    master_offers: Offers,
}

/// The names of the kinds among a member's offers, suspended ones included.
pub(super) fn kind_names(offers: &[String]) -> impl Iterator<Item = &str> {
    Offer::parse_all(offers).filter_map(|offer| match offer {
        Offer::Kind(kind) | Offer::Suspended(kind) => Some(kind),
        Offer::Feature(_) => None,
    })
}

impl MemberView {
    /// Applies a member's record from the log.
    pub(super) fn update(&mut self, member: &Member, is_connected: bool) {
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
    pub(super) fn remove(&mut self, node: NodeId) {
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

    pub(super) fn connected(&mut self, node: NodeId, role: Role, offers: &[String]) {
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

    pub(super) fn disconnected(&mut self, node: NodeId, role: Role, offers: &[String]) {
        if self.workers.contains_key(&node) {
            self.absent.insert(node);
            self.expected.insert(node);
        }

        let members_by_offer = self.offers_mut(role);
        for offer in offers {
            if let Some(nodes) = members_by_offer.get_mut(offer)
                && nodes.remove(&node)
                && nodes.is_empty()
            {
                members_by_offer.remove(offer);
            }
        }
    }

    fn offers_mut(&mut self, role: Role) -> &mut Offers {
        if role == Role::Master {
            &mut self.master_offers
        } else {
            &mut self.worker_offers
        }
    }

    /// The connected members of a role that list a kind or a feature.
    pub(crate) fn offering<'a>(
        &'a self,
        role: Role,
        offer: &str,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let members_by_offer = if role == Role::Master {
            &self.master_offers
        } else {
            &self.worker_offers
        };
        members_by_offer.get(offer).into_iter().flatten().copied()
    }

    pub(crate) fn is_offered_by(&self, role: Role, offer: &str) -> bool {
        self.offering(role, offer).next().is_some()
    }

    pub(crate) fn is_offered(&self, offer: &str) -> bool {
        self.worker_offers.contains_key(offer) || self.master_offers.contains_key(offer)
    }

    /// Whether a connected member has suspended this kind.
    pub(super) fn is_suspended(&self, kind: &str) -> bool {
        self.is_offered(&Offer::Suspended(kind).to_string())
    }
}
