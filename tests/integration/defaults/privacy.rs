//! What outsiders learn and read. `tests/interop/strangers.py` watches the wire with Kubo.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, thread};

use crate::{
    common::{
        Daemon, Start, http, in_own_network, ok_on, run_on, text_at, until, with_role, write_file,
    },
    events::Follower,
    moving::{KUBO_TREE, unpack},
};

const NAMESPACE: &str = "default-privacy";

fn start(repo: &Path) -> Daemon {
    Daemon::start(repo, &Start::in_namespace(NAMESPACE))
}

fn privacy(member: &Daemon) -> String {
    text_at(&member.json(&["cluster", "status"]), "privacy")
}

fn add(daemon: &Daemon, text: &str) -> String {
    let file = write_file(&daemon.repo.with_extension("txt"), text);
    text_at(&daemon.json(&["add", &file]), "cid")
}

fn add_on(repo: &Path, file: &str) -> String {
    ok_on(repo, &["add", "--quieter", file]).trim().into()
}

fn serves(holder: &Daemon, outsider: &Daemon, cid: &str) -> bool {
    outsider.ok(&["connect", &holder.address()]);
    let read = outsider.run(&["block", "get", cid, "--timeout", "2s"]);
    read.status.success()
}

#[test]
fn a_new_cluster_is_private_unless_it_is_founded_as_public() {
    let folder = tempfile::tempdir().unwrap();
    let outsider = start(&folder.path().join("outsider"));
    let plain = Start::in_namespace(NAMESPACE);

    let closed = Daemon::found(&folder.path().join("closed"), &plain);
    assert_eq!(privacy(&closed), "private");
    assert!(!serves(&closed, &outsider, &add(&closed, "salaries")));

    let open = Daemon::found_public(&folder.path().join("open"), &plain);
    assert_eq!(privacy(&open), "topics");
    outsider.ok(&["connect", &open.address()]);
    assert_eq!(outsider.ok(&["cat", &add(&open, "news")]), b"news");
}

#[test]
fn masters_that_found_their_cluster_follow_their_setting() {
    let folder = tempfile::tempdir().unwrap();
    for (setting, expected) in [(None, "private"), (Some("false"), "topics")] {
        let mut env = vec![
            ("IPFS_KIT_CLUSTER_EXPECT", "1"),
            ("IPFS_KIT_ROLE", "master"),
        ];
        env.extend(setting.map(|value| ("IPFS_KIT_CLUSTER_PRIVATE", value)));
        let start = Start {
            env,
            ..Start::in_namespace(NAMESPACE)
        };

        let master = Daemon::start(&folder.path().join(expected), &start);
        assert_eq!(privacy(&master), expected);
    }
}

#[test]
fn a_node_that_waits_to_join_serves_nothing_until_it_knows_the_mode() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let outsider = start(&path("outsider"));
    let master = Daemon::found_public(&path("master"), &Start::in_namespace(NAMESPACE));
    let (repo, token_file) = (path("worker"), path("token"));
    let settings = format!(
        "cluster: {{join: [{}], token_file: {token_file:?}}}",
        master.address()
    );
    let settings = write_file(&path("worker.yaml"), &settings);
    let joining = Start {
        extra: vec!["--config", &settings],
        ..Start::in_namespace(NAMESPACE)
    };

    let file = write_file(&path("early.txt"), "salaries");
    let early = add_on(&repo, &file);

    thread::scope(|scope| {
        let worker = scope.spawn(|| Daemon::start(&repo, &joining));
        until("the worker waits for its token", || {
            let status = run_on(&repo, &["cluster", "status"]);
            String::from_utf8_lossy(&status.stderr).contains("cluster.token_file")
        });
        let connected = run_on(&repo, &["connect", &outsider.address()]);
        let read = outsider.run(&["block", "get", &early, "--timeout", "2s"]);

        // The file must appear whole, and before an assertion can leave the worker waiting.
        let draft = write_file(&path("draft"), master.join_token("worker"));
        fs::rename(draft, &token_file).unwrap();
        let worker = worker.join().unwrap();

        assert!(connected.status.success() && !read.status.success());
        until("the public cluster's worker serves", || {
            serves(&worker, &outsider, &early)
        });
    });
}

#[test]
fn a_node_of_the_public_network_asks_for_the_mode_of_its_cluster() {
    in_own_network(|| {
        let folder = tempfile::tempdir().unwrap();
        let start = Start {
            extra: vec!["--profile", "public"],
            env: vec![
                ("IPFS_KIT_NETWORK_AUTOCONF", "none"),
                ("IPFS_KIT_DISCOVERY_BOOTSTRAP", "none"),
                ("IPFS_KIT_RETRIEVAL_ROUTERS", "none"),
            ],
            ..Start::default()
        };
        let node = Daemon::start(folder.path(), &start);

        let refusal = node.fails(&["cluster", "init"]);
        assert!(
            refusal.contains("--private") && refusal.contains("--public"),
            "{refusal}"
        );
        node.ok(&["cluster", "init", "--private"]);
        assert_eq!(privacy(&node), "private");
    });
}

