//! Reads every object of a destination, and finds what each backup lacks. Start with [`verify`].

use std::collections::HashSet;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::{
    CLUSTER_MARK, Copies, Destination, copies_of,
    index::{Depth, Fault, FaultKind, Index, Load},
    pack::{PackIndex, index_name},
};
use ipfs_kit_base::{Kind, time};
use ipfs_kit_ipfs::content::repo_transfer::PackedExport;

use super::{Backup, Backups, Observer, Result, lock::Lock, mark::check_mark, rotation};
use crate::ClientError;

#[derive(Default, Serialize, JsonSchema)]
pub struct Verified {
    /// Number of backups
    pub backups: usize,
    /// Bytes of packs that were read
    pub bytes: u64,
    /// An object that was found missing or damaged
    pub damaged: Vec<String>,
    /// What a backup cannot restore
    pub incomplete: Vec<String>,
}

/// Also repairs what has a second copy, and notes damaged blocks for the next backup.
pub async fn verify(destination: &Destination, observer: &dyn Observer) -> Result<Verified> {
    match Lock::if_writable(destination, observer).await {
        Some(lock) => {
            lock.around(Box::pin(check(destination, true, observer)))
                .await
        }
        None => Box::pin(check(destination, false, observer)).await,
    }
}

/// As [`verify`], for the export of one node, which it does not change.
pub async fn verify_export(export: &PackedExport, observer: &dyn Observer) -> Result<Verified> {
    let read = ReadPacks::new(observer);
    let checked = export.check(&|pack| read.count(pack)).await;
    let losses = checked.map_err(ClientError::from)?;
    Ok(Verified {
        backups: 1,
        bytes: read.bytes(),
        damaged: losses.damaged,
        incomplete: losses.incomplete,
    })
}

/// Counts the blocks and the bytes of the packs that were read, and shows them.
struct ReadPacks<'a> {
    observer: &'a dyn Observer,
    totals: Mutex<(u64, u64)>,
}

impl<'a> ReadPacks<'a> {
    fn new(observer: &'a dyn Observer) -> Self {
        let totals = Mutex::default();
        ReadPacks { observer, totals }
    }

    fn count(&self, pack: &PackIndex) {
        let (blocks, bytes) = &mut *self.totals.lock();
        *blocks += pack.entries.len() as u64;
        *bytes += pack.bytes;
        self.observer.progress(*blocks, *bytes);
    }

    fn bytes(&self) -> u64 {
        self.totals.lock().1
    }
}

async fn check(
    destination: &Destination,
    may_write: bool,
    observer: &dyn Observer,
) -> Result<Verified> {
    // Before the packs, so that those of a backup that ends meanwhile are not missed.
    let backups = Backups::of(destination).await?;
    if backups.readable.is_empty() && backups.unreadable.is_empty() {
        return Err(destination
            .refusal(Kind::NotFound, "has no finished backup")
            .into());
    }

    let read = ReadPacks::new(observer);
    let load = Load {
        destination,
        depth: Depth::Data,
        may_write,
        on_pack: &|pack| read.count(pack),
    };
    let began_ms = time::unix_ms();
    let (mut index, faults) = load.run().await?;
    // The destination may be full.
    if may_write && let Err(error) = rotation::note_all_read(destination, began_ms).await {
        observer.note(&format!("failed to record this check: {error}"));
    }

    let mut verified = Verified {
        backups: backups.readable.len() + backups.unreadable.len(),
        bytes: read.bytes(),
        damaged: describe(&faults, &index, &backups.readable),
        incomplete: Vec::new(),
    };
    for id in &backups.unreadable {
        let loss = format!("backup {id}: everything, as both copies of its manifest are damaged");
        verified.incomplete.push(loss);
    }

    let lost_marks = match check_mark(destination, may_write).await? {
        Copies::Intact => Vec::new(),
        Copies::Lacks(copy) => vec![copy],
        Copies::Lost => copies_of(CLUSTER_MARK).into(),
    };
    for copy in lost_marks {
        verified
            .damaged
            .push(format!("{copy} is missing or damaged"));
    }
    for backup in &backups.readable {
        check_backup(destination, backup, may_write, &mut index, &mut verified).await?;
    }

    // A missing pack is reported once. If it comes back, it gets a new index.
    for fault in faults {
        if may_write && fault.kind == FaultKind::Missing {
            destination.storage.delete(&index_name(&fault.id)).await?;
        }
    }
    Ok(verified)
}

/// A pack without an index that no backup needs is the last one of an interrupted backup.
fn describe(faults: &[Fault], index: &Index, backups: &[Backup]) -> Vec<String> {
    let roots = backups.iter().flat_map(|backup| &backup.manifest.roots);
    let needed = index.by_pack(index.reached_from(roots));
    let needed: HashSet<&String> = needed.keys().map(|pack| &index.packs[*pack].id).collect();

    let counts = |fault: &&Fault| fault.kind != FaultKind::Unindexed || needed.contains(&fault.id);
    faults.iter().filter(counts).map(Fault::describe).collect()
}

async fn check_backup(
    destination: &Destination,
    backup: &Backup,
    may_write: bool,
    index: &mut Index,
    verified: &mut Verified,
) -> Result<()> {
    let id = &backup.id;
    for name in backup.documents() {
        match destination.check_copies(&name, may_write).await? {
            Copies::Intact => {}
            Copies::Lacks(copy) => verified
                .damaged
                .push(format!("{copy} is missing or damaged")),
            Copies::Lost => {
                let loss = format!("backup {id}: {name}, of which both copies are lost");
                verified.incomplete.push(loss);
            }
        }
    }

    let mut roots = backup.manifest.roots.clone();
    roots.retain(|root| index.size_of(root).is_none());
    if roots.is_empty() {
        return Ok(());
    }

    let names = match backup.contents(destination).await {
        Ok(contents) => contents.names_of(&roots),
        Err(_) => roots.iter().map(ToString::to_string).collect(),
    };
    let losses = names.iter().map(|name| format!("backup {id}: {name}"));
    verified.incomplete.extend(losses);
    Ok(())
}
