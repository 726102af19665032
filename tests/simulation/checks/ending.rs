//! What must be true after the faults: copies, health and space come back, and all work ends.

use std::{collections::BTreeSet, time::Duration};

use serde_json::json;

use ipfs_kit_base::{Cid, Role};

use super::{health, holds, tasks};
use crate::{
    chance::Chance,
    clients::{self, Call, pins, registers, versions},
    kernel::now,
    member::{Member, Reply},
    network::{Link, network},
    world::{World, list, require, text},
};

/// How long the cluster has for each step, in seconds.
const REPAIR_TIME: u64 = 30 * 60;
/// `storage.reclaim_after`, and time for the sweeps that follow it, in seconds.
const GRACE_TIME: u64 = 100 * 60;
/// Only a run of this length waits for the grace time.
const LONG_RUN: Duration = Duration::from_secs(60 * 60);
/// How much of a disk must be free for a write, beside its user's own content.
const USABLE_PERCENT: u64 = 70;
/// Of how many leftover blocks a failure tells what keeps them.
const EXPLAINED_BLOCKS: usize = 10;

pub async fn check(world: &World, chance: &mut Chance) {
    // Fast links shorten the run.
    for member in &world.members {
        let delay = member.plan.link.delay;
        network().set_link(member.host, Link { delay, ..Link::LAN });
    }
    world.calm().await;

    for call in ["Pin", "Setting change"] {
        if world.successes(call) == 0 {
            violation!("no {call} was acknowledged, so the run has shown nothing");
        }
    }

    let are_undrained = async || undrain_all(world).await;
    world
        .eventually("no member is drained", REPAIR_TIME, are_undrained)
        .await;
    submit_missing_work(world, chance).await;
    remove_users_content(world).await;
    check_recovery(world, chance).await;

    versions::complete_history(world).await;
    registers::read(world, &world.members[0]).await.unwrap();
    world.history.borrow().save();

    remove_clusters_content(world).await;
    leave_spare_content(world, chance).await;
    check_space(world, chance).await;
}

async fn undrain_all(world: &World) -> Reply<()> {
    let master = &world.members[0];
    let status = master.get("/api/v2/cluster/status", &[]).await?;
    for member in list(&status["members"]) {
        if member["state"] == "draining" {
            let request = json!({"member": member["peer"]});
            master.post("/api/v2/cluster/undrain", request).await?;
        }
    }
    Ok(())
}

/// Every run has a batch and a job, even if the faults have let none through.
async fn submit_missing_work(world: &World, chance: &mut Chance) {
    for call in [Call::Batch, Call::Job] {
        let is_accepted = async || {
            if world.successes(&format!("{call:?}")) == 0 {
                clients::attempt(world, call, chance).await;
            }
            require(world.successes(&format!("{call:?}")) > 0, || {
                "see the calls".into()
            })
        };
        let what = format!("a {call:?} is accepted");
        world.eventually(&what, REPAIR_TIME, is_accepted).await;
    }
}

async fn check_recovery(world: &World, chance: &mut Chance) {
    let master = world.any_master(chance);
    let leecher = world.members.last().unwrap();

    let have_ended = async || tasks::have_ended(world, master).await;
    world
        .eventually("all tasks and jobs have ended", REPAIR_TIME, have_ended)
        .await;

    // Jobs keep their inputs, beyond the users' budget and the expiry of pins.
    let are_removed = async || remove_jobs(master).await;
    world
        .eventually("all jobs are removed", REPAIR_TIME, are_removed)
        .await;

    let have_copies = async || {
        let copied = all_are_copied(world);
        if copied.is_err() {
            remove_restored_pins(world, master).await?;
        }
        copied
    };
    world
        .eventually("all holds have their copies", REPAIR_TIME, have_copies)
        .await;
    holds::check_listing(world, master).await;

    let expired = world.ledger.borrow().expired_before(now());
    let have_expired = async || {
        let listed = holds::listed_pins(master).await?;
        let late: Vec<_> = expired
            .iter()
            .filter(|root| listed.contains(*root))
            .collect();
        require(late.is_empty(), || format!("{late:?}"))
    };
    let seconds = REPAIR_TIME + world.plan.duration.as_secs();
    world
        .eventually("expired pins are removed", seconds, have_expired)
        .await;

    let dag = world.ledger.borrow().any_cluster_dag(chance);
    if let Some(dag) = dag
        && let Err(error) = pins::pull(world, leecher, &dag.root).await
        && world
            .ledger
            .borrow()
            .cluster_holds()
            .any(|hold| hold.dag.root == dag.root)
    {
        violation!("after the faults, {} cannot be read: {error}", dag.root);
    }
    check_push(world, master, chance).await;
}

