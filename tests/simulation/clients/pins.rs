//! Calls that pin, read and remove content.

use std::{fs, time::Duration};

use serde_json::json;

use ipfs_kit_base::Role;

use super::content::{Dag, Folder, recursive};
use crate::{
    aims::Moment,
    chance::Chance,
    checks::holds::{self, Hold, Owner, block_key},
    kernel::now,
    member::{Member, Reply},
    world::{World, list, require, text},
};

const PINS: &str = "/api/v2/cluster/pins";
/// How much earlier than asked a pin may expire, by a clock that drifts.
const EXPIRY_MARGIN: Duration = Duration::from_secs(30);

/// Adds a folder, which pins it on the member.
pub async fn add(world: &World, member: &Member, folder: &Folder) -> Reply<()> {
    let path = folder.path.clone();
    let adding = member.call(|client| async move { client.add(&path, &recursive(), |_| ()).await });
    assert_eq!(adding.await?.cid, folder.dag.root);

    let hold = Hold::new(folder.dag.clone(), Owner::Member(member.host));
    holds::acknowledge(world, hold);
    Ok(())
}

pub async fn remove_local_pin(world: &World, member: &Member, root: &str) -> Reply<()> {
    world
        .ledger
        .borrow_mut()
        .release(root, &Owner::Member(member.host));
    member
        .kubo("/api/v0/pin/rm", &[("arg", root)])
        .await
        .map(drop)
}

pub async fn pin(
    world: &World,
    member: &Member,
    bytes: u64,
    lifetime: Option<Duration>,
    chance: &mut Chance,
) -> Reply<String> {
    let folder = world.library.folder(bytes, chance).await;
    let root = &folder.dag.root;
    add(world, member, &folder).await?;

    let mut hold = Hold::new(folder.dag.clone(), Owner::Pin);
    let mut request = json!({"cids": [root]});
    if let Some(lifetime) = lifetime {
        request["expire_in"] = format!("{}s", lifetime.as_secs()).into();
        hold.needed_until = now() + lifetime - EXPIRY_MARGIN;
        hold.expires = Some(now() + lifetime);
    }

    // A leecher's user asks another member to pin it, and is then the only source.
    let writer = match member.role() {
        Role::Leecher => {
            world
                .ledger
                .borrow_mut()
                .leechers_blocks
                .extend(&folder.dag.blocks);
            world.any_writer(chance)
        }
        _ => member,
    };
    let pinned = writer.post(PINS, request).await;
    if pinned.is_ok() {
        hold.uploader = (writer.host == member.host).then_some(member.host);
        holds::acknowledge(world, hold);
    }

    let unpinned = remove_local_pin(world, member, root).await;
    pinned.and(unpinned)?;

    world.aim.offer(Moment::Upload, member);
    if chance.percent(40) {
        super::keep_collecting(world, member, 4).await;
    }
    Ok(format!("{root}, {bytes} bytes, lifetime {lifetime:?}"))
}

/// Pins a folder of other pins, and removes those at once.
pub async fn gather(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let count = 2 + chance.below(4);
    let parts = world.ledger.borrow_mut().borrow_pins(count, chance);
    require(!parts.is_empty(), || "there is no pin".into())?;

    let request = |root: &str| (PINS, json!({"cids": [root]}));
    let root = pin_folder_of(world, member, &parts, request).await;
    world.ledger.borrow_mut().give_back(&parts);

    let root = root?;
    let roots: Vec<&str> = parts.iter().map(|part| &part.root[..]).collect();
    for root in &roots {
        world.ledger.borrow_mut().release(root, &Owner::Pin);
    }
    member
        .post(
            "/api/v2/cluster/pins/rm",
            json!({"cids": roots, "all": true}),
        )
        .await?;
    Ok(format!("{root} of {roots:?}"))
}

/// Pins the content of another pin briefly and with one copy, and may remove that pin again. The
/// first pin must not notice, whichever member made it.
pub async fn pin_again(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let parts = world.ledger.borrow_mut().borrow_pins(1, chance);
    let root = &parts.first().ok_or("there is no pin")?.root;

    let calling = async {
        let request = json!({"cids": [root], "name": "brief", "expire_in": "20s", "copies": 1});
        member.post(PINS, request).await?;
        if chance.percent(50) {
            let request = json!({"cids": [root], "name": "brief"});
            member.post("/api/v2/cluster/pins/rm", request).await?;
        }
        Ok(root.clone())
    };
    let outcome = calling.await;

    world.ledger.borrow_mut().give_back(&parts);
    outcome
}

/// Moves a pin to a folder that contains its content.
pub async fn update(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let parts = world.ledger.borrow_mut().borrow_pins(1, chance);
    let old = &parts.first().ok_or("there is no pin")?.root;

    // Whether or not the call takes effect, one of the two pins needs the old blocks.
    let request = |root: &str| {
        world.ledger.borrow_mut().may_be_replaced(old);
        (
            "/api/v2/cluster/pins/update",
            json!({"from": old, "to": root, "name": ""}),
        )
    };
    let root = pin_folder_of(world, member, &parts, request).await;

    let mut ledger = world.ledger.borrow_mut();
    ledger.give_back(&parts);
    let root = root?;
    ledger.release(old, &Owner::Pin);
    ledger.replaced_roots.insert(old.clone());
    Ok(format!("{old} to {root}"))
}

