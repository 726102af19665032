//! The registry's part of `repo export` and `repo import`.

use std::{collections::HashSet, sync::atomic::Ordering};

use ipfs_kit_base::{Cid, cbor};
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::Cluster;
use ipfs_kit_store::Repo;

use super::{
    Registry, RegistryError, Result, check_alias, check_name,
    rows::{Item, Origin, Row, Scope, StoredRow, decode},
    sync::Authority,
    table::Table,
};

#[derive(Debug, Default)]
pub struct Imported {
    /// The export's versions, without those that this node knows as removed.
    pub versions: u64,
    /// The versions of which neither this node nor its cluster has a complete copy.
    pub without_files: u64,
    /// The references of the export's versions that stay removed.
    pub removed: Vec<String>,
    /// Why the cluster does not hold the versions yet.
    pub unsent: Option<RegistryError>,
}

/// The repo's versions and aliases; empty if it has none.
pub async fn export(repo: &Repo) -> Result<Vec<u8>> {
    let is_lone = Cluster::role_on_disk(repo.dir())?.is_none();
    let stored = Table::new(repo).rows(Scope::All).await?;

    let visible = stored
        .into_iter()
        .filter(|stored| is_lone || stored.origin != Origin::Foreign);
    let rows: Vec<Row> = visible.map(|stored| stored.row).collect();
    Ok(if rows.is_empty() {
        Vec::new()
    } else {
        cbor::to_vec(&rows)
    })
}

/// Adds an export to a repo that has its blocks. It removes no version, and moves no alias
/// that the repo has moved on its own.
pub async fn import(registry: &Registry, exported: &[u8]) -> Result<Imported> {
    let rows: Vec<Row> = if exported.is_empty() {
        Vec::new()
    } else {
        decode(exported)?
    };
    rows.iter().try_for_each(check)?;

    let Registry { content, table, .. } = registry;
    let writer = table.writer().await;
    registry.needs_upkeep.store(true, Ordering::Relaxed);

    let keys: HashSet<String> = rows.iter().map(Row::key).collect();
    let mut own = table.rows(Scope::All).await?;
    own.retain(|stored| !keys.contains(&stored.row.key()));
    let own_aliases: HashSet<String> = own
        .iter()
        .filter_map(|stored| moved_alias(&stored.row))
        .collect();

    let is_member = registry.role()?.is_some();
    let mut imported = Imported::default();
    let mut new = Vec::new();
    for mut row in rows {
        let known = table.row(&row.key())?;
        if let (Some(version), Some(known)) = (row.version(), &known)
            && known.row.version().is_none()
        {
            imported.removed.push(row.reference(version.number));
        }

        let is_settled = known
            .as_ref()
            .is_some_and(|known| !row.completes(&known.row));
        if is_settled || moved_alias(&row).is_some_and(|alias| own_aliases.contains(&alias)) {
            continue;
        }

        // No export has all of a spread version, so on a member the cluster's hold stands in.
        let was_held = row.version().is_some_and(|version| version.is_held);
        let is_held = hold_if_stored(content, &mut row).await? || (is_member && was_held);
        if known.is_some() && !is_held {
            continue;
        }
        if let Item::Version(version) = &mut row.item {
            version.is_held = is_held;
        }
        new.push(StoredRow {
            row,
            origin: Origin::Lone,
        });
    }

    writer.put(&new).await?;
    drop(writer);

    let mut incomplete = Vec::new();
    for key in &keys {
        if let Some(stored) = table.row(key)?
            && let Some(version) = stored.row.version()
        {
            imported.versions += 1;
            if !content.has_all_blocks(&version.id).await? {
                incomplete.push(version.id);
            }
        }
    }

    imported.without_files = incomplete.len() as u64;
    if is_member && imported.versions > 0 {
        match Box::pin(send_to_cluster(registry, &incomplete)).await {
            Ok(copied) => imported.without_files -= copied,
            Err(error) => imported.unsent = Some(error),
        }
    }
    Ok(imported)
}

/// Gives the cluster the imported versions at once, since the user may unpin their parts next.
/// Returns how many of `versions` have a complete copy there.
async fn send_to_cluster(registry: &Registry, versions: &[Cid]) -> Result<u64> {
    let Authority::Leader(cluster) = registry.sync(Scope::All).await? else {
        return Ok(0);
    };

    let mut copied = 0;
    for id in versions {
        let status = Box::pin(cluster.pin_status(*id)).await?;
        copied += u64::from(status.is_some_and(|status| status.complete() > 0));
    }

    // The holders may have given up on blocks that this import has brought.
    if copied < versions.len() as u64 {
        Box::pin(cluster.retry_pins()).await?;
    }
    Ok(copied)
}

/// Gives a version a hold of this node if all its blocks are here, and notes the outcome in the
/// row.
pub(super) async fn hold_if_stored(content: &Content, row: &mut Row) -> Result<bool> {
    let owner = row.local_owner();
    let Item::Version(version) = &mut row.item else {
        return Ok(false);
    };

    let _hold = content.hold(version.id).await?;
    version.is_held = content.has_all_blocks(&version.id).await?;
    if version.is_held {
        content.repo().pins().hold_for(&owner, &version.id).await?;
    }
    Ok(version.is_held)
}

pub(super) fn check(row: &Row) -> Result<()> {
    check_name(&row.name)?;
    match &row.item {
        Item::Version(version) => Ok(version.record.check()?),
        Item::Move(moved) => check_alias(&moved.alias).map(drop),
        Item::Removed { .. } => Ok(()),
    }
}

/// The alias that a row moves, as in `model:NAME@ALIAS`.
fn moved_alias(row: &Row) -> Option<String> {
    let Item::Move(moved) = &row.item else {
        return None;
    };
    Some(format!("{}@{}", row.full_name(), moved.alias))
}
