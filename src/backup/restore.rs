//! Brings pins and versions from a backup into a running cluster. Each root is uploaded under a
//! lease, gets its holds when it has its copies, and loses the lease. Start with [`restore`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    time::Duration,
};

use bytes::Bytes;
use futures::{SinkExt, StreamExt, TryStreamExt, channel::mpsc, stream};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    Backup, BackupError, Contents, Destination, HoldLine, Observer, Result,
    index::Index,
    lock::Lock,
    manifest::records_name,
    pack::{self, Key},
};
use crate::{
    base::{Cid, HasKind, Kind, cid, time},
    cluster::{catalog::Entry, replication::Pool},
    dag::car,
    http::{Client, ClientError},
    node::backup::{RestoreCall, RestoreReply},
    registry::{SavedName, SavedVersion},
};

/// Roots up to this size are uploaded together. Larger ones need the node's space for themselves.
const SMALL_BYTES: u64 = 256 << 10;
const CONCURRENT_UPLOADS: usize = 16;
/// After this many refused uploads the cluster is probably full, or lacks members.
const MAX_REFUSALS: usize = 20;
/// The lease of an upload lasts for a day.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);
const LACKS_BLOCKS: &str = "the backup lacks some of its blocks";

#[derive(Default, Serialize, JsonSchema)]
pub struct Restored {
    /// ID of the backup
    pub backup: String,
    /// Number of the backup's pins that the cluster has now
    pub pins: usize,
    /// Number of the backup's versions that the cluster has now
    pub versions: usize,
    /// Number of metadata records
    pub records: u64,
    /// Bytes of blocks that were sent to the cluster
    pub sent_bytes: u64,
    /// Name of a setting that was set
    pub settings: Vec<String>,
    /// Name of an API token that was added
    pub tokens: Vec<String>,
    /// What was not restored, and why
    pub missing: Vec<String>,
    /// What differs from the backup
    pub warnings: BTreeSet<String>,
    #[serde(skip)]
    pub cluster: String,
}

/// One restore in progress.
struct Run<'a> {
    client: &'a Client,
    destination: &'a Destination,
    observer: &'a dyn Observer,
    index: Index,
    /// The sizes of the roots that the backup has completely.
    sizes: HashMap<Cid, u64>,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    restored: Restored,
    sent_blocks: u64,
    refusals: usize,
}

/// Restores the backup `wanted`, or the newest: all of it, or what `only` names.
pub async fn restore(
    client: &Client,
    destination: &Destination,
    wanted: Option<&str>,
    only: &[String],
    observer: &dyn Observer,
) -> Result<Restored> {
    let lock = Lock::if_writable(destination, observer).await;

    let restoring = Box::pin(async {
        let backup = destination.backup(wanted).await?;
        let mut contents = backup.contents(destination).await?;
        if !only.is_empty() {
            contents.keep_only(only)?;
        }

        // Nothing is corrected: the destination may be full.
        let (mut index, _) = Index::load(destination, false).await?;
        let roots = backup.manifest.roots.iter();
        let sizes = roots
            .filter_map(|root| Some((*root, index.size_of(root)?)))
            .collect();

        let run = Run {
            client,
            destination,
            observer,
            index,
            sizes,
            tally: Mutex::default(),
        };
        run.restore(&backup, contents, only.is_empty()).await?;

        // A cluster that came back from a file of its state may have been backed up without them.
        let mut restored = run.tally.into_inner().restored;
        if wanted.is_none() && only.is_empty() {
            let lost_records = destination.lost_records(&backup.manifest).await?;
            restored.missing.extend(lost_records);
        }
        Ok(restored)
    });

    match &lock {
        Some(lock) => lock.around(restoring).await,
        None => restoring.await,
    }
}

