//! Tests of joining a cluster: all address forms, and unresponsive members.

use std::{net::TcpListener, path::Path, sync::Arc, time::Duration};

use crate::common::{Daemon, Start, timed};
use ipfs_kit::{
    base::{Keypair, Tasks},
    cluster::rpc,
    net::{Class, MemoryDhtStore, Net, NetOptions},
};
use rustix::process::Signal;

fn founder(folder: &Path, namespace: &str) -> Daemon {
    let first = Daemon::start(&folder.join("first"), &Start { namespace, ..Start::default() });
    first.json(&["cluster", "init"]);
    first
}

fn token(master: &Daemon, role: &str) -> String {
    master.json(&["cluster", "token", "create", "--role", role])["token"].as_str().unwrap().to_owned()
}

/// The HOST:PORT of a daemon's swarm.
fn host_and_port(daemon: &Daemon) -> String {
    let parts: Vec<&str> = daemon.swarm[0].split('/').collect();
    format!("{}:{}", parts[2], parts[4])
}

#[test]
fn nodes_join_by_every_form_of_address() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(folder.path(), "forms");
    let cluster = first.json(&["cluster", "status"])["cluster"].clone();
    let leecher = token(&first, "leecher");
    let forms = [first.address(), first.swarm[0].clone(), host_and_port(&first)];
    assert!(forms[0].contains("/p2p/") && !forms[1].contains("/p2p/") && !forms[2].contains('/'), "{forms:?}");
    for (n, form) in forms.iter().enumerate() {
        let start = Start { join: Some((form, &leecher, "leecher")), namespace: "forms", ..Start::default() };
        let daemon = Daemon::start(&folder.path().join(format!("leecher-{n}")), &start);
        // The daemon reports ready after it has joined.
        let status = daemon.json(&["cluster", "status"]);
        assert_eq!((&status["cluster"], &status["me"]["role"]), (&cluster, &"leecher".into()), "{form}: {status}");
        assert_eq!(status["me"]["peer"], daemon.peer.as_str(), "{form}");
        daemon.stop();
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_join_to_unresponsive_members_times_out() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(folder.path(), "mute");
    let worker = token(&first, "worker");
    let join = |name: &str, addresses: &[String]| {
        let more = addresses[1..].iter().flat_map(|address| ["--join", address]).collect();
        let join = Some((addresses[0].as_str(), worker.as_str(), "worker"));
        let start = Start { join, namespace: "mute", extra: more, ..Start::default() };
        timed(|| Daemon::try_start(&folder.path().join(name), &start))
    };
    // Servers that accept the connection and never respond.
    let listeners: Vec<_> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let silent: Vec<String> = listeners.iter().map(|l| l.local_addr().unwrap().to_string()).collect();
    // They do not prevent a join while another address responds.
    let (joined, took) = join("lucky", &[&silent[..], &[host_and_port(&first)]].concat());
    assert!(joined.is_ok() && took < Duration::from_secs(10), "after {took:?}: {:?}", joined.err());

    // A stopped member, and peers that read the request and never respond.
    let stopped = joined.unwrap();
    stopped.signal(Signal::STOP);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let tasks = Tasks::new();
    let mute = async || {
        let options = NetOptions::new(Keypair::generate_ed25519());
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks).await.unwrap();
        let questions = net.streams().accept(&[rpc::PROTOCOL], Class::Control, 16);
        (net.peers().listen_addrs()[0].to_string(), net, questions)
    };
    let mutes = runtime.block_on(async { [mute().await, mute().await, mute().await] });
    let addresses: Vec<String> = mutes.iter().map(|(address, ..)| address.clone()).collect();
    for (name, addresses) in [
        ("stopped", vec![host_and_port(&stopped)]),
        ("mute", addresses.clone()),
        ("all", [&silent[..], &[stopped.address()], &addresses[..]].concat()),
    ] {
        let (refused, took) = join(name, &addresses);
        let text = refused.err().expect("nobody answers");
        assert!(took < Duration::from_secs(10), "{name}: after {took:?}: {text}");
        assert!(text.contains("cannot join") && text.contains("no answer within"), "{name}: {text}");
        println!("{name}: refused after {took:?}");
    }
    assert!(runtime.block_on(tasks.shutdown(Duration::from_secs(10))));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_member_that_was_removed_while_it_was_off_joins_again_with_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(folder.path(), "again");
    let address = first.address();
    for role in ["worker", "master"] {
        let (token, repo) = (token(&first, role), folder.path().join(role));
        let start = Start { join: Some((&address, &token, role)), namespace: "again", ..Start::default() };
        let member = Daemon::start(&repo, &start);
        let peer = member.peer.clone();
        member.stop();
        first.json(&["cluster", "remove", &peer]);
        let member = Daemon::start(&repo, &start);
        let listed = first.json(&["cluster", "status"])["members"].clone();
        assert!(listed.as_array().unwrap().iter().any(|member| member["peer"] == *peer), "no {role} in {listed}");
        member.stop();
    }
}

#[test]
fn a_worker_with_a_new_key_is_no_member_and_joins_again() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(folder.path(), "new-key");
    let (address, token) = (master.address(), token(&master, "worker"));
    let start = Start { join: Some((&address, &token, "worker")), namespace: "new-key", ..Start::default() };
    let repo = Daemon::start(&folder.path().join("worker"), &start).stop();
    let new = Daemon::start(&folder.path().join("new"), &Start::default()).stop();
    std::fs::copy(new.join("identity.key"), repo.join("identity.key")).unwrap();
    let worker = Daemon::start(&repo, &start);
    assert!(master.json(&["cluster", "status"])["members"].to_string().contains(&worker.peer));
}
