//! Calls that submit tasks and detached jobs of the built-in kinds.

use serde_json::json;

use crate::{
    chance::Chance,
    member::{Member, Reply},
    world::{World, text},
};

pub async fn submit_task(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let input = world.ledger.borrow().any_cluster_dag(chance);
    let mut request = match input {
        Some(input) if chance.percent(60) => {
            json!({"kind": chance.pick(&["hash", "dag-stat"]), "input": input.root})
        }
        _ => json!({"kind": "noop"}),
    };
    request["direct"] = chance.percent(50).into();

    let id = text(&member.post("/api/v2/tasks", request).await?["id"]);
    world.tasks.borrow_mut().accepted_task(id.clone());
    Ok(id)
}

pub async fn submit_job(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let input = world.ledger.borrow().any_cluster_dag(chance);
    let request = json!({"kind": "hash", "over": input.ok_or("there is no input")?.root});

    let id = text(&member.post("/api/v2/jobs/submit", request).await?["id"]);
    world.tasks.borrow_mut().accepted_job(id.clone());
    Ok(id)
}
