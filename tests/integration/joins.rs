//! Tests of joining a cluster: all address forms, and unresponsive members.

use std::{fs, net::TcpListener, path::Path, sync::Arc, time::Duration};

use ipfs_kit_base::{Keypair, Tasks};
use ipfs_kit_cluster::rpc;
use ipfs_kit_net::{Class, MemoryDhtStore, Net, NetOptions};

use crate::common::{Cluster, Daemon, Start, binary, host_and_port, timed, until, with_role};
use rustix::process::Signal;

fn founder(folder: &Path, namespace: &str) -> Daemon {
    Daemon::found(&folder.join("first"), &Start::in_namespace(namespace))
}

#[test]
fn nodes_join_by_every_form_of_address() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(folder.path(), "forms");
    let cluster = first.json(&["cluster", "status"])["cluster"].clone();
    let leecher = first.join_token("leecher");
    let forms = [
        first.address(),
        first.swarm[0].clone(),
        host_and_port(&first.swarm[0]),
    ];
    assert!(
        forms[0].contains("/p2p/") && !forms[1].contains("/p2p/") && !forms[2].contains('/'),
        "{forms:?}"
    );

    for (n, form) in forms.iter().enumerate() {
        let start = Start {
            join: Some((form, &leecher, "leecher")),
            namespace: "forms",
            ..Start::default()
        };
        let daemon = Daemon::start(&folder.path().join(format!("leecher-{n}")), &start);
        // The daemon reports ready after it has joined.
        let status = daemon.json(&["cluster", "status"]);
        assert_eq!(
            (&status["cluster"], &status["me"]["role"]),
            (&cluster, &"leecher".into()),
            "{form}: {status}"
        );
        assert_eq!(status["me"]["peer"], daemon.peer.as_str(), "{form}");
        daemon.stop();
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_join_to_unresponsive_members_times_out() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(folder.path(), "mute");
    let worker = first.join_token("worker");

    let join = |name: &str, addresses: &[String]| {
        let more = addresses[1..]
            .iter()
            .flat_map(|address| ["--join", address])
            .chain(["--timeout", "1s"])
            .collect();
        let join = Some((addresses[0].as_str(), worker.as_str(), "worker"));
        let start = Start {
            join,
            namespace: "mute",
            extra: more,
            ..Start::default()
        };
        timed(|| Daemon::try_start(&folder.path().join(name), &start))
    };
    // Servers that accept the connection and never respond.
    let listeners: Vec<_> = (0..3)
        .map(|_| TcpListener::bind("127.0.0.1:0").unwrap())
        .collect();
    let silent: Vec<String> = listeners
        .iter()
        .map(|l| l.local_addr().unwrap().to_string())
        .collect();
    // They do not prevent a join while another address responds.
    let (joined, took) = join(
        "lucky",
        &[&silent[..], &[host_and_port(&first.swarm[0])]].concat(),
    );
    assert!(
        joined.is_ok() && took < Duration::from_secs(10),
        "after {took:?}: {:?}",
        joined.err()
    );

    // A stopped member, and peers that read the request and never respond.
    let stopped = joined.unwrap();
    stopped.signal(Signal::STOP);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let tasks = Tasks::new();
    let mute = async || {
        let options = NetOptions::new(Keypair::generate_ed25519());
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)
            .await
            .unwrap();
        let questions = net.streams().accept(&[rpc::PROTOCOL], Class::Control, 16);
        (net.peers().listen_addrs()[0].to_string(), net, questions)
    };
    let mutes = runtime.block_on(async { [mute().await, mute().await, mute().await] });
    let addresses: Vec<String> = mutes.iter().map(|(address, ..)| address.clone()).collect();

    for (name, addresses) in [
        ("stopped", vec![host_and_port(&stopped.swarm[0])]),
        ("mute", addresses.clone()),
        (
            "all",
            [&silent[..], &[stopped.address()], &addresses[..]].concat(),
        ),
    ] {
        let (refused, took) = join(name, &addresses);
        let text = refused.err().expect("nobody answers");
        assert!(
            took < Duration::from_secs(10),
            "{name}: after {took:?}: {text}"
        );
        assert!(
            text.contains("cannot join") && text.contains("no answer within"),
            "{name}: {text}"
        );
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
        let token = first.join_token(role);
        let repo = folder.path().join(role);
        let start = Start {
            join: Some((&address, &token, role)),
            namespace: "again",
            ..Start::default()
        };

        let member = Daemon::start(&repo, &start);
        let peer = member.peer.clone();
        member.stop();
        first.json(&["cluster", "remove", &peer]);

        let member = Daemon::start(&repo, &start);
        let listed = first.json(&["cluster", "status"])["members"].clone();
        assert!(
            listed
                .as_array()
                .unwrap()
                .iter()
                .any(|member| member["peer"] == *peer),
            "no {role} in {listed}"
        );
        member.stop();
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_worker_with_a_new_key_is_no_member_and_joins_again() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(folder.path(), "new-key");
    let address = master.address();
    let token = master.join_token("worker");
    let start = Start {
        join: Some((&address, &token, "worker")),
        namespace: "new-key",
        ..Start::default()
    };

    let repo = Daemon::start(&folder.path().join("worker"), &start).stop();
    let new = Daemon::start(&folder.path().join("new"), &Start::default()).stop();
    std::fs::copy(new.join("identity.key"), repo.join("identity.key")).unwrap();

    let worker = Daemon::start(&repo, &start);
    assert!(
        master.json(&["cluster", "status"])["members"]
            .to_string()
            .contains(&worker.peer)
    );
}

