//! Starts a member's services after it founds or joins a cluster, and after every restart. Start reading at [`start`].

use std::{sync::Arc, time::Duration};

use tokio::sync::{mpsc, watch};

use crate::{
    base::{HasKind, Role, Tasks, random},
    net::Net,
    store::Repo,
};

use super::{
    clock::{self, Clock},
    connections,
    ctx::{Ctx, MasterSide},
    discovery,
    error::ClusterError,
    introduction, leader,
    member_file::{self, MemberFile},
    metrics::ClusterMetrics,
    model::{ClusterKey, MasterInfo, MemberInfo, Subject},
    options::DataPlane,
    raft::{self, CertifiedMasters, NetLink, Raft, RaftOptions, SnapshotPolicy, Timing},
    relay, replication, rpc_server, session,
    settings::members::{self, MemberValues},
    state::{Command, FIRST_EPOCH, FOUNDER},
    tasks::intake,
};

/// Time limit for the founder's first proposal.
const FOUND_LIMIT: Duration = Duration::from_secs(10);

/// The services that every membership of this node needs.
#[derive(Clone)]
pub(super) struct Dependencies {
    pub repo: Repo,
    pub net: Net,
    pub data: Arc<dyn DataPlane>,
    pub timing: Timing,
    pub metrics: ClusterMetrics,
    pub clock: Clock,
    pub member_values: watch::Sender<MemberValues>,
    pub tasks: Tasks,
}

/// Creates the cluster key and the founder's membership file.
pub(super) async fn found(parts: &Dependencies, timing: Timing) -> Result<MemberFile, ClusterError> {
    // Reuse the key of an interrupted founding.
    let key = match member_file::load_key(parts.repo.dir())? {
        Some(key) => key,
        None => {
            // The log of a cluster that this node has left.
            raft::discard_ended(&parts.repo).await?;
            ClusterKey::from_seed(random::bytes())
        }
    };
    member_file::save_key(parts.repo.dir(), &key)?;
    let peer_key = parts.repo.keypair().public();
    let subject = Subject { peer_key, node: Some(FOUNDER), role: Role::Master, epoch: FIRST_EPOCH };
    let me = MasterInfo { peer: parts.net.local_peer(), addrs: parts.net.peers().announce_addrs() };
    let mut file = MemberFile::new(key.certify(subject, parts.clock.own_ms()), vec![me]);
    file.timing = Some(timing);
    member_file::save(parts.repo.dir(), &file)?;
    Ok(file)
}

/// Starts the services of a member's role. On masters it returns when Raft runs; the founder also proposes the founding
/// command if the log does not have it.
pub(super) async fn start(parts: &Dependencies, file: MemberFile) -> Result<Arc<Ctx>, ClusterError> {
    let tasks = parts.tasks.child();
    let (me, others) = (parts.net.local_peer(), file.masters.iter().map(|m| m.peer));
    parts.clock.begin(file.role == Role::Master, others.filter(|peer| *peer != me));
    let (master, inbox) = match file.role {
        Role::Master => {
            let asked = clock::accept(&parts.net);
            let (side, inbox) = master(parts, &file, &tasks).await?;
            (Some(side), Some((inbox, asked)))
        }
        _ => (None, None),
    };
    let role = file.role;
    let ctx = Ctx::new(parts, tasks.clone(), file, master);
    tasks.spawn("cluster rpc server", rpc_server::run(ctx.clone()));
    tasks.spawn("cluster connections", connections::dial_masters(ctx.clone()));
    tasks.spawn("clock comparison", clock::compare(ctx.clone()));
    tasks.spawn("task specs", intake::specs(ctx.clone()));
    tasks.spawn("task receipts", intake::receipts(ctx.clone()));
    if let Some((inbox, asked)) = inbox {
        tasks.spawn("leader", leader::run(ctx.clone(), inbox));
        tasks.spawn("settings of members", members::follow_log(ctx.clone()));
        tasks.spawn("placement of pins", replication::groups::follow_log(ctx.clone()));
        tasks.spawn("census of pins", replication::census::run(ctx.clone()));
        tasks.spawn("moves of pins", replication::superseded::run(ctx.clone()));
        tasks.spawn("changes of tasks", super::tasks::server::follow_log(ctx.clone()));
        tasks.spawn("pipelined rpc server", super::rpc_pipeline::serve(ctx.clone()));
        tasks.spawn("sessions", session::server::run(ctx.clone()));
        tasks.spawn("relay server", relay::serve(ctx.clone()));
        tasks.spawn("clock server", clock::serve(ctx.clone(), asked));
        tasks.spawn("masters' addresses", connections::save_addresses(ctx.clone()));
        if let Err(e) = found_log(&ctx).await {
            tasks.stop();
            return Err(e);
        }
        tasks.spawn("announcement of elections", super::elections::announce(ctx.clone()));
        tasks.spawn("master heartbeats", connections::heartbeats(ctx.clone()));
        tasks.spawn("announcement of this master", discovery::announce(ctx.clone()));
    } else {
        tasks.spawn("membership refresh", connections::refresh(ctx.clone()));
        tasks.spawn("inquiry after elections", super::elections::inquire(ctx.clone()));
        tasks.spawn("search for masters", discovery::look(ctx.clone()));
        tasks.spawn("introductions", introduction::run(ctx.clone()));
        tasks.spawn("connections to workers", introduction::widen(ctx.clone()));
    }
    tasks.spawn("the cluster's settings", members::follow(ctx.clone()));
    // Masters run tasks while no worker is available.
    if role != Role::Leecher {
        tasks.spawn("worker session", session::client::run(ctx.clone()));
        tasks.spawn("copies of pins", replication::replicator::run(ctx.clone()));
    }
    tracing::info!(cluster = %ctx.cluster, %role, "member of the cluster");
    Ok(ctx)
}

