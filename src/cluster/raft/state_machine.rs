//! openraft's state machine over a key-value store: applies entries in batches, returns replies,
//! publishes events.

use std::{io, path::Path, sync::Arc};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StoredMembership,
    storage::RaftStateMachine,
};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use ipfs_kit_base::{cbor, spawn_blocking};
use ipfs_kit_store::{Batch, Durability, Kv};

use crate::state::{
    self, Entry, Event, KvTables, MemberCache, Overlay, StateReader, TaskIndex, apply, tables,
};

use super::{
    snapshot::{LogSizes, SnapshotContent, SnapshotFile, SnapshotStore},
    stored::{self, Stored},
    types::{
        CommittedLeaderId, EntryOf, LogIdOf, MembershipOf, Replies, SnapshotMetaOf,
        StoredMembershipOf, TypeConfig, decode_small,
    },
};

/// The table of Raft's own records beside the state.
pub(crate) const RAFT_TABLE: &str = "raft";
/// The key of [`Applied`].
pub(crate) const APPLIED: &[u8] = b"applied";
/// Entries applied in one commit.
const APPLY_BATCH: usize = 256;
/// Commits with more rows run on a blocking thread: they can fill the store's buffers faster than
/// those are written, and then block.
const MAX_INLINE_ROWS: usize = 256;
/// Bytes of an entry in the log beside its requests.
const ENTRY_OVERHEAD_BYTES: usize = 64;

pub(crate) type SnapshotOf = Snapshot<CommittedLeaderId, MembershipOf, SnapshotFile>;

/// The last applied entry and membership; written in the same commit as the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Applied {
    #[serde(with = "stored")]
    pub last: Option<LogIdOf>,
    #[serde(with = "stored")]
    pub membership: StoredMembershipOf,
}

impl Applied {
    /// Applies an entry to `view`.
    pub(crate) fn apply_entry(
        &mut self,
        view: &mut Overlay<'_>,
        entry: EntryOf,
    ) -> io::Result<state::Applied> {
        let index = entry.log_id.index;
        let outcome = match entry.payload {
            EntryPayload::Blank => state::Applied::default(),
            EntryPayload::Normal(logged) => {
                let entry = Entry::decode_logged(index, &logged.0).map_err(io::Error::other)?;
                apply(view, index, &entry).map_err(io::Error::other)?
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                state::Applied::default()
            }
        };

        self.last = Some(entry.log_id);
        Ok(outcome)
    }

    /// The changes of `view`, with this record.
    pub(super) fn batch(&self, view: Overlay<'_>) -> Batch {
        let mut batch = Batch::new();
        tables::fill(&mut batch, view.into_changes());
        batch.put(RAFT_TABLE, APPLIED, cbor::to_vec(self));
        batch
    }
}

impl Stored for Applied {
    type Own = Self;

    fn to_own(&self) -> Self {
        self.clone()
    }

    fn from_own(own: Self) -> Result<Self, String> {
        Ok(own)
    }
}

/// The state machine. Cheap to clone; clones share the state.
#[derive(Clone)]
pub(crate) struct StateMachine {
    kv: Arc<dyn Kv>,
    tasks: TaskIndex,
    applied: Arc<Mutex<Applied>>,
    members: Arc<MemberCache>,
    sizes: Arc<Mutex<LogSizes>>,
    events: broadcast::Sender<(u64, Event)>,
    snapshots: Arc<SnapshotStore>,
}

impl StateMachine {
    /// Opens the state in `kv` and its snapshots in `folder`. A snapshot that is newer than the
    /// state is installed: a crash has interrupted its installation.
    pub(super) fn open(
        kv: Arc<dyn Kv>,
        folder: &Path,
        events: broadcast::Sender<(u64, Event)>,
    ) -> io::Result<Self> {
        let snapshots = Arc::new(SnapshotStore::open(
            kv.clone(),
            folder,
            read_applied(&*kv)?.last,
        )?);
        let applied = Arc::new(Mutex::new(read_applied(&*kv)?));
        let tasks = TaskIndex::default();
        tasks
            .rebuild(&KvTables(kv.clone()))
            .map_err(io::Error::other)?;

        Ok(StateMachine {
            kv,
            tasks,
            applied,
            members: Arc::default(),
            sizes: Arc::default(),
            events,
            snapshots,
        })
    }

    /// Typed reads of the state.
    pub(super) fn reader(&self) -> StateReader<KvTables> {
        StateReader::with_index(KvTables(self.kv.clone()), self.tasks.clone())
            .with_member_cache(self.members.clone())
    }

    /// Errors when the snapshot is damaged but needed, because the log (after `purged`, up to
    /// `last`) misses entries.
    pub(crate) fn check_recoverable(
        &self,
        last: Option<LogIdOf>,
        purged: Option<LogIdOf>,
    ) -> io::Result<()> {
        self.snapshots
            .check_recoverable(self.applied(), last, purged)
    }

    /// The last applied entry and membership.
    pub(crate) fn applied_record(&self) -> Applied {
        self.applied.lock().clone()
    }

    fn set_applied(&self, applied: Applied) {
        *self.applied.lock() = applied;
    }

    /// The last entry applied.
    pub(super) fn applied(&self) -> Option<LogIdOf> {
        self.applied.lock().last
    }

    /// The last entry in the current snapshot.
    pub(super) fn snapshot(&self) -> io::Result<Option<LogIdOf>> {
        Ok(self.snapshots.covered())
    }

