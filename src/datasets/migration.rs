//! Makes rows from metadata records. Release 0.1.0 stored versions and aliases only as records, and
//! nodes that share a metadata space without a cluster know each other's versions by them. This
//! only adds rows: no record changes a version or undoes its removal.

use std::{collections::HashSet, time::Duration};

use futures::future::BoxFuture;

use ipfs_kit_base::{Cid, OrderBy};
use ipfs_kit_metadata::{Entry, Query, Record, query::MAX_LIMIT};
use ipfs_kit_store::PinKind;

use super::{
    Registry, Result, records,
    rows::{Item, Origin, Scope, StoredRow},
    table::Writer,
};

/// How long other nodes get to report records that gossip has not brought yet.
const RECORD_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// What a migration depends on. It finds nothing new while these stay the same.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Inputs {
    arrivals: u64,
    is_lone: bool,
}

impl Registry {
    /// Marks records that a user is about to write as search-only, and finishes the migration
    /// first, so that neither writing nor removing a record can change a version.
    pub async fn shield_from(&self, records: &mut [(Cid, Option<Record>)]) -> Result<()> {
        self.migrate_once().await?;
        for record in records.iter_mut().filter_map(|(_, record)| record.as_mut()) {
            records::mark_search_only(record);
        }
        Ok(())
    }

    /// Waits until the records that the node had at its start are migrated.
    pub(super) async fn migrate_once(&self) -> Result<()> {
        let migrating = || async {
            let writer = self.table.writer().await;
            self.migrate(&writer, Scope::All).await
        };
        self.migrated.get_or_try_init(migrating).await.copied()
    }

    /// Adds a row for each record within `scope` that has none yet.
    pub(super) fn migrate<'a>(
        &'a self,
        writer: &'a Writer,
        scope: Scope<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let repo = self.content.repo();
            let is_lone = self.role()?.is_none();
            let inputs = Some(Inputs {
                arrivals: self.metadata.arrivals(),
                is_lone,
            });
            if *self.last_migration.lock() == inputs {
                return Ok(());
            }

            let mut entries = self.find_records(scope).await?;
            // If several members pushed the same manifest, the first one is its author.
            entries.order_by_key(|entry| (entry.stamp, entry.author));

            let mut seen = HashSet::new();
            let mut rows = Vec::new();
            for entry in entries {
                let origin = if is_lone && entry.author != repo.peer_id() {
                    // Nodes that share a space have no leader, and know each other's versions by
                    // the records alone.
                    Origin::Foreign
                } else if records::is_search_only(&entry) {
                    continue;
                } else if is_lone {
                    Origin::Lone
                } else {
                    Origin::Unsent
                };
                let Some(mut row) = records::read(&entry) else {
                    continue;
                };
                if self.table.row(&row.key())?.is_some() || !seen.insert(row.key()) {
                    continue;
                }

                let owner = row.local_owner();
                if let Item::Version(version) = &mut row.item
                    && repo
                        .pins()
                        .get(&version.id)?
                        .is_some_and(|pin| pin.kind == PinKind::Recursive)
                {
                    repo.pins().hold_for(&owner, &version.id).await?;
                    version.is_held = true;
                }
                rows.push(StoredRow { row, origin });
            }
            writer.put(&rows).await?;

            if matches!(scope, Scope::All) {
                *self.last_migration.lock() = inputs;
            }
            Ok(())
        })
    }

    /// Reads the records that a request depends on. A member reads them once, at its start, and
    /// leaves later ones to the upkeep.
    pub(super) async fn read_records(&self, scope: Scope<'_>) -> Result<()> {
        if self.role()?.is_some() {
            return self.migrate_once().await;
        }
        self.migrate(&self.table.writer().await, scope).await
    }

    /// The registry's metadata records within `scope`. Pages overlap by a millisecond, so the
    /// result may have duplicates.
    async fn find_records(&self, scope: Scope<'_>) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        if !self.metadata.exists() {
            return Ok(entries);
        }

        let condition = match scope {
            Scope::All => format!("type={}*", records::MEDIA_TYPES),
            Scope::Collection(collection) => format!("type={}*", records::media_type(collection)),
            Scope::Name(collection, name) => {
                format!("name=\"{name}\" type={}*", records::media_type(collection))
            }
        };

        let mut until_ms = None::<u64>;
        loop {
            let page = if until_ms.is_some() { "time<=0s" } else { "" };
            let query = Query::parse(&format!("{condition} {page}"), until_ms.unwrap_or_default())?;
            let found = self
                .metadata
                .find(Query {
                    limit: MAX_LIMIT,
                    ..query
                })
                .await?
                .entries;

            let oldest_ms = found.get(MAX_LIMIT - 1).map(|oldest| oldest.stamp.ms);
            entries.extend(found);
            // If one millisecond fills a page, its other records are skipped. The query for one
            // name still finds them.
            until_ms = if oldest_ms == until_ms {
                oldest_ms.and_then(|ms| ms.checked_sub(1))
            } else {
                oldest_ms
            };
            if until_ms.is_none() {
                return Ok(entries);
            }
        }
    }

    /// Asks the nodes of the same metadata space for their newest records, unless this node has a
    /// cluster. A node that is cut off works with those that it has.
    pub(super) async fn ask_for_records(&self) -> Result<()> {
        if self.role()?.is_none() {
            let _ = tokio::time::timeout(RECORD_SYNC_TIMEOUT, self.metadata.sync()).await;
        }
        Ok(())
    }
}
