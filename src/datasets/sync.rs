//! Keeps a node's table and its cluster's in step, and commits changes to whichever of them counts.
//!
//! A change is planned from a current copy, and the leader accepts it only if no other has come
//! first.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;

use ipfs_kit_base::{OrderBy, Role, backoff::Backoff, cbor, random};
use ipfs_kit_cluster::{ClusterError, ClusterId};
use ipfs_kit_member::{
    Cluster,
    catalog::{Entry, EntryId, Owner, USER},
    job_leader::JobLeader,
    versions::{Append, Position, RegistryPage},
};

use super::{
    Collection, Registry, RegistryError, Result,
    history::History,
    rows::{Item, Origin, Row, Scope, StoredRow, decode},
    table::{Cursor, Writer},
};

/// How often a change may lose the race against those of other members before it fails.
const MAX_CONFLICTS: u32 = 64;
/// The wait after a conflict. It starts at about the time of one commit, and grows far enough to
/// spread many concurrent writers.
const CONFLICT_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(10),
    max: Duration::from_millis(250),
};
/// Half of a log entry, less the envelope. The rows of one push always fit.
const MAX_APPEND_BYTES: usize = 124 * 1024;
/// An upper bound on the bytes that a row's holds add to a log entry.
const HOLD_BYTES: usize = 768;

/// Where changes are decided.
#[derive(Clone, Copy)]
pub(super) enum Authority<'a> {
    /// This node is in no cluster, and its own table decides.
    Lone,
    /// The cluster's leader orders the changes.
    Leader(&'a Cluster),
}

/// Returns the rows of a change. It runs again after a conflict, which may follow a part of them.
pub(super) type Plan<'a> = dyn FnMut(&History, Authority<'_>) -> Result<Vec<Row>> + Send + 'a;

impl Registry {
    /// Makes the table current within `scope`, and gives the cluster the rows that only this node
    /// has.
    pub(super) async fn sync(&self, scope: Scope<'_>) -> Result<Authority<'_>> {
        self.read_records(scope).await?;
        let writer = self.table.writer().await;
        self.exchange(&writer, scope).await
    }

    /// Commits what `plan` makes of a name's current history; returns the history after that. With
    /// a `fence`, only that leadership commits it.
    pub(super) async fn change(
        &self,
        collection: Collection,
        name: &str,
        fence: Option<&JobLeader>,
        plan: &mut Plan<'_>,
    ) -> Result<Arc<History>> {
        let scope = Scope::Name(collection, name);
        self.ask_for_records().await?;
        self.read_records(scope).await?;

        let writer = self.table.writer().await;
        self.needs_upkeep.store(true, Ordering::Relaxed);

        let mut conflicts = 0;
        let mut keys = Vec::new();
        'planning: loop {
            let authority = self.exchange(&writer, scope).await?;
            let rows = plan(&*self.history(collection, name).await?, authority)?;

            for rows in split_into_entries(rows) {
                keys.extend(rows.iter().map(Row::key));
                if !self.commit(&writer, authority, fence, rows).await? {
                    pause_after_conflict(&mut conflicts).await?;
                    continue 'planning;
                }
            }
            break;
        }
        let history = self.history(collection, name).await?;
        drop(writer);

        // Without a daemon, nothing else cleans up after interrupted changes.
        let reconciled = match self.cluster {
            Some(_) => Box::pin(self.reconcile_keys(&keys)).await,
            None => self.reconcile_all().await.map(drop),
        };
        if let Err(error) = reconciled {
            warn!(
                %error,
                "failed to update the records and local holds of datasets and models; will retry"
            );
        }
        Ok(history)
    }

    /// Commits rows to the table that `authority` names. Returns false after a conflict.
    async fn commit(
        &self,
        writer: &Writer,
        authority: Authority<'_>,
        fence: Option<&JobLeader>,
        rows: Vec<Row>,
    ) -> Result<bool> {
        // A member keeps this hold until the cluster has its copies, unless the content has only
        // passed through.
        for row in &rows {
            if let Some(version) = row.version()
                && (matches!(authority, Authority::Lone)
                    || self.content.is_complete(version.id).await?)
            {
                self.content
                    .repo()
                    .pins()
                    .hold_for(&row.local_owner(), &version.id)
                    .await?;
            }
        }

        if let Authority::Leader(cluster) = authority {
            return self.append(writer, cluster, fence, rows).await;
        }

        let origin = Origin::Lone;
        let rows = Vec::from_iter(rows.into_iter().map(|row| StoredRow { row, origin }));
        writer.put(&rows).await?;
        Ok(true)
    }