    /// The snapshots of this state.
    pub(super) fn snapshots(&self) -> &Arc<SnapshotStore> {
        &self.snapshots
    }

    /// The sizes of the applied entries.
    pub(super) fn sizes(&self) -> MutexGuard<'_, LogSizes> {
        self.sizes.lock()
    }

    fn snapshot_of(&self, meta: SnapshotMetaOf, content: Option<SnapshotContent>) -> SnapshotOf {
        Snapshot {
            meta,
            snapshot: SnapshotFile {
                store: self.snapshots.clone(),
                content,
                received: None,
            },
        }
    }

    /// A stand-in for a missing snapshot: openraft gets the metadata of the state, from which one
    /// can be built.
    fn placeholder(&self) -> SnapshotOf {
        let Applied { last, membership } = self.applied_record();
        self.snapshot_of(
            SnapshotMetaOf {
                last_log_id: last,
                last_membership: membership,
            },
            None,
        )
    }

    /// Makes everything applied so far durable.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let kv = self.kv.clone();
        blocking(move || kv.sync().map_err(io::Error::other)).await
    }
}

fn read_applied(kv: &dyn Kv) -> io::Result<Applied> {
    match kv.get(RAFT_TABLE, APPLIED).map_err(io::Error::other)? {
        Some(bytes) => decode_small(&bytes),
        None => Ok(Applied::default()),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf>, StoredMembershipOf)> {
        let Applied { last, membership } = self.applied_record();
        Ok((last, membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<openraft::storage::EntryResponder<TypeConfig>>>
            + Unpin
            + OptionalSend,
    {
        let mut chunks = entries.chunks(APPLY_BATCH);
        while let Some(chunk) = chunks.next().await {
            let mut applied = self.applied_record();
            let mut responses = Vec::with_capacity(chunk.len());
            let mut events = Vec::new();
            let mut bytes = chunk.len() * ENTRY_OVERHEAD_BYTES;
            let batch = {
                let base = KvTables(self.kv.clone());
                let mut view = Overlay::with_index(&base, self.tasks.clone());
                for item in chunk {
                    let (entry, responder) = item?;
                    let index = entry.log_id.index;
                    if let EntryPayload::Normal(logged) = &entry.payload {
                        bytes += logged.0.len();
                    }
                    let outcome = applied.apply_entry(&mut view, entry)?;
                    events.extend(outcome.events.into_iter().map(|event| (index, event)));
                    if let Some(responder) = responder {
                        responses.push((responder, Replies(outcome.replies)));
                    }
                }
                applied.batch(view)
            };

            let kv = self.kv.clone();
            let large = batch.len() > MAX_INLINE_ROWS;
            let commit = move || kv.commit(batch, Durability::Lazy).map_err(io::Error::other);
            for (_, event) in &events {
                self.members.prepare(event);
            }
            if large {
                blocking(commit).await?;
            } else {
                commit()?;
            }
            self.members.committed();

            if let Some(last) = applied.last {
                self.sizes().add(last.index, bytes as u64);
            }
            self.set_applied(applied);

            // Callers and subscribers hear of a change only once they can read it.
            for (responder, replies) in responses {
                responder.send(replies);
            }
            for event in events {
                // Without subscribers this fails, which is no error.
                let _ = self.events.send(event);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        Some(Builder {
            machine: self.clone(),
            force,
        })
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            machine: self.clone(),
            force: false,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let kv = self.kv.clone();
        let snapshots = self.snapshots.clone();
        let covered = meta.clone();
        let tasks = self.tasks.clone();

        self.members.prepare(&Event::Reloaded);
        blocking(move || {
            // A received snapshot has been checked before, because an error here stops Raft.
            let (path, batch) = match snapshot.received {
                Some(received) => received,
                None => snapshots.copy(snapshot.content.as_ref())?,
            };

            // The file first: after a crash before the commit, the next start installs it.
            if let Err(error) = snapshots.replace_current(&path, &covered) {
                warn!(%error, "failed to store a received snapshot; installing it anyway");
                snapshots.mark_outdated();
            }
            kv.commit(batch, Durability::Immediate)
                .map_err(io::Error::other)?;
            tasks.rebuild(&KvTables(kv)).map_err(io::Error::other)
        })
        .await?;
        self.members.committed();
        debug!(snapshot_step = "the state is replaced");

        self.set_applied(Applied {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        });
        let _ = self
            .events
            .send((meta.last_log_id.map_or(0, |id| id.index), Event::Reloaded));
        Ok(())
    }

    /// Reports no damage, and returns `None` only before Raft runs: either would stop openraft.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf>> {
        let snapshots = self.snapshots.clone();
        let current = blocking(move || Ok(snapshots.current())).await?;
        Ok(match current {
            Some((meta, content)) => Some(self.snapshot_of(meta, Some(content))),
            None => self.snapshots.is_running().then(|| self.placeholder()),
        })
    }
}

/// Builds a snapshot outside the Raft task.
pub(crate) struct Builder {
    machine: StateMachine,
    /// Whether openraft needs a snapshot to start.
    force: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    /// Never fails, because that would stop openraft. A failed build is retried later, and until
    /// then openraft gets the metadata of an empty snapshot.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf> {
        let snapshots = self.machine.snapshots.clone();
        match blocking(move || snapshots.build()).await {
            Ok((meta, content)) => Ok(self.machine.snapshot_of(meta, Some(content))),
            Err(_) if self.force => Ok(self.machine.placeholder()),
            Err(_) => Ok(self.machine.snapshot_of(SnapshotMetaOf::default(), None)),
        }
    }
}
