//! Assigns the groups of pins to members ([`next_holders_with`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::{HasKind, NodeId, Role, cbor},
    cluster::{
        model::{Member, MemberState, needs::FEATURE},
        plan::{
            health::MemberHealth,
            placement::{Copies, Fitness, next_holders_with},
        },
        replication::group::{Group, Holders, key, to_text},
        settings,
        state::{Command, StateError, command::MAX_ENTRY_BYTES},
    },
};

use super::leader_core::{Completion, Leader};

/// The interval between checks, in milliseconds.
const CHECK_MS: u64 = 500;
/// So many times a group's target of holders get substitutes when they are full, since substitutes fill up too.
const FULL_TARGETS: usize = 3;

/// The leader's work on the placement of pins.
#[derive(Debug, Default)]
pub(super) struct PinPlacement {
    next_ms: u64,
    /// Whether a proposal is running.
    pub busy: bool,
}

/// Whether a member can hold copies.
fn fitness(member: &Member, health: MemberHealth, delay_ms: u64, now_ms: u64) -> Fitness {
    match member.state {
        MemberState::Draining | MemberState::Removed => Fitness::Leaving,
        MemberState::Lost if now_ms.saturating_sub(member.since_ms) >= delay_ms => Fitness::Lost,
        MemberState::Alive if health == MemberHealth::Alive => Fitness::Fit,
        MemberState::Alive | MemberState::Lost => Fitness::Away,
    }
}

impl Leader {
    /// Proposes new holders for groups whose copies are too few, too many or on the wrong members.
    pub(super) fn place_pins(&mut self, now: u64) {
        if self.placement.busy || now < self.placement.next_ms {
            return;
        }
        self.placement.next_ms = now + CHECK_MS;
        let mut commands = match self.placement_changes(now) {
            Ok(commands) if commands.is_empty() => return,
            Ok(commands) => commands,
            Err(e) => return tracing::error!(kind = ?e.kind(), "the placement of pins cannot be read: {e}"),
        };
        // The rest follows with the next check.
        let mut bytes = 0;
        commands.retain(|command| {
            bytes += cbor::to_vec(command).len();
            bytes <= MAX_ENTRY_BYTES / 2
        });
        tracing::info!(groups = commands.len(), "groups of pins get other holders");
        self.placement.busy = true;
        let proposal = self.propose(commands);
        self.start(async move {
            if let Err(e) = proposal.await {
                tracing::debug!("the placement of pins was not changed: {e}");
            }
            Completion::Placement
        });
    }

    /// Whether a member's last session was one of version 0.1.0, which announces no features and never copies a pin.
    pub(super) fn is_outdated(&self, member: &Member) -> bool {
        self.kinds.get(&member.node).is_some_and(|kinds| !kinds.iter().any(|kind| kind.starts_with(FEATURE)))
    }

    /// How many copies are wanted, and which members can hold them.
    pub(super) fn fitness_of_members(&self, now: u64) -> Result<(Copies, BTreeMap<NodeId, Fitness>), StateError> {
        let state = self.raft.state();
        let ((copies, delay_ms), now_ms) = (settings::placement(state)?, self.raft.now_ms());
        let members = state.members()?;
        let of = |member: &Member| {
            if self.is_outdated(member) {
                return (member.node, Fitness::Leaving);
            }
            let own = self.ctx.node == Some(member.node);
            let health = if own { MemberHealth::Alive } else { self.health.status(member.node, now) };
            (member.node, fitness(member, health, delay_ms, now_ms))
        };
        Ok((copies, members.iter().map(of).collect()))
    }

    fn placement_changes(&self, now: u64) -> Result<Vec<Command>, StateError> {
        let Some(side) = &self.ctx.master else { return Ok(Vec::new()) };
        let groups = side.progress.groups().borrow().clone();
        if !groups.used {
            return Ok(Vec::new());
        }
        let (copies, mut members) = self.fitness_of_members(now)?;
        let masters = self.raft.state().members()?.into_iter().filter(|member| member.role == Role::Master);
        let masters: Vec<NodeId> = masters.map(|master| master.node).collect();
        // No holder has these, so none can lose them; they must not keep the rest of their groups from moving.
        let unavailable = side.progress.unavailable(&members, now);
        let (complete, failing) =
            (side.progress.complete_without(&unavailable, now), side.progress.failing(&unavailable, now));
        let (full, all_failing) = (side.progress.full(now), side.progress.failing(&BTreeSet::new(), now));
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
                let is_useless = |node: &NodeId| exhausted && !masters.contains(node) || is_full && full.contains(node);
                failing
                    .extend(members.keys().filter(|node| is_useless(node) && is_fit(node) && !holders.contains(node)));
            }
            members.extend(failing.iter().map(|node| (*node, Fitness::Failing)));
            let next =
                next_holders_with(&masters, group.byte, holders, &members, |node| complete.contains(&node), copies);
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
