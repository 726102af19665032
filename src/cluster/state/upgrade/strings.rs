//! Sans-IO: the three kinds of rows that are older than typed tables. Below level 5 they are
//! kept in JSON strings of at most 4 KiB; the entry that raises the level converts them.

use std::collections::BTreeMap;

use ipfs_kit_base::{PeerId, id_text};

use crate::state::{
    StateError, StateRead,
    admission::{RemovedLeechers, TokenRecord, Tokens},
    apply::EntryContext,
    reader::StateReader,
    records::SETTINGS,
    rows::{Table, Write},
    settings::{Document, History, Settings},
};

/// The number of strings over which join tokens are sharded.
const TOKEN_SHARDS: u8 = 64;
/// The number of strings over which removed leechers are sharded.
const REMOVED_SHARDS: u8 = 16;

/// Whether the setting `name` is one of the legacy strings.
pub(super) fn holds_rows(name: &str) -> bool {
    name == Settings::NAME || name.starts_with("tokens.") || name.starts_with("removed.")
}

/// The name of the string that holds the row with this path.
fn string_of(path: &str) -> Option<String> {
    match path.split_once('/')? {
        (Tokens::NAME, id) => Some(format!(
            "tokens.{:02x}",
            u8::from_str_radix(id.get(..2)?, 16).ok()? % TOKEN_SHARDS
        )),
        (RemovedLeechers::NAME, peer) => Some(format!(
            "removed.{:x}",
            id_text::decode::<PeerId>(peer).ok()?.to_bytes().pop()? % REMOVED_SHARDS
        )),
        (Settings::NAME | History::NAME, _) => Some(Settings::NAME.into()),
        _ => None,
    }
}

/// The rows in a string.
fn decode(name: &str, text: &str) -> Result<Vec<Write>, StateError> {
    let damaged = |e| StateError::Damaged {
        table: SETTINGS,
        reason: format!("{name}: {e}"),
    };

    Ok(if name.starts_with(Tokens::NAME) {
        let tokens: Vec<TokenRecord> = serde_json::from_str(text).map_err(damaged)?;
        tokens
            .iter()
            .map(|token| Tokens::write(&token.id, Some(token)))
            .collect()
    } else if name.starts_with(RemovedLeechers::NAME) {
        let times: BTreeMap<String, u64> = serde_json::from_str(text).map_err(damaged)?;
        times
            .iter()
            .map(|(peer, at_ms)| RemovedLeechers::write(peer, Some(at_ms)))
            .collect()
    } else {
        let mut document = Document::read(Some(text)).map_err(damaged)?;
        let changes = std::mem::take(&mut document.changes);
        let history = changes
            .iter()
            .map(|change| History::write(&History::key(change.revision), Some(change)));
        history
            .chain([Settings::write("", Some(&document))])
            .collect()
    })
}

impl<R: StateRead> StateReader<R> {
    /// The rows of the string that holds the row with this path, until the strings are converted.
    pub(in crate::state) fn unconverted_rows(
        &self,
        path: &str,
    ) -> Result<Option<Vec<Write>>, StateError> {
        let Some(name) = string_of(path) else {
            return Ok(None);
        };
        let string = self.setting(&name)?;
        string.map(|text| decode(&name, &text.value)).transpose()
    }
}

impl EntryContext<'_, '_> {
    /// Moves the contents of the legacy strings into typed tables.
    pub(super) fn convert_strings(&mut self) -> Result<(), StateError> {
        for (name, text) in StateReader::new(&*self.view).settings()? {
            // A damaged string stays, and fails its readers instead of stopping every master.
            if holds_rows(&name)
                && let Ok(rows) = decode(&name, &text.value)
            {
                rows.iter().try_for_each(|row| self.put_row(row))?;
                self.view.delete(SETTINGS, name);
            }
        }
        Ok(())
    }
}