#[test]
fn a_lone_node_announces_a_version_only_once_it_is_shared() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(&folder.path().join("node"));
    let outsider = start(&folder.path().join("outsider"));
    outsider.ok(&["connect", &node.address()]);

    let push = |name: &str| {
        let file = write_file(&folder.path().join(name), name);
        node.json(&["dataset", "push", name, &file])
    };
    let [secret, shared] = ["secret", "shared"].map(push);
    let added = add(&node, "news");
    node.ok(&["share", "dataset:shared"]);

    assert_eq!(
        http(&node, "POST /api/v0/routing/reprovide", &[], "").0,
        200
    );
    until("the roots are announced", || {
        let stat = node.json(&["provide", "stat"]);
        stat["swept"].as_u64() >= Some(2) && stat["sweeping"] == false && stat["queued"] == 0
    });

    // From now on the outsider has only the records that it was sent.
    let peer = node.peer.clone();
    node.stop();
    let is_announced = |cid: &str| {
        let found = outsider.run(&["routing", "findprovs", cid]);
        String::from_utf8_lossy(&found.stdout).contains(&peer)
    };
    assert!(is_announced(&added) && is_announced(&text_at(&shared, "cid")));
    assert!(!is_announced(&text_at(&secret, "cid")) && !is_announced(&text_at(&secret, "id")));
}

#[test]
fn an_import_keeps_the_export_of_a_private_member_from_outsiders() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let master = start(&path("master"));
    master.ok(&["cluster", "init", "--private"]);
    let secret = add(&master, "salaries");
    let export = path("export").display().to_string();
    master.ok(&["repo", "export", &export]);
    master.kill();

    let outsider = start(&path("outsider"));
    ok_on(&path("stopped"), &["repo", "import", &export]);
    let stopped = start(&path("stopped"));
    let running = start(&path("running"));
    running.ok(&["repo", "import", &export]);
    for node in [stopped, running] {
        assert_eq!(node.ok(&["cat", &secret]), b"salaries");
        assert!(!serves(&node, &outsider, &secret));
    }

    let public = Daemon::found_public(&path("public"), &Start::in_namespace(NAMESPACE));
    let refusal = public.fails(&["repo", "import", &export]);
    assert!(refusal.contains("cluster.private true"), "{refusal}");
    public.fails(&["--offline", "cat", &secret]);

    // An export whose mode cannot be read counts as private.
    for copy in ["export/state-0.a", "export/state-0.b"] {
        fs::write(path(copy), "damaged").unwrap();
    }
    public.fails(&["repo", "import", &export]);
    public.fails(&["--offline", "cat", &secret]);
}

#[test]
fn an_import_keeps_the_content_of_a_private_network_from_outsiders() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", "0a".repeat(32));
    let give_key = |name: &str| write_file(&path(name).join("swarm.key"), &key);

    let file = write_file(&path("file"), "salaries");
    let secret = add_on(&path("source"), &file);
    give_key("source");
    let export = path("export").display().to_string();
    ok_on(&path("source"), &["repo", "export", &export]);
    unpack("kubo-repo.tar.gz", folder.path());
    give_key("kubo");
    let kubo = path("kubo").display().to_string();

    let outsider = start(&path("outsider"));
    for (name, source, cid) in [
        ("from-export", vec![export.as_str()], secret.as_str()),
        ("from-kubo", vec!["--from-kubo", &kubo], KUBO_TREE),
    ] {
        let import = [vec!["repo", "import"], source].concat();
        ok_on(&path(name), &import);
        let node = start(&path(name));
        node.ok(&["--offline", "block", "get", cid]);
        assert!(!serves(&node, &outsider, cid), "{name}");

        // A node of the private network goes on serving the others.
        let keyed = format!("{name}-with-key");
        ok_on(&path(&keyed), &["init"]);
        give_key(&keyed);
        ok_on(&path(&keyed), &import);
        assert!(!path(&keyed).join("cluster/private").exists());
    }
}