/// Makes a folder of `parts` in the files tree, which fetches only their roots, and sends the
/// request that pins it.
async fn pin_folder_of(
    world: &World,
    member: &Member,
    parts: &[Dag],
    request: impl FnOnce(&str) -> (&'static str, serde_json::Value),
) -> Reply<String> {
    let path = format!("/{}", world.library.next_number());
    member
        .kubo("/api/v0/files/mkdir", &[("arg", &path)])
        .await?;

    let pinning = async {
        for part in parts {
            let from = format!("/ipfs/{}", part.root);
            let to = format!("{path}/{}", world.library.next_number());
            member
                .kubo("/api/v0/files/cp", &[("arg", &from), ("arg", &to)])
                .await?;
        }
        let stat = member.kubo("/api/v0/files/stat", &[("arg", &path)]).await?;
        let root = text(&stat[0]["Hash"]);

        let (route, body) = request(&root);
        member.post(route, body).await?;

        let below = parts.iter().flat_map(|part| part.blocks.clone());
        let dag = Dag {
            blocks: below.chain([block_key(&root)]).collect(),
            bytes: parts.iter().map(|part| part.bytes).sum(),
            root: root.clone(),
        };
        holds::acknowledge(world, Hold::new(dag, Owner::Pin));
        Ok(root)
    };
    let root = pinning.await;

    // The end of the run removes a folder that stays.
    let query = [("arg", &path[..]), ("recursive", "true")];
    let _ = member.kubo("/api/v0/files/rm", &query).await;
    root
}

/// Removes a pin of the cluster, or a version of a dataset.
pub async fn remove_any(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    Ok(remove(world, member, chance).await?.dag.root)
}

/// Removes a pin or a version, and regrets it. The content may be gone by then, but a restore that
/// succeeds is a promise again.
pub async fn remove_and_undo(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let mut hold = remove(world, member, chance).await?;
    let root = hold.dag.root.clone();
    tokio::time::sleep(chance.seconds(1, 60)).await;

    let bytes = world.ledger.borrow().cluster_bytes() + hold.dag.bytes;
    require(bytes <= world.plan.budget_bytes(), || "no room".into())?;

    let (route, request) = match &hold.owner {
        Owner::Version(reference) => {
            let request = json!({"kind": "dataset", "reference": reference});
            ("/api/v2/registry/restore", request)
        }
        _ => ("/api/v2/cluster/pins/restore", json!({"pins": [root]})),
    };
    let restoring = async {
        let reply = world.any_writer(chance).post(route, request).await?;
        require(list(&reply["failures"]).is_empty(), || reply.to_string())
    };

    if let Err(error) = restoring.await {
        world.ledger.borrow_mut().replaced_roots.insert(root);
        return Err(error);
    }
    hold.uploader = None;
    holds::acknowledge(world, hold);
    Ok(format!("{root} is back"))
}

async fn remove(world: &World, member: &Member, chance: &mut Chance) -> Reply<Hold> {
    let hold = world.ledger.borrow_mut().release_any(chance);
    let hold = hold.ok_or("there is nothing to remove")?;
    let dag = &hold.dag;

    let (route, request) = match &hold.owner {
        Owner::Version(reference) => {
            let request = json!({"kind": "dataset", "reference": reference});
            ("/api/v2/registry/rm", request)
        }
        _ => (
            "/api/v2/cluster/pins/rm",
            json!({"cids": [dag.root], "all": true}),
        ),
    };
    member.post(route, request).await?;
    note!("{} is removed", dag.root);
    Ok(hold)
}

pub async fn pull_any(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let dag = world.ledger.borrow().any_cluster_dag(chance);
    let root = dag.ok_or("there is nothing to pull")?.root;
    pull(world, member, &root).await?;
    Ok(root)
}

pub async fn pull(world: &World, member: &Member, root: &str) -> Reply<()> {
    let path = world.library.new_path();
    let (root, out) = (root.to_owned(), path.clone());
    let getting = member.call(|client| async move { client.get(&root, &out, |_| ()).await });

    let written = getting.await;
    let _ = fs::remove_dir_all(path);
    written.map(drop)
}

/// Adds so much that the member must make room, and removes it again.
pub async fn fill(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let bytes = member.plan.disk_bytes * chance.pick(&[30, 50, 70]) / 100;
    let folder = world.library.folder(bytes, chance).await;

    let added = add(world, member, &folder).await;
    if added.is_ok() {
        world.pause(chance.seconds(1, 60)).await;
        remove_local_pin(world, member, &folder.dag.root).await?;
    }

    super::collect_locally(member).await?;
    added.map(|()| format!("{bytes} bytes"))
}
