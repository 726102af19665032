//! Starts a member's services after it founds or joins a cluster, and after every restart. Start
//! reading at [`start`].

mod dispatch;

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use ipfs_kit_base::{
    HasKind, Role, Tasks, alongside, random,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    link::{Link, Master, clock, connections, elections, pipeline, round_trips, server, upgrade},
    local::{
        Dependencies,
        member_file::{self, MemberFile},
        peer_limits::PeerLimits,
        saved_time,
    },
    membership::{Members, contacts, discovery, introduction, rekey, relay, rivals},
    model::{ClusterError, ClusterKey, MasterInfo, MemberInfo, Subject},
    privacy::{self, RosterFeed},
    raft::{self, CertifiedMasters, NetLink, Raft, RaftOptions, SnapshotPolicy, Timing},
    settings::{feed::ValueFeed, members, privacy::adopt_founders},
    state::{Command, FIRST_EPOCH, FOUNDER, PinId},
};
use ipfs_kit_pins::{PinTracker, Replicator};
use ipfs_kit_tasks::{
    Submitter, TaskServer, Worker, intake,
    leader::{self, LeaderMsg},
    session,
};

use super::health::Monitor;

/// Time limit for the founder's first proposal.
const FOUND_TIMEOUT: Duration = Duration::from_secs(10);

/// The features of one membership. Only this module and the public handle see them all.
pub(crate) struct Services {
    pub link: Arc<Link>,
    pub roster: Arc<RosterFeed>,
    values: Arc<ValueFeed>,
    replicator: Arc<Replicator>,
    pub submitter: Arc<Submitter>,
    pub worker: Arc<Worker>,
    pub jobs: ipfs_kit_cluster::jobs::JobInbox,
    /// On masters: the monitor, with the features that it reads.
    pub master: Option<Arc<Monitor>>,
    /// Set while this node leaves the cluster by its operator's command.
    pub leaving: AtomicBool,
    /// Limits the connections that this member makes because another has asked for an introduction.
    meetings: Arc<PeerLimits>,
    secret_file: Arc<Mutex<Option<PathBuf>>>,
}

impl Services {
    pub(crate) fn new(
        parts: &Dependencies,
        link: Arc<Link>,
        leader_task: mpsc::Sender<LeaderMsg>,
    ) -> Arc<Self> {
        let master = link
            .master
            .as_ref()
            .map(|master| master_features(parts, &link, &master.raft, leader_task));
        let server = master.as_ref().map(|master| master.tasks.clone());

        let services = Arc::new(Services {
            link: link.clone(),
            roster: Arc::new(RosterFeed::new(link.clone())),
            values: Arc::new(ValueFeed {
                link: link.clone(),
                adopted: parts.member_values.clone(),
                logged: Default::default(),
            }),
            replicator: Arc::new(Replicator {
                link: link.clone(),
                data: parts.data.clone(),
                replicas: Default::default(),
                limit: Default::default(),
            }),
            submitter: Arc::new(Submitter::new(link.clone(), server.clone())),
            worker: Arc::new(Worker {
                link: link.clone(),
                data: parts.data.clone(),
                server,
                stopping: Default::default(),
                tasks_returned: Default::default(),
            }),
            master,
            leaving: AtomicBool::new(false),
            jobs: Default::default(),
            meetings: introduction::inbound_limits(),
            secret_file: parts.secret_file.clone(),
        });

        link.handler
            .get_or_init(|| Arc::<Services>::downgrade(&services));
        services
    }
}

/// Creates the features that only masters have.
fn master_features(
    parts: &Dependencies,
    link: &Arc<Link>,
    raft: &Raft,
    leader_task: mpsc::Sender<LeaderMsg>,
) -> Arc<Monitor> {
    let members = Arc::new(Members::new(link.clone(), raft.clone()));
    let pins = Arc::new(PinTracker {
        link: link.clone(),
        raft: raft.clone(),
        members: members.clone(),
        progress: Default::default(),
    });

    let groups = pins.progress.groups();
    let placed_on = Arc::new(move |pin: &PinId| {
        let groups = groups.borrow();
        Vec::from_iter(groups.holders_of(pin).iter().map(|(node, _)| *node))
    });
    let tasks = Arc::new(TaskServer {
        link: link.clone(),
        raft: raft.clone(),
        data: parts.data.clone(),
        members: members.clone(),
        placed_on,
        leader_task,
        task_changes: Default::default(),
        task_ends: Default::default(),
    });

    Arc::new(Monitor {
        outsiders: Default::default(),
        tiers: Default::default(),
        privacy_gaps: Default::default(),
        forgotten: Default::default(),
        link: link.clone(),
        raft: raft.clone(),
        members,
        pins,
        tasks,
        alerts: Default::default(),
    })
}

