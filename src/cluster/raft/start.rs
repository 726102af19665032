//! Starts Raft: opens log and state, checks that they belong to this node and are complete, and
//! starts openraft.

use std::{path::PathBuf, sync::Arc, time::Duration};

use openraft::{Config, RaftState, SnapshotPolicy as RaftSnapshotPolicy};
use tokio::sync::{broadcast, watch};

use ipfs_kit_base::{HasKind, Kind, NodeId, Tasks};
use ipfs_kit_store::{Kv, Recovered, Repo, Wal};

use super::{
    Inner, OpenRaft, Raft,
    background::Background,
    heartbeats, identity,
    link::Link,
    log::LogStore,
    log_marker,
    network::NetworkFactory,
    options::{Authorise, RaftOptions, SnapshotPolicy, Timing},
    proposer::{LogClock, Proposer},
    server::RaftServer,
    state_machine::StateMachine,
    status,
    succession::{LeaderActivity, Succession},
    timer_clock::TimerClock,
    types::TypeConfig,
};
use crate::local::{clock::Clock, member_file, round_trips::RoundTrips};
use crate::model::{ClusterError, ClusterId, storage};
use crate::state::{FEATURE_LEVEL, StateError};

/// Events kept for slow listeners.
const EVENT_CAPACITY: usize = 4_096;
/// The name of the log and of the state in the repository.
const NAME: &str = "cluster";
/// Time limit for the tasks of an ended membership to close its log.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Converts an error of Raft's files; invalid data counts as corruption.
pub(super) fn io_error(e: std::io::Error) -> ClusterError {
    let kind = if e.kind() == std::io::ErrorKind::InvalidData {
        Kind::Corrupt
    } else {
        HasKind::kind(&e)
    };
    ClusterError::Storage {
        kind,
        message: e.to_string(),
    }
}

fn state_error(e: StateError) -> ClusterError {
    match e {
        StateError::Level { level } => ClusterError::Level {
            needed: level,
            supported: FEATURE_LEVEL,
        },
        e => storage(e),
    }
}

fn config(timing: Timing, snapshots: SnapshotPolicy) -> Result<Config, ClusterError> {
    let config = Config {
        cluster_name: NAME.into(),
        // The `heartbeats` module sends the heartbeats.
        enable_heartbeat: false,
        heartbeat_interval: heartbeats::response_timeout_ms(timing),
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once and without a pre-vote, and so could depose the
        // master that has replaced it.
        enable_leader_restore: Some(false),
        // A leader without a majority pauses its heartbeats, so that the followers it still reaches
        // may vote for another.
        quorum_loss_probe_interval: Some(timing.election_max_ms.saturating_mul(3)),
        max_payload_entries: 256,
        // `maintain_log` triggers snapshots, because it also considers the size of the state.
        snapshot_policy: RaftSnapshotPolicy::Never,
        // `maintain_log` also purges: by bytes too, and not before slow followers have the entries.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: snapshots.every.saturating_mul(2),
        purge_batch_size: 256,
        ..Config::default()
    };

    config.validate().map_err(|e| ClusterError::Raft {
        reason: e.to_string(),
    })
}

/// Raft's files in a repo.
pub(crate) struct RaftFiles {
    pub folder: PathBuf,
    /// The marker file of the log, outside of `folder`.
    pub marker: PathBuf,
    pub storage_id: [u8; 16],
    pub wal: (Wal, Recovered),
    pub kv: Arc<dyn Kv>,
}

impl RaftFiles {
    pub(super) fn open(repo: &Repo) -> Result<Self, ClusterError> {
        Ok(RaftFiles {
            folder: repo.dir().join("raft"),
            marker: repo.dir().join("cluster/log"),
            storage_id: repo.storage_id(),
            wal: repo.open_wal(NAME).map_err(storage)?,
            kv: repo.open_kv(NAME).map_err(storage)?,
        })
    }
}

