//! This member's identity, its view of the masters, and the transport of calls. It knows the
//! messages but not their handlers, which it reaches through [`Handler`]. Start with [`Link`],
//! [`ask`] and [`calls`].

pub mod ask;
pub mod batch_messages;
pub mod calls;
pub mod catalog_messages;
pub mod clock;
pub mod connections;
pub mod elections;
pub mod hold_messages;
pub mod keys;
pub mod member_messages;
mod own_addresses;
pub mod part_messages;
pub mod pin_messages;
pub mod pipeline;
pub mod registry_messages;
mod rivals;
pub mod rollout_messages;
pub mod round_trips;
pub mod rpc;
pub mod server;
pub mod session;
mod single_call;
pub mod space_messages;
pub mod tables;
pub mod upgrade;
pub mod worker_messages;

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Multiaddr, NodeId, OrderBy, PeerId, Role, Tasks};
use ipfs_kit_net::{HUB, Net, Stream, is_loopback};
use ipfs_kit_store::Repo;

use super::{
    local::{
        Dependencies,
        clock::Clock,
        member_file::{self, MemberFile, NextRole},
        metrics::ClusterMetrics,
        privacy_marks,
        round_trips::RoundTrips,
        seen_leechers::SeenLeechers,
    },
    model::{Certificate, ClusterError, ClusterId, ClusterKey, MasterInfo},
    raft::{ProposeError, Raft, Timing},
    state::{FOUNDER, MAX_MEMBERS, Reply, Request},
};
use elections::Elections;
use own_addresses::NatAddresses;
use pipeline::Pipelines;
use rpc::{JoinRequest, MAX_ADDRS};

pub use rpc::{RpcRequest, RpcResponse, unexpected};

/// The most masters whose addresses are kept.
const MAX_MASTERS: usize = 64;

/// The timeout of a proposal.
pub const LOG_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout of a request for which the caller gives none.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a call.
pub type Response = Result<RpcResponse, ClusterError>;

/// Answers the calls to this member, including those it makes to itself. `level` is the highest
/// feature level of the caller's build.
pub trait Handler: Send + Sync {
    /// Answers a member whose certificate was verified.
    fn answer<'a>(
        &'a self,
        from: &'a Certificate,
        level: u32,
        request: RpcRequest,
    ) -> BoxFuture<'a, Response>;
    /// Answers a joining node, which proves its token on the stream.
    fn join<'a>(
        &'a self,
        peer: PeerId,
        level: u32,
        join: JoinRequest,
        stream: &'a mut Stream,
    ) -> BoxFuture<'a, Response>;
    /// Proposes requests, if this member leads.
    fn propose(&self, requests: Vec<Request>) -> BoxFuture<'_, Result<Vec<Reply>, ProposeError>>;
}

/// The state that only masters have.
pub struct Master {
    /// The cluster's key.
    pub key: ClusterKey,
    /// The log and the state.
    pub raft: Raft,
}

/// A member's link to its cluster.
pub struct Link {
    /// The repo.
    pub repo: Repo,
    /// The network.
    pub net: Net,
    /// The counters for `/metrics`.
    pub metrics: ClusterMetrics,
    /// The cluster's clock.
    pub clock: Clock,
    /// The group of this membership's tasks.
    pub tasks: Tasks,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The ids that the cluster had under its earlier keys, the oldest first.
    pub former: Vec<ClusterId>,
    /// This node's role.
    pub role: Role,
    /// This node's id in the cluster; leechers have none.
    pub node: Option<NodeId>,
    /// This node's peer id.
    pub peer: PeerId,
    /// Raft's timers, as chosen when the cluster was founded.
    pub timing: Option<Timing>,
    /// The round trips to the masters.
    pub round_trips: RoundTrips,
    /// `Some` on masters only.
    pub master: Option<Master>,
    /// Cancelled when a master reports that this member was removed from the cluster.
    pub removed: CancellationToken,
    /// Cancelled when this node is to give up its role for the one in its membership file.
    pub switching: CancellationToken,
    /// Notified when a master may have a newer key than this member.
    pub(crate) key_in_doubt: Notify,
    /// Cancelled when this link gives way to one with a new key.
    pub superseded: CancellationToken,
    /// This member's credentials under a new key, until its services restart with them.
    pub(crate) new_credentials: Mutex<Option<member_messages::Credentials>>,
    /// While this member has no leader: a master of another cluster that answers at its join
    /// addresses.
    pub foreign_master: Mutex<Option<(PeerId, ClusterId)>>,
    /// The connected masters that have this cluster's key, but another leader.
    pub rivals: Mutex<Vec<PeerId>>,
    pub leechers: SeenLeechers,
    pub(crate) pipelines: Pipelines,
    /// The handler of inbound calls, set once the membership's services have started.
    pub handler: OnceLock<Weak<dyn Handler>>,
    nat_addrs: Mutex<NatAddresses>,
    file: Mutex<MemberFile>,
    leader: Mutex<Option<PeerId>>,
    /// The leader that the last election has replaced. It may be dead although it seems connected.
    pub former_leader: Mutex<Option<PeerId>>,
    /// The last leader that a master has announced.
    elected: watch::Sender<Option<PeerId>>,
    /// The last master whose answer was overdue.
    pub overdue: watch::Sender<Option<PeerId>>,
    masters_changed: watch::Sender<u64>,
}