impl Run<'_> {
    async fn restore(&self, backup: &Backup, contents: Contents, is_whole: bool) -> Result<()> {
        let cluster = self.client.cluster_status().await?.cluster;

        let saved = contents.configuration;
        let begun = self.call(RestoreCall::Begin { saved, is_whole }).await?;
        let is_foreign = !begun.is_same_cluster;
        self.record(|restored| {
            restored.backup = backup.id.clone();
            restored.cluster = cluster;
            restored.settings = begun.settings;
            restored.tokens = begun.tokens;
        });

        for (name, versions) in contents.names {
            self.restore_name(name, versions).await?;
        }
        self.restore_pins(contents.pins, is_whole).await?;

        // After the versions: the registry would take their records for those of an earlier release.
        if is_whole {
            self.restore_records(backup, is_foreign).await?;
        }
        Ok(())
    }

    fn record(&self, change: impl FnOnce(&mut Restored)) {
        change(&mut self.tally.lock().restored);
    }

    fn record_missing(&self, what: &str, reason: &str) {
        self.record(|restored| restored.missing.push(format!("{what}: {reason}")));
    }

    /// Takes a step, and records what it says of itself.
    async fn call(&self, call: RestoreCall) -> Result<RestoreReply, ClientError> {
        let reply = self.client.restore_step(&call).await?;
        self.record(|restored| {
            restored.missing.extend(reply.failures.iter().cloned());
            restored.warnings.extend(reply.warnings.iter().cloned());
        });
        Ok(reply)
    }

    async fn restore_name(&self, saved: SavedName, versions: Vec<SavedVersion>) -> Result<()> {
        let mut ids = Vec::new();
        let mut leased = Vec::new();
        let mut renewed = time::since_boot();

        // One after the other, and newest first: they share blocks, which the node then has.
        for version in versions.iter().rev() {
            if version.is_held {
                if let Err(reason) = self.upload(version.id, Pool::default()).await? {
                    self.record_missing(&version.reference, &reason);
                    continue;
                }
                leased.push(version.id);
            }
            ids.push(version.id);

            // A repeated upload renews the lease, and sends nothing that the cluster has.
            if time::since_boot() - renewed >= RENEWAL_INTERVAL {
                for id in &leased {
                    let renewal = self.upload(*id, Pool::default()).await?;
                    renewal.map_err(|reason| stopped(Kind::Conflict, reason))?;
                }
                renewed = time::since_boot();
            }
        }

        let count = ids.len();
        let reply = self.call(RestoreCall::Versions { saved, ids }).await?;
        self.record(|restored| restored.versions += count.saturating_sub(reply.failures.len()));

        for id in leased {
            self.call(RestoreCall::Release(id)).await?;
        }
        Ok(())
    }

    async fn restore_pins(&self, pins: Vec<Entry>, is_whole: bool) -> Result<()> {
        let mut by_root = BTreeMap::<Cid, Vec<Entry>>::new();
        for pin in pins.iter().filter_map(|pin| self.restorable(pin, is_whole)) {
            by_root.entry(pin.cid).or_default().push(pin);
        }

        let (small, large): (Vec<_>, Vec<_>) = by_root
            .into_iter()
            .partition(|(root, _)| self.sizes[root] <= SMALL_BYTES);
        for (roots, concurrency) in [(small, CONCURRENT_UPLOADS), (large, 1)] {
            stream::iter(roots)
                .map(|(root, pins)| self.restore_root(root, pins))
                .buffer_unordered(concurrency)
                .try_collect::<()>()
                .await?;
        }
        Ok(())
    }

    /// The pin as it comes back, if it does. Of one that was being updated, that is the newest state
    /// whose content the backup has.
    fn restorable(&self, pin: &Entry, is_whole: bool) -> Option<Entry> {
        let line = HoldLine::of_pin(pin).text();
        let has_expired = pin
            .expires_ms
            .is_some_and(|end_ms| end_ms <= time::unix_ms());
        if has_expired {
            let outcome = match is_whole {
                true => "has expired in the backup, and is skipped; `--only` restores it",
                false => "had expired, and is now kept until it is removed",
            };
            self.record(|restored| restored.warnings.extend([format!("{line} {outcome}")]));
            if is_whole {
                return None;
            }
        }

        let mut states = pin.history().into_iter().rev();
        let Some(mut state) = states.find(|state| self.sizes.contains_key(&state.cid)) else {
            self.record_missing(&line, LACKS_BLOCKS);
            return None;
        };
        if state.cid != pin.cid {
            let reason = format!("{LACKS_BLOCKS}; restoring {}, which it replaced", state.cid);
            self.record_missing(&line, &reason);
        }

        state.expires_ms.take_if(|_| has_expired);
        Some(state)
    }

    async fn restore_root(&self, root: Cid, pins: Vec<Entry>) -> Result<()> {
        let pool = pins.iter().filter_map(|pin| pin.pool).max();
        let uploaded = self.upload(root, pool.unwrap_or_default()).await?;

        for pin in pins {
            let line = HoldLine::of_pin(&pin).text();
            let outcome = match &uploaded {
                Ok(()) => self.unless_refused(self.call(RestoreCall::Hold(Box::new(pin))).await)?,
                Err(reason) => Err(reason.clone()),
            };
            match outcome {
                Ok(_) => self.record(|restored| restored.pins += 1),
                Err(reason) => self.record_missing(&line, &reason),
            }
        }

        if uploaded.is_ok() {
            self.call(RestoreCall::Release(root)).await?;
        }
        Ok(())
    }

    /// Turns a refusal that concerns one root into its reason. Other errors end the restore.
    fn unless_refused<T>(&self, result: Result<T, ClientError>) -> Result<Result<T, String>> {
        let error = match result {
            Ok(value) => return Ok(Ok(value)),
            Err(error) => error,
        };

        let mut tally = self.tally.lock();
        tally.refusals += 1;
        let is_refusal = matches!(error, ClientError::Refused { .. });
        let is_passing = matches!(error.kind(), Kind::Offline | Kind::Timeout);
        if is_refusal && !is_passing && tally.refusals < MAX_REFUSALS {
            return Ok(Err(error.to_string()));
        }

        Err(stopped(error.kind(), error.to_string()))
    }

    /// Gives the cluster what it lacks of a DAG. The inner error says why it does not have it.
    async fn upload(&self, root: Cid, pool: Pool) -> Result<Result<(), String>> {
        let Some(&bytes) = self.sizes.get(&root) else {
            return Ok(Err(LACKS_BLOCKS.into()));
        };

        let mut step = self
            .client
            .restore_step(&RestoreCall::Upload { root, bytes, pool })
            .await;
        loop {
            let reply = match self.unless_refused(step)? {
                Ok(reply) => reply,
                Err(reason) => return Ok(Err(reason)),
            };
            if reply.wanted.is_empty() {
                self.record(|restored| restored.warnings.extend(reply.warnings));
                return Ok(Ok(()));
            }

            let (sender, car) = mpsc::channel(4);
            let sending = self.client.restore_blocks(&reply.id, car);
            let (is_complete, next) = tokio::join!(self.write_car(&reply.wanted, sender), sending);
            if !is_complete? {
                let reason =
                    "a block in the backup is damaged; run `ipfs-kit cluster backups verify`";
                return Ok(Err(reason.into()));
            }
            step = next;
        }
    }

    /// Sends the wanted blocks as a CAR. Returns false if the destination lacks one.
    async fn write_car(
        &self,
        wanted: &[String],
        mut car: mpsc::Sender<io::Result<Bytes>>,
    ) -> Result<bool> {
        let mut first = car::header(&[]);
        let mut unsent = HashMap::<Key, Vec<Cid>>::new();
        for cid in wanted.iter().filter_map(|text| cid::parse(text).ok()) {
            match pack::inline_data(&cid) {
                Some(data) => first.extend([&car::section_head(&cid, data.len()), data].concat()),
                None => unsent.entry(Key::of(&cid)).or_default().push(cid),
            }
        }

        // If the node has stopped reading, its reply says why.
        if car.send(Ok(first.into())).await.is_err() {
            return Ok(true);
        }

        let keys = unsent.keys().copied().collect();
        let mut packs = std::pin::pin!(self.index.read(self.destination, keys));
        while let Some(blocks) = packs.try_next().await? {
            let mut piece = Vec::new();
            for block in &blocks {
                for cid in unsent.remove(&Key::of(block.cid())).unwrap_or_default() {
                    piece.extend(car::section_head(&cid, block.data().len()));
                    piece.extend_from_slice(block.data());
                }
                self.count_sent(block.data().len());
            }

            if car.send(Ok(piece.into())).await.is_err() {
                return Ok(true);
            }
        }
        Ok(unsent.is_empty())
    }

    fn count_sent(&self, bytes: usize) {
        let mut tally = self.tally.lock();
        tally.sent_blocks += 1;
        tally.restored.sent_bytes += bytes as u64;
        self.observer
            .progress(tally.sent_blocks, tally.restored.sent_bytes);
    }

    async fn restore_records(&self, backup: &Backup, are_foreign: bool) -> Result<()> {
        for piece in 0..backup.manifest.record_pieces {
            let name = records_name(&backup.id, piece);
            let Some(pages) = self.destination.get_either::<Vec<Bytes>>(&name).await? else {
                self.record_missing(
                    "metadata records",
                    &format!("both copies of {name} are lost"),
                );
                continue;
            };

            for page in pages {
                let reply = self
                    .call(RestoreCall::Records { page, are_foreign })
                    .await?;
                self.record(|restored| restored.records += reply.records);
            }
        }
        Ok(())
    }
}

fn stopped(kind: Kind, reason: String) -> BackupError {
    let message = format!("the restore has stopped, and continues if you repeat it: {reason}");
    BackupError::new(kind, message)
}
