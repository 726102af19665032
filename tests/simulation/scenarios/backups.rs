//! What the cluster keeps for a backup. The destination is left to the tests of real daemons.

use std::time::Duration;

use tokio::time::sleep;

use ipfs_kit_base::{Cid, cid};
use ipfs_kit_node::backup::{BackupCall, WantedBlocks};

use super::scenario;
use crate::{
    chance::Chance,
    checks::{health, holds},
    clients::pins,
    member::Member,
    plan::{MIB, Plan},
    world::{World, require},
};

/// Returns the size of the reply.
async fn step(master: &Member, call: BackupCall) -> usize {
    let calling =
        master.call(|client| async move { client.backup_step(&call).await?.bytes().await });
    calling.await.unwrap().len()
}

/// Adds content until a write is refused, which takes the space of removed pins.
async fn fill(world: &World, worker: &Member, chance: &mut Chance) {
    loop {
        let folder = world.library.folder(MIB, chance).await;
        if pins::add(world, worker, &folder).await.is_err() {
            return;
        }
    }
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn a_backup_keeps_a_removed_pin_for_an_hour_after_its_last_renewal() {
    let mut plan = Plan::quiet(1, 2, 0);
    for member in &mut plan.members {
        member.disk_bytes = 8 * MIB;
    }
    // The master has room for no copy, and needs none for the backup.
    plan.members[0].disk_bytes = 2 * MIB;

    scenario(plan, async |world| {
        let [master, workers @ ..] = &world.members[..] else {
            unreachable!()
        };
        let mut chance = Chance::new(1);
        pins::pin(world, &workers[0], 3 * MIB, None, &mut chance)
            .await
            .unwrap();
        let is_copied = async || {
            let ledger = world.ledger.borrow();
            let mut holds = ledger.cluster_holds();
            holds.try_for_each(|hold| health::has_copies(world, hold))
        };
        world.eventually("the pin is copied", 60, is_copied).await;

        let dag = world.ledger.borrow().any_cluster_dag(&mut chance).unwrap();
        let root = cid::parse(&dag.root).unwrap();
        let hold = BackupCall::Hold {
            run: 1,
            roots: vec![root],
            pool: Default::default(),
        };
        step(master, hold).await;

        pins::remove_any(world, master, &mut chance).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        for worker in workers {
            fill(world, worker, &mut chance).await;
            assert!(dag.blocks.iter().all(|block| worker.stores(block)));
        }

        let cids: Vec<Cid> = dag.blocks.iter().copied().collect();
        let wanted = WantedBlocks {
            root,
            cids,
            is_doubtful: false,
        };
        assert!(step(master, BackupCall::Blocks(vec![wanted])).await as u64 >= dag.bytes);
        assert!(!dag.blocks.iter().any(|block| master.stores(block)));

        // The command is killed.
        sleep(Duration::from_secs(59 * 60)).await;
        let is_released = async || {
            let listed = holds::listed_pins(master).await?;
            require(listed.is_empty(), || format!("{listed:?}"))
        };
        world.eventually("the hold expires", 120, is_released).await;

        sleep(Duration::from_secs(30)).await;
        for worker in workers {
            fill(world, worker, &mut chance).await;
            assert!(!dag.blocks.iter().any(|block| worker.stores(block)));
        }
    });
}
