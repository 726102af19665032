//! Clients that write and read one setting on the masters throughout the run. They show whether the
//! cluster takes changes, and give Porcupine its longest history.

use std::time::Duration;

use serde_json::json;

use crate::{
    aims::Moment,
    chance::Chance,
    checks::history::Operation,
    kernel::now,
    member::{Member, Reply},
    world::{World, list},
};

const CONFIG: &str = "/api/v2/cluster/config";
/// A setting whose exact value has no effect on the run.
const KEY: &str = "jobs.quota";
const DEFAULT_VALUE: u64 = 10 << 30;

pub async fn run(world: &World, mut chance: Chance) {
    let longest_pause = 20.max(world.plan.duration.as_secs() / 200);
    while world.pause(chance.seconds(1, longest_pause)).await {
        let [first, second] = [(); 2].map(|()| world.any_master(&mut chance));
        let began = now();
        let (written, read) = if chance.percent(50) {
            tokio::join!(write(world, first), read(world, second))
        } else {
            (write(world, first).await, read(world, second).await)
        };

        if written.is_ok() && world.aim.is_at(Moment::Change) {
            race_with_new_leader(world, first, &mut chance).await;
        }

        for (what, master, reply) in [("change", first, written), ("read", second, read)] {
            world.count(format!("Setting {what}"), reply.is_ok());
            if let Err(error) = reply
                && world.is_calm_since(began)
            {
                violation!(
                    "without a fault, {} refuses a {what}: {error}",
                    master.name()
                );
            }
        }
    }
}

/// Has the leader cut off, and asks it for what its successor has changed meanwhile.
async fn race_with_new_leader(world: &World, master: &Member, chance: &mut Chance) {
    let status = master.get("/api/v2/cluster/status", &[]).await;
    let Some(leader) = status.ok().and_then(|it| world.member_with(&it["leader"])) else {
        return;
    };
    world.aim.offer(Moment::Change, leader);

    let mut others = Vec::from_iter(world.masters());
    others.retain(|other| other.host != leader.host);
    world.pause(Duration::from_millis(100)).await;
    if write(world, chance.pick(&others)).await.is_ok() {
        let _ = read(world, leader).await;
    }
}

async fn write(world: &World, master: &Member) -> Reply<()> {
    let number = world.library.next_number();
    let request = json!({"key": KEY, "value": (DEFAULT_VALUE + number).to_string()});
    let began = now();
    let reply = master.post(CONFIG, request).await;

    let operation = Operation::Write("setting", number);
    match reply {
        Ok(_) => world.history.borrow_mut().record(began, operation),
        Err(_) => world
            .history
            .borrow_mut()
            .record_unanswered(began, operation),
    }
    reply.map(drop)
}

pub async fn read(world: &World, master: &Member) -> Reply<()> {
    let began = now();
    let reply = master.get(CONFIG, &[]).await?;

    let mut settings = list(&reply["settings"]).iter();
    let setting = settings.find(|setting| setting["key"] == KEY).unwrap();
    let number = setting["value"].as_u64().unwrap() - DEFAULT_VALUE;
    world
        .history
        .borrow_mut()
        .record(began, Operation::Read("setting", number));
    Ok(())
}