impl Link {
    /// Creates the link and protects connections to the saved masters.
    pub fn new(
        parts: &Dependencies,
        tasks: Tasks,
        file: MemberFile,
        master: Option<Master>,
    ) -> Arc<Self> {
        let Dependencies {
            repo,
            net,
            metrics,
            clock,
            ..
        } = parts.clone();
        let round_trips = master
            .as_ref()
            .map(|master| master.raft.round_trips().clone())
            .unwrap_or_default();

        let link = Link {
            handler: OnceLock::new(),
            peer: net.local_peer(),
            repo,
            net,
            metrics,
            clock,
            tasks,
            cluster: file.cluster,
            former: file.former.clone(),
            role: file.role,
            node: file.node,
            timing: file.timing,
            round_trips,
            master,
            removed: CancellationToken::new(),
            switching: CancellationToken::new(),
            key_in_doubt: Notify::new(),
            superseded: CancellationToken::new(),
            new_credentials: Mutex::default(),
            foreign_master: Mutex::default(),
            rivals: Mutex::default(),
            leechers: SeenLeechers::default(),
            pipelines: Pipelines::default(),
            nat_addrs: Mutex::default(),
            file: Mutex::new(file),
            leader: Mutex::new(None),
            former_leader: Mutex::new(None),
            elected: watch::Sender::new(None),
            overdue: watch::Sender::new(None),
            masters_changed: watch::Sender::new(0),
        };

        for info in link.masters() {
            link.protect_connection(&info);
        }
        Arc::new(link)
    }

    /// The state of a master; on other members an error that lists the masters.
    pub fn master(&self, what: &'static str) -> Result<&Master, ClusterError> {
        self.master
            .as_ref()
            .ok_or_else(|| ClusterError::NeedsMaster {
                what,
                masters: self.describe_masters(),
            })
    }

    fn describe_masters(&self) -> String {
        let all: Vec<String> = self.masters().iter().map(describe).collect();
        if all.is_empty() {
            "none is known".into()
        } else {
            all.join(", ")
        }
    }

