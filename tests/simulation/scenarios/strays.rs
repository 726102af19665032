//! Reads that go wrong. What they have fetched from the cluster must still give way to a write.

use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use super::scenario;
use crate::{
    chance::Chance,
    clients::{
        content::{Folder, recursive},
        pins,
    },
    member::{Member, Reply, kubo},
    network::{Link, network},
    plan::{MIB, Plan},
    world::{World, require, text},
};

const DISK_BYTES: u64 = 8 * MIB;

/// A master, a worker with a small disk, and a leecher.
fn plan() -> Plan {
    let mut plan = Plan::quiet(1, 1, 1);
    plan.members[1].disk_bytes = DISK_BYTES;
    plan
}

/// A new folder that only the leecher has.
async fn leechers_folder(world: &World, chance: &mut Chance) -> Folder {
    let folder = world.library.folder(3 * MIB, chance).await;
    let leecher = world.member("leecher1");
    pins::add(world, leecher, &folder).await.unwrap();
    folder
}

/// Adds content without a pin, which may not fit.
async fn write(world: &World, member: &Member, bytes: u64, chance: &mut Chance) {
    let folder = world.library.folder(bytes, chance).await;
    let path = folder.path.clone();
    let mut options = recursive();
    options.pin = false;

    let adding = member.call(|client| async move { client.add(&path, &options, |_| ()).await });
    note!("wrote {bytes} bytes: {:?}", adding.await.map(drop));
}

/// Runs `refs -r`, and interrupts it after `patience`.
async fn read(member: &Member, folder: &Folder, patience: Duration) -> Reply<()> {
    let query = vec![
        ("arg", folder.dag.root.clone()),
        ("recursive", "true".into()),
    ];
    let reading = member.call(|client| async move {
        let lines = timeout(patience, kubo(client, "/api/v0/refs", query)).await;
        lines.map_or(Ok(()), |lines| lines.map(drop))
    });
    reading.await
}

fn count_stored(member: &Member, folder: &Folder) -> usize {
    let blocks = folder.dag.blocks.iter();
    blocks.filter(|block| member.stores(block)).count()
}

async fn assert_gives_way(world: &World, member: &Member, folder: &Folder, chance: &mut Chance) {
    sleep(Duration::from_secs(5)).await;
    write(world, member, DISK_BYTES, chance).await;

    let is_gone = async || {
        let count = count_stored(member, folder);
        require(count == 0, || format!("{count} blocks are left"))
    };
    world.eventually("the read is reclaimed", 60, is_gone).await;
}

#[test]
fn blocks_that_outwait_their_reader_give_way() {
    scenario(plan(), async |world| {
        let worker = world.member("worker1");
        let mut chance = Chance::new(1);

        let own = world.library.folder(6 * MIB, &mut chance).await;
        pins::add(world, worker, &own).await.unwrap();
        let folder = leechers_folder(world, &mut chance).await;

        // Each sweep waits for the leader, and the puts wait for the sweep.
        let distant = Link {
            delay: Duration::from_millis(100),
            ..Link::LAN
        };
        network().set_link(world.member("master1").host, distant);
        let narrow = Link {
            bytes_per_second: 2_000_000,
            ..Link::LAN
        };
        network().set_link(world.member("leecher1").host, narrow);

        for tenths in 8..18 {
            let patience = Duration::from_millis(tenths * 100);
            read(worker, &folder, patience).await.unwrap();
            assert_gives_way(world, worker, &folder, &mut chance).await;
            worker.kubo("/api/v0/repo/gc", &[]).await.unwrap();
        }
    });
}

#[test]
fn blocks_below_one_that_did_not_fit_give_way() {
    scenario(plan(), async |world| {
        let [_, worker, leecher] = &world.members[..] else {
            unreachable!()
        };
        let mut chance = Chance::new(1);

        for halvings in 0..20 {
            write(world, worker, DISK_BYTES >> halvings, &mut chance).await;
        }
        for _ in 0..5 {
            write(world, worker, 0, &mut chance).await;
        }
        let folder = leechers_folder(world, &mut chance).await;
        let narrow = Link {
            bytes_per_second: 100_000,
            ..Link::LAN
        };
        network().set_link(leecher.host, narrow);

        // The disk gets room when the task has read the branches, of which one may fit.
        let request = json!({"kind": "dag-stat", "input": folder.dag.root});
        let id = text(&leecher.post("/api/v2/tasks", request).await.unwrap()["id"]);
        sleep(Duration::from_secs(10)).await;
        assert!(count_stored(worker, &folder) <= 1);
        worker.kubo("/api/v0/repo/gc", &[]).await.unwrap();

        let query = [("id", &id[..]), ("timeout", "240s")];
        leecher.get("/api/v2/tasks/wait", &query).await.unwrap();
        assert!(count_stored(worker, &folder) > 1);
        assert_gives_way(world, worker, &folder, &mut chance).await;
    });
}

#[test]
fn a_read_just_before_a_crash_gives_way() {
    scenario(plan(), async |world| {
        let worker = world.member("worker1");
        let mut chance = Chance::new(1);

        let folder = leechers_folder(world, &mut chance).await;
        read(worker, &folder, Duration::from_secs(60))
            .await
            .unwrap();
        assert_eq!(count_stored(worker, &folder), folder.dag.blocks.len());

        worker.kill();
        worker.start().await;
        assert_gives_way(world, worker, &folder, &mut chance).await;
    });
}

#[test]
fn a_copy_into_the_files_tree_just_before_a_crash_gives_way() {
    scenario(plan(), async |world| {
        let worker = world.member("worker1");
        let mut chance = Chance::new(1);

        let folder = leechers_folder(world, &mut chance).await;
        let source = format!("/ipfs/{}", folder.dag.root);
        let query = [("arg", &source[..]), ("arg", "/copy")];
        worker.kubo("/api/v0/files/cp", &query).await.unwrap();
        worker.kill();
        worker.start().await;
        assert!(count_stored(worker, &folder) > 0);

        let query = [("arg", "/copy"), ("recursive", "true")];
        worker.kubo("/api/v0/files/rm", &query).await.unwrap();
        assert_gives_way(world, worker, &folder, &mut chance).await;
    });
}
