//! Calls of the registry: large versions of a dataset, which come and go, and small versions of a
//! model, whose numbers and alias Porcupine checks.

use serde_json::json;

use ipfs_kit_client::api::PushOptions;

use super::pins;
use crate::{
    chance::Chance,
    checks::{
        history::Operation,
        holds::{self, Hold, Owner, block_key},
    },
    kernel::now,
    member::{Member, Reply},
    world::{World, list, require, text},
};

pub const DATASET: &str = "pictures";
pub const MODEL: &str = "classifier";
const ALIAS: &str = "production";

/// Pushes a folder, and waits for its copies.
pub async fn push_dataset(
    world: &World,
    member: &Member,
    bytes: u64,
    chance: &mut Chance,
) -> Reply<String> {
    let folder = world.library.folder(bytes, chance).await;
    let path = folder.path.clone();
    // Each version has other files.
    let options = PushOptions::default()
        .force(true)
        .cache_folder(world.library.new_path());
    let pushing =
        member.call(|client| async move { client.datasets().push(DATASET, path, options).await });

    let version = pushing.await?;
    assert_eq!(version.cid.to_string(), folder.dag.root);

    let mut dag = folder.dag.clone();
    dag.blocks.insert(block_key(&version.id.to_string()));
    let reference = format!("{DATASET}@{}", version.number);
    holds::acknowledge(world, Hold::new(dag, Owner::Version(reference.clone())));
    Ok(format!("{reference}, {}, {bytes} bytes", version.cid))
}

/// Several calls at once, on different members, so that they race.
pub async fn use_model(world: &World, chance: &mut Chance) -> Reply<String> {
    // Two of them are always pushes.
    let kinds = [0, 0, chance.below(4), chance.below(4)];
    let calls = kinds
        .map(|kind| (kind, chance.fork()))
        .map(async |(kind, mut chance)| {
            let writer = world.any_writer(&mut chance);
            let reader = world.any_member(&mut chance);
            match kind {
                0 => push_model(world, writer, &mut chance).await,
                1 => tag_model(world, writer, &mut chance).await,
                2 => look_up(world, reader, Some(ALIAS)).await,
                _ => look_up(world, reader, None).await,
            }
        });

    let replies = futures::future::join_all(calls).await;
    let summary = format!("{replies:?}");
    require(replies.iter().any(Result::is_ok), || summary.clone())?;
    Ok(summary)
}

async fn push_model(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let folder = world.library.folder(2_000, chance).await;
    let root = &folder.dag.root;
    pins::add(world, member, &folder).await?;

    // Half of the pushes are of a folder that has the latest version.
    let mut version = json!({"name": MODEL});
    let mut base_number = None;
    let query = [("kind", "model"), ("arg", MODEL)];
    if chance.below(2) == 0
        && let Ok(base) = member.get("/api/v2/registry/version", &query).await
    {
        version["based_on"] = base["id"].clone();
        base_number = base["version"].as_u64();
    }

    let request = json!({"kind": "model", "content": root, "no_wait": true, "version": version});
    let began = now();
    let reply = member.post("/api/v2/registry/push", request).await;
    let number = reply.map(|version| version["version"].as_u64().unwrap());

    match number {
        Ok(number) => {
            if base_number.is_some_and(|base| number != base + 1) {
                violation!("version {number} has undone those after {base_number:?}");
            }
            world
                .history
                .borrow_mut()
                .record(began, Operation::Push(number));
            holds::acknowledge(world, Hold::new(folder.dag.clone(), Owner::Model));
        }
        Err(_) => world
            .history
            .borrow_mut()
            .record_unanswered_push(began, root),
    }
    pins::remove_local_pin(world, member, root).await?;
    Ok(format!("pushed {}", number?))
}

async fn tag_model(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let latest = world.history.borrow().latest_version();
    require(latest > 0, || "there is no version".into())?;
    let number = 1 + chance.below(latest as usize) as u64;

    let reference = format!("{MODEL}@{number}");
    let request = json!({"kind": "model", "reference": reference, "alias": ALIAS});
    let began = now();
    let reply = member.post("/api/v2/registry/tag", request).await;

    let operation = Operation::Write("alias", number);
    match reply {
        Ok(_) => world.history.borrow_mut().record(began, operation),
        Err(_) => world
            .history
            .borrow_mut()
            .record_unanswered(began, operation),
    }
    reply.map(|_| format!("tagged {number}"))
}

/// Reads the number that the alias has, or that of the latest version.
async fn look_up(world: &World, member: &Member, alias: Option<&str>) -> Reply<String> {
    let (key, reference) = match alias {
        Some(alias) => ("alias", format!("{MODEL}@{alias}")),
        None => ("version", MODEL.to_owned()),
    };

    let began = now();
    let query = [("kind", "model"), ("arg", &reference)];
    let version = member.get("/api/v2/registry/version", &query).await?;
    if version["stale"] != false {
        violation!("{reference} was looked up without the leader");
    }

    let number = version["version"].as_u64().unwrap();
    world
        .history
        .borrow_mut()
        .record(began, Operation::Read(key, number));
    Ok(format!("{key} is {number}"))
}

/// Learns which of the pushes without an answer have happened, and reads the final values.
pub async fn complete_history(world: &World) {
    let master = &world.members[0];
    let query = [("kind", "model"), ("arg", MODEL)];
    let log = match master.get("/api/v2/registry/log", &query).await {
        Ok(log) => log,
        Err(_) if world.history.borrow().latest_version() == 0 => return,
        Err(error) => violation!("the model's versions are lost: {error}"),
    };

    for version in list(&log["versions"]) {
        let number = version["version"].as_u64().unwrap();
        world
            .history
            .borrow_mut()
            .found_version(&text(&version["cid"]), number);
    }

    look_up(world, master, None).await.unwrap();
    if let Err(error) = look_up(world, master, Some(ALIAS)).await {
        note!("the alias is not set: {error}");
        world
            .history
            .borrow_mut()
            .record(now(), Operation::Read("alias", 0));
    }
}
