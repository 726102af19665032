//! Reads and changes the rows of a [`Table`] through the leader, so that a read sees every change
//! that was acknowledged before it.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::Kind;

use super::{Link, RpcResponse, ask};
use crate::model::{ClusterError, storage};
use crate::raft::State;
use crate::state::{
    Command, StateError,
    rows::{Table, Write},
};

/// How often [`Link::update`] attempts a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: usize = 16;
/// The most rows in one response.
const PAGE_SIZE: usize = 200;

/// Answers `RpcRequest::Rows`.
pub fn answer(state: &State, prefix: &str, from: &str) -> Result<RpcResponse, StateError> {
    state.rows(prefix, from, PAGE_SIZE).map(RpcResponse::Rows)
}

impl Link {
    /// Fetches the rows whose paths start with `prefix`.
    async fn fetch(&self, prefix: &str, timeout: Duration) -> Result<Vec<Write>, ClusterError> {
        let mut rows: Vec<Write> = Vec::new();
        loop {
            let from = rows
                .last()
                .map(|last| format!("{}\0", last.path))
                .unwrap_or_default();
            let page = self
                .ask_next_leader(ask::Rows(prefix.into(), from), timeout)
                .await?;

            let is_last = page.len() < PAGE_SIZE;
            rows.extend(page);
            if is_last {
                return Ok(rows);
            }
        }
    }

    /// All rows of a table by their keys. Expired ones may be among them.
    pub async fn rows<T: Table>(
        &self,
        timeout: Duration,
    ) -> Result<BTreeMap<String, T::Row>, ClusterError> {
        let rows = self.fetch(&T::path(""), timeout).await?;
        T::decode(&rows).map_err(storage)
    }

    /// The row of a table with this key.
    pub async fn row<T: Table>(
        &self,
        key: &str,
        timeout: Duration,
    ) -> Result<Option<T::Row>, ClusterError> {
        let rows = self.fetch(&T::path(key), timeout).await?;
        Ok(T::decode(&rows).map_err(storage)?.remove(key))
    }

    /// Changes a row with `edit`, which may add writes of other rows to the same transaction.
    /// `edit` runs again after a conflict with another change of the row. On masters only.
    pub async fn update<T: Table, R>(
        &self,
        key: &str,
        timeout: Duration,
        edit: impl Fn(&mut Option<T::Row>, &mut Vec<Write>) -> Result<R, ClusterError>,
    ) -> Result<R, ClusterError> {
        let path = T::path(key);
        for _ in 0..MAX_ATTEMPTS {
            let rows = self.fetch(&path, timeout).await?;
            let before = T::decode(&rows).map_err(storage)?.remove(key);

            let mut row = before.clone();
            let mut writes = Vec::new();
            let now_ms = self.clock.confirmed_ms();
            let output = edit(&mut row, &mut writes)?;
            if row == before && writes.is_empty() {
                return Ok(output);
            }

            let revision = rows
                .iter()
                .find(|row| row.path == path)
                .map_or(Some(0), |row| row.revision);
            writes.push(Write {
                revision,
                ..T::write(key, row.as_ref())
            });

            let command = Command::Write { writes, now_ms };
            match self.propose_once(command, timeout).await {
                Err(ClusterError::Refused {
                    kind: Kind::Conflict,
                    ..
                }) => {}
                changed => return changed.map(|_| output),
            }
        }

        Err(ClusterError::Busy {
            what: "too many conflicting changes",
        })
    }
}
