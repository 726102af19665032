//! Reads a backup's state without restoring it. Start with [`SavedState::read`].

use std::{
    collections::{BTreeMap, HashSet},
    io,
    ops::Bound,
    path::Path,
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind};
use ipfs_kit_cluster::{
    api_tokens::{ApiTokenRecord, saved_tokens},
    membership::recovery::read_header,
    model::{ClusterError, ClusterId, refused, storage},
    raft,
    settings::privacy::Policy,
    state::{
        Row, StateError, StateRead, StateReader,
        catalog::{Entry, RequestState},
        group::{Group, Pool},
        records::{META, PINS, SETTINGS},
        registry::Position,
        settings::Settings,
    },
};

/// What a cluster held at one position of its log.
pub struct SavedState {
    pub configuration: SavedConfiguration,
    /// The holds of users, versions, pin requests and jobs.
    pub holds: Vec<Entry>,
    /// The roots that `holds` keep, with their numbers of copies.
    pub roots: BTreeMap<Cid, Pool>,
    /// The rows of the table of datasets and models, oldest first.
    pub registry_rows: Vec<Vec<u8>>,
    /// The number of results of single tasks, which last only as long as their records.
    pub task_results: usize,
    /// The number of uploads that were not finished.
    pub uploads: usize,
}

/// What a new cluster takes over from a backup, beside its holds.
#[derive(Clone, Serialize, Deserialize)]
pub struct SavedConfiguration {
    pub cluster: ClusterId,
    pub is_private: bool,
    pub settings: BTreeMap<String, u64>,
    pub tokens: Vec<ApiTokenRecord>,
}

#[derive(Default)]
struct Tables(BTreeMap<&'static str, BTreeMap<Vec<u8>, Vec<u8>>>);

impl StateRead for Tables {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.0.get(table).and_then(|rows| rows.get(key)).cloned())
    }

    fn range(
        &self,
        table: &'static str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let Some(rows) = self.0.get(table) else {
            return Ok(Vec::new());
        };

        let following = rows.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        Ok(following
            .take_while(|(key, _)| to.is_none_or(|to| &key[..] < to))
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }
}

impl SavedState {
    /// Reads the bytes that [`Cluster::backup`](crate::Cluster::backup) writes. Blocks.
    pub fn read(mut bytes: &[u8]) -> Result<SavedState, ClusterError> {
        let (key, _) = read_header(&mut bytes, Path::new("the cluster's state"))?;

        let mut tables = Tables::default();
        let keep = |table: &'static str, key: &[u8], value: &[u8]| {
            if [META, PINS, SETTINGS].contains(&table) {
                let rows = tables.0.entry(table).or_default();
                rows.insert(key.to_vec(), value.to_vec());
            }
        };
        let damaged = |error: io::Error| refused(Kind::Corrupt, error.to_string());
        raft::read_snapshot(&mut bytes, keep).map_err(damaged)?;

        let state = StateReader::new(tables);

        // The first id, so that the backups before and after a new key are those of one cluster.
        let cluster = state.cluster().map_err(storage)?.unwrap_or(key.id());
        SavedState::of(&state, cluster).map_err(storage)
    }

    fn of(state: &StateReader<Tables>, cluster: ClusterId) -> Result<SavedState, StateError> {
        let (results, records): (Vec<_>, Vec<_>) = state
            .pins(None, usize::MAX)?
            .into_iter()
            .partition(|(_, record)| record.task.is_some());

        // The newest record of a root has its numbers of copies.
        let mut newest = BTreeMap::new();
        for (id, record) in records {
            let known = newest.entry(record.cid).or_insert((id, record.clone()));
            if record.index > known.1.index {
                *known = (id, record);
            }
        }

        let mut holds = state.catalog().entries_after(None, usize::MAX)?;
        for (id, record) in newest.values() {
            if !state.catalog().keeps(&record.cid)? {
                holds.push(Entry::plain_at(id, record));
            }
        }

        let uploads = holds.iter().filter(|hold| hold.is_upload());
        let uploads = HashSet::<&str>::from_iter(uploads.map(|hold| &hold.id.owner[..])).len();
        holds.retain(is_lasting);

        let mut roots = BTreeMap::new();
        for hold in holds.iter().flat_map(Entry::history) {
            let pool = newest.get(&hold.cid).map(|(id, _)| Group::of(id).pool);
            roots.insert(hold.cid, pool.unwrap_or_default());
        }

        let document = state.row::<Settings>("")?.unwrap_or_default();
        let values = document.values.iter();
        let configuration = SavedConfiguration {
            cluster,
            is_private: Policy::of(&document).private == Some(true),
            settings: values.map(|(name, set)| (name.clone(), set.0)).collect(),
            tokens: saved_tokens(state)?,
        };

        let rows = state.registry_rows(Position::default(), usize::MAX)?;
        let rows = rows.into_iter().flatten().filter_map(|row| row.data);
        Ok(SavedState {
            configuration,
            holds,
            roots,
            registry_rows: rows.map(|row| row.into_vec()).collect(),
            task_results: results.len(),
            uploads,
        })
    }
}

/// Whether a hold keeps content that a user was promised. Parts follow from their roots.
fn is_lasting(hold: &Entry) -> bool {
    let has_failed = hold.is_request_in(RequestState::Failed);
    !(hold.is_part() || hold.is_upload() || hold.is_of_backup() || has_failed)
}
