//! The listener, and what an operator lets it serve.

use std::fs;

use super::{Answer, Gateway, MISSING, ONE, counting, subdomain};
use crate::common::{Daemon, Start, http, require, until, with_rising_limit};

#[test]
fn only_a_chosen_port_has_to_be_free() {
    let Gateway {
        daemon,
        address,
        folder,
    } = Gateway::start("");
    let with = |address| Start {
        extra: vec!["--gateway", address],
        ..Start::default()
    };

    let failure = Daemon::try_start(&folder.path().join("taken"), &with(&address))
        .err()
        .unwrap();
    assert!(
        failure.contains(&format!("the gateway cannot listen on {address}")),
        "{failure}"
    );

    let defaults =
        ["one", "two"].map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    let [one, two] = defaults.map(|daemon| std::fs::read(daemon.repo.join("gateway")).unwrap());
    assert_ne!(one, two);

    let off = Daemon::start(&daemon.kill(), &with("off"));
    assert!(!off.repo.join("gateway").exists());
    let on = Daemon::start(&off.stop(), &with("127.0.0.1:0"));
    assert!(on.repo.join("gateway").exists() && !on.stop().join("gateway").exists());
}

#[test]
fn only_known_hosts_are_served_and_never_the_api() {
    let gateway = Gateway::start("hosts: [files.test]");
    gateway
        .get("/ipfs/bafkqaaa", &["Host: files.test"])
        .expect(200, "access-control-allow-origin: *");
    gateway.get("/", &[]).expect(200, "/ipfs/CID");
    gateway
        .get("/ipfs/bafkqaaa", &["Host: other.test"])
        .expect(421, "gateway.hosts");

    Answer::read(gateway.send("POST /api/v0/id", &[])).expect(405, "allow: GET");
    assert_eq!(
        (
            gateway.get("/metrics", &[]).status,
            http(&gateway.daemon, "GET /ipfs/bafkqaaa", &[], "").0
        ),
        (404, 404)
    );

    let metrics = http(&gateway.daemon, "GET /metrics", &[], "").2;
    assert!(
        metrics.contains("\nipfs_kit_gateway_responses_total{status=\"421\"} 1"),
        "{metrics}"
    );
}

#[test]
fn content_of_peers_is_fetched_unless_only_local_content_is_served() {
    let local = Gateway::start("serve: local");
    let all = Gateway::start("");
    let data = counting(300_000);
    all.run(&["swarm", "connect", &local.daemon.address()]);
    let root = local.add(
        &[("a", &data[..]), ("in/b", &data[1..])],
        &["--chunker=size-1000"],
    );

    all.get(
        &format!("/ipfs/{root}/a"),
        &["Cache-Control: only-if-cached"],
    )
    .expect(412, "not stored");
    assert!(all.ipfs(&root, "/a").body == data);
    assert!(all.ipfs(&root, "?format=car").body == local.ipfs(&root, "?format=car").body);

    local
        .ipfs(&all.add(&[("c", "other")], &[]), "/c")
        .expect(404, "the network was not searched");
}

#[test]
fn a_timeout_says_what_was_tried() {
    with_rising_limit(1, |seconds| {
        let answer = Gateway::start(&format!("timeout: {seconds}s")).ipfs(MISSING, "");
        assert_eq!(answer.status, 504);

        let error = String::from_utf8_lossy(&answer.body);
        let tried = format!("{MISSING} was not found locally; asked 0 connected peers");
        require(error.contains(&tried), &error)?;

        assert_eq!(
            (answer.header("cache-control"), answer.header("retry-after")),
            ("no-store", "10")
        );
        Ok(())
    });
}