/// Deletes the log and the state of a membership that has ended, if there is one. Its member number
/// is never used again, so its votes and entries no longer count.
pub async fn discard_ended(repo: &Repo) -> Result<(), ClusterError> {
    if !member_file::is_log_ended(repo.dir()) {
        return Ok(());
    }

    // Tasks of the ended membership drop their handles soon after Raft's shutdown.
    let closed = async {
        while repo.is_raft_open(NAME) {
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        return Err(ClusterError::Timeout {
            what: "the previous membership's Raft log to close".into(),
            limit: CLOSE_TIMEOUT,
        });
    }

    let removing = repo.clone();
    let removed = ipfs_kit_base::spawn_blocking(move || removing.remove_raft(NAME)).await;
    removed
        .map_err(|_| ClusterError::Stopped)?
        .map_err(storage)?;
    member_file::unmark_log_ended(repo.dir())
}

/// See [`Raft::start`].
pub(super) async fn start(
    clock: Clock,
    options: RaftOptions,
    tasks: &Tasks,
) -> Result<Raft, ClusterError> {
    let RaftOptions {
        node,
        repo,
        link,
        timing,
        snapshots,
        authorise,
    } = options;
    start_by(
        clock,
        RaftFiles::open(&repo)?,
        StartOptions {
            node,
            link,
            timing,
            snapshots,
            authorise,
        },
        tasks,
    )
    .await
}

/// [`RaftOptions`] without the repository.
pub(crate) struct StartOptions {
    pub node: NodeId,
    pub link: Arc<dyn Link>,
    pub timing: Timing,
    pub snapshots: SnapshotPolicy,
    pub authorise: Arc<dyn Authorise>,
}

/// [`start_by`] with this machine's clock.
#[cfg(test)]
pub(crate) async fn start_on(
    files: RaftFiles,
    options: StartOptions,
    tasks: &Tasks,
) -> Result<Raft, ClusterError> {
    start_by(Clock::default(), files, options, tasks).await
}

/// [`start`] on files that are open.
async fn start_by(
    clock: Clock,
    files: RaftFiles,
    options: StartOptions,
    tasks: &Tasks,
) -> Result<Raft, ClusterError> {
    let StartOptions {
        node,
        link,
        timing,
        snapshots,
        authorise,
    } = options;
    let RaftFiles {
        folder,
        marker,
        storage_id,
        wal: (wal, recovered),
        kv,
    } = files;

    let (events, _) = broadcast::channel(EVENT_CAPACITY);
    let log = LogStore::open(wal, recovered).await.map_err(io_error)?;
    let machine =
        StateMachine::open(kv, &folder.join("snapshots"), events.clone()).map_err(io_error)?;
    machine
        .check_recoverable(log.last(), log.purged())
        .map_err(io_error)?;

    // A master that has lost votes or entries must not take part under its old id.
    let empty = log.is_pristine() && machine.applied().is_none();
    let cluster = authorise.certificate().cluster();
    if empty && log_marker::exists(&marker, &cluster, node).map_err(io_error)? {
        let reason = "its Raft log and state are missing, including the votes it cast".into();
        return Err(ClusterError::Identity { node, reason });
    }
    identity::bind(&folder, node, storage_id, empty)?;
    check_log_complete(node, &log, &machine)?;

    let round_trips = RoundTrips::default();
    let factory = NetworkFactory {
        node,
        link: link.clone(),
        appended: log.appended(),
        purging: machine.snapshots().purging.clone(),
        authorise: authorise.clone(),
        response_timeout: Duration::from_millis(2 * timing.election_max_ms),
        round_trips: round_trips.clone(),
    };
    let state = machine.reader();
    // Before any vote: a build that cannot read the state must not take part.
    state.meta().map_err(state_error)?;
    let config = Arc::new(config(timing, snapshots)?);
    let timers = TimerClock::new();
    let background = Background::default();
    let starting = OpenRaft::new(node.0, config, factory, log, machine.clone());
    let raft = background
        .scope(timers.scope(starting))
        .await
        .map_err(|e| ClusterError::Raft {
            reason: e.to_string(),
        })?;
    elect_single_voter(node, &raft).await;

    let time = LogClock {
        clock,
        state: state.clone(),
    };
    let proposer = Proposer::start(node, raft.clone(), time.clone(), tasks);
    heartbeats::start(
        raft.clone(),
        timing,
        timers.clone(),
        round_trips.clone(),
        tasks,
    );
    let leader_activity = Arc::new(LeaderActivity::default());
    Succession {
        node,
        raft: raft.clone(),
        link: link.clone(),
        timing,
        timers: timers.clone(),
    }
    .start(leader_activity.clone(), tasks);

    let serving = tasks.child();
    let server = RaftServer {
        node,
        raft: raft.clone(),
        machine: machine.clone(),
        state: state.clone(),
        authorise,
        snapshots,
        leader_activity,
        tasks: serving.clone(),
    };
    server.start(&*link);

    let status::Watches {
        status,
        leads,
        leader,
    } = status::watch(node, &raft, tasks);
    tasks.spawn(
        "raft log marker",
        write_log_marker(marker, cluster, node, status.clone()),
    );

    let raft = Raft {
        inner: Arc::new(Inner {
            node,
            raft,
            machine,
            state,
            time,
            proposer,
            status,
            leads,
            leader,
            events,
            snapshots,
            timing,
            timers,
            background,
            round_trips,
            serving,
        }),
    };

    let ending = raft.clone();
    let stopped = tasks.clone();
    tasks.spawn_graceful("raft end", async move {
        stopped.stopped().await;
        ending.shutdown().await;
    });
    Ok(raft)
}

/// Skips the election timeout of a single voter: no other master can lead.
async fn elect_single_voter(node: NodeId, raft: &OpenRaft) {
    let alone = move |state: &RaftState<TypeConfig>| {
        state
            .membership_state
            .effective()
            .membership()
            .voter_ids()
            .eq([node.0])
    };

    // If Raft has stopped, its status has the reason.
    if raft.with_raft_state(alone).await.is_ok_and(|alone| alone) {
        let _ = raft.trigger().elect(false).await;
    }
}

/// Refuses a log that ends before the applied or purged entries: it has lost acknowledged entries
/// and must not vote.
fn check_log_complete(
    node: NodeId,
    log: &LogStore,
    machine: &StateMachine,
) -> Result<(), ClusterError> {
    let refuse = |reason: String| Err(ClusterError::Identity { node, reason });
    let last = log.last();
    let applied = machine.applied();
    let purged = log.purged();
    let covered = machine.snapshot().map_err(io_error)?;

    if log.is_pristine() && applied.is_some() {
        return refuse("its Raft log is missing, including the votes it cast".into());
    }

    let describe = |id: Option<super::types::LogIdOf>| {
        id.map_or("nothing".into(), |id| format!("entry {}", id.index))
    };
    if applied > last && applied > covered {
        return refuse(format!(
            "its log ends at {}, but {} was applied; it was rolled back",
            describe(last),
            describe(applied)
        ));
    }
    if purged > applied {
        return refuse(format!(
            "its state ends at {}, but the log begins after {}; it was rolled back",
            describe(applied),
            describe(purged)
        ));
    }
    Ok(())
}

/// Writes the log marker after the first applied entry, which is durable in the log.
async fn write_log_marker(
    path: PathBuf,
    cluster: ClusterId,
    node: NodeId,
    mut status: watch::Receiver<super::RaftStatus>,
) {
    if status.wait_for(|status| status.applied > 0).await.is_err() {
        return;
    }

    if let Ok(Err(e)) =
        ipfs_kit_base::spawn_blocking(move || log_marker::write(&path, &cluster, node)).await
    {
        warn!("failed to write the marker file of the Raft log: {e}");
    }
}
