//! Managed cluster pins, the Pinning Service API and its client, between real daemons.

mod backup;
mod buckets;
mod catalog;
mod classes;
mod clocks;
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
pub mod spread;
mod streaming;
mod uncopied;
mod undo;
mod unfinished;
mod zones;

use std::{io::Write, path::Path};

use serde_json::Value;

use crate::common::{Daemon, Start, text};

/// Starts a daemon without joining or founding a cluster.
fn lone(repo: &Path, env: &[(&str, &str)]) -> Daemon {
    Daemon::start(
        repo,
        &Start {
            env: env.to_vec(),
            ..Start::default()
        },
    )
}

/// Starts the first master of a new cluster, and waits until the cluster has its tables. It is
/// public, because many tests pin the content of an outsider.
fn founder(repo: &Path, env: &[(&str, &str)]) -> Daemon {
    let master = lone(repo, env);
    master.json_line("cluster init --public");
    master.status_when("the cluster has tables", |status| {
        status["feature_level"].as_u64() >= Some(5)
    });
    master
}

/// Starts a member whose repo is called `name`, beside the master's.
fn member(master: &Daemon, name: &str, role: &str, env: &[(&str, &str)]) -> Daemon {
    let start = Start {
        env: env.to_vec(),
        ..Start::default()
    };
    master.admit(&master.repo.with_file_name(name), role, start)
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
    ipfs_kit_base::cid::parse(&format!("f01550002{number:04x}"))
        .unwrap()
        .to_string()
}

/// The CIDs that `cluster pin ls` lists with these options.
fn listed(daemon: &Daemon, options: &str) -> Vec<String> {
    column(
        &daemon.json_line(&format!("cluster pin ls {options}"))["pins"],
        "cid",
    )
}

fn survives_gc(daemon: &Daemon, cid: &str) -> bool {
    daemon.ok(&["repo", "gc"]);
    daemon.run(&["--offline", "cat", cid]).status.success()
}

/// Creates an API token with the scope `pinning`.
fn token(daemon: &Daemon, name_and_options: &str) -> String {
    text(&daemon.json_line(&format!("auth create {name_and_options} --scope pinning"))["token"])
}
