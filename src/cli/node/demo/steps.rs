//! The demo's steps, each shown as it happens. Those that put the finished cluster to use are in
//! `workload.rs`.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use ipfs_kit_base::time;
use ipfs_kit_cluster::{PinState, TaskState, model::MemberState};

use super::{
    daemons::{Daemons, JoinFlags, Member, items, text},
    input::Input,
    reporter::took,
    workload::Workload,
};
use crate::cli::node::ui::dashboard_url;

const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
pub(super) const LEECHER: &str = "leecher-1";

const STATUS: &[&str] = &["cluster", "status"];

/// Runs every step, and returns what to try with the running cluster. The error says why a step
/// failed.
pub(super) async fn run(daemons: &mut Daemons, input: &Input) -> Result<String, String> {
    let first = found_cluster(daemons).await?;
    join_members(daemons, &first).await?;

    let cid = add(daemons, &input.path).await?;
    find_provider(daemons, &cid).await?;
    fetch(daemons, &cid, &input.path).await?;
    count(
        daemons,
        &cid,
        "The leecher publishes a task to all: count the words of this content",
    )
    .await?;

    let (killed, master) = fail_over(daemons).await?;
    daemons.follow_events(&master).await?;
    count(daemons, &cid, "A second task under the new leader").await?;
    restart(daemons, killed).await?;

    Workload {
        daemons,
        master: &master,
        input,
    }
    .run(&cid)
    .await?;
    check_health(daemons, &master).await?;
    suggestions(daemons, &master, &cid)
}

/// Three commands and two links to try.
fn suggestions(daemons: &Daemons, master: &str, cid: &str) -> Result<String, String> {
    let commands = [
        (master, "cluster status"),
        (WORKERS[0], "cluster pin ls --long"),
        (LEECHER, "task submit noop --wait"),
    ];
    let commands = commands
        .map(|(name, rest)| format!("  {}\n", daemons.shell_command(name, rest)))
        .concat();

    let master = daemons.named(master)?;
    let gateway = master.gateway()?;
    let dashboard =
        dashboard_url(&master.api).map_err(|e| e.text().unwrap_or_default().to_owned())?;
    Ok(format!(
        "\nThe cluster lives until Ctrl-C. Three commands to try in another terminal:\n\n{commands}\n\
         The content is at {gateway}/ipfs/{cid}\n\
         The dashboard is at {dashboard}"
    ))
}

/// Starts the first master, and returns its address.
async fn found_cluster(daemons: &mut Daemons) -> Result<String, String> {
    let step = daemons.reporter.step("A first node founds a cluster");
    let member = daemons.start(MASTERS[0], None).await?;
    let peer = member.peer.clone();
    let address = member.address.clone();

    // With the slower timers, a loaded machine causes no elections.
    let init = daemons
        .call(MASTERS[0], &["cluster", "init", "--timing", "wan"])
        .await?;
    step.say(format!("{} is {peer}", MASTERS[0]));
    step.done(format!("cluster {}", text(&init, "cluster")?));
    Ok(address)
}

async fn join_members(daemons: &mut Daemons, first: &str) -> Result<(), String> {
    let step = daemons.reporter.step(
        "Two masters, two workers and a leecher join by its address, each with a token for its \
         role",
    );

    for (names, role) in [
        (&MASTERS[1..], "master"),
        (&WORKERS[..], "worker"),
        (&[LEECHER][..], "leecher"),
    ] {
        let token = daemons
            .call_with_retries(MASTERS[0], &["cluster", "token", "create", "--role", role])
            .await?;
        let token = text(&token, "token")?;

        for name in names {
            let started = time::now();
            let join = JoinFlags {
                address: first,
                token: &token,
                role,
            };
            let peer = &daemons.start(name, Some(join)).await?.peer;
            step.say(format!(
                "{name} is {peer}, admitted after {}",
                took(started)
            ));
        }
    }

    let status = daemons
        .poll(MASTERS[0], STATUS, "all members to be alive", is_complete)
        .await?;
    let leader = status["leader"].as_str().unwrap_or_default();
    step.done(format!(
        "3 masters vote, 2 workers are alive; the leader is {} (term {})",
        daemons.name_of(leader),
        status["term"]
    ));
    Ok(())
}

async fn add(daemons: &Daemons, input: &Path) -> Result<String, String> {
    let step = daemons
        .reporter
        .step(format!("{} adds {}", WORKERS[0], input.display()));
    let added = daemons
        .call(WORKERS[0], &["add", "-r", &input.to_string_lossy()])
        .await?;
    let cid = text(&added, "cid")?;

    step.done(format!(
        "{cid}, pinned and on disk{}",
        added["size"]
            .as_u64()
            .map(|n| format!(", {}", bytes(n)))
            .unwrap_or_default()
    ));
    Ok(cid)
}