    /// Whether `peer` is a member in the applied state, which only masters have.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        self.master
            .as_ref()
            .is_some_and(|master| master.raft.state().is_member(peer))
    }

    /// Whether this node has founded its cluster, and no master or worker has ever joined it.
    pub fn is_lone_founder(&self) -> bool {
        let meta = self
            .master
            .as_ref()
            .map(|master| master.raft.state().meta());
        self.node == Some(FOUNDER) && matches!(meta, Some(Ok(meta)) if meta.last_admission == 0)
    }

    /// On a master, records the holder of a verified certificate for the roster.
    pub fn note_member(&self, certificate: &Certificate) {
        if self.master.is_some()
            && certificate.role == Role::Leecher
            && let Some(expires_ms) = certificate.expires_ms
        {
            self.leechers.note(certificate.peer, expires_ms);
        }
    }

    /// The log's time, which decides whether tasks have expired.
    pub fn log_ms(&self) -> u64 {
        match &self.master {
            Some(master) => master.raft.now_ms(),
            None => self.clock.masters_log_ms(),
        }
    }

    /// The log's time, as far as the cluster's clock is confirmed. Records expire by it.
    pub fn confirmed_log_ms(&self) -> u64 {
        let log_ms = self.log_ms();
        self.clock
            .lagging_ms()
            .map_or(log_ms, |confirmed_ms| confirmed_ms.min(log_ms))
    }

    /// Ends the membership when a master's error says that this member was removed. A released
    /// master may also pass on the error about its own removal.
    pub fn note_removal(&self, refusal: &ClusterError) {
        if refusal.is_removal_of(self.peer, self.node) {
            self.removed.cancel();
        }
    }

    /// The problem and its remedy, if this member's join addresses lead to another cluster.
    pub fn stranding(&self) -> Option<String> {
        let (_, other) = (*self.foreign_master.lock())?;
        if self.former.contains(&other) && self.role != Role::Master {
            return Some(format!(
                "this node's join addresses lead to its cluster with a key from before \
                 `ipfs-kit cluster rekey`, possibly from an earlier backup: restore a backup from \
                 after the new key there, or run `ipfs-kit cluster leave --force` here, which keeps \
                 this node's copies as local pins, and join with a new token and \
                 `cluster.bring_from` set to {}",
                self.cluster
            ));
        }

        let remedy = match self.role {
            Role::Master => "stop and wipe those masters, and run `ipfs-kit cluster recover` here",
            _ => {
                "restore a backup there with `ipfs-kit cluster restore`, or run \
                 `ipfs-kit cluster leave --force` here, which keeps this node's copies as local pins"
            }
        };

        Some(format!(
            "this node belongs to cluster {}, but its join addresses lead to another cluster, \
             {other}, possibly because the masters were wiped: {remedy}",
            self.cluster
        ))
    }

    /// The role that this node is switching to.
    pub fn next_role(&self) -> Option<NextRole> {
        self.file.lock().next.clone()
    }

    /// Saves the role that this node is switching to.
    pub fn set_next_role(&self, next: Option<NextRole>) -> Result<(), ClusterError> {
        let mut file = self.file.lock();
        file.next = next;
        member_file::save(self.repo.dir(), &file)
    }

    /// Whether this member has not yet seen the cluster fully replicated since it joined.
    pub fn is_new(&self) -> bool {
        self.file.lock().is_new
    }

    /// Clears [`Link::is_new`] in the membership file.
    pub fn mark_settled(&self) -> Result<(), ClusterError> {
        let mut file = self.file.lock();
        if self.removed.is_cancelled() {
            return Err(ClusterError::Stopped);
        }

        file.is_new = false;
        member_file::save(self.repo.dir(), &file)
    }

    /// Deletes the membership from the repo after a removal, so that this node can join again.
    pub fn forget(&self) -> Result<(), ClusterError> {
        self.removed.cancel();
        // Held until the file is written, which serialises its writers.
        let _file = self.file.lock();
        // A lone founder has only its own content.
        if !self.is_lone_founder() {
            privacy_marks::save_cluster(self.repo.dir())?;
        }
        member_file::remove(self.repo.dir())
    }

    /// Runs `write` unless the membership has ended, so that [`Link::forget`] leaves no file
    /// behind.
    pub(crate) fn while_member(&self, write: impl FnOnce()) {
        let _file = self.file.lock();
        if !self.removed.is_cancelled() {
            write();
        }
    }

    fn handler(&self) -> Result<Arc<dyn Handler>, ClusterError> {
        self.handler
            .get()
            .and_then(Weak::upgrade)
            .ok_or(ClusterError::Stopped)
    }

    /// The response that sends a caller on to the leader.
    pub fn redirect(&self) -> RpcResponse {
        RpcResponse::Elsewhere {
            leader: self.leader(),
            masters: self.masters(),
        }
    }

    /// Whether the applied state has the maximum number of members.
    pub fn is_full(&self) -> bool {
        let members = self
            .master
            .as_ref()
            .and_then(|master| master.raft.state().meta().ok())
            .map_or(0, |m| m.members);
        members >= MAX_MEMBERS
    }

    /// This node's certificate.
    pub fn certificate(&self) -> Certificate {
        self.file.lock().certificate.clone()
    }

    /// Verifies and saves a renewed certificate.
    pub fn renew(&self, certificate: Certificate) -> Result<(), ClusterError> {
        certificate.verify_shown_by(self.peer, &self.cluster, self.clock.now_ms())?;

        let mut file = self.file.lock();
        if !self.removed.is_cancelled()
            && file.cluster == self.cluster
            && certificate.role == self.role
            && certificate.node == self.node
        {
            file.certificate = certificate;
            member_file::save(self.repo.dir(), &file)?;
        }
        Ok(())
    }

    /// The addresses that this node announces.
    pub fn own_addrs(&self) -> Vec<Multiaddr> {
        self.nat_addrs
            .lock()
            .with(self.net.peers().announce_addrs())
    }

    /// On masters: adds the address at which a master or worker sees this node to
    /// [`Link::own_addrs`].
    pub(crate) fn learn_own_addr(&self, member: &PeerId) {
        if let Some(seen) = self.net.peers().observed_by(member) {
            self.nat_addrs
                .lock()
                .add(seen, &self.net.peers().announce_addrs());
        }
    }

    /// The known masters.
    pub fn masters(&self) -> Vec<MasterInfo> {
        self.file.lock().masters.clone()
    }

    /// The peer ids of the known masters.
    pub fn master_peers(&self) -> Vec<PeerId> {
        self.file.lock().masters.iter().map(|m| m.peer).collect()
    }

    /// A receiver that is notified when the masters or their addresses change.
    pub fn watch_masters(&self) -> watch::Receiver<u64> {
        self.masters_changed.subscribe()
    }

    /// Adopts the list of masters that a member sent. A list that lacks its sender is merged with
    /// the known masters instead: the sender is not a master, or is replaying an old part of the
    /// log, whose masters may all be gone.
    pub fn learn_masters(&self, sender: PeerId, mut masters: Vec<MasterInfo>) {
        if !masters.iter().any(|master| master.peer == sender) {
            let mut known = self.masters();
            if known.len() > 1 {
                known.retain(|master| master.peer != sender);
            }
            known.retain(|master| !masters.iter().any(|listed| listed.peer == master.peer));
            masters.extend(known);
        }
        self.update_masters(masters);
    }

    /// Replaces the list of masters by a current one, and saves it.
    pub fn update_masters(&self, mut masters: Vec<MasterInfo>) {
        masters.truncate(MAX_MASTERS);
        for info in &mut masters {
            info.addrs.truncate(MAX_ADDRS);
        }
        masters.order_by_key(|m| m.peer);

        let removed: Vec<PeerId>;
        {
            let mut file = self.file.lock();
            if masters.is_empty() || file.masters == masters || self.removed.is_cancelled() {
                return;
            }

            removed = file
                .masters
                .iter()
                .map(|m| m.peer)
                .filter(|p| !masters.iter().any(|m| m.peer == *p))
                .collect();
            file.masters = masters.clone();
            file.rivals
                .retain(|rival| masters.iter().all(|m| m.peer != *rival));
            if let Err(e) = member_file::save(self.repo.dir(), &file) {
                warn!("failed to save the masters' addresses: {e}");
            }
        }

        for info in &masters {
            self.protect_connection(info);
        }
        for peer in removed {
            self.net.peers().unprotect(peer, HUB);
        }
        self.masters_changed.send_modify(|n| *n += 1);
    }

    fn protect_connection(&self, info: &MasterInfo) {
        if info.peer != self.peer {
            self.net.peers().add_address(info.peer, info.addrs.clone());
            self.net.peers().protect(info.peer, HUB);
        }
    }

    /// Sets the leader that a master has named.
    pub fn set_leader(&self, leader: Option<PeerId>) {
        *self.leader.lock() = leader;
    }

    /// Forgets the leader if it is `peer`, which has failed.
    pub fn forget_leader(&self, peer: PeerId) {
        self.leader.lock().take_if(|leader| *leader == peer);
    }

    /// Records the report of `from` that `leader` was elected, if both are known masters.
    pub fn note_election(&self, from: PeerId, leader: PeerId) {
        let masters = self.masters();
        let is_master = |peer| masters.iter().any(|master| master.peer == peer);
        if !is_master(from) || !is_master(leader) {
            return;
        }

        if let Some(former) = self.leader.lock().replace(leader)
            && former != leader
        {
            *self.former_leader.lock() = Some(former);
        }
        self.elected.send_replace(Some(leader));
    }

    /// Watches the elections from now on.
    pub fn elections(&self) -> Elections {
        let mut leader = match &self.master {
            Some(master) => master.raft.watch_leader(),
            None => self.elected.subscribe(),
        };
        leader.mark_unchanged();
        Elections(leader)
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<PeerId> {
        match &self.master {
            Some(master) => master
                .raft
                .watch()
                .borrow()
                .leader_info
                .as_ref()
                .map(|info| info.peer),
            None => *self.leader.lock(),
        }
    }
}

/// A master's address for an operator, who is usually at another machine.
fn describe(master: &MasterInfo) -> String {
    match master.addrs.iter().min_by_key(|addr| is_loopback(addr)) {
        Some(addr) => format!("{addr}/p2p/{}", master.peer),
        None => master.peer.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_named_by_a_loopback_address_only_if_it_has_no_other() {
        let peer = PeerId::random();
        let loopback = "/ip4/127.0.0.1/tcp/4001";
        let other = "/ip4/192.0.2.1/tcp/4001";
        let named = |addrs: &[&str]| {
            describe(&MasterInfo {
                peer,
                addrs: addrs.iter().map(|a| a.parse().unwrap()).collect(),
            })
        };

        assert_eq!(named(&[loopback, other]), format!("{other}/p2p/{peer}"));
        assert_eq!(named(&[loopback]), format!("{loopback}/p2p/{peer}"));
        assert_eq!(named(&[]), peer.to_string());
    }
}
