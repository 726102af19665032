//! What goes wrong. Every fault has one member as its victim, and ends by itself.

use std::time::Duration;

use serde_json::json;

use ipfs_kit_base::Role;

use crate::{
    chance::Chance,
    kernel::FAST_SYNC,
    member::{Member, Reply},
    network::{Link, network},
    world::World,
};

const DAY_MS: u64 = 86_400_000;
/// The limits of a drift, within which the cluster must work as without one.
const MAX_DRIFT_MS: u64 = 10_000;
const MAX_DRIFT_PPM: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// The process is killed, and its machine resets the connections.
    Crash,
    /// The machine vanishes without a word. Its disk keeps what was written.
    PowerOff,
    /// The daemon is stopped in order, as a laptop goes offline.
    Stop,
    Freeze,
    /// The disk is lost, and the machine joins as a new member.
    Wipe,
    /// Packets are lost in one direction or both, between the victim and some others.
    Cut,
    /// All packets to and from the victim are lost.
    Isolation,
    /// The victim's link gets slow and long.
    BadLink,
    SlowDisk,
    /// The wall clock is wrong by minutes to a year.
    ClockJump,
    /// The wall clock runs fast or slow, until it is set again.
    ClockDrift,
}

impl Fault {
    pub const ALL: [Fault; 11] = [
        Fault::Crash,
        Fault::PowerOff,
        Fault::Stop,
        Fault::Freeze,
        Fault::Wipe,
        Fault::Cut,
        Fault::Isolation,
        Fault::BadLink,
        Fault::SlowDisk,
        Fault::ClockJump,
        Fault::ClockDrift,
    ];
}

/// Causes the plan's faults one after another, until the run closes.
pub async fn run(world: &World, mut chance: Chance) {
    let run_seconds = world.plan.duration.as_secs();
    while world
        .pause(chance.seconds(15, 180.max(run_seconds / 20)))
        .await
    {
        let fault = chance.pick(&world.plan.faults);
        let victim = match chance.percent(35) {
            true => world.any_master(&mut chance),
            false => &world.members[chance.below(world.members.len())],
        };
        if victim.is_victim.get() || fault == Fault::Wipe && !may_wipe(world, victim) {
            continue;
        }

        let duration = chance.seconds(2, run_seconds / 3);
        strike(world, fault, victim, duration, &mut chance).await;
    }
}

/// Causes a fault, and returns when it has ended.
pub async fn strike(
    world: &World,
    fault: Fault,
    victim: &Member,
    duration: Duration,
    chance: &mut Chance,
) {
    note!("{fault:?} of {} for {duration:?}", victim.name());
    victim.is_victim.set(true);
    let is_excuse = fault != Fault::ClockDrift;
    if is_excuse {
        world.begin_fault();
    }

    cause(world, fault, victim, duration, chance).await;

    if is_excuse {
        world.end_fault();
    }
    victim.is_victim.set(false);
    world.count(format!("{fault:?}"), true);
    note!("{fault:?} of {} has ended", victim.name());
}

