//! Sans-IO: applying one log entry to the state.

use std::collections::BTreeMap;

use ipfs_kit_base::{Kind, NodeId, PeerId};

use super::{
    MAX_SETTINGS,
    command::{
        Command, Entry, Event, MAX_ENTRY_REQUESTS, MAX_NOOP_BYTES, MAX_TEXT_BYTES, Reply, Request,
    },
    dedup,
    error::StateError,
    reader::{self, get},
    records::{self, META, META_KEY, Meta, SETTINGS, SettingRecord},
    upgrade::{BATCH_LEVEL, tasks::ChangedBatches},
    view::{Overlay, StateRead},
};
use crate::model::clocks::MAX_LOG_AHEAD_MS;

/// The result of applying an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One reply for each request, in order; for [`Command::Batch`], one for each of its steps.
    pub replies: Vec<Reply>,
    /// The changes, in order.
    pub events: Vec<Event>,
}

/// Context of the entry being applied: the tables so far, and everything that commands may depend
/// on.
pub(super) struct EntryContext<'s, 'o> {
    pub view: &'s mut Overlay<'o>,
    pub meta: Meta,
    /// The feature level; commands before [`Command::RaiseLevel`] in the same entry still see the
    /// old one.
    pub level: u32,
    pub index: u64,
    /// Caches the members that assignments have looked up. Any command that may change a member
    /// clears it.
    pub assignees: BTreeMap<NodeId, Option<PeerId>>,
    /// How many batches of tasks the entry has accepted.
    pub new_batches: u16,
    /// Those that it has changed by the rules of level 7.
    pub batches: ChangedBatches,
    pub events: Vec<Event>,
}

/// The greatest log index that fits a node number.
const MAX_INDEX: u64 = (1 << 48) - 1;
/// Longest key of a setting, in bytes.
const MAX_KEY_BYTES: usize = 128;

/// Applies `entry`, the log entry at `index`, to `view`.
///
/// # Errors
/// Only errors that must stop the node, see [`StateError`]; a refused command gets
/// [`Reply::Refused`] and changes nothing.
pub fn apply(view: &mut Overlay<'_>, index: u64, entry: &Entry) -> Result<Applied, StateError> {
    if index > MAX_INDEX {
        return Err(StateError::IndexOverflow(index));
    }
    if let Some(at) = entry
        .requests
        .iter()
        .position(|r| matches!(r.command, Command::Unknown(_)))
    {
        return Err(StateError::Newer {
            index,
            reason: format!("request {at} has an unknown command"),
        });
    }

    let (before, old_level) = reader::meta(view)?;
    let mut meta = before.clone();
    meta.time_ms = meta.time_ms.max(entry.time_ms);
    let mut context = EntryContext {
        view,
        meta,
        level: old_level,
        index,
        assignees: BTreeMap::new(),
        new_batches: 0,
        batches: ChangedBatches::default(),
        events: Vec::new(),
    };

    let submissions_in = |request: &Request| match &request.command {
        Command::Submit { .. } => 1,
        Command::Batch(batch) => batch.submissions(),
        _ => 0,
    };
    let submissions: usize = entry.requests.iter().map(submissions_in).sum();
    context.batches.takes_tasks = old_level >= BATCH_LEVEL && submissions > 1;

    let log_ahead_ms = before.time_ms.saturating_sub(entry.time_ms);
    if context.can_rewind() && log_ahead_ms > MAX_LOG_AHEAD_MS {
        context.meta.time_ms = entry.time_ms;
        context.rewind_members()?;
    }

    let mut replies = Vec::with_capacity(entry.requests.len());
    for (at, request) in entry.requests.iter().enumerate() {
        match &request.command {
            _ if at >= MAX_ENTRY_REQUESTS => {
                replies.push(Reply::refused(Kind::Busy, "too many requests in one entry"));
            }
            Command::Batch(batch) => replies.extend(context.run_batch(batch)?),
            _ => replies.push(dedup::run_once(&mut context, request, EntryContext::run)?),
        }
    }

    context.save_batches()?;
    let EntryContext {
        meta,
        level,
        events,
        ..
    } = context;
    if meta != before || level != old_level {
        view.put(META, META_KEY, records::encode_meta(&meta, level));
    }
    Ok(Applied { replies, events })
}