async fn find_provider(daemons: &Daemons, cid: &str) -> Result<(), String> {
    let step = daemons
        .reporter
        .step("The leecher, given only one master's address, looks for that content in the DHT");
    let holder = daemons.named(WORKERS[0])?.peer.clone();
    let peers = daemons.call(LEECHER, &["peers"]).await?;
    // On a slow machine, a refresh of the DHT may have connected them by now.
    if !items(&peers, "peers").any(|peer| peer["id"] == holder.as_str()) {
        step.say(format!("the leecher is not connected to {}", WORKERS[0]));
    }

    let names_holder =
        |found: &Value| items(found, "providers").any(|provider| provider["id"] == holder.as_str());
    let found = daemons
        .poll(
            LEECHER,
            &["routing", "findprovs", cid],
            "a provider record",
            names_holder,
        )
        .await?;

    let record = items(&found, "providers")
        .find(|provider| provider["id"] == holder.as_str())
        .ok_or_else(|| {
            format!(
                "the DHT gave no provider record naming {}: {found}",
                WORKERS[0]
            )
        })?;

    let source = daemons.name_of(record["from"].as_str().unwrap_or_default());
    let address = record["addresses"]
        .get(0)
        .and_then(Value::as_str)
        .unwrap_or("an address it knows");
    step.done(format!(
        "provider record: {} holds it, at {address}; the record came from {source}",
        daemons.name_of(&holder)
    ));
    Ok(())
}

async fn fetch(daemons: &Daemons, cid: &str, input: &Path) -> Result<(), String> {
    let step = daemons
        .reporter
        .step("The leecher fetches it by Bitswap, and verifies the hash of every block");
    let out = daemons.folder.join("fetched");
    daemons
        .call(LEECHER, &["get", cid, "-o", &out.to_string_lossy()])
        .await?;

    let (files, size) = compare(input, &out)?;
    let _ = std::fs::remove_dir_all(&out).or_else(|_| std::fs::remove_file(&out));
    step.done(format!(
        "{files} files, {} received, equal to the originals byte for byte",
        bytes(size)
    ));
    Ok(())
}

async fn count(daemons: &Daemons, cid: &str, title: &str) -> Result<(), String> {
    let step = daemons.reporter.step(title);
    let task = daemons
        .call_with_retries(LEECHER, &["task", "submit", "word-count", cid, "--wait"])
        .await?;

    let id = text(&task, "id")?;
    let state = text(&task, "state")?;
    step.say(format!("task {id}"));
    if let (Some(index), Some(signer)) = (
        task["accepted_index"].as_u64(),
        task["accepted_by"].as_str(),
    ) {
        step.say(format!(
            "accepted: entry {index} of the log, receipt signed by {}",
            daemons.name_of(signer)
        ));
    }

    if TaskState::deserialize(&task["state"]).ok() != Some(TaskState::Completed) {
        return Err(format!(
            "task {id} ended as {state}: {}",
            task["error"].as_str().unwrap_or("no reason given")
        ));
    }

    let worker = text(&task, "worker")?;
    // The scheduler passes over a worker that is slow to report.
    let locality = if worker == daemons.named(WORKERS[0])?.peer {
        "where the input is"
    } else {
        "which fetched the input"
    };
    let result = text(&task, "result")?;
    step.say(format!(
        "ran on {}, {locality}; its output {result} is kept there",
        daemons.name_of(&worker)
    ));
    if let (Some(index), Some(signer)) =
        (task["outcome_index"].as_u64(), task["outcome_by"].as_str())
    {
        step.say(format!(
            "outcome: entry {index} of the log, receipt signed by {}",
            daemons.name_of(signer)
        ));
    }

    let out = daemons.call_bytes(LEECHER, &["cat", &result]).await?;
    let counted: Value =
        serde_json::from_slice(&out).map_err(|e| format!("the result is not JSON: {e}"))?;
    step.done(format!(
        "the leecher reads the result by its CID: {} files, {} bytes, {} lines, {} words",
        counted["files"], counted["bytes"], counted["lines"], counted["words"]
    ));
    Ok(())
}

