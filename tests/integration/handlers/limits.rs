//! What the limits of an attempt count, and the memory of all attempts together.

use super::*;
use crate::common::{PYTHON, has_python, has_sandbox, loudly};

/// Runs the parameter `code`.
const SCRIPT: &str = r#"
import ctypes, json, mmap, os, pathlib, tempfile, threading, time

def fill(file, mebibytes):
    for _ in range(mebibytes):
        os.write(file, os.urandom(4096) * 256)
    return file

def mark(name):
    return pathlib.Path("DIR/marks", name)

def wait_for(name):
    while not mark(name).exists():
        time.sleep(0.05)

exec(json.load(open("params.json"))["code"])
"#;

fn order(code: &str) -> Value {
    json!({"kind": "script", "params": {"code": code}})
}

/// A site whose handler has small limits; `None`, with a notice, if this machine cannot run it.
fn limited() -> Option<Site> {
    let table = json!({
        "command": [PYTHON, "DIR/script"],
        "memory": "64MiB",
        "disk": "8MiB",
        "processes": 8,
    });
    if !has_sandbox() || !has_python() {
        return None;
    }
    Some(Site::alone(&json!({"handlers": {"script": table}}), SCRIPT))
}

#[test]
fn limits_count_unlinked_files_memory_files_and_threads() {
    let Some(site) = limited() else { return };
    let mapped = "for _ in range(4):
        with tempfile.TemporaryFile() as file:
            ctypes.CDLL(None).mmap(None, 3 << 20, mmap.PROT_READ, mmap.MAP_SHARED, fill(file.fileno(), 3), None)";
    let closed = "for n in range(8): os.close(fill(os.open(f'/dev/shm/{n}', os.O_RDWR | os.O_CREAT | os.O_EXCL), 10))";

    for (code, why) in [
        (
            "file = tempfile.TemporaryFile(); fill(file.fileno(), 12)",
            "more than 8 MiB of files",
        ),
        (mapped, "more than 8 MiB of files"),
        (
            "fill(os.memfd_create('a'), 80)",
            "more than 64 MiB of memory",
        ),
        (closed, "more than 64 MiB of memory"),
        (
            "for _ in range(9): threading.Timer(30, int).start()",
            "more than 8 processes and threads",
        ),
    ] {
        assert_fails(&site.run(order(&format!("{code}\ntime.sleep(30)"))), why);
    }
}

#[test]
fn a_file_counts_once_however_it_is_held() {
    let Some(site) = limited() else { return };
    // The pause spans a measurement of the disk space.
    let code = "file = tempfile.TemporaryFile()
maps = [mmap.mmap(fill(file.fileno(), 5), 0), mmap.mmap(fill(os.memfd_create('a'), 36), 0)]
os.fork()
pages = [one[::4096] for one in maps]
time.sleep(1.5)";

    let task = site.run(order(code));
    assert_eq!(task["state"], "completed", "{task}");
}

#[test]
#[ignore = "needs a cgroup of its own; tests/deploy/guest.sh sandbox runs it"]
fn the_largest_attempt_ends_before_the_cgroup_is_full() {
    let Some(group) = std::env::var_os("IPFS_KIT_TEST_CGROUP").map(PathBuf::from) else {
        return loudly("SKIPPED: this test has no cgroup of its own; the stage 'sandbox' runs it");
    };
    // As in a pod, where the kernel kills all processes or none.
    fs::write(group.join("memory.max"), "400M").unwrap();
    fs::write(group.join("memory.oom.group"), "1").unwrap();

    let table = json!({"command": [PYTHON, "DIR/script"], "write": ["DIR/marks"]});
    let site = Site::alone(
        &json!({"parallel": 8, "handlers": {"script": table}}),
        SCRIPT,
    );
    fs::create_dir(site.path("marks")).unwrap();
    fs::write(
        group.join("cgroup.procs"),
        site.daemon.child.id().to_string(),
    )
    .unwrap();
    site.daemon.json(&["cluster", "init"]);

    let modest = site.submit(order(
        "kept = b'a' * (20 << 20); mark('runs').touch(); wait_for('end')",
    ));
    site.appears("marks/runs");

    // Each is within tasks.memory.
    for code in [
        "kept = b'a' * (900 << 20)",
        "fill(os.memfd_create('a'), 900)",
    ] {
        assert_fails(&site.run(order(code)), "its cgroup's limit of 400 MiB");
    }

    // Each fits into the cgroup, but not both. The first is the larger one by then, and its retry
    // takes nothing.
    let once = "if not mark('holds').exists():
        kept = b'a' * (200 << 20); mark('holds').touch(); wait_for('end')";
    let first = site.submit(order(once));
    site.appears("marks/holds");
    let second = site.run(order("kept = b'a' * (200 << 20)"));
    assert_eq!(second["state"], "completed", "{second}");

    site.write("marks/end", "");
    for (task, attempts) in [(modest, 1), (first, 2)] {
        let task = site.ended(&task);
        assert!(
            task["state"] == "completed" && task["attempts"] == attempts,
            "{task}"
        );
    }
    let events = fs::read_to_string(group.join("memory.events")).unwrap();
    assert!(events.contains("oom_kill 0"), "{events}");
}
