//! Keeps a node's table and its cluster's in step, and commits changes to whichever of them counts.
//!
//! A change is planned from a current copy, and the leader accepts it only if no other has come
//! first.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::Ordering,
    time::Duration,
};

use futures::future::BoxFuture;

use super::{
    Collection, Registry, RegistryError, Result,
    history::History,
    rows::{Item, Origin, Row, Scope, StoredRow, decode},
    table::{Cursor, Writer},
};
use crate::{
    base::{OrderBy, Role, backoff::Backoff, cbor, random},
    cluster::{
        Cluster, ClusterError, ClusterId,
        catalog::{Entry, EntryId, Owner, USER},
        job_leader::JobLeader,
        versions::{Append, Position, RegistryPage},
    },
};

/// How often a change may lose the race against those of other members before it fails.
const MAX_CONFLICTS: u32 = 64;
/// The wait after a conflict. It starts at about the time of one commit, and grows far enough to
/// spread many concurrent writers.
const CONFLICT_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(10),
    max: Duration::from_millis(250),
};
/// Half of a log entry. The rows of one push always fit.
const MAX_APPEND_BYTES: usize = 128 * 1024;
/// An upper bound on the bytes that a row's holds add to a log entry.
const HOLD_BYTES: usize = 768;

/// Where changes are decided.
#[derive(Clone, Copy)]
pub(super) enum Authority<'a> {
    /// This node is in no cluster, and its own table decides.
    Lone,
    /// The cluster's leader orders the changes.
    Leader(&'a Cluster),
    /// Some masters run an earlier release. Until they are upgraded, members exchange metadata
    /// records, as that release does.
    Upgrading(&'a Cluster),
}

/// Returns the rows of a change. It runs again after a conflict, and for the rest of rows that
/// exceed a log entry.
pub(super) type Plan<'a> = dyn FnMut(&History, Authority<'_>) -> Result<Vec<Row>> + Send + 'a;

impl Registry {
    /// Makes the table current within `scope`, and gives the cluster the rows that only this node
    /// has.
    pub(super) async fn sync(&self, scope: Scope<'_>) -> Result<Authority<'_>> {
        let writer = self.table.writer().await;
        self.migrate(&writer, scope).await?;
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
    ) -> Result<History> {
        let scope = Scope::Name(collection, name);
        self.sync_records().await;

        let writer = self.table.writer().await;
        self.needs_upkeep.store(true, Ordering::Relaxed);
        self.migrate(&writer, scope).await?;

        let mut conflicts = 0;
        loop {
            let authority = self.exchange(&writer, scope).await?;
            let history = self.history(collection, name).await?;
            let mut rows = plan(&history, authority)?;
            let all_rows_fit = truncate_to_entry(&mut rows);

            if !self.commit(&writer, authority, fence, rows).await? {
                pause_after_conflict(&mut conflicts).await?;
            } else if all_rows_fit {
                break;
            }
        }
        let history = self.history(collection, name).await?;
        drop(writer);

        // Without a daemon, nothing else cleans up after interrupted changes of other names.
        let scope = if self.cluster.is_some() {
            scope
        } else {
            Scope::All
        };
        if let Err(error) = self.reconcile(scope).await {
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
        if rows.is_empty() {
            return Ok(true);
        }

        // A member keeps this hold until the cluster has its copies, unless the content has only
        // passed through.
        for row in &rows {
            if let Some(version) = row.version()
                && (!matches!(authority, Authority::Leader(_))
                    || self.content.is_complete(version.id).await?)
            {
                self.content
                    .repo()
                    .pins()
                    .hold_for(&row.local_owner(), &version.id)
                    .await?;
            }
        }

        let origin = match authority {
            Authority::Leader(cluster) => return self.append(writer, cluster, fence, rows).await,
            Authority::Lone => Origin::Lone,
            Authority::Upgrading(cluster) => {
                let ids = rows
                    .iter()
                    .filter_map(Row::version)
                    .map(|version| version.id)
                    .collect();
                Box::pin(cluster.pin_add(ids)).await?;
                Origin::Unsent
            }
        };

        let rows: Vec<_> = rows
            .into_iter()
            .map(|row| StoredRow { row, origin })
            .collect();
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

                let mut rows = self.unsent_rows(writer, scope).await?;
                if rows.is_empty() {
                    return Ok(authority);
                }
                truncate_to_entry(&mut rows);

                // An imported version gets a hold even if this node lacks its files: the members
                // may have them together, and otherwise the cluster's health shows the loss. Under
                // earlier releases, users deleted a version by removing its pins, so a migrated one
                // gets a hold only if the cluster still pins it.
                for row in &mut rows {
                    if let Item::Version(version) = &mut row.item
                        && !version.is_held
                    {
                        version.is_held = !version.has_old_pins
                            || Box::pin(cluster.pin_status(version.id)).await?.is_some();
                    }
                }
                if !self.append(writer, cluster, None, rows).await? {
                    pause_after_conflict(&mut conflicts).await?;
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
                RegistryPage::Upgrading => return Ok(Authority::Upgrading(cluster)),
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

            // Version 0.2.0 imported spread versions without their holds.
            let lacks_hold = matches!(stored.origin, Origin::Cluster(_))
                && stored
                    .row
                    .version()
                    .is_some_and(|version| !version.is_held && !version.has_old_pins);
            if stored.origin == Origin::Unsent || lacks_hold {
                unsent.push(stored.row);
            }
        }
        writer.put(&decided).await?;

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

/// Keeps the first rows that fit into one log entry, whose versions must all have the same number
/// of copies. True if all fit.
fn truncate_to_entry(rows: &mut Vec<Row>) -> bool {
    let copies_of = |row: &Row| row.version().map(|version| version.packing.copies);
    let first_copies = rows.iter().find_map(copies_of);

    let mut bytes = 0;
    let excess = rows.iter().position(|row| {
        bytes += cbor::to_vec(row).len() + HOLD_BYTES;
        bytes > MAX_APPEND_BYTES || (row.version().is_some() && copies_of(row) != first_copies)
    });
    rows.truncate(excess.map_or(rows.len(), |count| count.max(1)));
    excess.is_none()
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
