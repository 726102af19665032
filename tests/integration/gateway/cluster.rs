//! Several gateways that serve the pins of one cluster.

use super::{Gateway, counting};
use crate::common::{Start, until};

fn founder() -> Gateway {
    let master = Gateway::start("serve: cluster");
    master.run(&["cluster", "init"]);
    master
}

fn join(master: &Gateway, role: &str) -> Gateway {
    let token = master.daemon.join_token(role);
    let address = master.daemon.address();
    let join = Some((address.as_str(), token.as_str(), role));
    Gateway::start_with(
        "serve: cluster",
        Start {
            join,
            ..Start::default()
        },
    )
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn one_gateway_serves_the_blocks_that_another_has_shown() {
    let master = founder();
    let [first, second] = ["leecher"; 2].map(|role| join(&master, role));
    let data = counting(9000);
    let files = [
        ("raw/a", &data[..3000]),
        ("car/a", &data[3000..6000]),
        ("listed/a", &data[6000..]),
    ];
    let root = master.add(&files, &["--chunker=size-1000"]);
    master.run(&["cluster", "pin", "add", &root]);

    for (path, rest) in [
        ("raw/a", "?format=raw"),
        ("car/a", "?format=car&dag-scope=block"),
        ("listed", "/"),
    ] {
        let children = master.run(&["refs", &master.cid_of(&root, path)]);
        second
            .ipfs(children.lines().next().unwrap(), "?format=raw")
            .expect(404, "not among the pins");

        // A report that takes too long is left out, and made with a later response.
        until(path, || {
            assert_eq!(first.ipfs(&root, &format!("/{path}{rest}")).status, 200);
            children
                .lines()
                .all(|child| second.ipfs(child, "?format=raw").status == 200)
        });
    }

    master.run(&["cluster", "pin", "rm", &root]);
    let shown = master.cid_of(&root, "listed/a");
    master
        .ipfs(&shown, "?format=raw")
        .expect(404, "not among the pins");
    until("the pin is gone", || {
        second.ipfs(&shown, "?format=raw").status == 404
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_removed_member_stops_serving_the_pins() {
    let master = founder();
    let root = master.add(&[("a", "pinned")], &[]);
    master.run(&["cluster", "pin", "add", &root]);

    for role in ["worker", "leecher"] {
        let member = join(&master, role);
        member.ipfs(&root, "/a").expect(200, "pinned");

        master.run(&["cluster", "remove", "--force", &member.daemon.peer]);
        until(role, || member.ipfs(&root, "/a").status == 503);
        member.ipfs(&root, "/a").expect(503, "failed to look up");
    }
}
