//! The context that a member's services share: identity, certificate and the masters' addresses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool},
};

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    base::{Multiaddr, NodeId, PeerId, Role, Tasks},
    net::{HUB, Net, is_loopback},
    store::Repo,
};

use super::{
    clock::Clock,
    elections::Elections,
    error::ClusterError,
    introduction::MAX_MET,
    leader::LeaderMsg,
    member_file::{self, MemberFile, NextRole},
    metrics::ClusterMetrics,
    model::{Certificate, ClusterId, ClusterKey, MasterInfo},
    options::DataPlane,
    own_addresses::OuterAddresses,
    peer_limits::PeerLimits,
    plan::{alerts::Alert, health::MemberHealth},
    raft::{ProposeError, Raft, Timing},
    replication::{progress::Progress, replicas::Replicas},
    rpc::MAX_ADDRS,
    rpc_pipeline::Pipelines,
    service::Dependencies,
    settings::members::MemberValues,
    state::{Command, MAX_MEMBERS, Reply, Request},
    tasks::{receipt_waiters::ReceiptWaiters, signals::TaskSignals},
};

/// The most masters whose addresses are kept.
const MAX_MASTERS: usize = 64;

/// The state that only masters have.
pub struct MasterSide {
    /// The cluster's key.
    pub key: ClusterKey,
    /// The log and the state.
    pub raft: Raft,
    /// The queue of the leader's task, which runs on every master and is active on the leader.
    pub leader_task: mpsc::Sender<LeaderMsg>,
    /// The members' health, known on the leader; empty on other masters.
    pub health: watch::Sender<BTreeMap<NodeId, MemberHealth>>,
    /// The open alerts, known on the leader from its first check on.
    pub alerts: watch::Sender<Option<Vec<Alert>>>,
    /// The groups of pins and the progress of their copies.
    pub progress: Arc<Progress>,
    /// The values for settings of members, by this master's log; `None` until they are read.
    pub member_values: watch::Sender<Option<MemberValues>>,
    /// Signals when the log has changed a task.
    pub task_changes: TaskSignals,
    /// Signals when the log has ended a task.
    pub task_ends: TaskSignals,
}

impl MasterSide {
    /// Proposes requests, on the leader. A submission goes through the leader's task, which may assign the task to a
    /// worker in the same entry.
    pub async fn propose(&self, requests: Vec<Request>) -> Result<Vec<Reply>, ProposeError> {
        if let [request] = &requests[..]
            && let Command::Submit { task, spec } = &request.command
            && request.client == [0; 16]
            && self.raft.watch().borrow().is_leader
        {
            let (answer, reply) = oneshot::channel();
            let msg = LeaderMsg::Submit { task: *task, spec: Box::new(spec.clone()), answer };
            if self.leader_task.send(msg).await.is_ok()
                && let Ok(reply) = reply.await
            {
                return reply.map(|reply| vec![reply]);
            }
            // The leader's task dropped it: leadership has just been lost or won.
        }
        self.raft.propose(requests).await
    }
}