/// Creates the cluster key and the founder's membership file.
pub(crate) async fn found(
    parts: &Dependencies,
    timing: Timing,
) -> Result<MemberFile, ClusterError> {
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
    let subject = Subject {
        peer_key,
        node: Some(FOUNDER),
        role: Role::Master,
        epoch: FIRST_EPOCH,
    };
    let me = MasterInfo {
        peer: parts.net.local_peer(),
        addrs: parts.net.peers().announce_addrs(),
    };

    let mut file = MemberFile::new(key.certify(subject, parts.clock.own_ms()), vec![me]);
    file.timing = Some(timing);
    member_file::save(parts.repo.dir(), &file)?;
    Ok(file)
}

/// Starts the services of a member's role. On masters it returns when Raft runs; the founder also
/// proposes the founding command if the log does not have it.
pub(crate) fn start(
    parts: &Dependencies,
    mut file: MemberFile,
) -> BoxFuture<'_, Result<Arc<Services>, ClusterError>> {
    Box::pin(async move {
        rivals::refuse_living_predecessors(parts, &mut file).await?;

        let tasks = parts.tasks.child();
        let me = parts.net.local_peer();
        let masters = file.masters.iter().map(|m| m.peer);
        let others = masters.filter(|peer| *peer != me);
        let is_master = file.role == Role::Master;
        let saved = saved_time::load(parts.repo.dir()).filter(|_| is_master);
        parts.clock.begin(is_master, others, saved);

        let mut clock_requests = None;
        let mut master = None;
        if is_master {
            clock_requests = Some(clock::accept(&parts.net));
            master = Some(start_raft(parts, &file, &tasks).await?);
        }

        let (leader_task, inbox) = mpsc::channel(leader::INBOX_SIZE);
        let services = Services::new(
            parts,
            Link::new(parts, tasks.clone(), file, master),
            leader_task,
        );
        let Services {
            link,
            roster,
            values,
            replicator,
            submitter,
            worker,
            master,
            ..
        } = &*services;

        tasks.spawn("cluster rpc server", server::run(link.clone()));
        tasks.spawn(
            "cluster connections",
            connections::dial_masters(link.clone()),
        );
        tasks.spawn("clock comparison", clock::compare(link.clone()));
        tasks.spawn("roster", privacy::follower::run(roster.clone()));
        tasks.spawn("search for rivals", rivals::watch(link.clone()));
        submitter.start();
        tasks.spawn("task specs", intake::specs(submitter.clone()));
        tasks.spawn("task receipts", intake::receipts(submitter.clone()));

        if let Some((master, clock_requests)) = master.as_ref().zip(clock_requests) {
            tasks.spawn(
                "leader",
                leader::run(master.tasks.clone(), submitter.clone(), inbox),
            );
            tasks.spawn("duties of the leader", lead(master.clone(), roster.clone()));
            tasks.spawn("roster server", privacy::server::run(roster.clone()));
            tasks.spawn("list of leechers", contacts::run(link.clone()));
            tasks.spawn("durations of tasks", master.clone().time_tasks());
            tasks.spawn("settings of members", members::follow_log(values.clone()));
            tasks.spawn(
                "placement of pins",
                ipfs_kit_pins::groups::follower::follow_log(master.pins.clone()),
            );
            tasks.spawn(
                "census of pins",
                ipfs_kit_pins::census::run(master.pins.clone()),
            );
            tasks.spawn(
                "moves of pins",
                ipfs_kit_pins::superseded::run(master.pins.clone()),
            );
            tasks.spawn(
                "changes of tasks",
                ipfs_kit_tasks::server::follow_log(master.tasks.clone()),
            );

            tasks.spawn("pipelined rpc server", pipeline::serve(link.clone()));
            tasks.spawn("sessions", session::server::run(master.tasks.clone()));
            tasks.spawn("new key for members", rekey::serve(link.clone()));
            tasks.spawn("relay server", relay::serve(link.clone()));
            tasks.spawn("clock server", clock::serve(link.clone(), clock_requests));
            tasks.spawn("confirmed time", clock::keep_time(link.clone()));
            tasks.spawn(
                "masters' addresses",
                connections::save_addresses(link.clone()),
            );

            if let Err(e) = found_log(link).await {
                tasks.stop();
                return Err(e);
            }

            tasks.spawn(
                "announcement of elections",
                elections::announce(link.clone()),
            );
            tasks.spawn("master heartbeats", connections::heartbeats(link.clone()));
            tasks.spawn(
                "announcement of this master",
                discovery::announce(link.clone()),
            );
        } else {
            tasks.spawn("membership refresh", connections::refresh(link.clone()));
            tasks.spawn("inquiry after elections", elections::inquire(link.clone()));
            tasks.spawn("search for masters", discovery::look(link.clone()));
            tasks.spawn("introductions", introduction::run(link.clone()));
            tasks.spawn("leaving relays", introduction::leave_relays(link.clone()));
            tasks.spawn("connections to workers", introduction::widen(link.clone()));
        }

        tasks.spawn("the cluster's settings", members::follow(values.clone()));
        // Masters run tasks while no worker is available.
        if link.role != Role::Leecher {
            tasks.spawn("worker session", session::client::run(worker.clone()));
            tasks.spawn("round trips", round_trips::run(link.clone()));
            tasks.spawn(
                "copies of pins",
                ipfs_kit_pins::replicator::run(replicator.clone()),
            );
            tasks.spawn(
                "pacing of copies",
                ipfs_kit_pins::pacing::run(replicator.clone()),
            );
            tasks.spawn("gaps in privacy", roster.clone().report_gaps());
            tasks.spawn(
                "forgotten copies",
                ipfs_kit_pins::forgotten::report(link.clone()),
            );
            tasks.spawn(
                "buckets of tiers",
                ipfs_kit_pins::buckets::report(link.clone()),
            );
            tasks.spawn(
                "problems of tiers",
                super::health::tiers::report(link.clone()),
            );
        }

        info!(cluster = %link.cluster, role = %link.role, "member of the cluster");
        Ok(services)
    })
}

