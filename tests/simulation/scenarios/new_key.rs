//! The cluster gets a new key while members are away, work is under way, or a master crashes.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{STATUS, scenario};
use crate::{
    chance::Chance,
    checks::{health, holds, tasks},
    clients::{pins, versions, work},
    member::{Member, Reply},
    network::{Link, network},
    plan::{MIB, Plan},
    world::{World, list, require, text},
};

async fn rekey(master: &Member) -> Reply<Value> {
    master.post("/api/v2/cluster/rekey", json!({})).await
}

/// Waits until all members have one cluster ID, and the cluster is healthy. Returns that ID.
async fn until_united(world: &World) -> String {
    let is_united = async || {
        let mut ids = BTreeSet::new();
        for member in &world.members {
            ids.insert(text(&member.get(STATUS, &[]).await?["cluster"]));
        }
        require(ids.len() == 1, || format!("{ids:?}"))?;

        world.has_all_members(&world.members[0]).await?;
        health::is_healthy(&world.members[0]).await?;
        Ok(ids.pop_first().unwrap())
    };
    world.eventually("all have one key", 120, is_united).await
}

async fn until_copied(world: &World) {
    let have_copies = async || {
        let ledger = world.ledger.borrow();
        let mut holds = ledger.cluster_holds();
        holds.try_for_each(|hold| health::has_copies(world, hold))
    };
    world.eventually("all is copied", 300, have_copies).await;
}

/// The holders of each pin, by the masters' account.
async fn placement(master: &Member) -> Vec<Value> {
    let mut all = Vec::new();
    for root in holds::listed_pins(master).await.unwrap() {
        let query = [("cid", &root[..])];
        let status = master.get("/api/v2/cluster/pins/status", &query).await;
        all.push(status.unwrap()["copies"].take());
    }
    all
}

fn private_plan(masters: usize, workers: usize) -> Plan {
    Plan {
        is_private: true,
        ..Plan::quiet(masters, workers, 1)
    }
}

#[test]
fn a_new_key_keeps_the_copies_and_reaches_members_that_were_away() {
    scenario(private_plan(3, 3), async |world| {
        let mut chance = Chance::new(1);
        let master = world.member("master2");
        let away = ["master3", "worker3", "leecher1"].map(|name| world.member(name));
        for _ in 0..4 {
            let writer = world.any_writer(&mut chance);
            let pinning = pins::pin(world, writer, 10_000, None, &mut chance);
            pinning.await.unwrap();
            let pushing = versions::push_dataset(world, writer, 10_000, &mut chance);
            pushing.await.unwrap();
        }
        until_copied(world).await;
        let old_id = until_united(world).await;
        let before = placement(master).await;

        // A master that has not described itself may have a secret.
        away[0].describe().await;
        let has_name = async || {
            let members = master.get(STATUS, &[]).await?["members"].to_string();
            require(members.contains("master3"), || members.clone())
        };
        world.eventually("it has a name", 60, has_name).await;

        for member in away {
            member.stop().await;
        }
        let reply = rekey(master).await.unwrap();
        let missing = [list(&reply["missing"]), list(&reply["missing_leechers"])].concat();
        assert_eq!(missing, away.map(|member| member.peer().to_string()));

        for member in away {
            member.start().await;
        }
        let new_id = until_united(world).await;
        assert!(new_id != old_id && reply["cluster"] == new_id, "{reply}");
        assert_eq!(placement(master).await, before);

        // Members must not take their copies for those of another cluster.
        master.post("/api/v2/cluster/gc", json!({})).await.unwrap();
        let usage = master.get("/api/v2/cluster/usage", &[]).await.unwrap();
        for member in list(&usage["members"]) {
            assert_eq!(member["store"]["forgotten_bytes"], 0, "{usage}");
        }

        let pushing = versions::push_dataset(world, away[1], 10_000, &mut chance);
        pushing.await.unwrap();
        pins::pull_any(world, away[2], &mut chance).await.unwrap();
    });
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn copies_tasks_and_jobs_continue_under_a_new_key() {
    scenario(private_plan(3, 2), async |world| {
        let mut chance = Chance::new(1);
        let leecher = world.member("leecher1");
        for member in &world.members {
            let link = Link {
                delay: Duration::from_millis(30),
                bytes_per_second: 200_000,
                ..Link::LAN
            };
            network().set_link(member.host, link);
        }

        for master in world.masters() {
            let pinning = pins::pin(world, master, 2 * MIB, None, &mut chance);
            pinning.await.unwrap();
            for submitter in [master, leecher] {
                let task = work::submit_tasks(world, submitter, &mut chance);
                task.await.unwrap();
                let job = work::submit_job(world, submitter, &mut chance);
                job.await.unwrap();
            }

            let reply = rekey(master).await.unwrap();
            assert_eq!(list(&reply["switched"]).len(), 6, "{reply}");
        }

        let have_ended = async || tasks::have_ended(world, leecher).await;
        world.eventually("all work ends", 1_200, have_ended).await;
        let jobs = leecher.get("/api/v2/jobs", &[]).await.unwrap();
        for job in list(&jobs["jobs"]) {
            assert_eq!(job["state"], "completed", "{job}");
        }
        until_copied(world).await;
        until_united(world).await;
    });
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn masters_agree_on_one_key_after_crashes_and_concurrent_commands() {
    scenario(private_plan(3, 1), async |world| {
        let mut chance = Chance::new(1);
        let pinning = pins::pin(world, &world.members[0], 10_000, None, &mut chance);
        pinning.await.unwrap();

        for delay_ms in [1, 2, 4, 8, 15, 30, 60, 120, 250, 500, 1_000, 2_000] {
            let victims = [world.any_master(&mut chance), world.any_writer(&mut chance)];
            let crashing = async {
                sleep(Duration::from_millis(delay_ms)).await;
                for victim in victims.iter().filter(|victim| victim.is_running()) {
                    victim.kill();
                }
            };
            let (reply, ()) = join(rekey(victims[0]), crashing).await;
            note!("after {delay_ms} ms: {reply:?}");

            for victim in victims.iter().filter(|victim| !victim.is_running()) {
                victim.start().await;
            }
            until_united(world).await;
        }

        let old_id = until_united(world).await;
        let replies = join(rekey(&world.members[0]), rekey(&world.members[1])).await;
        note!("{replies:?}");
        assert_ne!(until_united(world).await, old_id);
        until_copied(world).await;
    });
}
