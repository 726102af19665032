//! Written stories, for behaviour that takes long only because it waits for timers.

mod backups;
mod new_key;
mod strays;
mod tasks;

use std::time::Duration;

use futures::future::{join, join_all};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    chance::Chance,
    checks::{health, holds},
    clients::pins,
    faults::Cuts,
    member::{Member, Reply},
    network::{Link, network},
    plan::{MIB, Plan},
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

async fn has_alert(master: &Member, name: &str) -> Reply<()> {
    let open = master.get("/api/v2/cluster/alerts", &[]).await?;
    let mut alerts = list(&open["alerts"]).iter();
    require(alerts.any(|alert| alert["name"] == name), || {
        open.to_string()
    })
}

async fn set(master: &Member, key: &str, value: &str) {
    let request = json!({"key": key, "value": value});
    let changing = master.post("/api/v2/cluster/config", request);
    changing.await.unwrap();
}

/// Removes a member, and starts its machine again with an empty repo.
async fn make_stranger(master: &Member, member: &Member) {
    let request = json!({"member": member.peer().to_string()});
    let removing = master.post("/api/v2/cluster/remove", request);
    removing.await.unwrap();

    member.kill();
    member.wipe();
    member.start().await;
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
        set(survivor, "pins.repair_delay", "10").await;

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

#[test]
fn alerts_stay_open_while_the_leader_changes() {
    scenario(Plan::quiet(3, 0, 0), async |world| {
        // Several masters would have to vote on these settings.
        let (master, others) = world.members.split_first().unwrap();
        for other in others {
            make_stranger(master, other).await;
        }
        for key in ["pins.max_copies", "pins.target_copies", "pins.min_copies"] {
            set(master, key, "4").await;
        }
        let request = json!({"cids": ["bafkqaatcga"]});
        master.post("/api/v2/cluster/pins", request).await.unwrap();

        for other in others {
            world.admit(other, master).await.unwrap();
        }
        let all_vote = async || world.has_all_members(master).await;
        world.eventually("three masters vote", 60, all_vote).await;

        let is_open = async || has_alert(master, "few-holders").await;
        world.eventually("the alert is open", 60, is_open).await;

        for _ in 0..3 {
            let transfer = master.post("/api/v2/cluster/transfer-leader", json!({}));
            transfer.await.unwrap();
            is_open().await.unwrap();
        }
    });
}

#[test]
fn a_master_without_a_majority_names_the_task_that_it_was_to_wait_for() {
    scenario(Plan::quiet(3, 0, 0), async |world| {
        for master in &world.members[1..] {
            master.stop().await;
        }

        let request = json!({"kind": "noop", "timeout_ms": 1_000, "wait_ms": 1_000});
        let reply = world.members[0].post("/api/v2/tasks", request).await;
        let error = reply.unwrap_err();
        assert!(error.contains("task status"), "{error}");
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn five_masters_join_at_once_and_one_of_six_stands_by() {
    scenario(Plan::quiet(6, 0, 0), async |world| {
        let (founder, others) = world.members.split_first().unwrap();
        for master in others {
            make_stranger(founder, master).await;
        }

        let joins = others.iter().map(|master| world.admit(master, founder));
        for joined in join_all(joins).await {
            joined.unwrap();
        }

        for master in others {
            let is_complete = async || world.has_all_members(master).await;
            world.eventually("five of six vote", 60, is_complete).await;
            let request = json!({"kind": "noop", "direct": true});
            master.post("/api/v2/tasks", request).await.unwrap();
        }
    });
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn a_lost_worker_stays_a_holder_until_another_has_its_copy() {
    scenario(Plan::quiet(1, 3, 0), async |world| {
        let [master, stays, lost, new] = &world.members[..] else {
            unreachable!()
        };
        let change = async |route, member: &Member| {
            let request = json!({"member": member.peer().to_string()});
            master.post(route, request).await.unwrap();
        };
        change("/api/v2/cluster/drain", master).await;
        change("/api/v2/cluster/drain", new).await;

        let mut chance = Chance::new(1);
        pins::pin(world, stays, 1_000, None, &mut chance)
            .await
            .unwrap();
        let root = world.ledger.borrow().any_cluster_dag(&mut chance);
        let root = root.unwrap().root;
        let has_copies = async |expected: [(&Member, &str); 2]| {
            let query = [("cid", &root[..])];
            let status = master.get("/api/v2/cluster/pins/status", &query).await?;
            let copies = list(&status["copies"]);
            let is_listed = |(member, state): &(&Member, &str)| {
                let peer = member.peer().to_string();
                let mut copies = copies.iter();
                copies.any(|copy| copy["peer"] == peer && copy["state"] == *state)
            };
            require(copies.len() == 2 && expected.iter().all(is_listed), || {
                status.to_string()
            })
        };
        let are_copied = async || has_copies([(stays, "pinned"), (lost, "pinned")]).await;
        world.eventually("two copies", 60, are_copied).await;

        // Beyond `pins.repair_delay`.
        lost.kill();
        sleep(Duration::from_secs(6 * 60)).await;
        has_copies([(stays, "pinned"), (lost, "away")])
            .await
            .unwrap();

        change("/api/v2/cluster/undrain", new).await;
        let is_replaced = async || has_copies([(stays, "pinned"), (new, "pinned")]).await;
        world.eventually("a new copy", 60, is_replaced).await;
    });
}

#[test]
fn removed_pins_give_way_before_a_disk_counts_as_nearly_full() {
    let mut plan = Plan::quiet(1, 0, 0);
    plan.members[0].disk_bytes = 32 * MIB;

    scenario(plan, async |world| {
        let master = &world.members[0];
        let mut chance = Chance::new(1);
        for _ in 0..31 {
            pins::pin(world, master, MIB, None, &mut chance)
                .await
                .unwrap();
        }
        let is_low = async || has_alert(master, "disk-low").await;
        world.eventually("the disk is low", 60, is_low).await;

        while pins::remove_any(world, master, &mut chance).await.is_ok() {}
        let is_healthy = async || health::is_healthy(master).await;
        world.eventually("health is ok", 120, is_healthy).await;

        // The other removals can still be undone.
        let blocks = master.stored_blocks().await;
        let stored_bytes: u64 = blocks.iter().map(|(_, bytes)| bytes).sum();
        assert!(stored_bytes > 27 * MIB, "{stored_bytes}");
    });
}

#[test]
fn a_pin_expires_on_time_just_after_the_masters_clock_was_corrected() {
    scenario(Plan::quiet(1, 1, 0), async |world| {
        let [master, worker] = &world.members[..] else {
            unreachable!()
        };
        master.stop().await;
        sleep(Duration::from_secs(5)).await;
        master.machine.set_clock(3 * 86_400_000, 0);
        master.start().await;

        let follows = async || {
            let status = worker.get(STATUS, &[]).await?;
            let warnings = status["warnings"].to_string();
            require(warnings.contains("this node's clock"), || warnings)
        };
        world.eventually("the worker follows", 60, follows).await;

        master.machine.set_clock(0, 0);
        let request = json!({"cids": ["bafkqaatcga"], "expire_in": "20s"});
        worker.post("/api/v2/cluster/pins", request).await.unwrap();
        assert_eq!(holds::listed_pins(master).await.unwrap().len(), 1);

        let has_expired = async || {
            let listed = holds::listed_pins(master).await?;
            require(listed.is_empty(), || format!("{listed:?}"))
        };
        world.eventually("the pin expires", 60, has_expired).await;
    });
}

#[test]
fn draining_the_only_member_of_a_zone_raises_an_alert() {
    let mut plan = Plan::quiet(1, 3, 0);
    for (member, zone) in plan.members.iter_mut().zip("aaab".chars()) {
        member.zone = Some(zone.into());
    }

    scenario(plan, async |world| {
        let master = &world.members[0];
        pins::pin(world, master, 1_000, None, &mut Chance::new(1))
            .await
            .unwrap();

        let request = json!({"member": world.member("worker3").peer().to_string()});
        master.post("/api/v2/cluster/drain", request).await.unwrap();
        let is_open = async || has_alert(master, "pins-in-one-zone").await;
        world.eventually("the alert is open", 60, is_open).await;

        sleep(Duration::from_secs(30)).await;
        assert!(health::is_healthy(master).await.is_err());
    });
}

/// The copies fill the leecher's link, so that the leader's search for their links times out.
#[test]
fn a_leecher_keeps_the_only_source_of_a_pin_while_its_link_is_full() {
    scenario(Plan::quiet(1, 2, 1), async |world| {
        let leecher = world.member("leecher1");
        let mut chance = Chance::new(1);

        for bytes_per_second in [100_000, 10_000] {
            let link = Link {
                bytes_per_second,
                queue: Duration::from_millis(400),
                ..Link::LAN
            };
            network().set_link(leecher.host, link);
            for _ in 0..4 {
                pins::pin(world, leecher, 2 * MIB, None, &mut chance)
                    .await
                    .unwrap();
                sleep(Duration::from_secs(3)).await;
                let collected = leecher.kubo("/api/v0/repo/gc", &[]).await;
                note!("collected: {collected:?}");
            }

            network().set_link(leecher.host, Link::LAN);
            let have_copies = async || {
                let ledger = world.ledger.borrow();
                let mut holds = ledger.cluster_holds();
                holds.try_for_each(|hold| health::has_copies(world, hold))
            };
            world.eventually("all is copied", 600, have_copies).await;
        }

        sleep(Duration::from_secs(10)).await;
        leecher.kubo("/api/v0/repo/gc", &[]).await.unwrap();
        let stored = leecher.stored_blocks().await;
        assert!(stored.iter().all(|(_, bytes)| *bytes < 100), "{stored:?}");
    });
}

#[test]
fn a_leecher_keeps_what_it_has_added_until_the_leader_answers() {
    scenario(Plan::quiet(3, 0, 1), async |world| {
        let leecher = world.member("leecher1");
        let folder = world.library.folder(1_000, &mut Chance::new(1)).await;
        pins::add(world, leecher, &folder).await.unwrap();
        pins::remove_local_pin(world, leecher, &folder.dag.root)
            .await
            .unwrap();

        // Frozen masters keep their connections.
        for master in world.masters() {
            master.process().freeze();
        }
        let error = leecher.kubo("/api/v0/repo/gc", &[]).await.unwrap_err();
        assert!(error.contains("the leader has not answered"), "{error}");
        assert!(folder.dag.blocks.iter().all(|block| leecher.stores(block)));

        for master in world.masters() {
            master.kill();
        }
        let error = leecher.kubo("/api/v0/repo/gc", &[]).await.unwrap_err();
        assert!(error.contains("only the leader knows"), "{error}");
        assert!(folder.dag.blocks.iter().all(|block| leecher.stores(block)));
    });
}
