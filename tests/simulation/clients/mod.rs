//! The users. They are as careless as real ones: they do not wait for copies, build pins out of
//! other pins, and collect garbage at any time. They note in the ledgers what they were told.

pub mod content;
pub mod pins;
pub mod registers;
pub mod versions;
pub mod work;

use ipfs_kit_common::base::Role;
use serde_json::json;

use crate::{
    chance::Chance,
    kernel::now,
    member::{Member, Reply},
    plan::MIB,
    world::{World, list, require},
};

/// From this size on, a pin on the simulation's small disks is spread in parts.
const SPREAD_BYTES: u64 = 17 * MIB;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Call {
    /// `add`, `cluster pin add`, and then `pin rm` on the node.
    Pin,
    /// The same with `--expire-in`.
    ExpiringPin,
    /// Pins a folder that is made of other pins, and removes those.
    Gather,
    /// The same by `cluster pin update`.
    Update,
    /// Removes a pin or a version, and sometimes brings it back.
    Unpin,
    Push,
    Pull,
    Collect,
    /// Adds much on one member, for a while.
    Fill,
    Task,
    Job,
    /// Pushes, tags and looks up versions of one small model.
    Version,
}

impl Call {
    pub const OPTIONAL: [Call; 11] = [
        Call::ExpiringPin,
        Call::Gather,
        Call::Update,
        Call::Unpin,
        Call::Push,
        Call::Pull,
        Call::Collect,
        Call::Fill,
        Call::Task,
        Call::Job,
        Call::Version,
    ];
}

/// Makes the plan's calls one after another, until the run closes.
pub async fn run(world: &World, mut chance: Chance) {
    let longest_pause = 30.max(world.plan.duration.as_secs() / 100);
    while world.pause(chance.seconds(1, longest_pause)).await {
        let call = chance.pick(&world.plan.calls);
        let member = match call {
            Call::Gather | Call::Update | Call::Unpin | Call::Push => world.any_writer(&mut chance),
            _ => world.any_member(&mut chance),
        };
        if !member.is_running() {
            continue;
        }

        let began = now();
        let reply = make(world, call, member, &mut chance).await;
        world.count(format!("{call:?}"), reply.is_ok());
        match reply {
            Ok(summary) => note!("{call:?} on {}: {summary}", member.name()),
            Err(error) if error.contains("no leader") && world.is_calm_since(began) => {
                violation!(
                    "without a fault, {call:?} on {} fails: {error}",
                    member.name()
                )
            }
            Err(error) => note!("{call:?} on {} failed: {error}", member.name()),
        }
    }
}

async fn make(world: &World, call: Call, member: &Member, chance: &mut Chance) -> Reply<String> {
    match call {
        Call::Pin => {
            let bytes = room_for_content(world, chance).await?;
            pins::pin(world, member, bytes, None, chance).await
        }
        Call::ExpiringPin => {
            let bytes = room_for_content(world, chance).await?;
            let lifetime = chance.seconds(120, 90 * 86_400);
            pins::pin(world, member, bytes, Some(lifetime), chance).await
        }
        Call::Gather => pins::gather(world, member, chance).await,
        Call::Update => pins::update(world, member, chance).await,
        Call::Unpin if chance.percent(50) => pins::remove_and_undo(world, member, chance).await,
        Call::Unpin => pins::remove_any(world, member, chance).await,
        Call::Push => {
            let bytes = room_for_content(world, chance).await?;
            versions::push_dataset(world, member, bytes, chance).await
        }
        Call::Pull => pins::pull_any(world, member, chance).await,
        Call::Collect => collect(world, member).await,
        Call::Fill => pins::fill(world, member, chance).await,
        Call::Task => work::submit_task(world, member, chance).await,
        Call::Job => work::submit_job(world, member, chance).await,
        Call::Version => versions::use_model(world, chance).await,
    }
}

/// Chooses the size of new content, and removes older content until it fits the budget.
async fn room_for_content(world: &World, chance: &mut Chance) -> Reply<u64> {
    let budget = world.plan.budget_bytes();
    let bytes = if budget > SPREAD_BYTES + 2 * MIB && chance.percent(4) {
        SPREAD_BYTES
    } else {
        let largest = world.plan.content_bytes.min(budget / 3);
        chance.scale(largest / 30, largest)
    };

    while world.ledger.borrow().cluster_bytes() + bytes > budget {
        pins::remove_any(world, world.any_writer(chance), chance).await?;
    }
    Ok(bytes)
}

/// `repo gc`. A leecher that is away from its cluster deletes what its user says, with a warning,
/// so that user waits for the end of a fault.
async fn collect_locally(world: &World, member: &Member) -> Reply<String> {
    let may_be_away = member.role() == Role::Leecher && !world.is_calm_since(now());
    require(!may_be_away, || "the leecher may be away".into())?;

    let removed = member.kubo("/api/v0/repo/gc", &[]).await?;
    Ok(format!("{} blocks", removed.len()))
}

async fn collect(world: &World, member: &Member) -> Reply<String> {
    if member.role() != Role::Master {
        return collect_locally(world, member).await;
    }

    let reply = member.post("/api/v2/cluster/gc", json!({})).await?;
    require(list(&reply["failed"]).is_empty(), || {
        reply["failed"].to_string()
    })?;
    Ok("the whole cluster".into())
}
