//! Datasets and models: named, numbered versions of content, with aliases, metrics and lineage.
//!
//! Versions, removals and moves of aliases are `rows`. Each node has them in its `table`; in a
//! cluster that is a copy of a Raft table (`sync`). Metadata records are derived from the rows for
//! search (`upkeep`). Invariants: a version is committed with its hold and never changes; a number
//! is never given twice; a number that migrated versions share resolves to an error, never to
//! either version. Start with [`Registry::push`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod cache;
mod commits;
mod diff;
mod dropped;
mod error;
mod history;
mod location;
mod migration;
mod modes;
mod push;
mod records;
mod reference;
mod restore;
mod rows;
mod spread;
mod sync;
mod table;
mod transfer;
mod undo;
mod upkeep;
mod version;

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use ipfs_kit_base::{Role, time};
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::Cluster;
use ipfs_kit_metadata::Metadata;

pub use self::{
    commits::{COMPLETE_PARAM, SOURCE_PARAM, is_commit},
    diff::{Diff, ValueChange},
    dropped::MAX_LEFT_OUT,
    error::RegistryError,
    location::{Location, files_of, is_reference, split_reference},
    modes::{FileMode, Modes, PathSet},
    reference::{Collection, Reference, check_alias, check_name},
    restore::{SavedName, SavedVersion},
    transfer::{export, import},
    undo::{RemovedList, RemovedVersion, RestoredVersions},
    version::{Draft, List, Log, MAX_MODES_BYTES, Move, Version},
};
use self::{
    history::{Author, History},
    reference::Selector,
    rows::{Origin, Row, Scope, StoredRow, VersionRow},
    sync::Authority,
    table::Table,
};

/// How long a read waits for the leader before it answers from this node's copy.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

type Result<T, E = RegistryError> = std::result::Result<T, E>;

/// The datasets and models that a node knows.
pub struct Registry {
    content: Content,
    metadata: Metadata,
    /// `None` without a daemon.
    cluster: Option<Cluster>,
    table: Table,
    migrated: OnceCell<()>,
    /// The state of the metadata when all its records were last migrated.
    last_migration: Mutex<Option<migration::Inputs>>,
    uploads: Mutex<Vec<push::Upload>>,
    /// Set at the start of each change, which may be interrupted.
    needs_upkeep: AtomicBool,
}

/// A warning if a read could not reach the leader.
type Staleness = Option<String>;

impl Registry {
    pub fn new(content: Content, metadata: Metadata, cluster: Option<Cluster>) -> Registry {
        Registry {
            table: Table::new(content.repo()),
            content,
            metadata,
            cluster,
            migrated: OnceCell::new(),
            last_migration: Mutex::default(),
            uploads: Mutex::default(),
            needs_upkeep: AtomicBool::new(false),
        }
    }

