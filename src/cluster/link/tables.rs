//! Reads and changes the rows of a [`Table`] through the leader, so that a read sees every change
//! that was acknowledged before it.

use std::{collections::BTreeMap, time::Duration};

use super::{Link, RpcRequest, RpcResponse, unexpected};
use crate::base::Kind;
use crate::cluster::model::{ClusterError, refused, storage};
use crate::cluster::raft::State;
use crate::cluster::state::{
    Command, ROWS_LEVEL, StateError, legacy,
    rows::{Table, Write},
};

/// How often [`Link::update`] attempts a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: usize = 16;
/// The most rows in one response.
const PAGE_SIZE: usize = 200;

/// Answers [`RpcRequest::Rows`], with the [`legacy`] strings if the cluster still uses them.
pub fn answer(state: &State, prefix: &str, from: &str) -> Result<RpcResponse, StateError> {
    if state.level()? < ROWS_LEVEL {
        let strings = state.strings()?;
        // The strings may have been converted to rows during the read.
        if state.level()? < ROWS_LEVEL {
            return Ok(RpcResponse::Settings(strings));
        }
    }

    state.rows(prefix, from, PAGE_SIZE).map(RpcResponse::Rows)
}

impl Link {
    /// Fetches the rows whose paths start with `prefix`, and possibly others. If they were decoded
    /// from [`legacy`] strings, also returns the revision of the last string.
    async fn fetch(
        &self,
        prefix: &str,
        timeout: Duration,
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
            let response = match self.wait_for_leader(request.clone(), timeout).await {
                Err(ClusterError::Outdated { .. }) => {
                    let strings = self.wait_for_leader(RpcRequest::Settings, timeout).await?;

                    // A newer leader may have answered, whose strings lack the rows.
                    match self.wait_for_leader(request, timeout).await {
                        Err(ClusterError::Outdated { .. }) => strings,
                        response => response?,
                    }
                }
                response => response?,
            };

            match response {
                RpcResponse::Rows(page) if page.len() < PAGE_SIZE => {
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
        timeout: Duration,
    ) -> Result<BTreeMap<String, T::Row>, ClusterError> {
        let (rows, _) = self.fetch(&T::path(""), timeout).await?;
        T::decode(&rows).map_err(storage)
    }

    /// The row of a table with this key.
    pub async fn row<T: Table>(
        &self,
        key: &str,
        timeout: Duration,
    ) -> Result<Option<T::Row>, ClusterError> {
        let (rows, _) = self.fetch(&T::path(key), timeout).await?;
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
            let (mut rows, legacy_revision) = self.fetch(&path, timeout).await?;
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

            let command = if legacy_revision.is_some() {
                let too_old = || {
                    refused(
                        Kind::Busy,
                        "the cluster cannot store this until all its masters are upgraded",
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
                    expect: legacy_revision,
                }
            } else {
                Command::Write { writes, now_ms }
            };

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
