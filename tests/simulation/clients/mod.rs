//! The users. They are as careless as real ones: they do not wait for copies, build pins out of
//! other pins, and collect garbage at any time. They note in the ledgers what they were told.

pub mod content;
pub mod pins;
pub mod registers;
pub mod versions;
pub mod work;

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use ipfs_kit_base::Role;

use crate::{
    chance::Chance,
    kernel::now,
    member::{Member, Reply},
    plan::MIB,
    world::{World, list, require},
};

const UNDRAIN_RETRIES: usize = 24;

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
    /// Pins the content of another pin briefly, with one copy.
    PinAgain,
    /// Removes a pin or a version, and sometimes brings it back.
    Unpin,
    Push,
    Pull,
    Collect,
    /// Adds much on one member, for a while.
    Fill,
    /// Drains a member for a while, and collects its garbage meanwhile.
    Drain,
    /// Several tasks at once.
    Task,
    SlowTask,
    /// More tasks than one batch of the log has.
    Batch,
    Job,
    /// Pushes, tags and looks up versions of one small model.
    Version,
}

impl Call {
    pub const OPTIONAL: [Call; 13] = [
        Call::ExpiringPin,
        Call::Gather,
        Call::Update,
        Call::PinAgain,
        Call::Unpin,
        Call::Push,
        Call::Pull,
        Call::Collect,
        Call::Fill,
        Call::Drain,
        Call::Task,
        Call::Job,
        Call::Version,
    ];
}

/// Makes the plan's calls one after another, until the run closes.
pub async fn run(world: &World, mut chance: Chance) {
    let longest_pause = 10.max(world.plan.duration.as_secs() / 100);
    while world.pause(chance.seconds(1, longest_pause)).await {
        let call = chance.pick(&world.plan.calls);
        attempt(world, call, &mut chance).await;
    }
}

/// Makes a call on a member that suits it, and notes the reply.
pub async fn attempt(world: &World, call: Call, chance: &mut Chance) {
    let member = match call {
        Call::Gather | Call::Update | Call::PinAgain | Call::Unpin | Call::Push | Call::Drain => {
            world.any_writer(chance)
        }
        _ => world.any_member(chance),
    };
    if !member.is_running() {
        return;
    }

    let began = now();
    let reply = make(world, call, member, chance).await;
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
        Call::PinAgain => pins::pin_again(world, member, chance).await,
        Call::Update => pins::update(world, member, chance).await,
        Call::Unpin if chance.percent(50) => pins::remove_and_undo(world, member, chance).await,
        Call::Unpin => pins::remove_any(world, member, chance).await,
        Call::Push => {
            let bytes = room_for_content(world, chance).await?;
            versions::push_dataset(world, member, bytes, chance).await
        }
        Call::Pull => pins::pull_any(world, member, chance).await,
        Call::Collect => collect(member).await,
        Call::Fill => pins::fill(world, member, chance).await,
        Call::Drain => drain(world, member, chance).await,
        Call::Task => work::submit_tasks(world, member, chance).await,
        Call::SlowTask => work::submit_slow_task(world, member).await,
        Call::Batch => work::submit_batch(world, member, chance).await,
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

async fn collect_locally(member: &Member) -> Reply<String> {
    let removed = member.kubo("/api/v0/repo/gc", &[]).await?;
    Ok(format!("{} blocks", removed.len()))
}

/// Collects again and again, so that a hold which ends too early loses its blocks.
async fn keep_collecting(world: &World, member: &Member, times: usize) {
    for _ in 0..times {
        let _ = collect_locally(member).await;
        world.pause(Duration::from_millis(700)).await;
    }
}

/// The end of the run undrains a member that stays drained.
async fn drain(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    require(!world.is_draining.replace(true), || {
        "another member is being drained".into()
    })?;

    let request = json!({"member": member.peer().to_string()});
    let master = world.any_master(chance);
    let drained = master.post("/api/v2/cluster/drain", request.clone()).await;
    if drained.is_ok() {
        keep_collecting(world, member, 10).await;
    }

    // That master may be gone by now. A master that stayed drained would never vote again.
    let mut undrained = master
        .post("/api/v2/cluster/undrain", request.clone())
        .await;
    for _ in 0..UNDRAIN_RETRIES {
        if undrained.is_ok() || member.role() != Role::Master {
            break;
        }
        sleep(Duration::from_secs(5)).await;
        let other = world.any_master(chance);
        undrained = other.post("/api/v2/cluster/undrain", request.clone()).await;
    }

    world.is_draining.set(false);
    drained.and(undrained).map(|_| "drained for a while".into())
}

async fn collect(member: &Member) -> Reply<String> {
    if member.role() != Role::Master {
        return collect_locally(member).await;
    }

    let reply = member.post("/api/v2/cluster/gc", json!({})).await?;
    require(list(&reply["failed"]).is_empty(), || {
        reply["failed"].to_string()
    })?;
    Ok("the whole cluster".into())
}