#[test]
fn a_former_member_brings_private_content_into_no_other_cluster_unasked() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let plain = Start::in_namespace(NAMESPACE);
    let own = Daemon::found(&path("own"), &plain);
    let other = Daemon::found(&path("other"), &plain);

    let worker = own.admit(&path("worker"), "worker", plain.clone());
    let secret = add(&worker, "salaries");
    let former = text_at(&worker.json(&["cluster", "leave", "--force"]), "cluster");
    let remedy = format!("config set cluster.bring_from {former}");
    assert!(worker.fails(&["cluster", "init"]).contains(&remedy));
    let repo = worker.kill();

    let (address, token) = (other.address(), other.join_token("worker"));
    let joining = Start {
        join: Some((&address, &token, "worker")),
        ..plain.clone()
    };
    let refusal = Daemon::try_start(&repo, &joining).err().expect("a refusal");
    assert!(refusal.contains(&remedy), "{refusal}");
    assert!(with_role(&other.json(&["cluster", "status"]), "worker").is_empty());

    // Its own cluster takes it back, also under a new key.
    own.ok(&["cluster", "rekey", "--confirm"]);
    own.admit(&repo, "worker", plain.clone()).kill();
    let left = ok_on(&repo, &["cluster", "leave", "--force"]);
    let former = left.split_whitespace().last().unwrap();
    assert!(Daemon::try_start(&repo, &joining).is_err());

    let bringing = Start {
        env: vec![("IPFS_KIT_CLUSTER_BRING_FROM", former)],
        ..joining
    };
    let _worker = Daemon::start(&repo, &bringing);
    assert_eq!(other.ok(&["cat", &secret]), b"salaries");
}

#[test]
fn a_node_that_has_founded_a_cluster_by_mistake_joins_another() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Start::in_namespace(NAMESPACE);
    let master = Daemon::found(&folder.path().join("master"), &plain);
    let mistaken = Daemon::found(&folder.path().join("worker"), &plain);

    mistaken.ok(&["cluster", "leave", "--force"]);
    let _worker = master.admit(&mistaken.kill(), "worker", plain);
    assert_eq!(
        with_role(&master.json(&["cluster", "status"]), "worker").len(),
        1
    );
}

#[test]
fn a_restart_with_the_old_token_does_not_undo_a_removal() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Start::in_namespace(NAMESPACE);
    let master = Daemon::found(&folder.path().join("master"), &plain);
    let (address, token) = (master.address(), master.join_token("worker"));

    // The token still admits the second node after the first one's removal.
    for role in ["worker", "leecher"] {
        let joining = Start {
            join: Some((&address, &token, role)),
            ..plain.clone()
        };
        let member = Daemon::start(&folder.path().join(role), &joining);
        master.ok(&["cluster", "rm", &member.peer, "--force"]);
        let repo = member.kill();

        let refusal = Daemon::try_start(&repo, &joining).err().expect("a refusal");
        assert!(refusal.contains("was removed"), "{refusal}");

        let member = master.admit(&repo, role, plain.clone());
        assert_eq!(member.ok(&["cat", &add(&master, role)]), role.as_bytes());
    }
}

#[test]
fn outsiders_neither_read_nor_publish_on_a_private_nodes_own_topics() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Start::in_namespace(NAMESPACE);
    let master = Daemon::found(&folder.path().join("master"), &plain);
    let leecher = master.admit(&folder.path().join("leecher"), "leecher", plain);
    let outsider = start(&folder.path().join("outsider"));
    let publish = |node: &Daemon, text: &str| {
        let file = write_file(&folder.path().join("message"), text);
        node.ok(&["pubsub", "pub", "news", &file]);
    };
    let peers_of = |node: &Daemon| node.text(&["pubsub", "peers", "news"]);

    // The outsider's subscription is the first thing that it sends.
    let [mut at_master, _at_leecher, mut outside] = [&master, &leecher, &outsider]
        .map(|node| Follower::start(node, &["pubsub", "sub", "news"]));
    outsider.ok(&["connect", &master.address()]);
    until("the master is known as a subscriber", || {
        [&outsider, &leecher]
            .into_iter()
            .all(|node| peers_of(node).contains(&master.peer))
    });

    publish(&outsider, "forged");
    assert_eq!(outside.item()["text"], "forged");
    publish(&leecher, "salaries");
    assert_eq!(at_master.item()["text"], "salaries");
    assert!(!peers_of(&master).contains(&outsider.peer));

    publish(&outsider, "last");
    assert_eq!(outside.item()["text"], "last");
}

#[test]
fn an_address_filter_outlasts_a_restart_until_it_is_removed() {
    const RANGE: &str = "/ip4/10.0.0.0/ipcidr/8";
    let folder = tempfile::tempdir().unwrap();
    let mut node = start(folder.path());

    for (change, listed) in [("add", RANGE), ("rm", "")] {
        node.ok(&["swarm", "filters", change, RANGE]);
        node = start(&node.kill());
        assert_eq!(node.text(&["swarm", "filters", "ls"]).trim(), listed);
    }
}

#[test]
fn a_repo_in_an_existing_folder_is_closed_to_other_accounts() {
    for (before, after) in [(0o755, 0o700), (0o775, 0o770)] {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(&folder, fs::Permissions::from_mode(before)).unwrap();
        ok_on(folder.path(), &["init"]);

        let mode = folder.path().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, after);
    }
}
