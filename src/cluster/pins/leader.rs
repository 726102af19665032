//! Assigns the groups of pins to members ([`next_holders_with`]), and removes expired pins.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    PinTracker,
    placement::{Fitness, next_holders_with},
    sites::{Sites, Topology},
};
use crate::base::{NodeId, Role, cbor};
use crate::cluster::local::boot_ms;
use crate::cluster::membership::detector::MemberHealth;
use crate::cluster::model::{Member, MemberState};
use crate::cluster::settings;
use crate::cluster::state::{
    Command, StateError,
    command::MAX_ENTRY_BYTES,
    group::{Copies, Group, Holders, key, to_text},
    rows::Table,
};

/// The interval between checks.
const CHECK: Duration = Duration::from_millis(500);
/// So many times a group's target of holders get substitutes when they are full, since substitutes fill up too.
const FULL_TARGETS: usize = 3;

/// Whether a member can hold copies.
fn fitness(member: &Member, health: MemberHealth, delay_ms: u64, now_ms: u64) -> Fitness {
    match member.state {
        MemberState::Draining | MemberState::Removed => Fitness::Leaving,
        MemberState::Lost if now_ms.saturating_sub(member.since_ms) >= delay_ms => Fitness::Lost,
        MemberState::Alive if health == MemberHealth::Alive => Fitness::Fit,
        MemberState::Alive | MemberState::Lost => Fitness::Away,
    }
}

impl PinTracker {
    /// Proposes new holders for groups whose copies are too few, too many or on the wrong members.
    pub async fn lead(&self) {
        let mut checked_settings = None;
        loop {
            if let Err(error) = self.follow_settings(&mut checked_settings).await {
                tracing::debug!(%error, "the copies of pins follow the new settings later");
            }

            let changes = self.placement_changes(boot_ms());
            let changes = changes.inspect_err(|e| tracing::error!("the placement of pins cannot be read: {e}"));
            // The rest follows with the next check.
            let (mut commands, mut bytes) = (changes.unwrap_or_default(), 0);
            commands.retain(|command| {
                bytes += cbor::to_vec(command).len();
                bytes <= MAX_ENTRY_BYTES / 2
            });
            if !commands.is_empty() {
                tracing::info!(groups = commands.len(), "groups of pins get other holders");
            }
            let expiry = self.expiry().inspect_err(|e| tracing::error!("expired pins cannot be read: {e}"));
            commands.extend(expiry.unwrap_or_default());
            if let Err(e) = self.raft.propose_all(commands).await {
                tracing::debug!("the placement of pins was not changed: {e}");
            }
            self.raft.next_turn(CHECK).await;
        }
    }

    /// How many copies are wanted, and which members can hold them.
    pub fn fitness_of_members(&self, now: u64) -> Result<(Copies, BTreeMap<NodeId, Fitness>), StateError> {
        let state = self.raft.state();
        let ((copies, delay_ms), now_ms) = (settings::placement(state)?, self.raft.now_ms());
        let members = state.members()?;
        let of = |member: &Member| {
            if self.members.is_outdated(member.node) {
                return (member.node, Fitness::Leaving);
            }
            (member.node, fitness(member, self.members.health(member.node, now), delay_ms, now_ms))
        };
        Ok((copies, members.iter().map(of).collect()))
    }

    fn topology(&self) -> Result<Topology, StateError> {
        let (state, members) = (self.raft.state(), self.raft.state().members()?);
        let mut sites = Sites::by_node(Sites::decode(&state.rows(&Sites::path(""), "", usize::MAX)?)?);
        // The site of a removed member stays, as its tombstone does.
        sites.retain(|node, _| members.binary_search_by_key(node, |member| member.node).is_ok());
        let masters = members.iter().filter(|member| member.role == Role::Master);
        Ok(Topology::new(masters.map(|master| master.node).collect(), &sites))
    }

    fn placement_changes(&self, now: u64) -> Result<Vec<Command>, StateError> {
        let groups = self.progress.groups().borrow().clone();
        if !groups.used {
            return Ok(Vec::new());
        }
        let (copies, mut members) = self.fitness_of_members(now)?;
        let topology = self.topology()?;
        // No holder has these, so none can lose them; they must not keep the rest of their groups from moving.
        let unavailable = self.progress.unavailable(&members, now);
        let (complete, failing) =
            (self.progress.complete_without(&unavailable, now), self.progress.failing(&unavailable, now));
        let (full, all_failing) = (self.progress.full(now), self.progress.failing(&BTreeSet::new(), now));
        let mut commands = Vec::new();
        let mut step = |group: Group, holders: &[NodeId]| {
            if !groups.is_needed(group) {
                return Vec::new();
            }
            let (copies, complete) = (group.pool.copies(copies), complete.of(group));
            let is_fit = |node: &NodeId| members.get(node) == Some(&Fitness::Fit);
            let out_of_space = |node: &NodeId| full.contains(node) && all_failing.of(group).contains(node);
            // Content that no holder has is no fault of theirs, unless they are full.
            let fails = |node: &NodeId| out_of_space(node) || !complete.is_empty() && failing.of(group).contains(node);
            let is_full = holders.iter().any(out_of_space);
            let mut failing: Vec<NodeId> = holders.iter().copied().filter(|node| is_fit(node) && fails(node)).collect();
            // The limits keep a group from spreading to all members; beyond them only masters substitute.
            let exhausted = failing.len() > if is_full { FULL_TARGETS * copies.target } else { copies.target };
            if exhausted || is_full {
                let is_useless =
                    |node: &NodeId| exhausted && !topology.is_master(node) || is_full && full.contains(node);
                failing
                    .extend(members.keys().filter(|node| is_useless(node) && is_fit(node) && !holders.contains(node)));
            }
            members.extend(failing.iter().map(|node| (*node, Fitness::Failing)));
            let next =
                next_holders_with(&topology, group.byte, holders, &members, |node| complete.contains(&node), copies);
            members.extend(failing.iter().map(|node| (*node, Fitness::Fit)));
            next
        };
        for byte in 0..=u8::MAX {
            let holders = groups.with(byte);
            let next: Holders = holders.iter().map(|(group, holders)| (*group, step(*group, holders))).collect();
            if next != holders && groups.is_current(self.raft.state(), byte)? {
                commands.push(Command::SetSetting { key: key(byte), value: to_text(&next), expect: None });
            }
        }
        Ok(commands)
    }
}
