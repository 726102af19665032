//! `demo`, with real processes on loopback. `ui/tests/demo.test.mjs` looks at the cluster that it
//! ends on.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal};

use crate::{
    common::{binary, until},
    journey::{folder_of_text, wc},
};

/// Processes whose command line contains the directory, by process id.
fn processes_in(folder: &Path) -> Vec<(i32, String)> {
    let name = folder.to_str().unwrap();
    let read = |entry: std::fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        Some((pid, String::from_utf8_lossy(&line).replace('\0', " ")))
    };
    let all = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|e| read(e.ok()?));
    all.filter(|(_, line)| line.contains(name)).collect()
}

/// The command lines of the processes that name the directory.
fn processes(folder: &Path) -> Vec<String> {
    processes_in(folder)
        .into_iter()
        .map(|(_, line)| line)
        .collect()
}

/// The process ids of a demo's daemons.
fn daemons(folder: &Path) -> Vec<Pid> {
    let all = processes_in(folder)
        .into_iter()
        .filter(|(_, line)| line.contains(" daemon "));
    all.filter_map(|(pid, _)| Pid::from_raw(pid)).collect()
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_interrupted_demo_leaves_no_process_and_no_directory() {
    // SIGTERM during a step, and SIGINT at the final prompt.
    for (signal, line_start, code) in [
        (Signal::TERM, "4. ", 1),
        (Signal::INT, "The cluster lives until Ctrl-C", 0),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let input = folder.path().join("input.txt");
        std::fs::write(&input, "three words here\n").unwrap();
        let temporary = folder.path().join("temporary");
        std::fs::create_dir(&temporary).unwrap();

        let mut demo = binary();
        demo.env("TMPDIR", &temporary)
            .arg("demo")
            .arg(&input)
            .stdout(std::process::Stdio::piped());
        let mut demo = demo.spawn().unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(demo.stdout.take().unwrap()));
        assert!(
            lines.any(|l| l.is_ok_and(|l| l.starts_with(line_start))),
            "the demo comes to {line_start}"
        );
        assert!(processes(&temporary).len() >= 5);

        if signal == Signal::INT {
            // The suggested commands are complete.
            let commands = lines
                .by_ref()
                .map_while(Result::ok)
                .filter(|l| !l.is_empty())
                .take(3);
            let commands: Vec<String> = commands.collect();
            assert_eq!(commands.len(), 3, "{commands:?}");
            for (command, word) in commands.iter().zip(["leader", "owner", "completed"]) {
                let out = Command::new("sh")
                    .env_clear()
                    .args(["-c", command])
                    .output()
                    .unwrap();
                let text = String::from_utf8_lossy(&out.stdout).into_owned();
                assert!(
                    out.status.success() && text.contains(word),
                    "{command}: {text}"
                );
            }
        }

        let pid = rustix::process::Pid::from_raw(demo.id() as i32).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
        let stdout: Vec<String> = lines.map_while(Result::ok).collect();
        assert_eq!(demo.wait().unwrap().code(), Some(code), "{stdout:?}");
        assert!(
            stdout.iter().any(|l| l.contains("Removing the cluster")),
            "{stdout:?}"
        );

        assert_eq!(processes(&temporary), Vec::<String>::new());
        let left: Vec<_> = std::fs::read_dir(&temporary).unwrap().collect();
        assert!(left.is_empty(), "the demo left {left:?}");
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_demo_ends_well_and_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let input = tempfile::tempdir().unwrap();
    folder_of_text(input.path(), 3);

    let out = binary()
        .env("TMPDIR", folder.path())
        .args(["demo", "--exit"])
        .arg(input.path())
        .output()
        .unwrap();

    let stdout = String::from_utf8_lossy(&out.stdout);
    assert!(
        out.status.success(),
        "{stdout}\n{}",
        String::from_utf8_lossy(&out.stderr)
    );
    assert!(stdout.contains("Verdict: every step went well"), "{stdout}");
    assert!(
        stdout.contains(&format!("{} words", wc(input.path())["words"])),
        "{stdout}"
    );
    for words in [
        "provider record: worker-1 holds it, at /ip4/127.0.0.1/tcp/",
        "; the record came from ",
        "equal to the originals byte for byte",
        "receipt signed by master-",
        "is killed without warning",
        " leads now (term ",
        " is back, and 3 masters vote",
        "complete copies are on worker-",
        "'tag=demo' finds ",
        "pins.repair_delay is 45 s",
        "dataset:files@2 is ",
        "model:next-byte@1 has accuracy=0.",
        " 0 of 10 results were reused",
        " 9 of 10 results were reused",
        "it is healthy",
    ] {
        assert!(stdout.contains(words), "{words}: {stdout}");
    }

    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
    assert!(left.is_empty(), "the demo left {left:?}");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_failing_demo_names_the_step_and_cleans_up() {
    let folder = tempfile::tempdir().unwrap();
    let input = tempfile::tempdir().unwrap();
    folder_of_text(input.path(), 3);

    // A socket cannot be added.
    let _socket = std::os::unix::net::UnixListener::bind(input.path().join("socket")).unwrap();

    let out = binary()
        .env("TMPDIR", folder.path())
        .args(["demo", "--exit"])
        .arg(input.path())
        .output()
        .unwrap();

    let stdout = String::from_utf8_lossy(&out.stdout);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1), "{stdout}\n{stderr}");
    assert!(
        stderr.contains("Verdict: FAILED") && stderr.contains("socket"),
        "{stdout}\n{stderr}"
    );
    assert!(
        stdout.contains("3. worker-1 adds") && !stdout.contains("went well"),
        "{stdout}"
    );

    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
    assert!(left.is_empty(), "the demo left {left:?}");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn killing_the_demo_stops_its_daemons() {
    // During their start, and while all run.
    for (line_start, processes_then) in [("2. ", 1), ("4. ", 5)] {
        let folder = tempfile::tempdir().unwrap();
        let mut demo = binary()
            .env("TMPDIR", folder.path())
            .arg("demo")
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(demo.stdout.take().unwrap()));
        assert!(
            lines.any(|l| l.is_ok_and(|l| l.starts_with(line_start))),
            "the demo comes to {line_start}"
        );
        assert!(processes(folder.path()).len() >= processes_then);

        demo.kill().unwrap();
        demo.wait().unwrap();
        until("the daemons and their folders are gone", || {
            let left = std::fs::read_dir(folder.path()).unwrap().next().is_some();
            !left && processes(folder.path()).is_empty()
        });
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_demo_with_a_hanging_daemon_times_out_and_cleans_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = binary();
    demo.env("TMPDIR", folder.path())
        .args(["demo", "--exit", "--timeout", "30s"]);
    let mut demo = demo
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(demo.stdout.take().unwrap()));
    assert!(
        lines.any(|l| l.is_ok_and(|l| l.starts_with("2. "))),
        "the demo begins its second step"
    );

    // Stops (SIGSTOP) all daemons started so far; SIGTERM alone does not end them.
    let hanging = daemons(folder.path());
    for pid in &hanging {
        rustix::process::kill_process(*pid, Signal::STOP).unwrap();
    }
    let stdout: Vec<String> = lines.map_while(Result::ok).collect();
    let out = demo.wait_with_output().unwrap();

    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(!hanging.is_empty());
    assert_eq!(out.status.code(), Some(1), "{stdout:?}\n{stderr}");
    assert!(
        stderr.contains("Verdict: FAILED: no progress for 30s while waiting for "),
        "{stdout:?}\n{stderr}"
    );

    assert_eq!(processes(folder.path()), Vec::<String>::new());
    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
    assert!(left.is_empty(), "the demo left {left:?}");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_demo_in_an_empty_folder_outlasts_a_pause_of_its_daemons() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = binary();
    demo.current_dir(folder.path())
        .env("TMPDIR", folder.path())
        .args(["demo", "--exit"]);
    let mut demo = demo.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(demo.stdout.take().unwrap()));
    assert!(
        lines.any(|l| l.is_ok_and(|l| l.starts_with("6. "))),
        "the demo submits its first task"
    );

    // The pause is the fault: it outlasts the cluster's own time limits.
    let paused = daemons(folder.path());
    let send = |signal| {
        paused
            .iter()
            .for_each(|pid| rustix::process::kill_process(*pid, signal).unwrap())
    };
    send(Signal::STOP);
    #[allow(clippy::disallowed_methods)]
    std::thread::sleep(Duration::from_secs(40));
    send(Signal::CONT);

    let stdout = Vec::from_iter(lines.map_while(Result::ok)).join("\n");
    assert!(demo.wait().unwrap().success(), "{stdout}");
    assert_eq!(paused.len(), 6);
    assert!(
        stdout.contains("dataset:manual@2") && stdout.contains("it is healthy"),
        "{stdout}"
    );
}

#[test]
fn a_demo_whose_member_dies_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = binary();
    demo.env("TMPDIR", folder.path())
        .args(["demo", "--exit"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut demo = demo.spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(demo.stdout.take().unwrap()));
    assert!(
        lines.any(|line| line.is_ok_and(|line| line.contains("master-3 is "))),
        "a third master joins"
    );

    let (pid, _) = processes_in(folder.path())
        .into_iter()
        .find(|(_, line)| line.contains("/master-3 daemon"))
        .unwrap();
    rustix::process::kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();

    let out = demo.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1), "{stderr}");
    assert!(
        stderr
            .trim_end()
            .ends_with("FAILED: the process of master-3 has ended"),
        "{stderr}"
    );
}
