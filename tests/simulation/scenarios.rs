//! Written stories, for behaviour that takes long only because it waits for timers.

use std::time::Duration;

use futures::future::join;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    chance::Chance,
    checks::holds,
    clients::pins,
    faults::Cuts,
    member::{Member, Reply},
    plan::Plan,
    runner,
    world::{self, World, list, require, text},
};

const STATUS: &str = "/api/v2/cluster/status";

/// Runs the calling test's story in a simulated cluster.
fn scenario(plan: Plan, story: impl AsyncFnOnce(&'static World) + Send + 'static) {
    match runner::child() {
        Some((seed, folder)) => world::simulate(seed, plan, folder, story),
        None => drop(runner::run(&runner::test_name(), 1).unwrap()),
    }
}

async fn status_when(
    world: &World,
    master: &Member,
    what: &str,
    is_so: impl Fn(&Value) -> bool,
) -> Value {
    let matches = async || {
        let status = master.get(STATUS, &[]).await?;
        require(is_so(&status), || status.to_string())?;
        Ok(status)
    };
    world.eventually(what, 300, matches).await
}

fn votes(status: &Value, master: &Member) -> bool {
    let mut members = list(&status["members"]).iter();
    members.any(|member| member["peer"] == master.peer().to_string() && member["voter"] == true)
}

#[test]
fn tasks_and_receipts_arrive_after_a_cut_of_a_minute() {
    scenario(Plan::quiet(1, 1, 1), async |world| {
        let leecher = world.member("leecher1");
        let submit = async || -> Reply<String> {
            let request = json!({"kind": "noop", "timeout_ms": 240_000});
            Ok(text(&leecher.post("/api/v2/tasks", request).await?["id"]))
        };
        let outcome = async |id: Reply<String>| {
            let query = [("id", &id?[..]), ("timeout", "240s")];
            leecher.get("/api/v2/tasks/wait", &query).await
        };

        // One task ends during the cut, and one is submitted during it.
        let worker = world.member("worker1").process();
        worker.freeze();
        let before = submit().await;
        let cuts = Cuts::around(world, leecher);
        worker.thaw();

        let during = async { outcome(submit().await).await };
        let mut both = Box::pin(join(outcome(before), during));
        let early = timeout(Duration::from_secs(60), &mut both).await;
        assert!(early.is_err(), "{early:?}");

        cuts.repair();
        for receipt in <[_; 2]>::from(both.await) {
            let id = text(&receipt.unwrap()["id"]);
            let task = leecher
                .get("/api/v2/tasks/status", &[("id", &id)])
                .await
                .unwrap();
            assert_eq!(task["state"], "completed");
            assert_eq!(task["attempts"], 1);
        }
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_standby_master_takes_the_vote_of_a_dead_one() {
    scenario(Plan::quiet(4, 0, 0), async |world| {
        let [first, _, dead, standby] = &world.members[..] else {
            unreachable!()
        };
        let status = first.get(STATUS, &[]).await.unwrap();
        assert!(votes(&status, dead) && !votes(&status, standby), "{status}");

        dead.stop().await;
        let is_replaced = |status: &Value| votes(status, standby) && !votes(status, dead);
        status_when(world, standby, "the standby votes", is_replaced).await;
    });
}

/// One of three masters is left, first the leader and then a follower.
#[test]
fn without_a_majority_the_status_has_no_leader() {
    scenario(Plan::quiet(3, 0, 0), async |world| {
        let has_leader = |status: &Value| !status["leader"].is_null();

        for leader_stays in [true, false] {
            let status =
                status_when(world, &world.members[0], "there is a leader", has_leader).await;
            let leads = |master: &&Member| status["leader"] == master.peer().to_string();
            let mut masters: Vec<&Member> = world.members.iter().collect();
            masters.sort_by_key(|master| leads(master) != leader_stays);
            let [survivor, second, third] = masters[..] else {
                unreachable!()
            };

            second.kill();
            third.kill();
            let alone = status_when(world, survivor, "there is no leader", |status| {
                !has_leader(status)
            });
            assert_eq!(list(&alone.await["members"]).len(), 3);

            second.start().await;
            for master in [survivor, second] {
                status_when(world, master, "there is a leader again", has_leader).await;
            }
            third.start().await;
        }
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn losing_a_whole_zone_loses_no_pin() {
    // Without zones, half of the pins would have both copies in zone a.
    let mut plan = Plan::quiet(3, 4, 0);
    for (member, zone) in plan.members.iter_mut().zip("abcaaab".chars()) {
        member.zone = Some(zone.into());
    }

    scenario(plan, async |world| {
        let mut chance = Chance::new(1);
        let survivor = world.member("master2");
        let delay = json!({"key": "pins.repair_delay", "value": "10"});
        survivor
            .post("/api/v2/cluster/config", delay)
            .await
            .unwrap();

        let source = world.member("worker1");
        for _ in 0..20 {
            pins::pin(world, source, 1_000, None, &mut chance)
                .await
                .unwrap();
        }
        let are_in = async |zone: &str| {
            let ledger = world.ledger.borrow();
            let mut blocks = ledger.cluster_holds().flat_map(|hold| &hold.dag.blocks);
            let is_in_zone = |member: &Member| member.plan.zone.as_deref() == Some(zone);
            let missing = blocks.find(|block| !holds::holders(world, block).any(is_in_zone));
            require(missing.is_none(), || {
                format!("{missing:?} is not in zone {zone}")
            })
        };
        world
            .eventually("zone b has all pins", 300, async || are_in("b").await)
            .await;

        for name in ["master1", "worker1", "worker2", "worker3"] {
            world.member(name).kill();
        }
        world
            .eventually("zone c has all pins", 300, async || are_in("c").await)
            .await;
        assert_eq!(holds::listed_pins(survivor).await.unwrap().len(), 20);
    });
}
