//! Members that the leader removes by itself, and their return.

use rustix::process::Signal;

use super::*;

fn named(site: &Site, n: usize, role: &str, name: &str) -> Process {
    let process = Process::spawn(
        site.command(n, role, &[role])
            .env("IPFS_KIT_NODE_NAME", name),
    );
    process.peer();
    process
}

fn lists(status: &Value, peer: &str) -> bool {
    members(status).iter().any(|member| member["peer"] == peer)
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_name_that_several_members_have_replaces_none_and_one_command_removes_them() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    let [first, second] = [1, 2]
        .map(|n| named(&site, n, "worker", "twin"))
        .map(|twin| twin.peer());

    let third = named(&site, 3, "worker", "twin");
    assert_eq!(members(&master.status(|_| true)).len(), 4);
    master.warns("3 members are called twin");

    let error = stderr_of(master.run(&["cluster", "remove", "--force", "nobody", &first]));
    assert!(
        error.contains("stopped after 0 of 2") && error.contains("is called nobody"),
        "{error}"
    );
    let removed = stdout_of(master.run(&["cluster", "remove", "--force", &first, &second]));
    assert_eq!(removed.matches("worker removed").count(), 2, "{removed}");
    one_cluster(&[master, third]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_drained_worker_that_starts_again_is_named() {
    let site = Site::new(1);
    let mut all = [site.start(0, "master"), site.start(1, "worker")];
    one_cluster(&all);
    stdout_of(all[0].run(&["cluster", "drain", "node-1"]));

    all[1].kill();
    all[1] = site.start(1, "worker");
    all[0]
        .logs("is still drained")
        .status(|status| status["notes"].to_string().contains("cluster undrain"));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_wrongly_replaced_worker_returns_with_the_only_copy() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    let first = named(&site, 1, "worker", "twin");
    let peer = first.peer();
    let cid = first.pin("the only copy", 1);

    first.signal(Signal::STOP);
    let _second = named(&site, 2, "worker", "twin");
    assert!(!lists(&master.status(|_| true), &peer));

    first.signal(Signal::CONT);
    first.logs("joined with the same `node.name`");
    master.warns("2 members are called twin");
    stdout_of(master.run(&["cluster", "pin", "recover"]));
    master.has_copies(&cid, 1);
    assert_eq!(first.own_pins(), "");

    // An operator's removal holds.
    stdout_of(master.run(&["cluster", "remove", &peer, "--force"]));
    first.logs("either manually").waits("it was removed;");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_wrongly_replaced_master_returns() {
    let site = Site::new(3);
    let all = site.start_masters();
    one_cluster(&all);
    let peer = all[2].peer();

    all[2].signal(Signal::STOP);
    let _twin = named(&site, 3, "master", "node-2");
    all[0].status(|status| !lists(status, &peer));

    all[2].signal(Signal::CONT);
    all[2].logs("joined with the same `node.name`");
    assert!(lists(&all[0].warns("2 members are called node-2"), &peer));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn lost_workers_expire_unless_a_pin_lacks_their_copy_and_return_without_a_token() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    let mut holder = site.start(1, "worker");
    let holder_peer = holder.peer();
    let set = |key, value| stdout_of(master.run(&["cluster", "config", "set", key, value]));

    let token = stdout_of(master.run(&["cluster", "token", "create", "--role", "worker"]));
    let without_secret = |n, args: &[&str]| {
        Process::spawn(
            site.command(n, "", args)
                .env_remove("IPFS_KIT_CLUSTER_SECRET_FILE"),
        )
    };
    let join = ["worker", "--token", token.trim()];
    let [empty, banned] = [2, 3].map(|n| without_secret(n, &join).peer());
    stdout_of(master.run(&["cluster", "token", "revoke", token.trim()]));
    let lost = |status: &Value| {
        members(status)
            .iter()
            .filter(|member| member["state"] == "lost")
            .count()
    };
    master.status(|status| lost(status) == 2);

    set("pins.repair_delay", "0");
    let cid = holder.pin("content", 2);
    holder.kill();
    master.status(|status| lost(status) == 3);
    set("members.forget_after", "1s");
    let status = master.status(|status| !lists(status, &empty) && !lists(status, &banned));
    assert!(lists(&status, &holder_peer));

    stdout_of(master.run(&["cluster", "remove", &banned]));
    without_secret(3, &["worker"]).logs("either manually");

    // It takes the missing copy, which lets the holder expire.
    let returned = without_secret(2, &join);
    returned.logs("longer than `members.forget_after`");
    master.status(|status| !lists(status, &holder_peer));
    master.has_copies(&cid, 2);

    holder = site.start(1, "worker");
    holder.logs("longer than `members.forget_after`");
    let all = [master, returned, holder];
    one_cluster(&all);
    assert_eq!(all[2].own_pins(), "");
}
