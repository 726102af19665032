//! The leader's duty for pins: logs what the [`Planner`] decides, and removes expired pins.

use std::{collections::BTreeMap, time::Duration};

use super::{
    PinTracker,
    counts::PinCounts,
    groups::Groups,
    placement::Fitness,
    planner::{Change, Changes, Conditions, Held, Mode, Planner, Room},
    reports::Reports,
    sites::{Sites, Topology},
};
use crate::base::{NodeId, Role, cbor, spawn_blocking, time};
use crate::cluster::local::boot_ms;
use crate::cluster::membership::detector::MemberHealth;
use crate::cluster::model::{ClusterError, Member, MemberState, storage};
use crate::cluster::raft::State;
use crate::cluster::settings;
use crate::cluster::state::{
    Command, SPLIT_LEVEL, StateError,
    command::{MAX_ENTRY_BYTES, MAX_ENTRY_REQUESTS},
    group::{Copies, Holders, key, to_text},
    rows::Table,
    subgroup::{Subgroup, Subgroups},
};

/// The pause between turns: this many times as long as the last one planned, within these bounds.
const PAUSE_FACTOR: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// How often former members are forgotten and the placement is planned without news, in
/// milliseconds.
const REVIEW_MS: u64 = 10_000;
/// The most sites of former members that one review deletes.
const MAX_PRUNED: usize = 500;

/// What one turn leaves for the next.
#[derive(Default)]
struct Turns {
    planner: Planner,
    counts: PinCounts,
    /// The conditions under which the last turn found nothing to do.
    settled: Option<Conditions>,
    took: Duration,
}

impl Turns {
    fn plan(
        &mut self,
        state: &State,
        conditions: Conditions,
        reports: &Reports,
        now_ms: u64,
    ) -> Result<Vec<Command>, StateError> {
        let groups = &reports.groups;
        self.counts.update(state, groups)?;
        let mode = if self.counts.has_all(groups) {
            conditions.mode
        } else {
            conditions.mode.min(Mode::Repair)
        };
        let conditions = Conditions { mode, ..conditions };

        let held = |subgroup| Held {
            subgroup,
            holders: groups.holders(subgroup),
            pins: self.counts.of(subgroup),
        };
        let needed: Vec<Held> = groups
            .all()
            .filter(|subgroup| groups.is_needed(subgroup.group))
            .map(held)
            .collect();
        let changes = self.planner.plan(&conditions, &needed, reports);

        self.settled = (changes.is_empty() && self.counts.is_current(groups)).then_some(conditions);
        commands(state, groups, changes, now_ms)
    }
}

