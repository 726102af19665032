//! Calls that submit tasks and detached jobs.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use super::Call;
use crate::{
    aims::Moment,
    chance::Chance,
    checks::{attempts, values},
    member::{Member, Reply},
    network::Link,
    plan::MemberPlan,
    world::{World, list, require, text},
};

/// How many tasks of a large batch are followed; asking about each takes long.
const FOLLOWED_TASKS: usize = 4;

/// Submits a large batch and a job in turns, whatever other calls the plan has.
pub async fn run(world: &World, mut chance: Chance) {
    let longest_pause = 40.max(world.plan.duration.as_secs() / 10);
    for call in [Call::Batch, Call::Job].into_iter().cycle() {
        if !world.pause(chance.seconds(10, longest_pause)).await {
            return;
        }
        super::attempt(world, call, &mut chance).await;
    }
}

/// Submits more tasks than one batch of the log has. Each returns its arguments.
pub async fn submit_batch(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    // On a narrow link, large ones would stand for hundreds of MiB in the log at once.
    let is_fast = |it: &MemberPlan| it.link.bytes_per_second == Link::LAN.bytes_per_second;
    let is_large = chance.percent(50) && world.plan.members.iter().all(is_fast);
    let text_bytes = if is_large { 1_200 } else { 0 };
    let task = |number| json!({"kind": values::KIND, "args": [number, "x".repeat(text_bytes)]});
    let tasks = Vec::from_iter((0..chance.scale(65, 150)).map(task));
    let request = json!({"tasks": tasks, "direct": chance.percent(30)});

    let reply = member.post("/api/v2/tasks/batch", request).await?;
    let tasks = list(&reply["tasks"]).iter();
    let accepted = Vec::from_iter(tasks.filter(|task| task["error_kind"].is_null()));
    require(!accepted.is_empty(), || reply["tasks"][0].to_string())?;

    for _ in 0..FOLLOWED_TASKS {
        let id = text(&chance.pick(&accepted)["id"]);
        world.tasks.borrow_mut().accepted_task(id);
    }
    Ok(format!("{} tasks", accepted.len()))
}

/// Submits several tasks of the built-in kinds at once, so that they share log entries.
pub async fn submit_tasks(world: &World, member: &Member, chance: &mut Chance) -> Reply<String> {
    let count = chance.scale(1, 12);
    let requests = Vec::from_iter((0..count).map(|_| any_task(world, chance)));
    let replies = join_all(requests.into_iter().map(|it| submit(world, member, it))).await;
    let ids: Vec<String> = replies.into_iter().collect::<Reply<_>>()?;
    Ok(ids.join(" "))
}

/// Submits a task that takes seconds, and shows its worker to the aimed faults.
pub async fn submit_slow_task(world: &World, member: &Member) -> Reply<String> {
    let id = submit(world, member, json!({"kind": attempts::KIND})).await?;

    for _ in 0..5 {
        if !world.aim.is_at(Moment::Attempt) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(400)).await;
        let status = member.get("/api/v2/tasks/status", &[("id", &id)]).await?;
        if let Some(worker) = world.member_with(&status["worker"]) {
            world.aim.offer(Moment::Attempt, worker);
        }
    }
    Ok(id)
}

fn any_task(world: &World, chance: &mut Chance) -> Value {
    let input = world.ledger.borrow().any_cluster_dag(chance);
    let mut request = match input {
        Some(input) if chance.percent(60) => {
            json!({"kind": chance.pick(&["hash", "dag-stat"]), "input": input.root})
        }
        _ => json!({"kind": "noop"}),
    };
    request["direct"] = chance.percent(50).into();
    request
}

async fn submit(world: &World, member: &Member, request: Value) -> Reply<String> {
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
