//! The cluster does not stay healthy in its own words while members are away or copies are missing.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_common::base::{Cid, Role};

use super::holds::{self, Hold};
use crate::{
    chance::Chance,
    kernel::now,
    member::{Member, Reply},
    world::{World, require},
};

const INTERVAL: Duration = Duration::from_secs(10);
/// How long the cluster may take to notice a problem.
const NOTICE_TIME: Duration = Duration::from_secs(60);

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

        let is_healthy = is_healthy(master).await.is_ok();
        world.count("Healthy", is_healthy);
        let problems = if is_healthy {
            problems(world)
        } else {
            Vec::new()
        };

        unnoticed.retain(|problem, _| problems.contains(problem));
        for problem in problems {
            let since = *unnoticed.entry(problem.clone()).or_insert(now());
            if now() > since + NOTICE_TIME {
                violation!("the cluster has been healthy since {since:?}, though {problem}");
            }
        }
    }
}

pub async fn is_healthy(master: &Member) -> Reply<()> {
    let status = master.get("/api/v2/cluster/status", &[]).await?;
    require(status["healthy"] == true, || status["warnings"].to_string())
}

fn problems(world: &World) -> Vec<String> {
    let members = world.members.iter();
    let away = members.filter(|member| member.is_away.get() && member.role() != Role::Leecher);
    let mut problems: Vec<String> = away
        .map(|member| format!("{} is away", member.name()))
        .collect();

    let ledger = world.ledger.borrow();
    problems.extend(
        ledger
            .cluster_holds()
            .filter_map(|hold| has_copies(world, hold).err()),
    );
    problems.extend(
        ledger
            .cluster_holds()
            .filter_map(|hold| has_zones(world, hold).err()),
    );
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

fn cluster_holders<'a>(world: &'a World, block: &'a Cid) -> impl Iterator<Item = &'a Member> {
    holds::holders(world, block).filter(|member| member.role() != Role::Leecher)
}
