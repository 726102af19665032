//! The content of a task, through the restarts of its submitter and its worker.

use serde_json::json;

use super::scenario;
use crate::{
    chance::Chance,
    checks::holds::block_key,
    clients::pins,
    member::Member,
    plan::{MIB, Plan},
    world::text,
};

#[test]
fn a_task_keeps_its_input_until_it_ends_and_its_result_outlives_its_worker() {
    scenario(Plan::quiet(1, 1, 1), async |world| {
        let [master, worker, leecher] = &world.members[..] else {
            unreachable!()
        };
        let change = async |route, member: &Member| {
            let request = json!({"member": member.peer().to_string()});
            master.post(route, request).await.unwrap();
        };
        for member in [master, worker] {
            change("/api/v2/cluster/drain", member).await;
        }

        let folder = world.library.folder(MIB, &mut Chance::new(1)).await;
        let input = &folder.dag;
        pins::add(world, leecher, &folder).await.unwrap();
        let request = json!({"kind": "hash", "input": input.root});
        let id = text(&leecher.post("/api/v2/tasks", request).await.unwrap()["id"]);
        let unpinning = pins::remove_local_pin(world, leecher, &input.root);
        unpinning.await.unwrap();

        leecher.kill();
        leecher.start().await;
        leecher.kubo("/api/v0/repo/gc", &[]).await.unwrap();
        assert!(input.blocks.iter().all(|block| leecher.stores(block)));

        for member in [worker, master] {
            change("/api/v2/cluster/undrain", member).await;
        }
        let query = [("id", &id[..]), ("timeout", "240s")];
        let task = master.get("/api/v2/tasks/wait", &query).await.unwrap();
        assert_eq!(task["worker"], worker.peer().to_string());
        worker.stop().await;
        assert!(master.stores(&block_key(&text(&task["result"]))));

        leecher.kubo("/api/v0/repo/gc", &[]).await.unwrap();
        assert!(!input.blocks.iter().any(|block| leecher.stores(block)));
    });
}