#[test]
fn a_cluster_gateway_serves_its_pins_and_their_blocks_only() {
    let gateway = Gateway::start("serve: cluster");
    let [root, other] = ["pinned", "stored"].map(|text| gateway.add(&[("a", text)], &[]));
    let file = gateway.cid_of(&root, "a");
    assert_eq!(
        (
            gateway.ipfs(&root, "/a").status,
            gateway.ipfs("bafkqaaa", "").status
        ),
        (503, 200)
    );

    gateway.run(&["cluster", "init"]);
    gateway.run(&["cluster", "pin", "add", &root]);
    gateway
        .get("/a", &[&subdomain(&root)])
        .expect(200, "pinned");
    for refused in [&other, MISSING, "bafkqabtimvwgy3yk"] {
        gateway.ipfs(refused, "").expect(404, "not among the pins");
    }
    assert_eq!(
        [&root, &file].map(|cid| gateway.ipfs(cid, "?format=raw").status),
        [200, 200]
    );

    gateway.run(&["cluster", "pin", "rm", &root]);
    until("the pin is gone", || {
        [&file, &root]
            .iter()
            .all(|cid| gateway.ipfs(cid, "").status == 404)
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn what_only_jobs_hold_is_not_served_as_a_cluster_pin() {
    let gateway = Gateway::start("serve: cluster");
    let input = gateway.add(&[("a", "of a job")], &[]);
    gateway.run(&["cluster", "init"]);
    gateway.run(&["job", "run", "hash", "--over", &input, "--detach"]);
    gateway.ipfs(&input, "/a").expect(404, "not among the pins");

    // More holds of jobs than the leader lists for one root.
    for (first, second) in
        ('a'..='j').flat_map(|first| ('a'..='j').map(move |second| (first, second)))
    {
        gateway.run(&[
            "cluster",
            "pin",
            "add",
            &input,
            "--owner",
            &format!("job:{first}{second:a<15}"),
        ]);
    }
    gateway.run(&["cluster", "pin", "add", &input, "--owner", "web"]);
    until("a user's pin is served", || {
        gateway.ipfs(&input, "/a").status == 200
    });
}

#[test]
fn denied_content_is_gone_in_every_form() {
    let gateway = Gateway::start("");
    let files = [
        ("ok", "fine"),
        ("a/index.html", "secret 1"),
        ("b/path", "secret 2"),
        ("_redirects", "/r /b/path 200"),
    ];
    let root = gateway.add(&files, &[]);
    let block = gateway.cid_of(&root, "a/index.html");

    let lists = gateway.daemon.repo.join("denylists");
    fs::create_dir_all(&lists).unwrap();
    fs::write(
        lists.join("own.deny"),
        format!("/ipfs/{root}/b/path\n/ipns/bad.test\n/ipfs/{block}\n"),
    )
    .unwrap();
    until("the list is read", || {
        gateway.ipfs(&block, "").status == 410
    });

    for path in [
        "/a/",
        "/a/index.html?format=raw",
        "/b/path",
        "//b/%70ath/",
        "/b/path?format=car",
        "/r",
    ] {
        assert_eq!(
            gateway.get(path, &[&subdomain(&root)]).status,
            410,
            "{path}"
        );
    }

    for rest in [
        "/a?format=car",
        "/a?format=tar",
        "/b?format=tar",
        "/b?format=car",
    ] {
        let answer = gateway.ipfs(&root, rest);
        assert!(
            !answer.is_complete && !String::from_utf8_lossy(&answer.body).contains("secret"),
            "{rest}"
        );
    }

    assert_eq!(gateway.get("/ipns/bad.test", &[]).status, 410);
    gateway.ipfs(&root, "/ok").expect(200, "fine");
}

#[test]
fn a_local_gateway_serves_no_content_from_the_url() {
    let gateway = Gateway::with_env(
        "serve: local",
        &[("IPFS_NS_MAP", &format!("site.example.org:{ONE}"))],
    );
    for path in [ONE, &format!("{ONE}?format=raw"), "/ipns/site.example.org"] {
        gateway.get(path, &[]).expect(404, "not stored");
    }
    assert_eq!(gateway.ipfs("bafkqaaa", "").status, 200);

    let root = gateway.add(
        &[("small", "inlined"), ("large", &"x".repeat(100))],
        &["--inline"],
    );
    gateway.ipfs(&root, "/small").expect(200, "inlined");
    gateway.run(&["pin", "add", ONE]);
    gateway.get(ONE, &[]).expect(200, "\r\n\r\none");
}