    /// Points an alias to a version, or deletes the alias if `remove` is set. Returns the version
    /// that gets or loses it.
    ///
    /// `expected` is the number or id of the version on which the caller saw the alias, or empty if
    /// it saw none. A removal also expects the version that its `reference` names, if any.
    pub async fn tag(
        &self,
        collection: Collection,
        reference: &Reference,
        alias: &str,
        remove: bool,
        expected: Option<&str>,
    ) -> Result<Version> {
        check_alias(alias)?;
        self.check_may_write()?;
        let selector = if remove {
            Selector::Alias(alias.into())
        } else {
            reference.selector.clone()
        };
        let expected = match expected {
            Some("") => Some(None),
            Some(version) => Some(Some(version.parse()?)),
            None if remove && reference.selector != Selector::Latest => {
                Some(Some(reference.selector.clone()))
            }
            None => None,
        };

        let mut tagged = selector.clone();
        let mut plan = |history: &History, _: Authority<'_>| -> Result<Vec<Row>> {
            let id = history.select(&selector)?.id;
            tagged = Selector::Id(id.to_string());

            let moved = history.move_alias(alias, (!remove).then_some(id), self.author())?;
            if let Some(expected) = expected.as_ref().filter(|_| moved.is_some()) {
                history.check_alias_is_at(alias, expected.as_ref())?;
            }
            Ok(Vec::from_iter(moved))
        };
        let history = Box::pin(self.change(collection, &reference.name, None, &mut plan)).await?;
        self.describe(&history, history.select(&tagged)?)
    }

    /// Removes a version, or `all` of its name, and releases their holds. Only `force` removes one
    /// that has an alias.
    pub async fn remove(
        &self,
        collection: Collection,
        reference: &Reference,
        all: bool,
        force: bool,
    ) -> Result<Vec<Version>> {
        self.check_may_write()?;

        // The versions are chosen only once: after a conflict, `latest` or an alias may mean a
        // version that the user has never seen.
        let mut ids = HashSet::new();
        let mut removed = Vec::new();
        // One time for all rows, by which they are brought back together.
        let author = self.author();
        let mut plan = |history: &History, _: Authority<'_>| {
            if ids.is_empty() {
                history.require_versions()?;
                let chosen = if all {
                    history.versions.iter().collect()
                } else {
                    vec![history.select(&reference.selector)?]
                };
                for version in chosen {
                    ids.insert(version.id);
                    removed.push(Version {
                        warnings: Vec::new(),
                        ..self.describe(history, version)?
                    });
                }
            }

            let remaining: Vec<_> = history
                .versions
                .iter()
                .rev()
                .filter(|version| ids.contains(&version.id))
                .collect();
            history.remove(&remaining, force, author)
        };
        Box::pin(self.change(collection, &reference.name, None, &mut plan)).await?;
        Ok(removed)
    }

    /// Looks up a version. Fails for an alias or the latest version unless the leader confirms it.
    pub async fn get(&self, collection: Collection, reference: &Reference) -> Result<Version> {
        let location = self.confirmed(collection, reference, "").await?;
        Ok(location.version)
    }

    /// As [`Registry::get`], but the reference may mean another version by now.
    pub async fn last_known(
        &self,
        collection: Collection,
        reference: &Reference,
    ) -> Result<Version> {
        let (history, staleness) = self.read(collection, reference).await?;
        let row = history
            .select(&reference.selector)
            .map_err(|error| error.with_staleness(staleness.as_deref()))?;

        self.content.withhold(&row.id);
        self.content.withhold(&row.content);

        let mut version = self.describe(&history, row)?;
        version.stale = staleness.is_some();
        version.warnings.extend(staleness);
        Ok(version)
    }

    /// The chunker that a name remembers for its next version.
    pub async fn chunker(&self, collection: Collection, name: &str) -> Result<Option<String>> {
        self.refresh(Scope::Name(collection, name)).await?;
        Ok(self.history(collection, name).await?.chunker_at(u32::MAX))
    }

    pub async fn log(&self, collection: Collection, name: &str) -> Result<Log> {
        let (history, staleness) = self.read(collection, &Reference::latest(name)?).await?;
        history
            .require_versions()
            .map_err(|error| error.with_staleness(staleness.as_deref()))?;

        let stale = staleness.is_some();
        let mut versions = Vec::new();
        for row in &history.versions {
            versions.push(Version {
                stale,
                ..self.describe(&history, row)?
            });
        }
        Ok(Log {
            versions,
            moves: history.moves.clone(),
            stale,
            warnings: Vec::from_iter(staleness),
        })
    }

    /// The latest version of each name, in the order of the names.
    pub async fn list(&self, collection: Collection) -> Result<List> {
        let staleness = self.refresh(Scope::Collection(collection)).await?;

        let stale = staleness.is_some();
        let mut versions = Vec::new();
        for (_, history) in self.histories(collection).await? {
            if let Some(latest) = history.versions.first() {
                versions.push(Version {
                    stale,
                    ..self.describe(&history, latest)?
                });
            }
        }
        Ok(List {
            versions,
            stale,
            warnings: Vec::from_iter(staleness),
        })
    }

    /// The history of a name, as current as the leader's reachability allows.
    async fn read(
        &self,
        collection: Collection,
        reference: &Reference,
    ) -> Result<(Arc<History>, Staleness)> {
        let scope = Scope::Name(collection, &reference.name);
        let staleness = self.refresh(scope).await?;
        let history = self.history(collection, &reference.name).await?;
        if self.role()?.is_some() || history.select(&reference.selector).is_ok() {
            return Ok((history, staleness));
        }

        // Another node of the metadata space may have pushed it a moment ago.
        self.ask_for_records().await?;
        let staleness = self.refresh(scope).await?;
        Ok((self.history(collection, &reference.name).await?, staleness))
    }

    /// Makes the table current for a read, as far as that is possible.
    async fn refresh(&self, scope: Scope<'_>) -> Result<Staleness> {
        if self.role()?.is_none() {
            return self.sync(scope).await.map(|_| None);
        }
        self.migrate_once().await?;

        let reason = match tokio::time::timeout(READ_TIMEOUT, self.sync(scope)).await {
            Ok(Ok(_)) => return Ok(None),
            Ok(Err(error @ (RegistryError::NoDaemon | RegistryError::Cluster(_)))) => {
                error.to_string()
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => format!(
                "the cluster's leader did not answer within {}s",
                READ_TIMEOUT.as_secs()
            ),
        };
        Ok(Some(format!("this answer may be stale: {reason}")))
    }

    async fn history(&self, collection: Collection, name: &str) -> Result<Arc<History>> {
        let is_member = self.role()?.is_some();
        self.table.history(collection, name, is_member).await
    }

    /// Each name with its history, in the order of the names.
    async fn histories(&self, collection: Collection) -> Result<Vec<(String, History)>> {
        let mut by_name = BTreeMap::<String, Vec<StoredRow>>::new();
        for stored in self.visible(self.table.rows(Scope::Collection(collection)).await?)? {
            by_name
                .entry(stored.row.name.clone())
                .or_default()
                .push(stored);
        }

        let histories = by_name.into_iter().map(|(name, rows)| {
            let history = History::new(collection, &name, rows);
            (name, history)
        });
        Ok(histories.collect())
    }

    fn visible(&self, mut rows: Vec<StoredRow>) -> Result<Vec<StoredRow>> {
        if self.role()?.is_some() {
            rows.retain(|stored| stored.origin != Origin::Foreign);
        }
        Ok(rows)
    }

    fn describe(&self, history: &History, row: &VersionRow) -> Result<Version> {
        let mut version = history.describe(row);
        for source in &mut version.sources {
            source.reference = self.table.reference_of(&source.cid)?;
        }
        Ok(version)
    }

    /// This node's role in its cluster. It is read from disk, because a node stays a member without
    /// its daemon, and while it changes its role.
    fn role(&self) -> Result<Option<Role>> {
        Ok(Cluster::role_on_disk(self.content.repo().dir())?)
    }

    fn check_may_write(&self) -> Result<()> {
        match self.role()? {
            Some(Role::Leecher) => Err(RegistryError::Leecher),
            Some(_) if self.cluster.is_none() => Err(RegistryError::NoDaemon),
            _ => Ok(()),
        }
    }

    fn author(&self) -> Author {
        let clusters_ms = |cluster: &Cluster| cluster.time_in(Duration::ZERO);
        Author {
            peer: self.content.repo().peer_id(),
            now_ms: self
                .cluster
                .as_ref()
                .map_or_else(time::unix_ms, clusters_ms),
        }
    }
}