/// The membership of a running node.
pub struct Ctx {
    /// The repo.
    pub repo: Repo,
    /// The network.
    pub net: Net,
    /// The data side.
    pub data: Arc<dyn DataPlane>,
    /// The counters for `/metrics`.
    pub metrics: ClusterMetrics,
    /// The cluster's clock.
    pub clock: Clock,
    /// The values that the cluster sets for settings of its members, as far as this one knows.
    pub member_values: watch::Sender<MemberValues>,
    /// The group of this membership's tasks.
    pub tasks: Tasks,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's role.
    pub role: Role,
    /// This node's id in the cluster; leechers have none.
    pub node: Option<NodeId>,
    /// This node's peer id.
    pub peer: PeerId,
    /// Raft's timers, as chosen when the cluster was founded.
    pub timing: Option<Timing>,
    /// `Some` on masters only.
    pub master: Option<MasterSide>,
    /// Task receipts and the callers that wait for them.
    pub receipts: ReceiptWaiters,
    /// Cancelled when a master reports that this member was removed from the cluster.
    pub removed: CancellationToken,
    /// Set while this node leaves the cluster by its operator's command.
    pub leaving: AtomicBool,
    /// Cancelled when this node is to give up its role for the one in its membership file.
    pub switching: CancellationToken,
    /// Cancelled when this node is about to stop, and is to take no more tasks.
    pub stopping: CancellationToken,
    /// Cancelled when it has returned its tasks to the leader.
    pub tasks_returned: CancellationToken,
    /// Limits the connections that this member makes because another has asked for an introduction.
    pub(super) meetings: Arc<PeerLimits>,
    pub(super) pipelines: Pipelines,
    pub(super) replicas: Mutex<Replicas>,
    outer: Mutex<OuterAddresses>,
    file: Mutex<MemberFile>,
    leader: Mutex<Option<PeerId>>,
    /// The leader that the last election has replaced. It may be dead although it seems connected.
    pub(super) former_leader: Mutex<Option<PeerId>>,
    /// The last leader that a master has announced.
    elected: watch::Sender<Option<PeerId>>,
    /// The last master whose answer was overdue.
    pub(super) overdue: watch::Sender<Option<PeerId>>,
    masters_changed: watch::Sender<u64>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these, and a poisoned value would be consistent all the same.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Ctx {
    /// Creates the context and protects connections to the saved masters.
    pub(super) fn new(parts: &Dependencies, tasks: Tasks, file: MemberFile, master: Option<MasterSide>) -> Arc<Self> {
        let Dependencies { repo, net, data, metrics: counts, clock, member_values, .. } = parts.clone();
        let ctx = Ctx {
            peer: net.local_peer(),
            repo,
            net,
            data,
            metrics: counts,
            clock,
            member_values,
            tasks,
            cluster: file.cluster,
            role: file.role,
            node: file.node,
            timing: file.timing,
            master,
            receipts: ReceiptWaiters::default(),
            removed: CancellationToken::new(),
            leaving: AtomicBool::new(false),
            switching: CancellationToken::new(),
            stopping: CancellationToken::new(),
            tasks_returned: CancellationToken::new(),
            meetings: PeerLimits::new(MAX_MET.0, MAX_MET.1),
            pipelines: Pipelines::default(),
            replicas: Mutex::default(),
            outer: Mutex::default(),
            file: Mutex::new(file),
            leader: Mutex::new(None),
            former_leader: Mutex::new(None),
            elected: watch::Sender::new(None),
            overdue: watch::Sender::new(None),
            masters_changed: watch::Sender::new(0),
        };
        for info in ctx.masters() {
            ctx.protect_connection(&info);
        }
        Arc::new(ctx)
    }

    /// The state of a master; on other members an error that lists the masters.
    pub fn master(&self, what: &'static str) -> Result<&MasterSide, ClusterError> {
        self.master.as_ref().ok_or_else(|| ClusterError::NeedsMaster { what, masters: self.describe_masters() })
    }

    fn describe_masters(&self) -> String {
        let all: Vec<String> = self.masters().iter().map(describe).collect();
        if all.is_empty() { "none is known".into() } else { all.join(", ") }
    }

    /// Whether `peer` is a member in the applied state, which only masters have.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        self.master.as_ref().is_some_and(|side| side.raft.state().is_member(peer))
    }

    /// The log's time, which decides whether tasks have expired.
    pub fn log_ms(&self) -> u64 {
        match &self.master {
            Some(side) => side.raft.now_ms(),
            None => self.clock.masters_log_ms(),
        }
    }

    /// Ends the membership when a master's error says that this member was removed.
    pub fn note_removal(&self, refusal: &ClusterError) {
        if refusal.is_member_removed() {
            self.removed.cancel();
        }
    }

    /// The role that this node is switching to.
    pub fn next_role(&self) -> Option<NextRole> {
        lock(&self.file).next.clone()
    }

    /// Saves the role that this node is switching to.
    pub fn set_next_role(&self, next: Option<NextRole>) -> Result<(), ClusterError> {
        let mut file = lock(&self.file);
        file.next = next;
        member_file::save(self.repo.dir(), &file)
    }

    /// Deletes the membership from the repo after a removal, so that this node can join again.
    pub fn forget(&self) -> Result<(), ClusterError> {
        self.removed.cancel();
        // Held until the file is written, which serialises its writers.
        let _file = lock(&self.file);
        self.member_values.send_replace(MemberValues::default());
        member_file::remove(self.repo.dir())
    }

    /// Adopts the values that the cluster sets for settings of its members.
    pub fn set_member_values(&self, values: MemberValues) {
        let _file = lock(&self.file);
        if self.removed.is_cancelled() || *self.member_values.borrow() == values {
            return;
        }
        if let Err(e) = values.save(self.repo.dir()) {
            tracing::warn!("the cluster's settings cannot be saved, so that the next start may not know them: {e}");
        }
        self.member_values.send_replace(values);
    }

