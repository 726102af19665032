//! Sans-IO: typed reads of the replicated state: [`StateReader`].

use std::{collections::BTreeMap, sync::Arc};

use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, NodeId, PeerId};

use crate::model::{ClusterId, Member, MemberState, PinRecord};

use super::{
    MemberCache, TASK_KEPT_MS,
    command::Command,
    error::StateError,
    records::{
        self, MEMBER_PEERS, MEMBERS, META, META_KEY, MemberRow, Meta, PIN_CIDS, PINS, PinId,
        REPLY_TIMES, SETTINGS, STATE_TABLES, SettingRecord, node_key,
    },
    tasks::{TaskCommand, TaskIndex},
    view::StateRead,
};

/// The setting with [`StateReader::log_id`].
pub(super) const LOG_ID: &str = "log.id";

/// Rows per read while scanning a table.
const PAGE_ROWS: usize = 1_000;

/// Typed reads of the state. Two calls may see different versions of it.
#[derive(Clone, Debug)]
pub struct StateReader<R> {
    pub(super) tables: R,
    pub(super) tasks: TaskIndex,
    pub(super) member_cache: Option<Arc<MemberCache>>,
}

impl<R: StateRead> StateReader<R> {
    /// Reads from `tables`.
    pub fn new(tables: R) -> Self {
        Self::with_index(tables, TaskIndex::default())
    }

    pub(crate) fn with_index(tables: R, tasks: TaskIndex) -> Self {
        StateReader {
            tables,
            tasks,
            member_cache: None,
        }
    }

    pub(crate) fn with_member_cache(self, cache: Arc<MemberCache>) -> Self {
        StateReader {
            member_cache: Some(cache),
            ..self
        }
    }

    /// Counts, epoch and time.
    pub fn meta(&self) -> Result<Meta, StateError> {
        Ok(meta(&self.tables)?.0)
    }

    /// The cluster's feature level; 0 until every master supports the first.
    pub fn level(&self) -> Result<u32, StateError> {
        Ok(meta(&self.tables)?.1)
    }

    /// The cluster, once founded.
    pub fn cluster(&self) -> Result<Option<ClusterId>, StateError> {
        Ok(self.meta()?.cluster)
    }

    /// The current members by number.
    pub fn members(&self) -> Result<Vec<Member>, StateError> {
        let Some(cache) = &self.member_cache else {
            return Ok(self.read_members()?.into_values().collect());
        };

        let read_one = |node| {
            Ok(self
                .member(node)?
                .filter(|member| member.state != MemberState::Removed))
        };
        Ok(cache
            .members
            .read(|| self.read_members(), read_one)?
            .values()
            .cloned()
            .collect())
    }

    fn read_members(&self) -> Result<BTreeMap<NodeId, Member>, StateError> {
        let mut out = BTreeMap::new();
        walk(&self.tables, MEMBERS, &[], |_, value| {
            let row: MemberRow = records::decode(MEMBERS, value)?;
            if row.member.state != MemberState::Removed {
                out.insert(row.member.node, row.member);
            }
            Ok(true)
        })?;
        Ok(out)
    }

    /// A member by number; a removed one has [`MemberState::Removed`].
    pub fn member(&self, node: NodeId) -> Result<Option<Member>, StateError> {
        Ok(member_row(&self.tables, node)?.map(|row| row.member))
    }

    /// A current member by its peer id.
    pub(crate) fn member_by_peer(&self, peer: &PeerId) -> Result<Option<Member>, StateError> {
        match node_of_peer(&self.tables, peer)? {
            Some(node) => self.member(node),
            None => Ok(None),
        }
    }