    /// Commits rows and their holds to the cluster. False after a conflict.
    async fn append(
        &self,
        writer: &Writer,
        cluster: &Cluster,
        fence: Option<&JobLeader>,
        rows: Vec<Row>,
    ) -> Result<bool> {
        let Some(mut cursor) = self.table.cursor()? else {
            return Ok(false);
        };
        let mut append = Append {
            id: random::bytes(),
            after: cursor.position,
            ..Append::default()
        };
        let mut stored = Vec::new();

        for row in rows {
            let owner = Owner::Versions(row.full_name()).to_string();
            if let Some(version) = row.version().filter(|version| version.is_held) {
                append.pool = version.packing.pool()?;
                append.hold.push(Entry {
                    name: Some(row.reference(version.number)),
                    ..Entry::new(&owner, version.id)
                });
            }
            if let Item::Removed { id, .. } = row.item
                && let Some(StoredRow {
                    row: old,
                    origin: Origin::Cluster(number),
                }) = self.table.row(&row.key())?
            {
                append.replaced.push(number);
                append.release.push(EntryId::new(&owner, id));
                if old.version().is_some_and(|version| version.has_old_pins) {
                    append.release.push(EntryId::new(USER, id));
                }
            }

            append.rows.push(cbor::to_vec(&row).into());
            cursor.position = Position {
                number: cursor.position.number + 1,
                append: append.id,
            };
            stored.push(StoredRow {
                row,
                origin: Origin::Cluster(cursor.position.number),
            });
        }

        let is_appended = match fence {
            Some(leader) => leader.append_to_registry(append).await?,
            None => cluster.append_to_registry(append).await?,
        };
        if !is_appended {
            return Ok(false);
        }
        writer.put_with_cursor(&stored, Some(cursor)).await?;
        Ok(true)
    }

    /// Reads the cluster's new rows, and sends it those that it lacks.
    fn exchange<'r: 'a, 'a>(
        &'r self,
        writer: &'a Writer,
        scope: Scope<'a>,
    ) -> BoxFuture<'a, Result<Authority<'r>>> {
        Box::pin(async move {
            let mut conflicts = 0;
            loop {
                let authority = self.follow(writer).await?;
                let Authority::Leader(cluster) = authority else {
                    return Ok(authority);
                };
                if self.role()? == Some(Role::Leecher) {
                    return Ok(authority);
                }

                let rows = self.unsent_rows(writer, scope).await?;
                if rows.is_empty() {
                    return Ok(authority);
                }

                for mut rows in split_into_entries(rows) {
                    decide_holds(cluster, &mut rows).await?;
                    if !self.append(writer, cluster, None, rows).await? {
                        pause_after_conflict(&mut conflicts).await?;
                        break;
                    }
                }
            }
        })
    }

    /// Copies the new rows of the node's cluster, if it has one.
    pub(super) async fn follow(&self, writer: &Writer) -> Result<Authority<'_>> {
        let membership = self.membership()?;
        if self
            .table
            .cursor()?
            .is_some_and(|cursor| Some(cursor.cluster) != membership.map(|(_, id)| id))
        {
            Box::pin(self.leave_cluster(writer)).await?;
        }
        let Some((cluster, id)) = membership else {
            return Ok(Authority::Lone);
        };

        loop {
            let known = self.table.cursor()?;
            let mut cursor = known.unwrap_or(Cursor {
                cluster: id,
                position: Position::default(),
            });
            let (page, is_last) = match cluster.registry_page(cursor.position).await? {
                RegistryPage::Rows { rows, is_last } => (rows, is_last),
                RegistryPage::Diverged => {
                    self.restart_copy(writer, id).await?;
                    continue;
                }
            };

            let mut rows = Vec::new();
            for numbered in page {
                cursor.position = numbered.position;
                let Some(data) = numbered.data else { continue };
                let row: Row = decode(&data)?;
                if !self
                    .table
                    .row(&row.key())?
                    .is_some_and(|own| own.row.completes(&row))
                {
                    rows.push(StoredRow {
                        row,
                        origin: Origin::Cluster(cursor.position.number),
                    });
                }
            }

            if known != Some(cursor) {
                writer.put_with_cursor(&rows, Some(cursor)).await?;
            }
            if is_last {
                return Ok(Authority::Leader(cluster));
            }
        }
    }

    fn membership(&self) -> Result<Option<(&Cluster, ClusterId)>> {
        if self.role()?.is_none() {
            return Ok(None);
        }
        let cluster = self.cluster.as_ref().ok_or(RegistryError::NoDaemon)?;
        cluster.check_member()?;
        let first_id = cluster.ids().first().copied();
        Ok(Some((cluster, first_id.ok_or(ClusterError::NotMember)?)))
    }

    /// The rows that the cluster lacks. A move from before this node joined is left out if another
    /// member has set that alias.
    async fn unsent_rows(&self, writer: &Writer, scope: Scope<'_>) -> Result<Vec<Row>> {
        if writer.is_all_sent() {
            return Ok(Vec::new());
        }
        let rows = self.table.rows(scope).await?;

        let mut last_movers = HashMap::new();
        for StoredRow { row, origin } in &rows {
            if let (Item::Move(moved), Origin::Cluster(_)) = (&row.item, origin) {
                last_movers.insert((row.full_name(), moved.alias.clone()), moved.author.clone());
            }
        }

        let mut unsent = Vec::new();
        let mut decided = Vec::new();
        for mut stored in rows {
            if stored.origin == Origin::Lone {
                let name = stored.row.full_name();
                stored.origin = Origin::Unsent;
                if let Item::Move(moved) = &stored.row.item
                    && last_movers
                        .get(&(name.clone(), moved.alias.clone()))
                        .is_some_and(|last| *last != moved.author)
                {
                    warn!(
                        %name,
                        alias = %moved.alias,
                        "ignoring this node's alias: the cluster already has one of that name"
                    );
                    stored.origin = Origin::Foreign;
                }
                decided.push(stored.clone());
            }

            if stored.is_unsent() {
                unsent.push(stored.row);
            }
        }
        writer.put(&decided).await?;
        if unsent.is_empty() && matches!(scope, Scope::All) {
            writer.mark_all_sent();
        }

        // Versions come before the aliases that point to them.
        unsent.order_by_key(|row| matches!(row.item, Item::Move(_)));
        Ok(unsent)
    }

    /// After a restore from a backup, the table is read anew, and the cluster gets back the rows
    /// that it has lost.
    async fn restart_copy(&self, writer: &Writer, cluster: ClusterId) -> Result<()> {
        let mut rows = self.table.rows(Scope::All).await?;
        rows.retain(|stored| matches!(stored.origin, Origin::Cluster(_)));
        for stored in &mut rows {
            stored.origin = Origin::Unsent;
        }
        writer
            .put_with_cursor(
                &rows,
                Some(Cursor {
                    cluster,
                    position: Position::default(),
                }),
            )
            .await
    }

    /// Makes the copy of a former cluster's table this node's own, as far as the node has the files
    /// or their top part.
    async fn leave_cluster(&self, writer: &Writer) -> Result<()> {
        let mut rows = self.table.rows(Scope::All).await?;
        rows.retain(|stored| stored.origin != Origin::Foreign);

        let mut kept_names = HashSet::new();
        for stored in &mut rows {
            if super::transfer::hold_if_stored(&self.content, &mut stored.row).await?
                || self.keep_if_spread(&mut stored.row).await?
            {
                kept_names.insert(stored.row.full_name());
            }
        }

        for StoredRow { row, origin } in &mut rows {
            let is_kept = kept_names.contains(&row.full_name())
                && row.version().is_none_or(|version| version.is_held);
            *origin = if is_kept {
                Origin::Lone
            } else {
                Origin::Foreign
            };
        }
        writer.put_with_cursor(&rows, None).await
    }
}

