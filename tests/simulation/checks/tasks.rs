//! No accepted task or job is lost, each comes to an end, and none has two outcomes.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;

use crate::{
    chance::Chance,
    kernel::now,
    member::{Member, Reply},
    world::{World, require, text},
};

const INTERVAL: Duration = Duration::from_secs(20);
/// How long an outcome is compared. The masters prune the records of tasks later.
const WATCH_TIME: Duration = Duration::from_secs(5 * 60);
const UNFINISHED_TASK: [&str; 3] = ["pending", "assigned", "running"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Task,
    Job,
}

#[derive(Default)]
pub struct TaskLedger {
    /// By ID: the first outcome that a member has shown, and when.
    watched: BTreeMap<(Kind, String), Option<(String, Duration)>>,
}

impl TaskLedger {
    pub fn accepted_task(&mut self, id: String) {
        self.watched.insert((Kind::Task, id), None);
    }

    pub fn accepted_job(&mut self, id: String) {
        self.watched.insert((Kind::Job, id), None);
    }
}

pub async fn run(world: &World, mut chance: Chance) {
    while world.pause(INTERVAL).await {
        let member = world.any_member(&mut chance);
        if !member.is_away.get() {
            let _ = have_ended(world, member).await;
        }
    }
}

/// Asks `member` about all tasks and jobs, and compares its answers with earlier ones.
pub async fn have_ended(world: &World, member: &Member) -> Reply<()> {
    let watched: Vec<_> = world.tasks.borrow().watched.keys().cloned().collect();
    let mut unfinished = Vec::new();

    for (kind, id) in watched {
        let began = now();
        let outcome = match outcome(member, kind, &id).await {
            Ok(outcome) => outcome,
            Err(error) if world.is_calm_since(began) => {
                violation!("{} does not know {kind:?} {id}: {error}", member.name())
            }
            Err(error) => return Err(error),
        };

        match outcome {
            Some(outcome) => compare(world, member, (kind, id), outcome).await,
            None => unfinished.push((kind, id)),
        }
    }
    require(unfinished.is_empty(), || format!("{unfinished:?}"))
}

async fn outcome(member: &Member, kind: Kind, id: &str) -> Reply<Option<String>> {
    let shown = |status: &Value, keys: [&str; 3]| keys.map(|key| status[key].to_string()).join(" ");

    Ok(match kind {
        Kind::Task => {
            let status = member.get("/api/v2/tasks/status", &[("id", id)]).await?;
            super::attempts::check(&status);
            super::values::check(&status);
            let has_ended = !UNFINISHED_TASK.contains(&&text(&status["state"])[..]);
            has_ended.then(|| shown(&status, ["state", "result", "error"]))
        }
        Kind::Job => {
            let status = member.get("/api/v2/jobs/status", &[("id", id)]).await?;
            let has_ended = !status["ended_ms"].is_null();
            has_ended.then(|| shown(&status, ["state", "cid", "error"]))
        }
    })
}

async fn compare(world: &World, member: &Member, key: (Kind, String), outcome: String) {
    let (kind, id) = &key;
    let Some(known) = world.tasks.borrow().watched.get(&key).cloned() else {
        return;
    };

    let Some((first, seen)) = known else {
        note!("{kind:?} {id} has ended: {outcome}");
        world.count(
            format!("{kind:?} completed"),
            outcome.starts_with("\"completed\""),
        );
        world
            .tasks
            .borrow_mut()
            .watched
            .insert(key, Some((outcome, now())));
        return;
    };
    if first != outcome {
        violation!(
            "{kind:?} {id} has two outcomes: {first}, and on {} {outcome}",
            member.name()
        );
    }

    if now() > seen + WATCH_TIME {
        world.tasks.borrow_mut().watched.remove(&key);
        if *kind == Kind::Job {
            // A job keeps its input. The end of the run removes one that stays.
            let _ = member.kubo("/api/v2/jobs/rm", &[("id", id)]).await;
        }
    }
}
