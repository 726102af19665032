//! What a master knows of the copies: the groups from the log, and on the leader the members' reports.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{
    broadcast::{
        Receiver,
        error::{RecvError, TryRecvError},
    },
    watch,
};

use crate::{
    base::NodeId,
    cluster::{
        ctx::Ctx,
        model::Member,
        plan::{
            placement::GROUPS,
            resources::{DiskHistory, MemberResources},
        },
        raft::{Raft, State},
        settings,
        state::{Event, PinId, StateError},
    },
};

use super::wire::{GroupVersion, HeldGroups, MAX_FAILED, ReplicaReport};

/// The settings that hold the holders of the groups start with this. Users cannot set them.
pub const PREFIX: &str = "placement.";
/// A report is valid this long, in milliseconds since boot: members repeat it every ten seconds.
const VALID_MS: u64 = 30_000;
/// Pins read at once.
const PAGE: usize = 1_000;

/// The placement groups, as the log has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// The log index of the last change of each group's pins or holders.
    versions: Vec<u64>,
    holders: Vec<Vec<NodeId>>,
    /// The log index since which a holder has its group; its reports from before tell of copies that it may have dropped.
    since: HashMap<(u8, NodeId), u64>,
    /// Whether the cluster has, or had, pins to copy.
    pub used: bool,
    /// Whether the results of tasks are copied, too.
    results: bool,
    retries: u64,
}

impl Groups {
    /// The members that hold a group.
    pub fn holders(&self, group: u8) -> &[NodeId] {
        &self.holders[usize::from(group)]
    }

    /// Rises when failed copies are to be tried again at once.
    pub fn retries(&self) -> u64 {
        self.retries
    }

    /// The log entry at `index` has changed a group's pins, or its holders.
    fn changed(&mut self, group: u8, index: u64, holders: Option<Vec<NodeId>>) {
        // New holders outdate the reports too: one of them may have dropped the group since its last.
        self.versions[usize::from(group)] = index;
        if let Some(holders) = holders {
            self.set_holders(group, index, holders);
        }
    }

    fn set_holders(&mut self, group: u8, index: u64, holders: Vec<NodeId>) {
        for gone in self.holders[usize::from(group)].iter().filter(|node| !holders.contains(node)) {
            self.since.remove(&(group, *gone));
        }
        for node in &holders {
            self.since.entry((group, *node)).or_insert(index);
        }
        self.holders[usize::from(group)] = holders;
    }

    /// The members that hold a group, each with the oldest version of it that its report may name.
    pub fn holders_since(&self, group: u8) -> Vec<(NodeId, u64)> {
        let since = |node| self.since.get(&(group, node)).copied().unwrap_or_default();
        self.holders(group).iter().map(|node| (*node, since(*node))).collect()
    }

    /// The groups of a member.
    pub fn of(&self, node: NodeId) -> HeldGroups {
        let held = (0..=u8::MAX).filter(|group| self.holders(*group).contains(&node));
        let groups = held.map(|group| GroupVersion { group, version: self.versions[usize::from(group)] }).collect();
        HeldGroups { groups, retries: self.retries, copy_rate: 0, covered: BTreeSet::new() }
    }
}

/// The name of the setting with the holders of a group.
pub fn key(group: u8) -> String {
    format!("{PREFIX}{group:02x}")
}

/// Holders as text: their numbers, separated by spaces.
pub fn to_text(holders: &[NodeId]) -> String {
    holders.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(" ")
}

fn from_text(text: &str) -> Vec<NodeId> {
    text.split(' ').filter_map(|number| number.parse().ok().map(NodeId)).collect()
}

/// See the module.
#[derive(Debug)]
pub struct Progress {
    groups: watch::Sender<Groups>,
    /// Each member's last report, with its time since boot.
    reports: Mutex<HashMap<NodeId, (u64, ReplicaReport)>>,
    disks: Mutex<HashMap<NodeId, DiskHistory>>,
}

