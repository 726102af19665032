//! Placement groups split as workers join, and move to members with room.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use sha2::{Digest, Sha256};

use super::{space::worker, *};
use crate::common::{http, until, with_role, within};

/// The groups that get pins, each just enough to split.
const SPLITTING: usize = 80;
const PINS_PER_GROUP: usize = 3;
const PINS: usize = SPLITTING * PINS_PER_GROUP;
/// The most workers with which no group splits.
const FEW_WORKERS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(240);

/// The state of each pin's copy on each of its holders.
type States = BTreeMap<String, BTreeMap<String, String>>;

/// The states of all copies; `None` while the master is too busy to answer.
fn states(master: &Daemon) -> Option<States> {
    let page: Value =
        serde_json::from_str(&http(master, "GET /api/v0/cluster/status", &[], "").2).unwrap();
    let copies = |pin: &Value| {
        column(&pin["copies"], "peer")
            .into_iter()
            .zip(column(&pin["copies"], "state"))
            .collect()
    };
    Some(
        page["pins"]
            .as_array()?
            .iter()
            .map(|pin| (text(&pin["cid"]), copies(pin)))
            .collect(),
    )
}

/// Polls the states, which takes the master a while.
#[allow(clippy::disallowed_methods, reason = "the pause between two polls")]
fn states_when(master: &Daemon, what: &str, mut wanted: impl FnMut(&States) -> bool) -> States {
    within(TIMEOUT, what, || {
        std::thread::sleep(Duration::from_secs(1));
        states(master).filter(&mut wanted)
    })
}

fn complete(copies: &BTreeMap<String, String>) -> usize {
    copies.values().filter(|state| *state == "pinned").count()
}

fn is_settled(states: &States) -> bool {
    states
        .values()
        .all(|copies| copies.len() == 2 && complete(copies) == 2)
}

fn held_by(states: &States, peer: &str) -> BTreeSet<String> {
    states
        .iter()
        .filter(|(_, copies)| copies.contains_key(peer))
        .map(|(cid, _)| cid.clone())
        .collect()
}

fn leaves(daemon: &Daemon, command: &[&str]) -> BTreeSet<String> {
    let lines = daemon.text(command);
    lines
        .lines()
        .filter(|cid| cid.starts_with("bafk"))
        .map(String::from)
        .collect()
}

/// The pins that survive a garbage collection on a member.
fn kept_by(states: &States, member: &Daemon) -> BTreeSet<String> {
    member.ok(&["repo", "gc"]);
    leaves(member, &["refs", "local"])
        .into_iter()
        .filter(|cid| states.contains_key(cid))
        .collect()
}

fn groups(master: &Daemon) -> usize {
    master.metric("cluster_placement_groups").unwrap_or(0) as usize
}

/// Waits until the workers keep about equally many pins, and exactly those that the status names.
fn await_even(master: &Daemon, workers: &[Daemon]) -> States {
    let mean = 2 * PINS / workers.len();
    states_when(master, "the workers have their shares", |states| {
        is_settled(states)
            && workers
                .iter()
                .all(|worker| held_by(states, &worker.peer).len().abs_diff(mean) <= mean / 4)
            && workers
                .iter()
                .all(|worker| held_by(states, &worker.peer) == kept_by(states, worker))
    })
}

fn await_loss(master: &Daemon, peer: &str) {
    let is_lost = |member: &&Value| member["peer"] == peer && member["state"] == "lost";
    master.status_when("the worker is lost", |status| {
        with_role(status, "worker").iter().any(is_lost)
    });
}

/// The content of the pins, 64 bytes for each.
fn chunks() -> Vec<u8> {
    let mut counts = [0; 256];
    let is_wanted = |chunk: &Vec<u8>| {
        let cid = [&[0x01, 0x55, 0x12, 0x20], &Sha256::digest(chunk)[..]].concat();
        let group = usize::from(Sha256::digest([b"ipfs-kit pin v1", &cid[..]].concat())[0]);
        counts[group] += 1;
        group < SPLITTING && counts[group] <= PINS_PER_GROUP
    };
    (0u64..)
        .map(|n| n.to_be_bytes().repeat(8))
        .filter(is_wanted)
        .take(PINS)
        .flatten()
        .collect()
}