/// Runs the features' duties whenever this master leads.
async fn lead(master: Arc<Monitor>, roster: Arc<RosterFeed>) {
    let mut leads = master.raft.watch_leads();
    while leads.wait_for(|leads| *leads).await.is_ok() {
        info!(
            term = master.raft.status().term,
            "this master is now the leader"
        );

        let duties = async {
            // Entries that earlier leaders committed must be applied here before this one decides
            // anything.
            let mut retry = Retry::new(retry::REQUEST);
            while master.raft.read_barrier().await.is_err() {
                retry.wait().await;
            }

            let features = async {
                upgrade::conversion(&master.raft).await;

                let evicting =
                    async { tokio::join!(master.keep_slots_free(), master.forget_lost_workers()) };
                let listing = privacy::leader::run(&roster, &master.raft);
                let placing = futures::future::join3(
                    master.pins.lead(),
                    master.pins.maintain_parts(),
                    master.pins.maintain_traces(),
                );
                tokio::join!(biased; placing, master.watch_alerts(), evicting, listing);
            };
            tokio::join!(biased; master.members.lead(), features);
        };
        alongside(
            async { drop(leads.wait_for(|leads| !leads).await) },
            Some(duties),
        )
        .await;

        *master.members.heard() = Default::default();
        master.publish(None);
        info!("this master is no longer the leader");
    }
}

async fn start_raft(
    parts: &Dependencies,
    file: &MemberFile,
    tasks: &Tasks,
) -> Result<Master, ClusterError> {
    let damaged = |reason: &str| ClusterError::Membership {
        path: parts.repo.dir().join("cluster").display().to_string(),
        reason: reason.into(),
    };
    let key = member_file::load_key(parts.repo.dir())?
        .ok_or_else(|| damaged("the repo of a master holds no cluster key"))?;
    if key.id() != file.cluster {
        return Err(damaged("the cluster key belongs to another cluster"));
    }
    let node = file
        .node
        .ok_or_else(|| damaged("a master's membership has no node id"))?;

    let net = &parts.net;
    let options = RaftOptions {
        node,
        repo: parts.repo.clone(),
        link: Arc::new(NetLink::new(
            net.streams().clone(),
            net.peers().clone(),
            tasks,
        )),
        timing: file.timing.unwrap_or(parts.timing),
        snapshots: SnapshotPolicy::default(),
        authorise: Arc::new(CertifiedMasters {
            cluster: file.cluster,
            certificate: file.certificate.clone(),
        }),
    };
    Ok(Master {
        key,
        raft: Raft::start_by(parts.clock.clone(), options, tasks).await?,
    })
}

/// Initialises the founder's log with the founding command; does nothing on other masters or when
/// that is done.
async fn found_log(link: &Arc<Link>) -> Result<(), ClusterError> {
    let side = link.master("found a cluster")?;
    let founded = side.raft.state().cluster();
    let founded = founded.map_err(|e| ClusterError::Storage {
        kind: e.kind(),
        message: e.to_string(),
    })?;
    if link.node != Some(FOUNDER) || founded.is_some() {
        return Ok(());
    }

    let me = MasterInfo {
        peer: link.peer,
        addrs: link.own_addrs(),
    };
    if let Err(e) = side.raft.initialize(me).await {
        // An interrupted founding has initialised it already.
        debug!("failed to initialise Raft: {e}");
    }

    let founder = MemberInfo {
        peer: link.peer,
        storage_id: link.repo.storage_id(),
        role: Role::Master,
        addrs: link.own_addrs(),
    };
    let command = Command::Found {
        cluster: link.cluster,
        founder,
    };
    link.propose_one(command, FOUND_TIMEOUT).await?;
    adopt_founders(link, side.raft.state()).await
}
