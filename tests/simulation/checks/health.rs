//! The cluster does not stay healthy in its own words while members are away or copies are missing.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::Role;

use super::holds::{self, Hold, cluster_holders};
use crate::{
    chance::Chance,
    kernel::now,
    member::{Member, Reply},
    world::{World, require},
};

const INTERVAL: Duration = Duration::from_secs(5);
/// How long the cluster may take to notice that a member is away, and that copies are missing.
const ABSENCE_NOTICE_TIME: Duration = Duration::from_secs(18);
const COPIES_NOTICE_TIME: Duration = Duration::from_secs(60);

/// Asks a master from time to time, until the run closes.
pub async fn run(world: &World, mut chance: Chance) {
    // Since when each problem has existed while every answer was "healthy".
    let mut unnoticed: BTreeMap<String, Duration> = BTreeMap::new();

    while world.pause(INTERVAL).await {
        let master = world.any_master(&mut chance);
        if master.is_away.get() {
            continue;
        }
        holds::check_listing(world, master).await;
        holds::note_replicated(world, master).await;

        let is_healthy = is_healthy(master).await.is_ok();
        world.count("Healthy", is_healthy);
        let problems = if is_healthy {
            problems(world)
        } else {
            BTreeMap::new()
        };

        unnoticed.retain(|problem, _| problems.contains_key(problem));
        for (problem, notice_time) in problems {
            let since = *unnoticed.entry(problem.clone()).or_insert(now());
            if now() > since + notice_time {
                violation!("the cluster has been healthy since {since:?}, though {problem}");
            }
        }
    }
}

pub async fn is_healthy(master: &Member) -> Reply<()> {
    let status = master.get("/api/v2/cluster/status", &[]).await?;
    require(status["healthy"] == true, || status["warnings"].to_string())
}

/// Each problem, with the time within which it has to be noticed.
fn problems(world: &World) -> BTreeMap<String, Duration> {
    let mut problems = BTreeMap::new();
    for member in &world.members {
        if member.is_away.get() && member.role() != Role::Leecher {
            problems.insert(format!("{} is away", member.name()), ABSENCE_NOTICE_TIME);
        }
    }

    for hold in world.ledger.borrow().cluster_holds() {
        let lacks = [has_copies(world, hold), has_zones(world, hold)];
        let lacks = lacks.into_iter().filter_map(Result::err);
        problems.extend(lacks.map(|problem| (problem, COPIES_NOTICE_TIME)));
    }
    problems
}

/// Whether two masters or workers have each block.
pub fn has_copies(world: &World, hold: &Hold) -> Reply<()> {
    let mut blocks = hold.dag.blocks.iter();
    let has_two = blocks.all(|block| cluster_holders(world, block).count() >= 2);
    require(has_two, || format!("{} lacks a second copy", hold.dag.root))
}

/// Whether each block is in two zones, if the members that keep copies are.
fn has_zones(world: &World, hold: &Hold) -> Reply<()> {
    fn differ<T: PartialEq>(mut zones: impl Iterator<Item = T>) -> bool {
        let first = zones.next();
        zones.any(|zone| Some(zone) != first)
    }

    let has_choice = differ(world.plan.holders().iter().map(|member| &member.zone));
    let zones = |block| cluster_holders(world, block).map(|member| &member.plan.zone);
    let has_two = || hold.dag.blocks.iter().all(|block| differ(zones(block)));
    require(!has_choice || has_two(), || {
        format!("{} is in one zone", hold.dag.root)
    })
}