/// A cluster whose groups split when one more worker joins. Only the workers store the pins.
fn before_split(folder: &Path) -> (Daemon, Vec<Daemon>) {
    let master = founder(&folder.join("master"), &[]);
    master.json_line("cluster config set pins.repair_delay 3600");
    let workers =
        Vec::from_iter((1..=FEW_WORKERS).map(|n| worker(&master, &format!("worker{n}"), &[])));

    let file = folder.join("file");
    std::fs::write(&file, chunks()).unwrap();
    let added = master.json(&[
        "add",
        "--pin=false",
        "--raw-leaves",
        "--chunker",
        "size-64",
        file.to_str().unwrap(),
    ]);
    let cids = Vec::from_iter(leaves(&master, &["refs", "-r", &text(&added["cid"])]));
    master.json_line(&format!("cluster pin add {}", cids.join(" ")));

    let states = await_even(&master, &workers);
    until("the master has no copy", || {
        kept_by(&states, &master).is_empty()
    });
    assert_eq!((states.len(), groups(&master)), (PINS, 256));
    (master, workers)
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn groups_split_without_losing_a_copy_also_on_an_offline_member() {
    let folder = tempfile::tempdir().unwrap();
    let (master, mut workers) = before_split(folder.path());
    let offline = workers.pop().unwrap().kill();

    workers.push(worker(&master, "new", &[]));
    let new = workers.last().unwrap().peer.clone();
    states_when(
        &master,
        "the new worker has shares of split groups",
        |states| {
            for (cid, copies) in states {
                let made = copies
                    .values()
                    .filter(|state| ["pinned", "away"].contains(&state.as_str()))
                    .count();
                assert!(made >= 2, "{cid}: {copies:?}");
            }
            // A copy that was dropped by mistake does not stay around.
            for worker in &workers {
                worker.ok(&["repo", "gc"]);
            }
            held_by(states, &new).len() > PINS / 10 && groups(&master) == 256 + SPLITTING
        },
    );

    // A new leader reads the subgroups from its state.
    let swarm = master.swarm[0].clone();
    let master = Daemon::start(
        &master.kill(),
        &Start {
            swarm: &swarm,
            ..Start::default()
        },
    );
    until("it leads", || groups(&master) == 256 + SPLITTING);
    workers.push(Daemon::start(&offline, &Start::default()));
    let states = await_even(&master, &workers);

    master.json_line(&format!(
        "cluster pin rm {}",
        Vec::from_iter(states.keys().cloned()).join(" ")
    ));
    for worker in &workers {
        until("its copies are gone", || {
            kept_by(&states, worker).is_empty()
        });
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_returning_member_keeps_its_former_share_of_a_split_group_while_that_lacks_copies() {
    let folder = tempfile::tempdir().unwrap();
    let (master, mut workers) = before_split(folder.path());
    workers.push(worker(&master, "new", &[]));
    let before = await_even(&master, &workers);

    let returning = workers.pop().unwrap();
    let peer = returning.peer.clone();
    let repo = returning.kill();
    master.json_line(&format!("cluster drain {peer}"));
    let drained = await_even(&master, &workers);

    // The worker that has most of its former pins.
    workers
        .sort_by_key(|worker| (&held_by(&before, &peer) & &held_by(&drained, &worker.peer)).len());
    let lost = workers.pop().unwrap();
    let lost_peer = lost.peer.clone();
    let lost_repo = lost.kill();
    await_loss(&master, &lost_peer);

    let returning = Daemon::start(&repo, &Start::default());
    master.json_line(&format!("cluster undrain {peer}"));
    let states = states_when(&master, "it has new shares", |states| {
        held_by(states, &peer)
            .iter()
            .filter(|cid| states[*cid][&peer] == "pinned")
            .count()
            > PINS / 8
    });
    let mut lacking = &held_by(&before, &peer) & &held_by(&states, &lost_peer);
    lacking.retain(|cid| complete(&states[cid]) < 2);
    assert!(!lacking.is_empty());
    assert_eq!(&lacking - &kept_by(&states, &returning), BTreeSet::new());

    workers.extend([returning, Daemon::start(&lost_repo, &Start::default())]);
    await_even(&master, &workers);
}