    /// Whether `peer` is a current member as far as this node knows. Only a certificate proves it.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        node_of_peer(&self.tables, peer).is_ok_and(|node| node.is_some())
    }

    /// Whether `node` was a member and has been removed.
    pub fn is_removed(&self, node: NodeId) -> Result<bool, StateError> {
        Ok(self
            .member(node)?
            .is_some_and(|m| m.state == MemberState::Removed))
    }

    /// Whether `peer` is a member under the id `node`. It reads only the index.
    pub fn is_current(&self, peer: &PeerId, node: NodeId) -> Result<bool, StateError> {
        Ok(node_of_peer(&self.tables, peer)? == Some(node))
    }

    /// Whether a member is drained, also while it is lost.
    pub(crate) fn is_drained(&self, node: NodeId) -> Result<bool, StateError> {
        Ok(member_row(&self.tables, node)?.is_some_and(|row| row.draining))
    }

    /// As [`StateReader::is_removed`], but also true if the member's admission was lost with the
    /// log of an earlier epoch.
    pub fn was_removed(&self, peer: &PeerId, node: NodeId) -> Result<bool, StateError> {
        if self.is_current(peer, node)? {
            return Ok(false);
        }

        // Read the epoch first: a snapshot may replace an empty state between the two reads.
        let epoch = self.meta()?.epoch;
        Ok(match self.member(node)? {
            // Two restorations of one backup have the same epoch, and may give one id to different
            // peers.
            Some(member) => member.state == MemberState::Removed || member.peer != *peer,
            None => node.epoch() < epoch,
        })
    }

    /// Whether `node` is of this epoch, but has not been admitted as far as this state knows.
    pub(crate) fn is_unknown(&self, node: NodeId) -> Result<bool, StateError> {
        Ok(self.member(node)?.is_none() && node.epoch() == self.meta()?.epoch)
    }

    /// A nonzero number that changes whenever the log is replaced. The epoch is not enough: it
    /// repeats when a backup from before a recovery is restored.
    pub fn log_id(&self) -> Result<u64, StateError> {
        Ok(self
            .setting(LOG_ID)?
            .and_then(|record| record.value.parse().ok())
            .unwrap_or(0)
            .max(1))
    }

    /// The commands that remove records expired at `now_ms`, as many as one entry may; none if
    /// there are no such records.
    pub fn overdue(&self, now_ms: u64) -> Result<Vec<Command>, StateError> {
        let before_ms = now_ms.max(self.meta()?.time_ms);
        let reply_time = before_ms.saturating_sub(TASK_KEPT_MS).to_be_bytes();
        let old_replies = self.tables.range(REPLY_TIMES, &[], Some(&reply_time), 1)?;

        let mut commands = Vec::new();
        if self.has_expired_tasks(before_ms)? && !self.are_tasks_paused()? {
            commands.push(TaskCommand::Forget.into());
        }
        if !old_replies.is_empty() {
            commands.push(Command::ForgetReplies { before_ms });
        }
        Ok(commands)
    }

    /// A pin by its id.
    pub fn pin(&self, id: &PinId) -> Result<Option<PinRecord>, StateError> {
        get(&self.tables, PINS, &id.0)
    }

    /// At most `limit` pins after `after`, by id.
    pub fn pins(
        &self,
        after: Option<&PinId>,
        limit: usize,
    ) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        let from = after.map(|id| next_key(&id.0)).unwrap_or_default();
        let rows = self.tables.range(PINS, &from, None, limit)?;
        rows.iter()
            .map(|(key, value)| Ok((PinId(id_of(PINS, key)?), records::decode(PINS, value)?)))
            .collect()
    }

    /// As [`StateReader::pins`], up to `last`.
    pub fn pins_between(
        &self,
        after: &PinId,
        last: &PinId,
        limit: usize,
    ) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        let rows = self
            .tables
            .range(PINS, &next_key(&after.0), Some(&next_key(&last.0)), limit)?;
        rows.iter()
            .map(|(key, value)| Ok((PinId(id_of(PINS, key)?), records::decode(PINS, value)?)))
            .collect()
    }

    /// The ids of all pins of `cid`.
    pub fn pin_ids_of(&self, cid: &Cid) -> Result<Vec<PinId>, StateError> {
        let prefix = super::pins::cid_prefix(cid);
        let end = next_key(&[&prefix[..], &[u8::MAX; 32]].concat());
        let rows = self
            .tables
            .range(PIN_CIDS, &prefix, Some(&end), usize::MAX)?;
        rows.iter()
            .map(|(key, _)| id_of(PIN_CIDS, &key[prefix.len()..]).map(PinId))
            .collect()
    }

    /// At most `limit` CIDs that have several pins, of which one is `wanted`. Reads the ids of all
    /// pins.
    pub fn cids_with_several_pins(
        &self,
        wanted: impl Fn(&PinId) -> bool,
        limit: usize,
    ) -> Result<Vec<Cid>, StateError> {
        let mut out = Vec::new();
        let mut prefix = Vec::new();
        let mut pins = 0;
        let mut has_wanted = false;

        // The index has the pins of one CID next to each other.
        walk(&self.tables, PIN_CIDS, &[], |key, _| {
            let (start, id) = key
                .split_last_chunk()
                .ok_or_else(|| damaged(PIN_CIDS, "invalid id in a key"))?;
            if start != prefix {
                prefix = start.to_vec();
                pins = 0;
                has_wanted = false;
            }

            let listed = pins > 1 && has_wanted;
            pins += 1;
            has_wanted = has_wanted || wanted(&PinId(*id));
            if !listed && pins > 1 && has_wanted {
                out.extend(self.pin(&PinId(*id))?.map(|pin| pin.cid));
            }
            Ok(out.len() < limit)
        })?;
        Ok(out)
    }

    /// At most `limit` pins of `cid`.
    pub fn pins_of(&self, cid: &Cid, limit: usize) -> Result<Vec<(PinId, PinRecord)>, StateError> {
        let prefix = super::pins::cid_prefix(cid);
        let end = next_key(&[&prefix[..], &[u8::MAX; 32]].concat());

        let mut out = Vec::new();
        for (key, _) in &self.tables.range(PIN_CIDS, &prefix, Some(&end), limit)? {
            let id = PinId(id_of(PIN_CIDS, &key[prefix.len()..])?);
            match self.pin(&id)? {
                Some(pin) => out.push((id, pin)),
                // Removed since the index was read.
                None if self.tables.get(PIN_CIDS, key)?.is_none() => {}
                None => return Err(damaged(PIN_CIDS, "an indexed pin is missing")),
            }
        }
        Ok(out)
    }

    /// A setting.
    pub fn setting(&self, key: &str) -> Result<Option<SettingRecord>, StateError> {
        get(&self.tables, SETTINGS, key.as_bytes())
    }

    /// All settings by key.
    pub fn settings(&self) -> Result<Vec<(String, SettingRecord)>, StateError> {
        let mut out = Vec::new();
        walk(&self.tables, SETTINGS, &[], |key, value| {
            out.push((
                String::from_utf8_lossy(key).into_owned(),
                records::decode(SETTINGS, value)?,
            ));
            Ok(true)
        })?;
        Ok(out)
    }

    /// The SHA2-256 of all tables, equal on all nodes that have applied the same index. Reads
    /// everything.
    pub fn state_hash(&self) -> Result<[u8; 32], StateError> {
        let mut hash = Sha256::new();
        for table in STATE_TABLES {
            hash_row(&mut hash, table.as_bytes(), &[]);
            walk(&self.tables, table, &[], |key, value| {
                hash_row(&mut hash, key, value);
                Ok(true)
            })?;
        }
        Ok(hash.finalize().into())
    }
}

