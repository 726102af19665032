//! Brings pins and versions from a backup into a running cluster. Each root is uploaded under a
//! lease, gets its holds when it has its copies, and loses the lease. Start with [`restore`].

mod upload;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::{Destination, index::Index};
use ipfs_kit_base::{Cid, HasKind, Kind, time};
use ipfs_kit_datasets::{SavedName, SavedVersion};
use ipfs_kit_member::catalog::Entry;
use ipfs_kit_node::backup::{RestoreCall, RestoreReply};

use self::upload::{Batch, Uploaded};
use super::{
    Backup, BackupError, Backups, Contents, HoldLine, Observer, Result, lock::Lock,
    manifest::records_name,
};
use crate::{Client, ClientError};

const CONCURRENT_BATCHES: usize = 4;
const PINS_PER_CALL: usize = 1_000;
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
        let backup = Backup::find(destination, wanted).await?;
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
            let backups = Backups::of(destination).await?;
            restored
                .missing
                .extend(backups.lost_records(&backup.manifest));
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
        // One batch after the other, and newest first: they share blocks, which the node then has.
        let held = versions.iter().rev().filter(|version| version.is_held);
        let mut uploaded = Uploaded::default();
        let mut renewed = time::since_boot();
        for batch in self.batches(held.map(|version| (version.id, version.pool))) {
            self.upload_each(batch, &mut uploaded).await?;

            // A repeated upload renews the lease, and sends nothing that the cluster has.
            if time::since_boot() - renewed >= RENEWAL_INTERVAL {
                for batch in &uploaded.leased {
                    let renewal = self.upload(batch).await?;
                    renewal.map_err(|reason| stopped(Kind::Conflict, reason))?;
                }
                renewed = time::since_boot();
            }
        }

        let mut ids = Vec::new();
        for version in versions.iter().rev() {
            match uploaded.refused.get(&version.id) {
                Some(reason) => self.record_missing(&version.reference, reason),
                None => ids.push(version.id),
            }
        }

        let count = ids.len();
        let reply = self.call(RestoreCall::Versions { saved, ids }).await?;
        self.record(|restored| restored.versions += count.saturating_sub(reply.failures.len()));

        self.release(&uploaded.leased).await
    }

    async fn restore_pins(&self, pins: Vec<Entry>, is_whole: bool) -> Result<()> {
        let mut by_root = BTreeMap::<Cid, Vec<Entry>>::new();
        for pin in pins.iter().filter_map(|pin| self.restorable(pin, is_whole)) {
            by_root.entry(pin.cid).or_default().push(pin);
        }

        let mut roots = Vec::from_iter(by_root.iter().map(|(root, pins)| {
            let pool = pins.iter().filter_map(|pin| pin.pool).max();
            (*root, pool.unwrap_or_default())
        }));
        roots.sort_by_key(|(_, pool)| *pool);

        // A large root needs the node's space for itself.
        let (small, large): (Vec<_>, Vec<_>) =
            roots.into_iter().partition(|(root, _)| self.is_small(root));
        for (roots, concurrency) in [(small, CONCURRENT_BATCHES), (large, 1)] {
            stream::iter(self.batches(roots))
                .map(|batch| self.restore_batch(batch, &by_root))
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

    async fn restore_batch(&self, batch: Batch, by_root: &BTreeMap<Cid, Vec<Entry>>) -> Result<()> {
        let pins = batch.roots.iter().flat_map(|root| &by_root[root]);
        let mut pins = Vec::from_iter(pins.cloned());
        let mut uploaded = Uploaded::default();
        self.upload_each(batch, &mut uploaded).await?;

        for pin in pins.extract_if(.., |pin| uploaded.refused.contains_key(&pin.cid)) {
            self.record_missing(&HoldLine::of_pin(&pin).text(), &uploaded.refused[&pin.cid]);
        }
        for pins in pins.chunks(PINS_PER_CALL) {
            self.hold_each(pins).await?;
        }
        self.release(&uploaded.leased).await
    }

    /// Adds pins together or, if that is refused, one by one.
    async fn hold_each(&self, pins: &[Entry]) -> Result<()> {
        if pins.len() > 1 && self.hold(pins).await?.is_ok() {
            return Ok(());
        }

        for pin in pins {
            if let Err(reason) = self.hold(std::slice::from_ref(pin)).await? {
                self.record_missing(&HoldLine::of_pin(pin).text(), &reason);
            }
        }
        Ok(())
    }

    async fn hold(&self, pins: &[Entry]) -> Result<Result<(), String>> {
        let outcome = self.unless_refused(self.call(RestoreCall::Hold(pins.to_vec())).await)?;
        Ok(outcome.map(|_| self.record(|restored| restored.pins += pins.len())))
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