/// Writes the settings of the repo `name`, with a log file beside them; returns their path and a
/// reader of the log.
fn logged_settings(
    folder: &Path,
    name: &str,
    settings: &str,
) -> (String, impl Fn() -> String + use<>) {
    let [file, log] = ["yaml", "log"].map(|ending| folder.join(name).with_extension(ending));
    fs::write(&file, format!("logging: {{file: {log:?}}}\n{settings}")).unwrap();
    (file.to_str().unwrap().to_owned(), move || {
        fs::read_to_string(&log).unwrap_or_default()
    })
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_joiner_waits_for_its_token_file_and_its_master() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(folder.path(), "late");
    let swarm = master.swarm[0].clone();
    let token = master.join_token("worker");
    let token_file = folder.path().join("token");
    let master = master.stop();
    let repo = folder.path().join("worker");

    let settings = format!("cluster: {{join: [{swarm}], token_file: {token_file:?}}}");
    let (settings, log) = logged_settings(folder.path(), "worker", &settings);
    let start = |extra| {
        Daemon::try_start(
            &repo,
            &Start {
                extra,
                ..Start::default()
            },
        )
    };

    let by_flag = start(vec!["--join", &swarm, "--token", &token, "--timeout", "1s"])
        .err()
        .unwrap();
    assert!(
        by_flag.contains("trying again") && by_flag.contains("gave up after 1s"),
        "{by_flag}"
    );

    std::thread::scope(|scope| {
        let joining = scope.spawn(|| start(vec!["--config", &settings, "--timeout", "1ms"]));
        until("its API says what it waits for", || {
            let out = binary()
                .arg("--repo")
                .arg(&repo)
                .args(["cluster", "status"])
                .output()
                .unwrap();
            String::from_utf8_lossy(&out.stderr).contains("cluster.token_file")
        });

        fs::write(&token_file, &token).unwrap();
        until("its log names the master", || {
            log().contains(&format!("cannot join: {swarm}"))
        });

        let master = Daemon::start(
            &master,
            &Start {
                swarm: &swarm,
                ..Start::default()
            },
        );
        let worker = joining.join().unwrap().unwrap();
        assert_eq!(
            worker.json(&["cluster", "status"])["leader"],
            master.peer.as_str()
        );

        master.ok(&["cluster", "token", "revoke", &token]);
        let start = Start {
            extra: vec!["--config", &settings],
            ..Start::default()
        };
        let refused = Daemon::try_start(&folder.path().join("refused"), &start)
            .err()
            .unwrap();
        assert!(refused.contains("revoked"), "{refused}");
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_running_member_finds_a_restored_master_at_its_join_address() {
    let folder = tempfile::tempdir().unwrap();
    let lost = founder(folder.path(), "restored");
    let swarm = lost.swarm[0].clone();
    let token = lost.join_token("worker");
    let start = Start {
        join: Some((&swarm, &token, "worker")),
        namespace: "restored",
        ..Start::default()
    };
    let worker = Daemon::start(&folder.path().join("worker"), &start);

    let [backup, repo] = ["backup", "new"].map(|name| folder.path().join(name));
    lost.ok(&["cluster", "backup", backup.to_str().unwrap()]);
    lost.kill();
    let restored = binary()
        .arg("--repo")
        .arg(&repo)
        .args(["cluster", "restore"])
        .arg(&backup)
        .output()
        .unwrap();
    assert!(restored.status.success(), "{restored:?}");

    let master = Daemon::start(
        &repo,
        &Start {
            swarm: &swarm,
            namespace: "restored",
            ..Start::default()
        },
    );
    worker.status_when("the worker follows the new master", |status| {
        status["leader"] == master.peer.as_str()
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_master_without_a_majority_lists_only_those_as_alive_that_it_reaches() {
    let mut cluster = Cluster::start(3, 1);
    let leader = cluster.masters[0].status_when("a leader", |status| status["leader"].is_string())
        ["leader"]
        .clone();
    cluster
        .masters
        .sort_by_key(|master| leader != master.peer.as_str());

    // A machine that is gone closes no connection.
    cluster.masters[1].signal(Signal::STOP);
    cluster.masters.remove(0).kill();

    let survivor = &cluster.masters[1];
    for asked in [survivor, &cluster.workers[0]] {
        let status = asked.status_when("no leader", |status| status["leader"].is_null());
        for master in with_role(&status, "master") {
            assert_eq!(
                master["state"] == "alive",
                master["peer"] == survivor.peer.as_str(),
                "{status}"
            );
        }
    }
    survivor.status_when("the worker is reached", |status| {
        with_role(status, "worker")[0]["state"] == "alive"
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn cloned_members_do_not_flood_the_logs() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str, join: Option<(&str, &str, &str)>| {
        let (settings, log) = logged_settings(folder.path(), name, "");
        let start = Start {
            join,
            namespace: "clones",
            extra: vec!["--config", &settings],
            ..Start::default()
        };
        (Daemon::start(&folder.path().join(name), &start), log)
    };

    let (master, log) = start("master", None);
    master.ok(&["cluster", "init"]);
    let address = master.address();
    let token = master.join_token("worker");
    let repo = start("worker", Some((address.as_str(), token.as_str(), "worker")))
        .0
        .stop();

    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([repo, folder.path().join("clone")])
        .status();
    assert!(copied.unwrap().success());
    let (_worker, worker_log) = start("worker", None);
    let (_clone, clone_log) = start("clone", None);
    // It takes more than ten sessions.
    until("the alert", || {
        master
            .json(&["cluster", "alerts"])
            .to_string()
            .contains("member-duplicated")
    });
    until("a clone says why", || {
        clone_log().contains("a copy of this repo")
    });

    for log in [log(), worker_log(), clone_log()] {
        assert!(
            log.lines().filter(|line| line.contains("session")).count() < 10,
            "{log}"
        );
    }
}