/// Adds a row to a hash, lengths first, so that different sequences of rows have different input.
pub(crate) fn hash_row(hash: &mut Sha256, key: &[u8], value: &[u8]) {
    hash.update((key.len() as u64).to_be_bytes());
    hash.update((value.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(value);
}

pub(super) fn damaged(table: &'static str, reason: &str) -> StateError {
    StateError::Damaged {
        table,
        reason: reason.into(),
    }
}

/// Parses the task id or pin id at the end of a key of `table`.
pub(super) fn id_of(table: &'static str, bytes: &[u8]) -> Result<[u8; 32], StateError> {
    bytes
        .try_into()
        .map_err(|_| damaged(table, "invalid id in a key"))
}

/// The smallest key greater than `key`.
pub(super) fn next_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Calls `each` for every row from `from` on, until it returns false.
fn walk(
    tables: &dyn StateRead,
    table: &'static str,
    from: &[u8],
    mut each: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
) -> Result<(), StateError> {
    let mut from = from.to_vec();
    loop {
        let rows = tables.range(table, &from, None, PAGE_ROWS)?;
        for (key, value) in &rows {
            if !each(key, value)? {
                return Ok(());
            }
        }

        match rows.last() {
            Some((key, _)) if rows.len() == PAGE_ROWS => from = next_key(key),
            _ => return Ok(()),
        }
    }
}

/// Reads and decodes one record.
pub(super) fn get<T: serde::de::DeserializeOwned>(
    tables: &dyn StateRead,
    table: &'static str,
    key: &[u8],
) -> Result<Option<T>, StateError> {
    tables
        .get(table, key)?
        .map(|bytes| records::decode(table, &bytes))
        .transpose()
}

/// The [`Meta`] record and the feature level.
pub(super) fn meta(tables: &dyn StateRead) -> Result<(Meta, u32), StateError> {
    Ok(tables
        .get(META, META_KEY)?
        .map(|bytes| records::decode_meta(&bytes))
        .transpose()?
        .unwrap_or_default())
}

pub(super) fn member_row(
    tables: &dyn StateRead,
    node: NodeId,
) -> Result<Option<MemberRow>, StateError> {
    get(tables, MEMBERS, &node_key(node))
}

pub(super) fn node_of_peer(
    tables: &dyn StateRead,
    peer: &PeerId,
) -> Result<Option<NodeId>, StateError> {
    get(tables, MEMBER_PEERS, &peer.to_bytes())
}