impl Default for Progress {
    fn default() -> Self {
        let (versions, holders) = (vec![0; GROUPS], vec![Vec::new(); GROUPS]);
        let groups = Groups { versions, holders, since: HashMap::new(), used: false, results: false, retries: 0 };
        Progress { groups: watch::Sender::new(groups), reports: Mutex::default(), disks: Mutex::default() }
    }
}

impl Progress {
    /// Watches the groups.
    pub fn groups(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }

    /// Has all members try failed copies again.
    pub fn retry(&self) {
        self.groups.send_modify(|groups| groups.retries += 1);
    }

    /// Takes a member's report.
    pub fn report(&self, node: NodeId, report: ReplicaReport, now_ms: u64) {
        let mut disks = self.disks.lock().unwrap_or_else(PoisonError::into_inner);
        disks.entry(node).or_default().add(report.resources.disk_free, now_ms);
        drop(disks);
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.retain(|_, (at, _)| now_ms.saturating_sub(*at) < VALID_MS);
        reports.insert(node, (now_ms, report));
    }

    /// A member's last report, if it is recent.
    pub fn reported(&self, node: NodeId, now_ms: u64) -> Option<ReplicaReport> {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.get(&node).filter(|(at, _)| now_ms.saturating_sub(*at) < VALID_MS).map(|(_, report)| report.clone())
    }

    /// The resources of these members, by their last reports.
    pub fn resources(&self, members: &[Member], now_ms: u64) -> Vec<MemberResources> {
        let mut disks = self.disks.lock().unwrap_or_else(PoisonError::into_inner);
        disks.retain(|node, _| members.iter().any(|member| member.node == *node));
        let of = |Member { peer, node, role, .. }: &Member| {
            let resources = self.reported(*node, now_ms)?.resources;
            let disk_trend = disks.get(node).and_then(DiskHistory::per_hour);
            Some(MemberResources { peer: *peer, node: *node, role: *role, resources, disk_trend })
        };
        members.iter().filter_map(of).collect()
    }

    /// For each group the members that have every pin of it.
    pub fn complete(&self, now_ms: u64) -> Vec<Vec<NodeId>> {
        let groups = self.groups.borrow();
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let mut out = vec![Vec::new(); GROUPS];
        for (node, (at, report)) in reports.iter() {
            let listed = report.missing.len() + report.failed.len();
            if now_ms.saturating_sub(*at) >= VALID_MS || listed as u64 != report.open {
                continue;
            }
            let open: Vec<u8> =
                report.missing.iter().chain(report.failed.iter().map(|(pin, _)| pin)).map(group).collect();
            for GroupVersion { group, version } in &report.groups {
                if *version == groups.versions[usize::from(*group)] && !open.contains(group) {
                    out[usize::from(*group)].push(*node);
                }
            }
        }
        out
    }

    /// Those of these groups that have at least `min` holders, all of them complete.
    pub fn covered(&self, mut of: BTreeSet<u8>, min: usize, now_ms: u64) -> BTreeSet<u8> {
        if !of.is_empty() {
            let (complete, groups) = (self.complete(now_ms), self.groups.borrow());
            of.retain(|group| {
                let (holders, complete) = (groups.holders(*group), &complete[usize::from(*group)]);
                holders.len() >= min && holders.iter().all(|node| complete.contains(node))
            });
        }
        of
    }

    /// For each group the members that could not copy a pin of it.
    pub fn failing(&self, now_ms: u64) -> Vec<Vec<NodeId>> {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let mut out = vec![Vec::new(); GROUPS];
        for (node, (_, report)) in reports.iter().filter(|(_, (at, _))| now_ms.saturating_sub(*at) < VALID_MS) {
            let failed: BTreeSet<u8> = match report.failed.len() < MAX_FAILED {
                true => report.failed.iter().map(|(pin, _)| group(pin)).collect(),
                // The list is cut off.
                false => report.groups.iter().map(|held| held.group).collect(),
            };
            failed.into_iter().for_each(|group| out[usize::from(group)].push(*node));
        }
        out
    }