impl EntryContext<'_, '_> {
    fn run(&mut self, request: &Request) -> Result<Reply, StateError> {
        if !request.command.is_step_of_task() && !matches!(request.command, Command::Tasks(_)) {
            self.assignees.clear();
            self.save_batches()?;
        }

        match &request.command {
            Command::Found { cluster, founder } => self.found(cluster, founder),
            Command::Noop { payload } if payload.len() > MAX_NOOP_BYTES => Ok(Reply::refused(
                Kind::Invalid,
                format!("the payload exceeds the limit of {MAX_NOOP_BYTES} bytes"),
            )),
            Command::Noop { .. } => Ok(self.done()),
            _ if self.meta.cluster.is_none() => Ok(Reply::refused(
                Kind::Conflict,
                "the cluster has not been founded yet",
            )),
            command if let Some(refusal) = self.refusal_by_level(command) => Ok(refusal),
            Command::Admit { member, .. } => self.admit(member),
            Command::SetRole { node, role } => self.set_role(*node, *role),
            Command::Drain { node } => self.set_draining(*node, true),
            Command::Undrain { node } => self.set_draining(*node, false),
            Command::Lost { node } => self.set_lost(*node, true),
            Command::Back { node } => self.set_lost(*node, false),
            Command::Remove { node } => self.remove(*node),
            Command::Write { writes, now_ms } => self.write(writes, *now_ms),
            Command::SetSetting { key, value, expect } => self.set_setting(key, value, *expect),
            Command::Tasks(command) => self.change_tasks(command),
            Command::Submit { task, spec } => self.submit(task, spec),
            Command::Assign {
                task,
                node,
                attempt,
            } => self.assign(task, *node, *attempt),
            Command::Complete {
                task,
                fence,
                node,
                outcome,
                holders,
            } => self.complete(task, *fence, *node, outcome, holders),
            Command::Cancel { task } => self.cancel_task(task),
            Command::Expire { leases, tasks } => self.expire(leases, tasks),
            Command::ForgetTasks { before_ms } => self.forget_tasks(*before_ms),
            Command::ForgetReplies { before_ms } => dedup::forget(self, *before_ms),
            Command::PinBatch { changes } => self.pin_batch(changes),
            Command::Catalog(change) => self.change_catalog(change),
            Command::RaiseLevel { level, admission } => self.raise_level(*level, *admission),
            Command::Return { attempts } => self.return_attempts(attempts),
            Command::Registry(append) => self.append_to_registry(append),
            Command::Supersede { pins } => self.supersede(pins),
            Command::Prune { authors, results } => self.prune(authors, *results),
            // `apply` runs a batch itself, and refuses an entry with an unknown command.
            Command::Batch(_) | Command::Unknown(_) => Err(StateError::Newer {
                index: self.index,
                reason: "an unknown command".into(),
            }),
        }
    }

    pub(super) fn done(&self) -> Reply {
        Reply::Done { index: self.index }
    }

    fn set_setting(
        &mut self,
        key: &str,
        value: &str,
        expect: Option<u64>,
    ) -> Result<Reply, StateError> {
        if key.is_empty() || key.len() > MAX_KEY_BYTES || value.len() > MAX_TEXT_BYTES {
            let message = format!(
                "invalid setting: expected a key of 1 to {MAX_KEY_BYTES} bytes and a value of at \
                 most {MAX_TEXT_BYTES} bytes"
            );
            return Ok(Reply::refused(Kind::Invalid, message));
        }

        let old: Option<SettingRecord> = get(self.view, SETTINGS, key.as_bytes())?;
        let revision = old.as_ref().map_or(0, |s| s.revision);
        if let Some(expected) = expect.filter(|e| *e != revision) {
            let message = format!(
                "setting `{key}` is at revision {revision}, expected {expected}; try again"
            );
            return Ok(Reply::refused(Kind::Conflict, message));
        }

        if old.is_none()
            && self.view.range(SETTINGS, &[], None, MAX_SETTINGS)?.len() >= MAX_SETTINGS
        {
            return Ok(Reply::refused(
                Kind::Busy,
                format!("the cluster has reached its limit of {MAX_SETTINGS} settings"),
            ));
        }

        let record = SettingRecord {
            value: value.into(),
            revision: self.index,
        };
        self.view
            .put(SETTINGS, key.as_bytes(), records::encode(&record));
        self.events.push(Event::SettingChanged {
            key: key.into(),
            revision: self.index,
        });
        Ok(Reply::Setting {
            revision: self.index,
        })
    }
}
