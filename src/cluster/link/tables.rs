//! Reads and changes the rows of a [`Table`] through the leader, with every change that was
//! acknowledged before.

use std::{collections::BTreeMap, time::Duration};

use super::{Link, RpcRequest, RpcResponse, unexpected};
use crate::base::Kind;
use crate::cluster::model::{ClusterError, refused, storage};
use crate::cluster::raft::State;
use crate::cluster::state::{
    Command, ROWS_LEVEL, StateError, legacy,
    rows::{Table, Write},
};

/// Changes of one row that may come first.
const MAX_TRIES: usize = 16;
/// The most rows in one response.
const PAGE: usize = 200;

/// Answers [`RpcRequest::Rows`]; with the [`legacy`] strings while the cluster has those.
pub fn answer(state: &State, prefix: &str, from: &str) -> Result<RpcResponse, StateError> {
    let strings = (state.level()? < ROWS_LEVEL)
        .then(|| state.strings())
        .transpose()?;
    match strings {
        // They may have been converted meanwhile.
        Some(strings) if state.level()? < ROWS_LEVEL => Ok(RpcResponse::Settings(strings)),
        _ => state.rows(prefix, from, PAGE).map(RpcResponse::Rows),
    }
}

impl Link {
    /// At least the rows whose paths start with `prefix`. If they come from strings: also the
    /// revision of the last.
    async fn fetch(
        &self,
        prefix: &str,
        limit: Duration,
    ) -> Result<(Vec<Write>, Option<u64>), ClusterError> {
        let mut rows: Vec<Write> = Vec::new();
        loop {
            let from = rows
                .last()
                .map(|last| format!("{}\0", last.path))
                .unwrap_or_default();
            let request = RpcRequest::Rows {
                prefix: prefix.into(),
                from,
            };
            let response = match self.wait_for_leader(request.clone(), limit).await {
                Err(ClusterError::Outdated { .. }) => {
                    let strings = self.wait_for_leader(RpcRequest::Settings, limit).await?;

                    // A newer leader may have answered, whose strings lack the rows.
                    match self.wait_for_leader(request, limit).await {
                        Err(ClusterError::Outdated { .. }) => strings,
                        response => response?,
                    }
                }
                response => response?,
            };
            match response {
                RpcResponse::Rows(page) if page.len() < PAGE => {
                    return Ok(([rows, page].concat(), None));
                }
                RpcResponse::Rows(page) => rows.extend(page),
                RpcResponse::Settings(mut strings) => {
                    strings.retain(|(name, ..)| {
                        legacy::string_of(prefix).is_none_or(|wanted| wanted == *name)
                    });
                    for (name, text, _) in &strings {
                        rows.extend(legacy::decode(name, text).map_err(storage)?);
                    }
                    return Ok((
                        rows,
                        Some(strings.last().map_or(0, |(.., revision)| *revision)),
                    ));
                }
                _ => return Err(unexpected(self.peer)),
            }
        }
    }

    /// All rows of a table by their keys. Expired ones may be among them.
    pub async fn rows<T: Table>(
        &self,
        limit: Duration,
    ) -> Result<BTreeMap<String, T::Row>, ClusterError> {
        T::decode(&self.fetch(&T::path(""), limit).await?.0).map_err(storage)
    }

    /// One row.
    pub async fn row<T: Table>(
        &self,
        key: &str,
        limit: Duration,
    ) -> Result<Option<T::Row>, ClusterError> {
        Ok(T::decode(&self.fetch(&T::path(key), limit).await?.0)
            .map_err(storage)?
            .remove(key))
    }

    /// Changes a row with `edit`, which may add writes of other rows to the same transaction. It
    /// runs again when another change of the row came first. On masters only.
    pub async fn update<T: Table, R>(
        &self,
        key: &str,
        limit: Duration,
        edit: impl Fn(&mut Option<T::Row>, &mut Vec<Write>) -> Result<R, ClusterError>,
    ) -> Result<R, ClusterError> {
        let path = T::path(key);
        for _ in 0..MAX_TRIES {
            let (mut rows, of_string) = self.fetch(&path, limit).await?;
            let before = T::decode(&rows).map_err(storage)?.remove(key);
            let mut row = before.clone();
            let mut writes = Vec::new();
            let now_ms = self.clock.now_ms();
            let done = edit(&mut row, &mut writes)?;
            if row == before && writes.is_empty() {
                return Ok(done);
            }
            let revision = rows
                .iter()
                .find(|row| row.path == path)
                .map_or(Some(0), |row| row.revision);
            writes.push(Write {
                revision,
                ..T::write(key, row.as_ref())
            });
            let command = if of_string.is_some() {
                let too_old = || {
                    refused(
                        Kind::Busy,
                        "the cluster can store this once all its masters are upgraded",
                    )
                };
                rows.retain(|row| {
                    row.path != path && row.expires_ms.is_none_or(|end| now_ms < end)
                });
                let key = legacy::string_of(&path).ok_or_else(too_old)?;
                let value = legacy::encode(&key, &[rows, writes].concat())
                    .map_err(storage)?
                    .ok_or_else(too_old)?;
                Command::SetSetting {
                    key,
                    value,
                    expect: of_string,
                }
            } else {
                Command::Write { writes, now_ms }
            };
            match self.propose_once(command, limit).await {
                Err(ClusterError::Refused {
                    kind: Kind::Conflict,
                    ..
                }) => {}
                changed => return changed.map(|_| done),
            }
        }
        Err(ClusterError::Busy {
            what: "the cluster's log, which others change at the same time",
        })
    }
}
