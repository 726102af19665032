//! Gives a test a network namespace of its own, in which the default ports are free.

use std::process::Command;

use super::loudly;

/// Set in the process that runs inside the namespace.
const INSIDE_VARIABLE: &str = "TEST_HAS_OWN_NETWORK";

/// A command that runs its arguments with nothing but loopback, as root only if the tests do.
fn isolated() -> Command {
    let mut command = Command::new("unshare");
    let mut run = "exec";
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
        run = "exec unshare --map-user=1000 --map-group=1000";
    }

    let script = format!(r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && {run} "$@""#);
    command.args(["--net", "sh", "-c", &script, "-"]);
    command
}

/// Runs `body` in a new network namespace, by starting the calling test again there. Returns false
/// if this machine allows none.
pub fn in_own_network(body: impl FnOnce()) -> bool {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        body();
        return true;
    }

    let probe = isolated().arg("true").output();
    if !probe.is_ok_and(|out| out.status.success()) {
        loudly(
            "SKIPPED: a test that needs its own network, since `unshare --net` or `ip` does not work here",
        );
        return false;
    }

    let out = isolated()
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(INSIDE_VARIABLE, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&out.stdout) + String::from_utf8_lossy(&out.stderr);
    assert!(
        out.status.success() && printed.contains(" 1 passed"),
        "{printed}"
    );
    true
}
