//! The leader's placement loop: commits the decisions of the [`Planner`] to the Raft log, and
//! removes expired pins. Start with [`PinTracker::lead`].

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{NodeId, Role, cbor, spawn_blocking, time};
use ipfs_kit_cluster::{
    local::boot_ms,
    membership::detector::MemberHealth,
    model::{ClusterError, Member, MemberState, storage},
    raft::State,
    settings,
    state::{
        Command, StateError,
        command::{MAX_ENTRY_BYTES, MAX_ENTRY_REQUESTS},
        group::{Copies, Holders, key, to_text},
        rows::Table,
        subgroup::{Subgroup, Subgroups},
    },
};

use super::{
    PinTracker,
    counts::PinCounts,
    groups::Groups,
    placement::Fitness,
    planner::{Change, Changes, Conditions, HeldSubgroup, Mode, Planner},
    reports::Reports,
    sites::{Sites, Topology},
};

/// The interval between two rounds is this multiple of the last planning time, within the bounds
/// below.
const PAUSE_FACTOR: u32 = 10;
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// How often the leader prunes former members, and plans the placement even if nothing has changed.
const REVIEW_INTERVAL_MS: u64 = 10_000;
/// The maximum number of former members' sites that one review deletes.
const MAX_PRUNED: usize = 500;

/// The state that one placement round passes to the next.
#[derive(Default)]
struct PlanningState {
    planner: Planner,
    counts: PinCounts,
    /// The conditions under which the last round found nothing to do.
    settled: Option<Conditions>,
    last_duration: Duration,
}

impl PlanningState {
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

        let held = |subgroup| HeldSubgroup {
            subgroup,
            holders: groups.holders(subgroup),
            pins: self.counts.of(subgroup),
        };
        let needed: Vec<HeldSubgroup> = groups
            .all()
            .filter(|subgroup| groups.is_needed(subgroup.group))
            .map(held)
            .collect();
        let changes = self.planner.plan(&conditions, &needed, reports);

        self.settled = (changes.is_empty() && self.counts.is_current(groups)).then_some(conditions);
        commands(state, groups, changes, now_ms)
    }
}

/// The commands that apply `changes`, and that remove the holders of groups without pins.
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

    // The holders of unsplit groups are stored in one setting per first byte, and those of
    // subgroups in rows.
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

    // Changes that were planned from an outdated view are dropped.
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
        let mut planning_state = PlanningState::default();
        let mut groups = self.progress.groups();
        let mut reviewed_ms = boot_ms();
        loop {
            if let Err(error) = self.follow_settings(&mut checked_settings).await {
                debug!(%error, "failed to apply new copy counts to pins; will retry");
            }

            let is_review = boot_ms() >= reviewed_ms + REVIEW_INTERVAL_MS;
            let has_changed = groups.borrow_and_update().has_changed();
            if self.progress.take_reports_changed() || has_changed || is_review {
                planning_state.settled = None;
            }

            let mut commands = self
                .placement_changes(&mut planning_state)
                .await
                .unwrap_or_else(|e| {
                    error!("failed to read the placement of pins: {e}");
                    Vec::new()
                });
            if !commands.is_empty() {
                info!(
                    groups = commands.len(),
                    "splitting or reassigning placement groups"
                );
            }

            if is_review {
                reviewed_ms = boot_ms();
                commands.extend(self.forget_former_members());
            }
            let expiry = self
                .expiry()
                .inspect_err(|e| error!("failed to read expired pins: {e}"));
            commands.extend(expiry.unwrap_or_default());
            self.propose_in_entries(commands).await;

            let pause = std::mem::take(&mut planning_state.last_duration) * PAUSE_FACTOR;
            self.raft
                .next_turn(pause.clamp(MIN_INTERVAL, MAX_INTERVAL))
                .await;
        }
    }

    /// Proposes commands in batches that each fit into a log entry. Stops at the first failure.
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
                return debug!("failed to change the placement of pins: {e}");
            }
        }
    }

    /// Forgets the reports of former members, and returns the command that deletes their sites.
    fn forget_former_members(&self) -> Option<Command> {
        // Read before the members. Otherwise a member that joins in between would look like a
        // former one.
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
            now_ms: self.link.clock.confirmed_ms(),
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

        let with_fitness = |member: &Member| {
            let health = self.members.health(member.node, now);
            (member.node, fitness(member, health, delay_ms, now_ms))
        };
        Ok((copies, members.iter().map(with_fitness).collect()))
    }

    fn conditions(&self, now: u64) -> Result<Conditions, StateError> {
        let state = self.raft.state();
        let (copies, members) = self.fitness_of_members(now)?;

        let mut masters = state.members()?;
        masters.retain(|member| member.role == Role::Master);
        let mut sites = self.progress.sites().clone();
        sites.retain(|node, _| members.contains_key(node));
        let topology = Topology::new(masters.iter().map(|master| master.node).collect(), &sites);

        Ok(Conditions {
            mode: Mode::Split,
            copies,
            members,
            topology,
            free_space: self.progress.free_space(now),
        })
    }

    /// Plans one round on a blocking thread, unless nothing has changed since a round without work.
    async fn placement_changes(
        &self,
        planning_state: &mut PlanningState,
    ) -> Result<Vec<Command>, ClusterError> {
        if !self.progress.groups.borrow().used {
            return Ok(Vec::new());
        }

        let now = boot_ms();
        let conditions = self.conditions(now).map_err(storage)?;
        if planning_state.settled.as_ref() == Some(&conditions) {
            return Ok(Vec::new());
        }

        // No holder has these pins, so no move can lose them. They must not keep the rest of their
        // groups from moving.
        let ignored = self.progress.unavailable(&conditions.members, now);
        let reports = Reports {
            ignored,
            ..self.progress.complete(now)
        };

        let raft = self.raft.clone();
        let now_ms = self.link.clock.confirmed_ms();
        let mut moved = std::mem::take(planning_state);
        let planning = spawn_blocking(move || {
            let started = time::now();
            let commands = moved.plan(raft.state(), conditions, &reports, now_ms);
            moved.last_duration = started.elapsed();
            (moved, commands)
        });
        let (returned, commands) = planning.await.map_err(|_| ClusterError::Stopped)?;
        *planning_state = returned;
        commands.map_err(storage)
    }
}