/// Only a full disk excuses a failure, and only until what is beyond the users' budget has gone.
async fn check_push(world: &World, master: &Member, chance: &mut Chance) {
    let deadline = now() + Duration::from_secs(REPAIR_TIME);

    while let Err(error) =
        versions::push_dataset(world, world.any_writer(chance), 50_000, chance).await
    {
        if !error.contains("storage is full") || now() > deadline {
            violation!("after the faults, a push fails: {error}");
        }

        let usage = master.get("/api/v2/cluster/usage", &[]).await;
        note!("the last push waits for space: {error}; {usage:?}");
        remove_restored_pins(world, master).await.unwrap();
        remove_pins(master, "upload:*").await.ok();
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

fn all_are_copied(world: &World) -> Reply<()> {
    let ledger = world.ledger.borrow();
    let mut holds = ledger.cluster_holds();
    holds.try_for_each(|hold| health::has_copies(world, hold))
}

/// Removing an update that is not copied yet restores the old pin, beyond the users' budget.
async fn remove_restored_pins(world: &World, master: &Member) -> Reply<()> {
    let replaced = world.ledger.borrow().replaced_roots.clone();
    if replaced.is_empty() {
        return Ok(());
    }

    let listed = holds::listed_pins(master).await?;
    for root in listed.intersection(&replaced) {
        let request = json!({"cids": [root], "all": true});
        master.post("/api/v2/cluster/pins/rm", request).await?;
    }
    Ok(())
}

/// Removes the local pins and folders that failed calls have left.
async fn remove_users_content(world: &World) {
    for member in &world.members {
        let listed = member
            .kubo("/api/v0/pin/ls", &[("type", "recursive")])
            .await
            .unwrap();
        let roots = listed[0]["Keys"].as_object().into_iter().flatten();
        for (root, _) in roots {
            // Other holds are listed too, and cannot be removed here.
            let _ = pins::remove_local_pin(world, member, root).await;
        }

        let listed = member.kubo("/api/v0/files/ls", &[]).await.unwrap();
        for entry in listed[0]["Entries"].as_array().into_iter().flatten() {
            let path = format!("/{}", text(&entry["Name"]));
            let query = [("arg", &path[..]), ("recursive", "true")];
            member.kubo("/api/v0/files/rm", &query).await.unwrap();
        }
    }
}

/// That includes the jobs whose submission had no answer, which may still run.
async fn remove_jobs(master: &Member) -> Reply<()> {
    let listed = master.get("/api/v2/jobs", &[]).await?;
    let jobs = list(&listed["jobs"]);
    for job in jobs {
        let id = text(&job["id"]);
        let _ = master.kubo("/api/v2/jobs/cancel", &[("id", &id)]).await;
        master.kubo("/api/v2/jobs/rm", &[("id", &id)]).await?;
    }
    require(jobs.is_empty(), || listed.to_string())
}

async fn remove_clusters_content(world: &World) {
    let master = &world.members[0];
    world.ledger.borrow_mut().release_all();
    note!("removing all content");

    let remove_all = async || {
        for kind in ["dataset", "model"] {
            let names = master.get("/api/v2/registry", &[("kind", kind)]).await?;
            for version in list(&names["versions"]) {
                let request =
                    json!({"kind": kind, "reference": version["name"], "all": true, "force": true});
                master.post("/api/v2/registry/rm", request).await?;
            }
        }
        remove_pins(master, "").await
    };
    world
        .eventually("all content is removed", REPAIR_TIME, remove_all)
        .await;

    let is_healthy = async || health::is_healthy(master).await;
    world
        .eventually("the cluster is healthy", REPAIR_TIME, is_healthy)
        .await;
}

/// Succeeds once there was no pin left to remove. That includes the pins of interrupted uploads.
/// `owner` is a filter, unless it is empty.
async fn remove_pins(master: &Member, owner: &str) -> Reply<()> {
    let mut query = vec![("details", "true")];
    query.extend((!owner.is_empty()).then_some(("owner", owner)));
    let listed = master.get("/api/v2/cluster/pins", &query).await?;
    let pins = listed["pins"].as_array().cloned().unwrap_or_default();
    for pin in &pins {
        let request = json!({"cids": [pin["cid"]], "owner": pin["owner"], "all": true});
        master.post("/api/v2/cluster/pins/rm", request).await?;
    }
    require(pins.is_empty(), || listed.to_string())
}

/// Pins and removes so much that the smallest member needs its space back. The users' collections
/// have left too little.
async fn leave_spare_content(world: &World, chance: &mut Chance) {
    let writers = world.members.iter().filter(|it| it.role() != Role::Leecher);
    let smallest = writers.min_by_key(|it| it.plan.disk_bytes).unwrap();
    let bytes = smallest.plan.disk_bytes * (105 - USABLE_PERCENT) / 100;
    let folder = world.library.folder(bytes, chance).await;
    let root = &folder.dag.root;

    let pin = async || {
        if let Err(error) = pins::add(world, smallest, &folder).await {
            // What a failed `add` has left is the user's own garbage.
            smallest.kubo("/api/v0/repo/gc", &[]).await?;
            return Err(error);
        }
        let request = json!({"cids": [root]});
        smallest.post("/api/v2/cluster/pins", request).await?;
        pins::remove_local_pin(world, smallest, root).await
    };
    world
        .eventually("a last pin is added", REPAIR_TIME, pin)
        .await;

    let blocks = &folder.dag.blocks;
    world.ledger.borrow_mut().cluster_blocks.extend(blocks);
    remove_clusters_content(world).await;
}

/// No user collects garbage here: the cluster's former content must go by itself.
async fn check_space(world: &World, chance: &mut Chance) {
    if world.plan.duration >= LONG_RUN {
        tokio::time::sleep(Duration::from_secs(GRACE_TIME)).await;
        for member in &world.members {
            let (_, former) = stored_blocks(world, member).await;
            if !former.is_empty() {
                explain(member, &former).await;
                let name = member.name();
                violation!("after the grace time, {name} keeps {} blocks", former.len());
            }
        }
    }

    for member in &world.members {
        let (other_bytes, _) = stored_blocks(world, member).await;
        let usable_bytes = member.plan.disk_bytes * USABLE_PERCENT / 100;
        let folder = world
            .library
            .folder(usable_bytes.saturating_sub(other_bytes), chance)
            .await;

        let what = format!("{} has room for {} bytes", member.name(), folder.dag.bytes);
        let add = async || {
            let added = pins::add(world, member, &folder).await;
            if added.is_err() {
                tokio::time::sleep(Duration::from_secs(60)).await;
            }
            added
        };
        if other_bytes < usable_bytes {
            world.eventually(&what, REPAIR_TIME, add).await;
        }
    }
}

/// Notes what may keep these blocks on the member, and the blocks above them.
async fn explain(member: &Member, blocks: &[Cid]) {
    let mut pending: Vec<Cid> = blocks.iter().copied().take(EXPLAINED_BLOCKS).collect();
    let mut seen = BTreeSet::new();

    while let Some(block) = pending.pop() {
        if seen.insert(block.to_string()) {
            let records = member.records_of(block).await;
            let parents = member.parents_of(block).await;
            let names: Vec<String> = parents.iter().map(Cid::to_string).collect();
            note!("{block}: {records}, below {names:?}");
            pending.extend(parents);
        }
    }
}

/// The bytes on a member that the cluster was never given, and the CIDs of the other blocks.
async fn stored_blocks(world: &World, member: &Member) -> (u64, Vec<Cid>) {
    let blocks = member.stored_blocks().await;
    let ledger = world.ledger.borrow();

    let is_former = |block: Cid| {
        let is_own = member.role() == Role::Leecher && ledger.leechers_blocks.contains(&block);
        ledger.cluster_blocks.contains(&block) && !is_own
    };
    let (former, other): (Vec<_>, Vec<_>) = blocks
        .iter()
        .partition(|(cid, _)| is_former(holds::key_of(cid)));

    let other_bytes = other.iter().map(|(_, bytes)| bytes).sum();
    let former = former.iter().map(|(cid, _)| *cid).collect();
    (other_bytes, former)
}