    /// Whether the applied state has the maximum number of members.
    pub fn is_full(&self) -> bool {
        let members = self.master.as_ref().and_then(|side| side.raft.state().meta().ok()).map_or(0, |m| m.members);
        members >= MAX_MEMBERS
    }

    /// This node's certificate.
    pub fn certificate(&self) -> Certificate {
        lock(&self.file).certificate.clone()
    }

    /// Verifies and saves a renewed certificate.
    pub fn renew(&self, certificate: Certificate) -> Result<(), ClusterError> {
        certificate.verify_shown_by(self.peer, &self.cluster, self.clock.now_ms())?;
        let mut file = lock(&self.file);
        if !self.removed.is_cancelled() && certificate.role == self.role && certificate.node == self.node {
            file.certificate = certificate;
            member_file::save(self.repo.dir(), &file)?;
        }
        Ok(())
    }

    /// The addresses that this node announces.
    pub fn own_addrs(&self) -> Vec<Multiaddr> {
        lock(&self.outer).with(self.net.peers().announce_addrs())
    }

    /// On masters: adds the address at which a master or worker sees this node to [`Ctx::own_addrs`].
    pub fn learn_own_addr(&self, member: &PeerId) {
        if let Some(seen) = self.net.peers().observed_by(member) {
            lock(&self.outer).add(seen, &self.net.peers().announce_addrs());
        }
    }

    /// The known masters.
    pub fn masters(&self) -> Vec<MasterInfo> {
        lock(&self.file).masters.clone()
    }

    /// Changes with the masters and their addresses.
    pub fn watch_masters(&self) -> watch::Receiver<u64> {
        self.masters_changed.subscribe()
    }

    /// Replaces the list of masters by one that a master sent, and saves it.
    pub fn update_masters(&self, mut masters: Vec<MasterInfo>) {
        masters.truncate(MAX_MASTERS);
        for info in &mut masters {
            info.addrs.truncate(MAX_ADDRS);
        }
        masters.sort_by_key(|m| m.peer);
        let gone: Vec<PeerId>;
        {
            let mut file = lock(&self.file);
            if masters.is_empty() || file.masters == masters || self.removed.is_cancelled() {
                return;
            }
            gone = file.masters.iter().map(|m| m.peer).filter(|p| !masters.iter().any(|m| m.peer == *p)).collect();
            file.masters = masters.clone();
            if let Err(e) = member_file::save(self.repo.dir(), &file) {
                tracing::warn!("the masters' addresses cannot be saved: {e}");
            }
        }
        for info in &masters {
            self.protect_connection(info);
        }
        gone.iter().for_each(|peer| self.net.peers().unprotect(*peer, HUB));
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
        *lock(&self.leader) = leader;
    }

    /// Forgets the leader if it is `peer`, which has failed.
    pub fn forget_leader(&self, peer: PeerId) {
        lock(&self.leader).take_if(|leader| *leader == peer);
    }

    /// Takes the word of `from` that `leader` was elected, if both are known masters.
    pub fn note_election(&self, from: PeerId, leader: PeerId) {
        let masters = self.masters();
        if [from, leader].iter().all(|peer| masters.iter().any(|master| master.peer == *peer)) {
            if let Some(former) = lock(&self.leader).replace(leader).filter(|former| *former != leader) {
                *lock(&self.former_leader) = Some(former);
            }
            self.elected.send_replace(Some(leader));
        }
    }

    /// Watches the elections from now on.
    pub fn elections(&self) -> Elections {
        let mut leader = self.master.as_ref().map_or_else(|| self.elected.subscribe(), |side| side.raft.watch_leader());
        leader.mark_unchanged();
        Elections(leader)
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<PeerId> {
        match &self.master {
            Some(side) => side.raft.watch().borrow().leader_info.as_ref().map(|info| info.peer),
            None => *lock(&self.leader),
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
        let (peer, loopback, other) = (PeerId::random(), "/ip4/127.0.0.1/tcp/4001", "/ip4/192.0.2.1/tcp/4001");
        let named =
            |addrs: &[&str]| describe(&MasterInfo { peer, addrs: addrs.iter().map(|a| a.parse().unwrap()).collect() });
        assert_eq!(named(&[loopback, other]), format!("{other}/p2p/{peer}"));
        assert_eq!(named(&[loopback]), format!("{loopback}/p2p/{peer}"));
        assert_eq!(named(&[]), peer.to_string());
    }
}