async fn master(
    parts: &Dependencies,
    file: &MemberFile,
    tasks: &Tasks,
) -> Result<(MasterSide, mpsc::Receiver<leader::LeaderMsg>), ClusterError> {
    let damaged = |reason: &str| ClusterError::Membership {
        path: parts.repo.dir().join("cluster").display().to_string(),
        reason: reason.into(),
    };
    let key =
        member_file::load_key(parts.repo.dir())?.ok_or_else(|| damaged("the repo of a master holds no cluster key"))?;
    if key.id() != file.cluster {
        return Err(damaged("the cluster key is another cluster's"));
    }
    let node = file.node.ok_or_else(|| damaged("a master's membership has no node id"))?;
    let net = &parts.net;
    let options = RaftOptions {
        node,
        repo: parts.repo.clone(),
        link: Arc::new(NetLink::new(net.streams().clone(), net.peers().clone(), tasks)),
        timing: file.timing.unwrap_or(parts.timing),
        snapshots: SnapshotPolicy::default(),
        authorise: Arc::new(CertifiedMasters { cluster: file.cluster, certificate: file.certificate.clone() }),
    };
    let raft = Raft::start_by(parts.clock.clone(), options, tasks).await?;
    let (inbox, msgs) = mpsc::channel(leader::INBOX_SIZE);
    let statuses = watch::Sender::new(Default::default());
    let alerts = watch::Sender::new(None);
    let (progress, member_values) = (Arc::default(), watch::Sender::new(None));
    Ok((
        MasterSide {
            task_changes: Default::default(),
            task_ends: Default::default(),
            key,
            raft,
            leader_task: inbox,
            health: statuses,
            alerts,
            progress,
            member_values,
        },
        msgs,
    ))
}

/// Initialises the founder's log with the founding command; does nothing on other masters or when that is done.
async fn found_log(ctx: &Arc<Ctx>) -> Result<(), ClusterError> {
    let side = ctx.master("found a cluster")?;
    let founded = side.raft.state().cluster();
    let founded = founded.map_err(|e| ClusterError::Storage { kind: e.kind(), message: e.to_string() })?;
    if ctx.node != Some(FOUNDER) || founded.is_some() {
        return Ok(());
    }
    let me = MasterInfo { peer: ctx.peer, addrs: ctx.own_addrs() };
    if let Err(e) = side.raft.initialize(me).await {
        // An interrupted founding has initialised it already.
        tracing::debug!("raft was not initialised: {e}");
    }
    let storage_id = ctx.repo.storage_id();
    let founder = MemberInfo { peer: ctx.peer, storage_id, role: Role::Master, addrs: ctx.own_addrs() };
    ctx.propose_one(Command::Found { cluster: ctx.cluster, founder }, FOUND_LIMIT).await.map(drop)
}