/// An imported version gets a hold even if this node lacks its files: the members may have them
/// together, and otherwise the cluster's health shows the loss. Under earlier releases, users
/// deleted a version by removing its pins, so a migrated one gets a hold only if the cluster still
/// pins it.
async fn decide_holds(cluster: &Cluster, rows: &mut [Row]) -> Result<()> {
    for row in rows {
        if let Item::Version(version) = &mut row.item
            && !version.is_held
        {
            version.is_held =
                !version.has_old_pins || Box::pin(cluster.pin_status(version.id)).await?.is_some();
        }
    }
    Ok(())
}

/// Divides rows into log entries. The versions of an entry have the same number of copies.
fn split_into_entries(rows: Vec<Row>) -> Vec<Vec<Row>> {
    let mut entries = Vec::<Vec<Row>>::new();
    let mut bytes = 0;
    let mut entry_copies = None;

    for row in rows {
        let size = cbor::to_vec(&row).len() + HOLD_BYTES;
        let copies = row.version().map(|version| version.packing.copies);
        let differs = copies.zip(entry_copies).is_some_and(|(a, b)| a != b);

        match entries.last_mut() {
            Some(entry) if bytes + size <= MAX_APPEND_BYTES && !differs => {
                entry.push(row);
                bytes += size;
                entry_copies = entry_copies.or(copies);
            }
            _ => {
                entries.push(vec![row]);
                bytes = size;
                entry_copies = copies;
            }
        }
    }
    entries
}

/// Counts a conflict and waits before the next attempt. Fails after [`MAX_CONFLICTS`].
async fn pause_after_conflict(conflicts: &mut u32) -> Result<()> {
    *conflicts += 1;
    if *conflicts > MAX_CONFLICTS {
        return Err(ClusterError::Busy {
            what: "too many concurrent changes of datasets and models",
        }
        .into());
    }

    tokio::time::sleep(CONFLICT_BACKOFF.wait(*conflicts, random::fraction())).await;
    Ok(())
}