/// The commands for these changes, and those that take the holders from groups without pins.
fn commands(
    state: &State,
    groups: &Groups,
    mut changes: Changes,
    now_ms: u64,
) -> Result<Vec<Command>, StateError> {
    let replace = |subgroup, holders: Option<&Vec<NodeId>>| {
        Subgroups::replace(subgroup, groups.row_revision(subgroup), holders)
    };
    let mut by_byte: BTreeMap<u8, Vec<Command>> = BTreeMap::new();

    for group in groups.whole().filter(|group| !groups.is_needed(*group)) {
        if groups.subgroups(group).all(Subgroup::is_whole) {
            changes.insert(Subgroup::whole(group), Change::Holders(Vec::new()));
        } else {
            let writes = groups
                .subgroups(group)
                .map(|subgroup| replace(subgroup, None))
                .collect();
            by_byte
                .entry(group.byte)
                .or_default()
                .push(Command::Write { writes, now_ms });
        }
    }

    let mut settings: BTreeMap<u8, Holders> = BTreeMap::new();
    for (subgroup, change) in changes {
        let byte = subgroup.group.byte;
        let writes = match change {
            Change::Holders(holders) if subgroup.is_whole() => {
                settings
                    .entry(byte)
                    .or_insert_with(|| groups.with(byte))
                    .insert(subgroup.group, holders);
                continue;
            }
            Change::Holders(holders) => vec![replace(subgroup, Some(&holders))],
            Change::Split => {
                // The lower half has the key of the whole.
                let Some([_, upper]) = subgroup.halves() else {
                    continue;
                };
                let holders = groups.holders(subgroup);
                vec![
                    replace(subgroup, Some(&holders)),
                    Subgroups::replace(upper, 0, Some(&holders)),
                ]
            }
        };
        by_byte
            .entry(byte)
            .or_default()
            .push(Command::Write { writes, now_ms });
    }
    for (byte, holders) in settings {
        by_byte.entry(byte).or_default().push(Command::SetSetting {
            key: key(byte),
            value: to_text(&holders),
            expect: None,
        });
    }

    let mut commands = Vec::new();
    for (byte, of_byte) in by_byte {
        if groups.is_current(state, byte)? {
            commands.extend(of_byte);
        }
    }
    Ok(commands)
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

impl PinTracker {
    /// Proposes new holders for groups whose copies are too few, too many or on the wrong members.
    pub async fn lead(&self) {
        let mut checked_settings = None;
        let mut turns = Turns::default();
        let mut groups = self.progress.groups();
        let mut reviewed_ms = boot_ms();
        loop {
            if let Err(error) = self.follow_settings(&mut checked_settings).await {
                tracing::debug!(%error, "the copies of pins follow the new settings later");
            }

            let is_review = boot_ms() >= reviewed_ms + REVIEW_MS;
            let has_changed = groups.borrow_and_update().has_changed();
            if self.progress.take_news() || has_changed || is_review {
                turns.settled = None;
            }
            let mut commands = self
                .placement_changes(&mut turns)
                .await
                .unwrap_or_else(|e| {
                    tracing::error!("the placement of pins cannot be read: {e}");
                    Vec::new()
                });
            if !commands.is_empty() {
                tracing::info!(
                    groups = commands.len(),
                    "groups of pins split or get other holders"
                );
            }

            if is_review {
                reviewed_ms = boot_ms();
                commands.extend(self.forget_former_members());
            }
            let expiry = self
                .expiry()
                .inspect_err(|e| tracing::error!("expired pins cannot be read: {e}"));
            commands.extend(expiry.unwrap_or_default());
            self.propose_in_entries(commands).await;

            let pause = std::mem::take(&mut turns.took) * PAUSE_FACTOR;
            self.raft.next_turn(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }

    async fn propose_in_entries(&self, mut commands: Vec<Command>) {
        while !commands.is_empty() {
            let mut bytes = 0;
            let fitting = commands
                .iter()
                .take(MAX_ENTRY_REQUESTS / 2)
                .take_while(|command| {
                    bytes += cbor::to_vec(command).len();
                    bytes <= MAX_ENTRY_BYTES / 2
                });
            let count = fitting.count().max(1);

            let entry = commands.drain(..count).collect();
            if let Err(e) = self.raft.propose_all(entry).await {
                return tracing::debug!("the placement of pins was not changed: {e}");
            }
        }
    }

    /// Forgets their reports, and returns the command that deletes their sites.
    fn forget_former_members(&self) -> Option<Command> {
        // Before the members, or the site of a new one could be taken for that of a former one.
        let with_sites: Vec<NodeId> = self.progress.sites().keys().copied().collect();
        let members = self.raft.state().members().ok()?;
        let is_member = |node| {
            members
                .binary_search_by_key(&node, |member| member.node)
                .is_ok()
        };
        self.progress.prune(is_member, boot_ms());

        let former = with_sites
            .into_iter()
            .filter(|node| !is_member(*node))
            .take(MAX_PRUNED);
        let writes = Vec::from_iter(former.map(|node| Sites::write(&Sites::key(node), None)));
        (!writes.is_empty()).then(|| Command::Write {
            writes,
            now_ms: self.raft.now_ms(),
        })
    }

    /// How many copies are wanted, and which members can hold them.
    pub fn fitness_of_members(
        &self,
        now: u64,
    ) -> Result<(Copies, BTreeMap<NodeId, Fitness>), StateError> {
        let state = self.raft.state();
        let (copies, delay_ms) = settings::placement(state)?;
        let now_ms = self.raft.now_ms();
        let members = state.members()?;
        let of = |member: &Member| {
            if self.members.is_outdated(member.node) {
                return (member.node, Fitness::Leaving);
            }
            (
                member.node,
                fitness(
                    member,
                    self.members.health(member.node, now),
                    delay_ms,
                    now_ms,
                ),
            )
        };
        Ok((copies, members.iter().map(of).collect()))
    }

    fn conditions(&self, now: u64) -> Result<Conditions, StateError> {
        let state = self.raft.state();
        let (copies, members) = self.fitness_of_members(now)?;
        let has_splits = self.progress.groups.borrow().has_splits();

        // An earlier release copies whole groups. The first split waits for its upgrade; later it
        // holds as little as a master.
        let is_earlier = |node| self.progress.level(node).map(|level| level < SPLIT_LEVEL);
        let may_be_earlier = |(node, fitness): (&NodeId, &Fitness)| {
            matches!(fitness, Fitness::Fit | Fitness::Away) && is_earlier(*node) != Some(false)
        };
        let mode = if state.level()? < SPLIT_LEVEL {
            Mode::Hash
        } else if !has_splits && members.iter().any(may_be_earlier) {
            Mode::Balance
        } else {
            Mode::Split
        };

        let mut masters = state.members()?;
        masters.retain(|member| {
            member.role == Role::Master || has_splits && is_earlier(member.node) == Some(true)
        });
        let mut sites = self.progress.sites().clone();
        sites.retain(|node, _| members.contains_key(node));
        let topology = Topology::new(masters.iter().map(|master| master.node).collect(), &sites);

        // A member's release is known from its first report.
        let mut rooms = self.progress.rooms(now);
        let unknown = members
            .keys()
            .filter(|node| has_splits && is_earlier(**node).is_none());
        rooms.extend(unknown.map(|node| (*node, Room::Scarce)));
        Ok(Conditions {
            mode,
            copies,
            members,
            topology,
            rooms,
        })
    }

    async fn placement_changes(&self, turns: &mut Turns) -> Result<Vec<Command>, ClusterError> {
        if !self.progress.groups.borrow().used {
            return Ok(Vec::new());
        }
        let now = boot_ms();
        let conditions = self.conditions(now).map_err(storage)?;
        if turns.settled.as_ref() == Some(&conditions) {
            return Ok(Vec::new());
        }

        // No holder has these, so none can lose them; they must not keep the rest of their groups
        // from moving.
        let ignored = self.progress.unavailable(&conditions.members, now);
        let reports = Reports {
            ignored,
            ..self.progress.complete(now)
        };

        let raft = self.raft.clone();
        let mut moved = std::mem::take(turns);
        let planning = spawn_blocking(move || {
            let began = time::now();
            let commands = moved.plan(raft.state(), conditions, &reports, raft.now_ms());
            (
                Turns {
                    took: began.elapsed(),
                    ..moved
                },
                commands,
            )
        });
        let (returned, commands) = planning.await.map_err(|_| ClusterError::Stopped)?;
        *turns = returned;
        commands.map_err(storage)
    }
}