/// Kills the leader. Returns the killed member and the name of the new leader.
async fn fail_over(daemons: &mut Daemons) -> Result<(Member, String), String> {
    let status = daemons
        .poll(LEECHER, STATUS, "all members to be alive", is_complete)
        .await?;
    let leader = daemons.name_of(&text(&status, "leader")?);
    let step = daemons
        .reporter
        .step(format!("The leader, {leader}, is killed without warning"));
    let killed = daemons.kill(&leader).await?;

    let witness = MASTERS
        .into_iter()
        .find(|master| daemons.named(master).is_ok())
        .ok_or("no master is left")?;
    let has_new_leader = |status: &Value| {
        status["leader"]
            .as_str()
            .is_some_and(|peer| peer != killed.peer)
    };
    let status = daemons
        .poll(witness, STATUS, "a new leader", has_new_leader)
        .await?;

    let new = daemons.name_of(&text(&status, "leader")?);
    step.done(format!("{new} leads now (term {})", status["term"]));
    Ok((killed, new))
}

async fn restart(daemons: &mut Daemons, killed: Member) -> Result<(), String> {
    let name = killed.name;
    let step = daemons
        .reporter
        .step(format!("{name} starts again on its repo"));
    daemons.restart(killed).await?;

    let status = daemons
        .poll(name, STATUS, "all members to be alive", is_complete)
        .await?;
    step.done(format!(
        "{name} is back, and 3 masters vote (term {})",
        status["term"]
    ));
    Ok(())
}

async fn check_health(daemons: &Daemons, master: &str) -> Result<(), String> {
    let step = daemons.reporter.step("The cluster reports its health");

    let are_copied =
        |list: &Value| items(list, "pins").all(|pin| pin["state"] == PinState::Pinned.name());
    daemons
        .poll(
            master,
            &["cluster", "pin", "ls", "--long"],
            "the copies of all pins",
            are_copied,
        )
        .await?;
    step.say("every pin has its copies");

    // A `disk-low` alert would not close, however long the demo waits.
    let are_settled = |open: &Value| items(open, "alerts").all(|alert| alert["name"] == "disk-low");
    let open = daemons
        .poll(
            master,
            &["cluster", "alerts"],
            "all alerts to close",
            are_settled,
        )
        .await?;
    if items(&open, "alerts").next().is_some() {
        step.done(
            "it needs attention, because this disk is almost full; set TMPDIR to run the demo on \
             another",
        );
        return Ok(());
    }

    let is_healthy = |status: &Value| is_complete(status) && status["healthy"] == true;
    daemons
        .poll(master, STATUS, "a healthy cluster", is_healthy)
        .await?;
    step.done("it is healthy: 3 masters and 2 workers are alive, and no alert is open");
    Ok(())
}

/// Whether the cluster has a leader, all its members are alive, and all masters vote.
fn is_complete(status: &Value) -> bool {
    let alive = items(status, "members")
        .filter_map(|member| MemberState::deserialize(&member["state"]).ok())
        .filter(|state| *state == MemberState::Alive)
        .count();
    let voters = items(status, "members")
        .filter(|member| member["voter"] == true)
        .count();
    status["leader"].is_string()
        && alive == MASTERS.len() + WORKERS.len()
        && voters == MASTERS.len()
}

/// Compares the fetched files with the originals, except hidden ones, which are not added. Returns
/// the number of files and their size in bytes.
fn compare(original: &Path, fetched: &Path) -> Result<(u64, u64), String> {
    let fail = |e: std::io::Error| {
        format!(
            "failed to compare {} with {}: {e}",
            original.display(),
            fetched.display()
        )
    };

    let metadata = std::fs::symlink_metadata(original).map_err(fail)?;
    if metadata.is_symlink() {
        let equal = std::fs::read_link(original).map_err(fail)?
            == std::fs::read_link(fetched).map_err(fail)?;
        return if equal {
            Ok((0, 0))
        } else {
            Err(format!("the link {} differs", original.display()))
        };
    }

    if metadata.is_file() {
        let bytes = std::fs::read(original).map_err(fail)?;
        let equal = bytes == std::fs::read(fetched).map_err(fail)?;
        return if equal {
            Ok((1, bytes.len() as u64))
        } else {
            Err(format!("{} differs", original.display()))
        };
    }

    let mut total_files = 0;
    let mut total_bytes = 0;
    for entry in std::fs::read_dir(original).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let (files, bytes) = compare(&entry.path(), &fetched.join(entry.file_name()))?;
        total_files += files;
        total_bytes += bytes;
    }
    Ok((total_files, total_bytes))
}

fn bytes(n: u64) -> String {
    match n {
        0..10_000 => format!("{n} bytes"),
        10_000..10_000_000 => format!("{} kB", n / 1000),
        _ => format!("{} MB", n / 1_000_000),
    }
}