async fn cause(
    world: &World,
    fault: Fault,
    victim: &Member,
    duration: Duration,
    chance: &mut Chance,
) {
    let lasting = world.pause(duration);
    match fault {
        Fault::Crash => {
            victim.kill();
            lasting.await;
            victim.start().await;
        }
        Fault::PowerOff => {
            let cuts = Cuts::around(world, victim);
            victim.kill();
            lasting.await;
            cuts.repair();
            victim.start().await;
        }
        Fault::Stop => {
            victim.stop().await;
            lasting.await;
            victim.start().await;
        }
        Fault::Freeze => {
            victim.process().freeze();
            victim.is_away.set(true);
            lasting.await;
            victim.process().thaw();
            victim.is_away.set(false);
        }
        Fault::Wipe => {
            victim.kill();
            victim.wipe();
            world.ledger.borrow_mut().note_wipe(victim);
            lasting.await;
            replace(world, victim, chance).await;
        }
        Fault::Cut => {
            let cuts = Cuts::some(world, victim, chance);
            lasting.await;
            cuts.repair();
        }
        Fault::Isolation => {
            let cuts = Cuts::around(world, victim);
            victim.is_away.set(true);
            lasting.await;
            cuts.repair();
            victim.is_away.set(false);
        }
        Fault::BadLink => {
            let link = Link {
                bytes_per_second: chance.scale(20_000, 500_000),
                queue: Duration::from_millis(chance.scale(100, 2_000)),
                delay: Duration::from_millis(chance.scale(20, 500)),
            };
            note!("{link:?}");
            network().set_link(victim.host, link);
            lasting.await;
            network().set_link(victim.host, victim.plan.link);
        }
        Fault::SlowDisk => {
            let sync_time = Duration::from_millis(chance.scale(20, 3_000));
            note!("a sync takes {sync_time:?}");
            victim.machine.set_sync_time(sync_time);
            lasting.await;
            victim.machine.set_sync_time(FAST_SYNC);
        }
        Fault::ClockJump => {
            let error_ms = chance.pick(&[1, 1, -1]) * chance.scale(120_000, 400 * DAY_MS) as i64;
            note!("the clock is wrong by {} s", error_ms / 1_000);
            victim.machine.set_clock(error_ms, 0);
            lasting.await;
            victim.machine.set_clock(0, 0);
        }
        Fault::ClockDrift => {
            let error_ms = chance.scale(100, MAX_DRIFT_MS);
            let ppm = (error_ms * 1_000 / duration.as_secs()).min(MAX_DRIFT_PPM);
            let drift_ppm = chance.pick(&[1, -1]) * ppm as i64;
            note!("the clock drifts by {drift_ppm} ppm");
            victim.machine.set_clock(0, drift_ppm);
            lasting.await;
            victim.machine.set_clock(0, 0);
        }
    }
}

/// No cluster survives the loss of a last copy, or of most of its masters.
fn may_wipe(world: &World, victim: &Member) -> bool {
    let masters = world.masters();
    let others_are_whole =
        masters.len() >= 3 && !masters.iter().any(|master| master.is_victim.get());
    let has_last_copy = world.ledger.borrow().has_last_copy(world, victim);
    !has_last_copy && (victim.role() != Role::Master || others_are_whole)
}

/// Does what the operator does for a wiped machine: removes its old member, and lets it join again.
async fn replace(world: &World, victim: &Member, chance: &mut Chance) {
    // Another fault may keep the cluster without a leader for a third of the run.
    let seconds = 600 + world.plan.duration.as_secs();
    let mut other_master = || loop {
        let master = world.any_master(chance);
        if master.host != victim.host {
            break master;
        }
    };

    if victim.role() != Role::Leecher {
        let old_peer = victim.peer().to_string();
        let remove = async || remove(other_master(), &old_peer).await;
        world
            .eventually("the wiped member is removed", seconds, remove)
            .await;
    }

    victim.start().await;
    let join = async || world.admit(victim, other_master()).await;
    world
        .eventually("the wiped machine joins", seconds, join)
        .await;

    if victim.role() == Role::Master {
        let votes = async || world.has_all_members(victim).await;
        world
            .eventually("the new master votes", seconds, votes)
            .await;
    }
}

async fn remove(master: &Member, peer: &str) -> Reply<()> {
    let request = json!({"member": peer, "force": true});
    let Err(error) = master.post("/api/v2/cluster/remove", request).await else {
        return Ok(());
    };

    // An earlier attempt may have succeeded without an answer.
    let status = master.get("/api/v2/cluster/status", &[]).await?;
    let is_removed = !status["leader"].is_null() && !status["members"].to_string().contains(peer);
    if is_removed { Ok(()) } else { Err(error) }
}

/// Directions between hosts that are cut.
pub struct Cuts(Vec<(usize, usize)>);

impl Cuts {
    pub fn new(directions: Vec<(usize, usize)>) -> Cuts {
        for &(from, to) in &directions {
            network().cut(from, to);
        }
        Cuts(directions)
    }

    pub fn around(world: &World, victim: &Member) -> Cuts {
        Cuts::new(directions(world, victim))
    }

    fn some(world: &World, victim: &Member, chance: &mut Chance) -> Cuts {
        let mut directions = directions(world, victim);
        directions.retain(|_| chance.percent(35));
        note!("cut between these hosts: {directions:?}");
        Cuts::new(directions)
    }

    pub fn repair(self) {
        for (from, to) in self.0 {
            network().repair(from, to);
        }
    }
}

/// From the victim to every other host, and back.
fn directions(world: &World, victim: &Member) -> Vec<(usize, usize)> {
    let others = (0..world.members.len()).filter(|host| *host != victim.host);
    others
        .flat_map(|other| [(victim.host, other), (other, victim.host)])
        .collect()
}
