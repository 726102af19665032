//! Sans-IO: the three kinds of rows that are older than typed tables. Below [`ROWS_LEVEL`] they are
//! kept in JSON strings of at most 4 KiB; the entry that raises the level converts them.

use std::collections::BTreeMap;

use super::{
    StateError,
    admission::{RemovedLeechers, TokenRecord, Tokens},
    apply::EntryContext,
    command::MAX_TEXT_BYTES,
    level::ROWS_LEVEL,
    reader::StateReader,
    records::SETTINGS,
    rows::{Table, Write},
    settings::{Document, History, Settings},
    view::StateRead,
};
use crate::base::{OrderBy, PeerId, id_text};

/// A legacy string as it is sent to members: its name, its text, and the log index that set it.
pub type LogValue = (String, String, u64);

/// An upper bound on the changes of settings that fit into one string.
const RECENT_CHANGES: u64 = 64;
/// The number of strings over which join tokens are sharded.
const TOKEN_SHARDS: u8 = 64;
/// The number of strings over which removed leechers are sharded.
const REMOVED_SHARDS: u8 = 16;

/// Whether the setting `name` is one of the legacy strings.
pub(super) fn holds_rows(name: &str) -> bool {
    name == Settings::NAME || name.starts_with("tokens.") || name.starts_with("removed.")
}

/// The name of the string that holds the row with this path.
pub fn string_of(path: &str) -> Option<String> {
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
pub fn decode(name: &str, text: &str) -> Result<Vec<Write>, StateError> {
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

/// Encodes rows as a legacy string. The oldest changes and unrevoked tokens are dropped until it
/// fits; `None` if it is still too long.
pub fn encode(name: &str, rows: &[Write]) -> Result<Option<String>, StateError> {
    let fitting =
        |text: serde_json::Result<String>| text.ok().filter(|text| text.len() <= MAX_TEXT_BYTES);

    Ok(if name.starts_with(Tokens::NAME) {
        let mut tokens = Vec::from_iter(Tokens::decode(rows)?.into_values());
        tokens.order_by_key(|token| (token.revoked, token.created_ms));
        (0..=tokens.partition_point(|token| !token.revoked))
            .find_map(|at| fitting(serde_json::to_string(&tokens[at..])))
    } else if name.starts_with(RemovedLeechers::NAME) {
        fitting(serde_json::to_string(&RemovedLeechers::decode(rows)?))
    } else {
        let changes = History::decode(rows)?.into_values().collect();
        Some(
            Document {
                changes,
                ..Settings::decode(rows)?.remove("").unwrap_or_default()
            }
            .text(),
        )
    })
}

impl<R: StateRead> StateReader<R> {
    /// All legacy strings. After their conversion, only the settings are returned, which workers of
    /// earlier releases read.
    pub(crate) fn strings(&self) -> Result<Vec<LogValue>, StateError> {
        let strings = self
            .settings()?
            .into_iter()
            .filter(|(name, _)| holds_rows(name));
        if self.level()? < ROWS_LEVEL {
            return Ok(strings
                .map(|(name, text)| (name, text.value, text.revision))
                .collect());
        }

        let document = self.row::<Settings>("")?.unwrap_or_default();
        let from = History::path(&History::key(
            document.revision.saturating_sub(RECENT_CHANGES) + 1,
        ));
        let mut rows = self.rows(
            &History::path(""),
            &from,
            document.revision.min(RECENT_CHANGES) as usize,
        )?;
        rows.push(Settings::write("", Some(&document)));

        Ok(Vec::from_iter(
            encode(Settings::NAME, &rows)?.map(|text| (Settings::NAME.into(), text, 0)),
        ))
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
