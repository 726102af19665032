//! Managed cluster pins, the Pinning Service API and its client, between real daemons.

mod backup;
mod buckets;
mod catalog;
mod copies;
mod groups;
mod holds;
mod import;
mod lists;
mod losses;
mod remote;
mod rollout;
mod service;
mod space;
mod spread;
mod streaming;
mod unfinished;

use std::{io::Write, path::Path};

use serde_json::Value;

use crate::common::{Daemon, Start, eventually};

/// A well-formed CID of a block that no peer stores.
const ABSENT: &str = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG";

fn lone(repo: &Path, env: &[(&str, &str)]) -> Daemon {
    Daemon::start(
        repo,
        &Start {
            env: env.to_vec(),
            ..Start::default()
        },
    )
}

fn founder(repo: &Path, env: &[(&str, &str)]) -> Daemon {
    let master = lone(repo, env);
    run(&master, "cluster init");
    master.status_when("the cluster has tables", |status| {
        status["feature_level"].as_u64() >= Some(5)
    });
    master
}

fn member(master: &Daemon, name: &str, role: &str, env: &[(&str, &str)]) -> Daemon {
    let token = text(&run(master, &format!("cluster token create --role {role}"))["token"]);
    let address = master.address();
    let start = Start {
        join: Some((&address, &token, role)),
        env: env.to_vec(),
        ..Start::default()
    };
    Daemon::start(&master.repo.with_file_name(name), &start)
}

fn run(daemon: &Daemon, line: &str) -> Value {
    daemon.json(&Vec::from_iter(line.split_whitespace()))
}

fn refusal(daemon: &Daemon, line: &str) -> String {
    daemon.fails(&Vec::from_iter(line.split_whitespace()))
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no text"))
        .to_owned()
}

/// One key of each object in a list.
fn column(list: &Value, key: &str) -> Vec<String> {
    list.as_array()
        .unwrap()
        .iter()
        .map(|row| text(&row[key]))
        .collect()
}

/// Adds a file without pinning it.
fn add(daemon: &Daemon, content: impl AsRef<[u8]>) -> String {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(content.as_ref()).unwrap();
    text(
        &daemon.json(&[
            "add",
            "--pin=false",
            "--raw-leaves",
            file.path().to_str().unwrap(),
        ])["cid"],
    )
}

/// A CID that contains its content.
fn inline(number: u16) -> String {
    ipfs_kit::base::cid::parse(&format!("f01550002{number:04x}"))
        .unwrap()
        .to_string()
}

fn listed(daemon: &Daemon, options: &str) -> Vec<String> {
    column(
        &run(daemon, &format!("cluster pin ls {options}"))["pins"],
        "cid",
    )
}

fn survives_gc(daemon: &Daemon, cid: &str) -> bool {
    daemon.ok(&["repo", "gc"]);
    daemon.run(&["--offline", "cat", cid]).status.success()
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

fn token(daemon: &Daemon, name_and_options: &str) -> String {
    text(
        &run(
            daemon,
            &format!("auth create {name_and_options} --scope pinning"),
        )["token"],
    )
}