    fn reload(&self, raft: &Raft) -> Result<(), StateError> {
        let (state, applied) = (raft.state(), raft.applied());
        let results = settings::copy_results(state)?;
        let used = has_pins(state, results)?;
        let settings = state.settings()?;
        self.groups.send_modify(|groups| {
            groups.used |= used;
            groups.results = results;
            // Changes may have been missed: the holders compare their copies with the pins.
            groups.versions.fill(applied);
            for (name, record) in &settings {
                if let Some(group) = group_of_key(name) {
                    groups.set_holders(group, record.revision.min(applied), from_text(&record.value));
                }
            }
        });
        Ok(())
    }

    /// Takes events that belong together; returns whether one of them needs the whole state to be read again.
    fn follow(&self, state: &State, events: Vec<(u64, Event)>) -> Result<bool, StateError> {
        let (mut used, results) = {
            let groups = self.groups.borrow();
            (groups.used, groups.results)
        };
        let mut changes = Vec::new();
        for (index, event) in events {
            match event {
                Event::PinChanged { id, .. } => {
                    used = used || state.pin(&id)?.is_some_and(|pin| pin.task.is_none() || results);
                    changes.push((group(&id), index, None));
                }
                // The holders have to read pins again that have not changed.
                Event::SettingChanged { key, .. }
                    if key == settings::KEY && settings::copy_results(state)? != results =>
                {
                    return Ok(true);
                }
                Event::SettingChanged { key, .. } => {
                    if let Some(group) = group_of_key(&key) {
                        let holders = state.setting(&key)?.map(|record| from_text(&record.value));
                        changes.push((group, index, Some(holders.unwrap_or_default())));
                    }
                }
                Event::Reloaded => return Ok(true),
                _ => {}
            }
        }
        if changes.is_empty() {
            return Ok(false);
        }
        self.groups.send_modify(|groups| {
            groups.used = used;
            for (group, index, holders) in changes {
                groups.changed(group, index, holders);
            }
        });
        Ok(false)
    }
}

/// The group of a pin.
pub fn group(pin: &PinId) -> u8 {
    pin.0[0]
}

fn group_of_key(name: &str) -> Option<u8> {
    u8::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()
}

/// Whether there is a pin to copy; `results` of tasks count if they are copied.
fn has_pins(state: &State, results: bool) -> Result<bool, StateError> {
    let mut after = None;
    loop {
        let page = state.pins(after.as_ref(), PAGE)?;
        if page.iter().any(|(_, pin)| pin.task.is_none() || results) {
            return Ok(true);
        }
        match page.last() {
            Some((id, _)) if page.len() == PAGE => after = Some(*id),
            _ => return Ok(false),
        }
    }
}

/// The first event with all that have arrived since; `None` when some were missed.
fn batch(first: (u64, Event), events: &mut Receiver<(u64, Event)>) -> Option<Vec<(u64, Event)>> {
    let mut batch = vec![first];
    loop {
        match events.try_recv() {
            Ok(event) => batch.push(event),
            Err(TryRecvError::Lagged(_)) => return None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return Some(batch),
        }
    }
}

/// Follows the log on a master.
pub async fn follow_log(ctx: Arc<Ctx>) {
    let Some(side) = &ctx.master else { return };
    let mut events = side.raft.events();
    let mut stale = true;
    loop {
        if stale {
            let (progress, raft) = (side.progress.clone(), side.raft.clone());
            match crate::base::spawn_blocking(move || progress.reload(&raft)).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) => return tracing::error!("the placement of pins cannot be read: {e}"),
                // The node is stopping.
                Err(_) => return,
            }
        }
        let batch = match events.recv().await {
            Ok(event) => batch(event, &mut events),
            Err(RecvError::Lagged(_)) => None,
            Err(RecvError::Closed) => return,
        };
        let Some(batch) = batch else {
            stale = true;
            continue;
        };
        match side.progress.follow(side.raft.state(), batch) {
            Ok(reload) => stale = reload,
            Err(e) => return tracing::error!("the placement of pins cannot be read: {e}"),
        }
    }
}

#[cfg(test)]
mod tests;
