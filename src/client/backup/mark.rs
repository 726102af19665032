//! The mark by which a destination of a cluster's backups is recognised, and a wrong key noticed.
//! Start with [`open`].

use serde::{Deserialize, Serialize};

use ipfs_kit_backup::{
    CLUSTER_MARK, Copies, Destination, EXPORT_MANIFEST, UNFINISHED, copies_of, pack::PACKS,
};
use ipfs_kit_base::Kind;

use super::{
    Result,
    manifest::{BACKUPS, id_in, is_manifest},
};

const FORMAT: u32 = 1;
/// How many documents are tried in place of a lost mark.
const SAMPLED_DOCUMENTS: usize = 8;

#[derive(Serialize, Deserialize)]
struct Mark {
    format: u32,
}

/// Fails unless the destination has backups that its key opens.
pub async fn open(destination: Destination) -> Result<Destination> {
    if has_mark(&destination).await? {
        return Ok(destination);
    }

    let entries = destination.storage.list("").await?;
    let has = |name: &str| entries.contains_key(name);
    let problem = if copies_of(EXPORT_MANIFEST).iter().any(|copy| has(copy)) {
        "is the export of one node; `ipfs-kit repo import` reads it"
    } else if has(PACKS) {
        "has packs, but no manifest; it may be an export that was interrupted or is damaged"
    } else {
        "has no backups; check its name"
    };
    Err(destination.refusal(Kind::NotFound, problem).into())
}

/// As [`open`], but an empty place becomes a destination.
pub async fn open_or_create(destination: Destination) -> Result<Destination> {
    if has_mark(&destination).await? {
        return Ok(destination);
    }

    let entries = destination.storage.list("").await?;
    let is_foreign = |name: &String| name != "lost+found" && !name.starts_with(UNFINISHED);
    if entries.keys().any(is_foreign) {
        let problem = "has other files; name a new or empty folder or prefix";
        return Err(destination.refusal(Kind::Conflict, problem).into());
    }

    write_mark(&destination).await?;
    Ok(destination)
}

/// As [`Destination::check_copies`] for the mark, which can also be made anew.
pub(super) async fn check_mark(destination: &Destination, may_write: bool) -> Result<Copies> {
    let copies = destination.check_copies(CLUSTER_MARK, may_write).await?;
    if copies == Copies::Lost && may_write {
        write_mark(destination).await?;
    }
    Ok(copies)
}

async fn write_mark(destination: &Destination) -> Result<()> {
    let mark = Mark { format: FORMAT };
    destination.put_twice(CLUSTER_MARK, &mark).await?;
    Ok(())
}

/// Fails if there is a mark that this build and key cannot read. Where both of its copies are lost,
/// the documents of backups stand for it.
async fn has_mark(destination: &Destination) -> Result<bool> {
    if let Some(Mark { format }) = destination.get_either(CLUSTER_MARK).await? {
        if format > FORMAT {
            let problem = "needs a newer ipfs-kit";
            return Err(destination.refusal(Kind::Conflict, problem).into());
        }
        return Ok(true);
    }

    let mut names = some_documents(destination).await?;
    for name in &names {
        if destination.get_intact(name).await?.is_some() {
            return Ok(true);
        }
    }

    names.extend(copies_of(CLUSTER_MARK));
    let unreadable = destination.existing(&names).await?;
    if unreadable.is_empty() {
        return Ok(false);
    }

    let refusal = destination.refusal_of_key(&unreadable).unwrap_or_else(|| {
        let problem = "has a damaged mark; copy `ipfs-kit-backups.a` from a new destination";
        destination.refusal(Kind::Denied, problem)
    });
    Err(refusal.into())
}

/// The names of a few manifests' copies.
async fn some_documents(destination: &Destination) -> Result<Vec<String>> {
    if !destination.storage.list("").await?.contains_key(BACKUPS) {
        return Ok(Vec::new());
    }

    let objects = destination.storage.list(BACKUPS).await?.into_keys();
    let manifests = objects.filter(|object| id_in(object).is_some() && is_manifest(object));
    let names = manifests.map(|object| format!("{BACKUPS}/{object}"));
    Ok(names.take(SAMPLED_DOCUMENTS).collect())
}
