//! Sans-IO: typed tables, and [`Command::Write`](super::Command::Write), the transaction that
//! changes them.
//!
//! A row is stored in [`META`] under `row/TABLE/KEY`, so that a new [`Table`] changes neither the
//! log's format nor that of snapshots.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_base::Kind;

use super::{
    apply::EntryContext,
    command::{Event, Reply},
    error::StateError,
    reader::{StateReader, get},
    records::{self, META},
    view::StateRead,
};

/// The longest key and the largest value of a row, in bytes.
const MAX_KEY_BYTES: usize = 256;
const MAX_VALUE_BYTES: usize = 16 * 1024;
/// The most expired rows that one transaction deletes.
const MAX_EXPIRED: usize = 100;
const ROWS: &str = "row/";
/// The prefix of the index of rows by their expiry time.
const EXPIRIES: &[u8] = b"expiry/";

/// A table of the replicated state, with strings as keys.
pub trait Table: Sized {
    /// The table's name, which is unique and has no slash.
    const NAME: &str;
    type Row: Serialize + DeserializeOwned + Clone + PartialEq;

    /// The time from which a row may be deleted, by the cluster's clock.
    fn expires_ms(_: &Self::Row) -> Option<u64> {
        None
    }

    /// The row's path, `TABLE/KEY`, which is unique across tables.
    fn path(key: &str) -> String {
        format!("{}/{key}", Self::NAME)
    }

    /// The reverse of [`Table::path`].
    fn key_of(path: &str) -> Option<&str> {
        path.strip_prefix(Self::NAME)?.strip_prefix('/')
    }

    /// The key of the row of this table that an event is about. The row was written, deleted or has
    /// expired.
    fn changed(event: &Event) -> Option<&str> {
        let Event::SettingChanged { key, .. } = event else {
            return None;
        };
        if key == Self::NAME {
            Some("")
        } else {
            Self::key_of(key)
        }
    }

    /// The write that sets a row, or deletes it.
    fn write(key: &str, row: Option<&Self::Row>) -> Write {
        let value = row.map(|row| records::encode(row).into());
        Write {
            path: Self::path(key),
            value,
            expires_ms: row.and_then(Self::expires_ms),
            revision: None,
        }
    }

    /// The keys and values of those of `rows` that are in this table.
    fn decode(rows: &[Write]) -> Result<BTreeMap<String, Self::Row>, StateError> {
        let prefix = Self::path("");
        let own = rows
            .iter()
            .filter_map(|row| row.path.strip_prefix(&prefix).zip(row.value.as_ref()));

        let mut decoded = BTreeMap::new();
        for (key, value) in own {
            decoded.insert(key.into(), records::decode(Self::NAME, value)?);
        }
        Ok(decoded)
    }
}

/// The change of one row. A row is stored and sent as its last write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    pub path: String,
    pub value: Option<serde_bytes::ByteBuf>,
    pub expires_ms: Option<u64>,
    /// In a stored row, the log index that wrote it. In a command, the revision that the row must
    /// have; 0 if it must not exist.
    pub revision: Option<u64>,
}

fn row_key(path: &str) -> Vec<u8> {
    [ROWS, path].concat().into()
}

fn expiry_key(at_ms: u64, path: &str) -> Vec<u8> {
    [EXPIRIES, &at_ms.to_be_bytes(), path.as_bytes()].concat()
}

impl<R: StateRead> StateReader<R> {
    /// A row, as far as this master has applied the log.
    pub fn row<T: Table>(&self, key: &str) -> Result<Option<T::Row>, StateError> {
        // In this order, since the entry that converts the rows may be applied in between.
        let rows = match self.unconverted_rows(&T::path(key))? {
            Some(rows) => rows,
            None => Vec::from_iter(get(&self.tables, META, &row_key(&T::path(key)))?),
        };
        Ok(T::decode(&rows)?.remove(key))
    }

