//! Sans-IO: the table of datasets and models, and the command that changes its rows and their holds
//! in one step.
//!
//! Rows are numbered in the order of their writing, so a member that keeps a copy reads only the
//! new ones. `ipfs_kit_datasets` gives them their meaning.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::Kind;

use super::{
    Reply, StateError, StateRead, StateReader,
    apply::EntryContext,
    catalog::{Change, Entry, EntryId},
    group::Pool,
    rows::Table,
};

/// A version's description has 16 KiB at most; the rest is for its name, id and author.
const MAX_ROW_BYTES: usize = 17 * 1024;

struct Rows;

impl Table for Rows {
    const NAME: &str = "registry";
    type Row = NumberedRow;
}

/// Identifies a row. The default is the position before the first row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The row's number, counted from 1.
    pub number: u64,
    /// The id of the command that wrote the row. A cluster that was restored from a backup repeats
    /// numbers.
    #[serde(with = "serde_bytes")]
    pub append: [u8; 16],
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedRow {
    pub position: Position,
    /// The row's content; `None` once a later row has replaced it.
    pub data: Option<ByteBuf>,
}

/// Adds rows, and changes holds with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Append {
    /// The command's random id.
    #[serde(with = "serde_bytes")]
    pub id: [u8; 16],
    /// The last row that the writer has read. The command is a conflict unless that is still the
    /// last.
    pub after: Position,
    pub rows: Vec<ByteBuf>,
    /// The numbers of the rows that the new ones replace.
    pub replaced: Vec<u64>,
    pub hold: Vec<Entry>,
    pub release: Vec<EntryId>,
    /// The numbers of copies of the new holds; from feature level 7 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Pool>,
}

fn key(number: u64) -> String {
    format!("{number:016x}")
}

impl<R: StateRead> StateReader<R> {
    /// At most `limit` rows that follow `after`; `None` if the table has no such position.
    pub fn registry_rows(
        &self,
        after: Position,
        limit: usize,
    ) -> Result<Option<Vec<NumberedRow>>, StateError> {
        let stored = self.registry_row(after.number)?.map(|row| row.position);
        if stored.unwrap_or_default() != after {
            return Ok(None);
        }

        let rows = self.rows(&Rows::path(""), &Rows::path(&key(after.number + 1)), limit)?;
        Ok(Some(Rows::decode(&rows)?.into_values().collect()))
    }

    fn registry_row(&self, number: u64) -> Result<Option<NumberedRow>, StateError> {
        self.row::<Rows>(&key(number))
    }
}

impl EntryContext<'_, '_> {
    pub(super) fn append_to_registry(&mut self, append: &Append) -> Result<Reply, StateError> {
        if append.rows.iter().any(|row| row.len() > MAX_ROW_BYTES) {
            return Ok(Reply::refused(
                Kind::Invalid,
                format!("the version's description exceeds the limit of {MAX_ROW_BYTES} bytes"),
            ));
        }

        let unread = StateReader::new(&*self.view).registry_rows(append.after, 1)?;
        if unread.is_none_or(|rows| !rows.is_empty()) {
            return Ok(Reply::refused(
                Kind::Conflict,
                "the registry was changed concurrently; try again",
            ));
        }

        // Only this step can be refused, so it comes first.
        let held = self.change_catalog(&Change::Put {
            entries: append.hold.clone(),
            pool: append.pool,
        })?;
        if matches!(held, Reply::Refused { .. }) {
            return Ok(held);
        }
        self.change_catalog(&Change::Remove(append.release.clone()))?;

        for number in &append.replaced {
            let replaced = StateReader::new(&*self.view).registry_row(*number)?;
            if let Some(row) = replaced {
                self.put_row(&Rows::write(
                    &key(*number),
                    Some(&NumberedRow { data: None, ..row }),
                ))?;
            }
        }

        for (number, data) in (append.after.number + 1..).zip(&append.rows) {
            let row = NumberedRow {
                position: Position {
                    number,
                    append: append.id,
                },
                data: Some(data.clone()),
            };
            self.put_row(&Rows::write(&key(number), Some(&row)))?;
        }
        Ok(self.done())
    }
}