    /// At most `limit` rows whose paths start with `prefix` and are not below `from`.
    pub fn rows(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<Write>, StateError> {
        let from = row_key(from.max(prefix));
        let end = [&row_key(prefix)[..], &[u8::MAX]].concat();
        let rows = if from < end {
            self.tables.range(META, &from, Some(&end), limit)?
        } else {
            Vec::new()
        };
        rows.iter()
            .map(|(_, row)| records::decode(META, row))
            .collect()
    }
}

impl EntryContext<'_, '_> {
    pub(super) fn write(&mut self, writes: &[Write], now_ms: u64) -> Result<Reply, StateError> {
        for Write {
            path,
            value,
            revision,
            ..
        } in writes
        {
            if path.len() > MAX_KEY_BYTES
                || value
                    .as_ref()
                    .is_some_and(|value| value.len() > MAX_VALUE_BYTES)
            {
                let message = format!(
                    "row is too large: expected at most {MAX_KEY_BYTES} bytes for the key and \
                     {MAX_VALUE_BYTES} for the value"
                );
                return Ok(Reply::refused(Kind::Invalid, message));
            }

            let current = get::<Write>(self.view, META, &row_key(path))?
                .and_then(|row| row.revision)
                .unwrap_or(0);
            if revision.is_some_and(|expected| expected != current) {
                return Ok(Reply::refused(
                    Kind::Conflict,
                    format!("`{path}` was changed concurrently; try again"),
                ));
            }
        }

        // Delete expired rows by the earlier of the two times: either clock may be ahead.
        self.delete_expired_rows(now_ms.min(self.meta.time_ms))?;

        for write in writes {
            self.put_row(write)?;
            self.row_changed(&write.path);
        }
        Ok(self.done())
    }

    /// Deletes some of the rows that have expired before `now_ms`.
    pub(super) fn delete_expired_rows(&mut self, now_ms: u64) -> Result<(), StateError> {
        let due = expiry_key(now_ms, "");
        for (key, _) in self.view.range(META, EXPIRIES, Some(&due), MAX_EXPIRED)? {
            self.view
                .delete(META, [ROWS.as_bytes(), &key[due.len()..]].concat());
            self.row_changed(&String::from_utf8_lossy(&key[due.len()..]));
            self.view.delete(META, key);
        }
        Ok(())
    }

    /// Deletes a row, and writes nothing if there is none.
    pub(super) fn delete_row(&mut self, path: &str) -> Result<(), StateError> {
        match get::<Write>(self.view, META, &row_key(path))? {
            Some(row) => self.put_row(&Write { value: None, ..row }),
            None => Ok(()),
        }
    }

    /// Reports a changed row as a changed setting, because [`Event`] is public and cannot get a new
    /// variant. See [`Table::changed`].
    fn row_changed(&mut self, path: &str) {
        // A row without a key has the name of its table, as the setting that it once was.
        let key = match path.split_once('/') {
            Some((table, "")) => table,
            _ => path,
        };
        self.events.push(Event::SettingChanged {
            key: key.into(),
            revision: self.index,
        });
    }

    /// Writes or deletes a row, and updates the expiry index.
    pub(super) fn put_row(&mut self, write: &Write) -> Result<(), StateError> {
        let key = row_key(&write.path);
        if let Some(Write {
            expires_ms: Some(at_ms),
            ..
        }) = get(self.view, META, &key)?
        {
            self.view.delete(META, expiry_key(at_ms, &write.path));
        }
        if let (Some(at_ms), Some(_)) = (write.expires_ms, &write.value) {
            self.view
                .put(META, expiry_key(at_ms, &write.path), Vec::new());
        }

        match write.value {
            Some(_) => self.view.put(
                META,
                key,
                records::encode(&Write {
                    revision: Some(self.index),
                    ..write.clone()
                }),
            ),
            None => self.view.delete(META, key),
        }
        Ok(())
    }
}
