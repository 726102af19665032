//! Tasks run by programs of a worker's operator: inputs, results, limits, and that no process
//! outlives an attempt.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Read},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Stdio,
};

use rustix::process::Signal;

use crate::common::{
    Daemon, JSON, Start, binary, eventually, has_sandbox, http, loudly, require, text_at, until,
    voter_count, with_rising_limit,
};

/// What the test's program does, by its first argument.
const PROGRAM: &str = r#"
case $1 in
upper)
  [ "$(stat -c %a input/a.txt)" = 444 ] && [ "$IPFS_KIT_KIND" = upper ] && [ -z "$CARGO_MANIFEST_DIR" ] || exit 9
  for file in input/*; do tr a-z A-Z <"$file" >"output/${file##*/}"; done
  cp params.json output/ ;;
words)
  mkdir output/deep
  for file in input/*.txt; do
    echo "$(cat "$file") $(cat input/all)" >"output/${file##*/}"
    cp "output/${file##*/}" "output/deep/${file##*/}.d"
  done ;;
same) ls input >output/same ;;
lines) while read -r line; do echo "line $line" >"output/$line.txt"; done <input/list ;;
fail) echo "not on my watch" >&2; exit 3 ;;
escape) setsid sh -c 'trap "" TERM HUP; echo $$ >"$0"; sleep 1000; :' "$2" & until [ -s "$2" ]; do :; done ;;
chain) # Each process starts the next and ends; the last one ends by itself.
  n=${3:-0}; echo "$n" >"$2"; [ "$n" -ge 3000 ] || sh "$0" chain "$2" $((n + 1)) & ;;
memory) tail /dev/zero ;;
disk) mkdir input; dd if=/dev/zero of=input/zeros bs=1M count=40; sleep 1000 ;;
burst) fallocate -l 40M output/zeros ;;
sparse) truncate -s 1G output/holes ;;
empty) cd tmp; seq 6000 | xargs touch ;;
pipe) mkdir output/deep; mkfifo output/deep/pipe ;;
nested) cd output; mkdir -p "$(seq -s / -f %0200g 25)" ;;
closed) echo secret >output/file; chmod 0 output/file ;;
replace) rmdir output; ln -s tmp output ;;
linked) echo x >tmp/a; ln -s ../tmp/a output/a ;;
absolute) echo x >output/a; ln -s "$PWD/output/a" output/b ;;
inner) echo x >output/a; ln -s a output/b; ln -s ../../elsewhere output/c ;;
hard) fallocate -l 12M tmp/a; ln tmp/a output/a ;;
shared) x=$(head -c 40M /dev/zero | tr '\0' a); for n in $(seq 12); do (sleep 2; : "$n") & done; wait ;;
long) seq 500000 ;;
bar) printf '10%%\r\033[2Jstopped\r\n'; exit 3 ;;
group) trap "" TERM; kill 0; sleep 1; echo done >output/done ;;
orphan) rm -f "$2"; setsid sh -c 'echo $$ >"$0"; exec sleep 1000' "$2" & until [ -s "$2" ]; do :; done; kill -9 $PPID; sleep 1000 ;;
fork) while :; do sleep 1000 & done ;;
talk) echo begun; until [ -e "$2" ]; do sleep 0.05; done; echo "done, ünd so weiter" >&2 ;;
split) printf 'a\303'; until [ -e "$2" ]; do sleep 0.05; done; printf '\244\n' ;;
detach) (sh -c 'echo $$ >"$0"' "$2" &); until [ -s "$2" ]; do :; done; while kill -0 "$(cat "$2")"; do sleep 0.05; done ;;
again) [ -e "$2" ] && exec echo again; seq 150000; sleep 4; echo "$IPFS_KIT_FENCE" >"$2"; sleep 1000 ;;
tick) while :; do echo "$IPFS_KIT_FENCE" >>"$2"; sleep 1; done ;;
slow) sleep 2; cp input/* output ;;
hang) echo $$ >"$2"; trap "" TERM; while :; do sleep 1; done ;;
esac
"#;

/// Whether the process that wrote its number into `file` still runs.
fn runs(file: &Path) -> bool {
    let pid: u32 = fs::read_to_string(file).unwrap().trim().parse().unwrap();
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !stat.is_empty() && !stat.contains(") Z ")
}

/// A cluster of one master, which runs the program, on a repo in `folder`.
fn master(folder: &Path) -> Daemon {
    master_of("", folder)
}

/// As [`master`], with another binary.
fn master_of(binary: &str, folder: &Path) -> Daemon {
    start_with_program(
        folder,
        Start {
            program: binary,
            ..Start::default()
        },
    )
}

/// A daemon that runs the program, on a repo in `folder`.
fn start_with_program(folder: &Path, start: Start) -> Daemon {
    let program = folder.join("program.sh");
    fs::write(&program, PROGRAM).unwrap();

    let lines: String = PROGRAM
        .lines()
        .filter_map(|line| {
            line.split_once(')')
                .map(|(kind, _)| kind)
                .filter(|kind| !kind.contains(' '))
        })
        .map(|kind| {
            format!(
                "    - {kind}: {{command: [/bin/sh, {}, {kind}, {}], sandbox: false}}\n",
                program.display(),
                folder.join(kind).display()
            )
        })
        .collect();

    let crlf = folder.join("crlf.sh");
    fs::write(&crlf, "#!/bin/sh\r\ntrue\r\n").unwrap();
    fs::set_permissions(&crlf, PermissionsExt::from_mode(0o755)).unwrap();
    let lines = format!(
        "{lines}    - crlf: {{command: [{}], sandbox: false}}\n",
        crlf.display()
    );

    let settings = folder.join("settings.yaml");
    let limits = "  time_limit: 50s\n  memory: 300MiB\n  disk: 20MiB\n  processes: 40\n";
    fs::write(
        &settings,
        format!("tasks:\n{limits}  handlers:\n{lines}    - absent: {{command: [/no/such/program], sandbox: false}}\n"),
    )
    .unwrap();

    let extra = vec!["--config", settings.to_str().unwrap()];
    Daemon::start(&folder.join("repo"), &Start { extra, ..start })
}

#[test]
fn a_program_turns_files_into_files_within_its_limits() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    let input = folder.path().join("input");
    fs::create_dir(&input).unwrap();
    fs::write(input.join("a.txt"), "one\n").unwrap();
    fs::write(input.join("b.txt"), "two\n").unwrap();
    let added = daemon.json(&["add", "-r", input.to_str().unwrap()]);
    // The same job without a cluster and with one.
    let job = [
        "job",
        "run",
        "upper",
        "--over",
        added["cid"].as_str().unwrap(),
        "--chunk",
        "2",
    ];
    let alone = daemon.json(&[&job[..], &["--parallel", "0"]].concat());
    daemon.json(&["cluster", "init"]);
    assert_eq!(daemon.json(&job), alone);

    let task = daemon.json(&[
        "task",
        "submit",
        "upper",
        added["cid"].as_str().unwrap(),
        "--param",
        "x=1",
        "--wait",
    ]);
    let result = task["result"].as_str().unwrap();
    for (file, text) in [
        ("a.txt", "ONE\n"),
        ("b.txt", "TWO\n"),
        ("params.json", r#"{"x":"1"}"#),
    ] {
        assert_eq!(daemon.text(&["cat", &format!("{result}/{file}")]), text);
    }

    assert!(
        daemon
            .fails(&["task", "result", task["id"].as_str().unwrap()])
            .contains("save it with `-o")
    );

    // A job: each task has two entries, and the results are in one folder.
    fs::write(input.join("c.txt"), "three\n").unwrap();
    let over = text_at(&daemon.json(&["add", "-r", input.to_str().unwrap()]), "cid");
    let all = text_at(
        &daemon.json(&["add", input.join("a.txt").to_str().unwrap()]),
        "cid",
    );
    let with = format!("a.txt={all}");
    assert!(
        daemon
            .fails(&["job", "run", "upper", "--over", &over, "--with", &with])
            .contains("another name")
    );
    assert!(
        daemon
            .fails(&[
                "job", "run", "upper", "--over", &over, "--with", &with, "--with", &with
            ])
            .contains("twice")
    );

    let job = daemon.json(&[
        "job",
        "run",
        "words",
        "--over",
        &over,
        "--chunk",
        "2",
        "--with",
        &format!("all={all}"),
    ]);
    assert!(
        job["tasks"] == 2 && job["entries"] == 3 && job["failed"] == serde_json::json!([]),
        "{job}"
    );
    let folder_of_results = job["cid"].as_str().unwrap();
    for (file, text) in [
        ("a.txt", "one one\n"),
        ("b.txt", "two one\n"),
        ("deep/c.txt.d", "three one\n"),
    ] {
        assert_eq!(
            daemon.text(&["cat", &format!("{folder_of_results}/{file}")]),
            text
        );
    }
    assert_eq!(
        daemon.json(&["files", "ls", "/"])["entries"],
        serde_json::json!([]),
        "nothing is left in the files tree"
    );

    // The lines of a list, in a second stage over the results of the first.
    let list = folder.path().join("list");
    fs::write(&list, "x\n\ny\nz\n").unwrap();
    let list = text_at(&daemon.json(&["add", list.to_str().unwrap()]), "cid");
    let job = daemon.json(&[
        "job", "run", "lines", "--over", &list, "--chunk", "2", "--then", "words",
    ]);
    assert!(job["tasks"] == 4 && job["entries"] == 6, "{job}");
    let cid = job["cid"].as_str().unwrap();
    for (line, text) in [("x", "line x \n"), ("z", "line z \n")] {
        assert_eq!(daemon.text(&["cat", &format!("{cid}/{line}.txt")]), text);
    }

    let error = daemon.fails(&[
        "job",
        "run",
        "lines",
        "--over",
        &list,
        "--then",
        "words",
        "--with",
        &format!("y.txt={list}"),
    ]);
    let before = error
        .split_once("`--over ")
        .and_then(|(_, rest)| rest.split('`').next())
        .expect(&error);
    daemon.ok(&["repo", "gc"]);
    daemon.ok(&["pin", "ls", before]);
    assert_eq!(daemon.ok(&["cat", &format!("{before}/y.txt")]), b"line y\n");

    let error = daemon.fails(&["job", "run", "same", "--over", &over, "--chunk", "1"]);
    assert!(error.contains("2 of 3 tasks did not complete"), "{error}");

    for (kind, why) in [
        ("fail", "ended with exit status 3: not on my watch"),
        ("disk", "wrote more than 20 MiB of files"),
        ("burst", "wrote more than 20 MiB of files"),
        ("fork", "started more than 40 processes"),
    ] {
        let error = daemon.fails(&["task", "submit", kind, "--wait"]);
        assert!(error.contains(why), "{kind}: {error}");
    }

    let failed = daemon.json(&["task", "list", "--state", "failed"]);
    let failed = failed["tasks"]
        .as_array()
        .unwrap()
        .iter()
        .find(|task| task["kind"] == "fail")
        .unwrap();
    assert_eq!(
        daemon.ok(&["task", "logs", failed["id"].as_str().unwrap()]),
        b"not on my watch\n"
    );

    let large = folder.path().join("large");
    fs::create_dir(&large).unwrap();

    // Few blocks, but many files.
    for n in 0..30 {
        fs::write(large.join(format!("{n}")), vec![0; 1 << 20]).unwrap();
    }
    let large = daemon.json(&["add", "-r", large.to_str().unwrap()]);
    let error = daemon.fails(&[
        "task",
        "submit",
        "upper",
        large["cid"].as_str().unwrap(),
        "--wait",
    ]);
    assert!(
        error.contains("the input takes more than 20 MiB"),
        "{error}"
    );

    // A process that lost its parent and ignores signals ends with the attempt too.
    let task = daemon.json(&["task", "submit", "escape", "--wait"]);
    assert!(
        task["state"] == "completed" && task["result"].is_null(),
        "{task}"
    );
    assert!(!runs(&folder.path().join("escape")));

    // Nor does a chain of processes continue, of which each lives for a moment.
    let chain = || fs::read_to_string(folder.path().join("chain")).unwrap();
    let ended: Vec<String> = (0..5)
        .map(|_| {
            daemon.json(&["task", "submit", "chain", "--wait"]);
            let last = chain();
            daemon.json(&["task", "submit", "noop", "--wait"]);
            assert_eq!(chain(), last, "it continues after the attempt");
            last
        })
        .collect();
    assert!(ended.iter().all(|last| last != "3000\n"), "{ended:?}");

    // Where another attempt may succeed, the reason is in the task's status meanwhile.
    for (kind, why) in [
        ("memory", "used more than 300 MiB of memory"),
        ("absent", "failed to start"),
    ] {
        let task = daemon.json(&["task", "submit", kind]);
        until(why, || {
            let status = daemon.json(&["task", "status", task["id"].as_str().unwrap()]);
            status["error"]
                .as_str()
                .is_some_and(|error| error.contains(why))
        });
    }
}

#[test]
fn odd_files_and_odd_output_fail_a_task_with_a_readable_reason() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);

    let input = folder.path().join("input");
    fs::create_dir_all(input.join("many")).unwrap();
    for n in 0..6_000 {
        fs::write(input.join(format!("many/{n}")), "").unwrap();
    }
    let many = format!(
        "{}/many",
        daemon.json(&["add", "-r", input.to_str().unwrap()])["cid"]
            .as_str()
            .unwrap()
    );

    let large = ["same", &many];
    let mut cases = vec![
        (&["sparse"][..], "wrote more than 20 MiB of files"),
        (&["empty"], "wrote more than 20 MiB of files"),
        (&large, "the input takes more than 20 MiB"),
        (&["pipe"], "left output/deep/pipe, which is neither a file"),
        (
            &["nested"],
            "left output that cannot be read: File name too long",
        ),
        (&["replace"], "removed or replaced the folder `output`"),
        (&["bar"], "exit status 3: stopped"),
    ];
    if rustix::process::geteuid().is_root() {
        loudly("SKIPPED: the case of unreadable output, because root reads every file");
    } else {
        cases.push((
            &["closed"],
            "left output that cannot be read: Permission denied",
        ));
    }

    let outcome = |task: &[&str]| {
        daemon
            .run(&[&["task", "submit", "--wait"], task].concat())
            .stderr
    };
    let outcomes = cases
        .iter()
        .map(|(task, why)| (task[0], *why, String::from_utf8(outcome(task)).unwrap()));
    let wrong: Vec<_> = outcomes
        .filter(|(_, why, error)| !error.contains(why))
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_daemon_names_the_handlers_whose_programs_are_missing() {
    if !has_sandbox() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut daemon = binary();
    daemon.arg("--repo").arg(folder.path()).args([
        "daemon",
        "--api",
        "127.0.0.1:0",
        "--swarm",
        "/ip4/127.0.0.1/tcp/0",
    ]);
    daemon.env(
        "IPFS_KIT_TASKS_HANDLERS",
        "named=sh,whole=/bin/sh,absent=/no/such/program,folder=/bin",
    );
    let mut daemon = daemon
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(daemon.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let ready = lines.any(|line| line == "Daemon is ready");
    daemon.kill().unwrap();
    let printed = String::from_utf8(daemon.wait_with_output().unwrap().stderr).unwrap();

    let named = ["named", "whole", "absent", "folder"]
        .map(|kind| printed.contains(&format!("tasks of kind `{kind}` fail")));
    assert!(ready && named == [false, false, true, true], "{printed}");
}

#[test]
fn a_program_that_signals_its_process_group_completes() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    let task = daemon.json(&["task", "submit", "group", "--wait"]);
    let task = daemon.json(&["task", "status", task["id"].as_str().unwrap()]);
    assert!(
        task["attempts"] == 1 && task["result"].is_string(),
        "{task}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_killed_supervisor_leaves_no_process_of_its_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    let list = folder.path().join("list");
    fs::write(&list, "one").unwrap();
    let list = daemon.json(&["add", list.to_str().unwrap()]);

    let job = daemon.run(&[
        "job",
        "run",
        "orphan",
        "--over",
        list["cid"].as_str().unwrap(),
        "--parallel",
        "0",
    ]);
    assert!(!runs(&folder.path().join("orphan")));
    let printed = String::from_utf8(job.stdout).unwrap();
    assert!(
        printed.contains("supervisor of the task's program was killed or failed"),
        "{printed}"
    );
}

#[test]
fn programs_run_after_an_upgrade_has_removed_the_daemons_binary() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let old = folder.path().join("ipfs-kit");
    fs::hard_link(binary().get_program(), &old).unwrap();
    let daemon = master_of(old.to_str().unwrap(), folder.path());
    daemon.json(&["cluster", "init"]);

    fs::remove_file(old).unwrap();
    let error = daemon.fails(&["task", "submit", "fail", "--wait"]);
    assert!(error.contains("not on my watch"), "{error}");
}

#[test]
fn a_running_task_is_followed_explained_and_cancelled() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);

    let submit = |kind: &str| text_at(&daemon.json(&["task", "submit", kind]), "id");

    let talk = submit("talk");
    let mut logs = binary();
    logs.args(["--api-url", &daemon.api, "task", "logs", "--follow", &talk])
        .stdout(Stdio::piped());
    let mut logs = logs.spawn().unwrap();
    let mut printed = BufReader::new(logs.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert_eq!(printed.next().as_deref(), Some("begun"));
    assert!(
        daemon.json(&["task", "explain", &talk])["reason"]
            .as_str()
            .unwrap()
            .contains("runs attempt 1")
    );

    fs::write(folder.path().join("talk"), "").unwrap();
    assert_eq!(printed.next().as_deref(), Some("done, ünd so weiter"));
    assert!(printed.next().is_none() && logs.wait().unwrap().success());

    let hang = submit("hang");
    let pid = folder.path().join("hang");
    eventually("the program runs", || {
        fs::metadata(&pid).ok().filter(|found| found.len() > 1)
    });
    assert_eq!(
        daemon.json(&["task", "list"])["tasks"][0]["id"],
        hang.as_str()
    );

    assert_eq!(
        daemon.json(&["task", "cancel", &hang])["state"],
        "cancelled"
    );
    until("the program has ended", || !runs(&pid));
    assert!(
        daemon
            .fails(&["task", "watch", &hang])
            .contains("the task did not complete (cancelled)")
    );

    fs::remove_file(&pid).unwrap();
    let again = text_at(&daemon.json(&["task", "retry", &hang]), "id");
    assert_ne!(again, hang);
    eventually("it runs again", || {
        fs::metadata(&pid).ok().filter(|found| found.len() > 1)
    });
    daemon.json(&["task", "cancel", &again]);

    // The tasks of a job end with its command.
    let list = text_at(&daemon.json(&["add", pid.to_str().unwrap()]), "cid");
    let mut job = binary()
        .args([
            "--api-url",
            &daemon.api,
            "job",
            "run",
            "hang",
            "--over",
            &list,
        ])
        .spawn()
        .unwrap();
    let running = eventually("the job has a task", || {
        daemon.json(&["task", "list"])["tasks"].get(0).cloned()
    });
    let id = running["id"].as_str().unwrap();
    until("it runs", || {
        daemon.json(&["task", "status", id])["worker"].is_string()
    });

    job.kill().unwrap();
    job.wait().unwrap();
    assert!(
        daemon
            .fails(&["task", "watch", id])
            .contains("the task did not complete (cancelled)")
    );

    with_rising_limit(1, |seconds| {
        let error = daemon.fails_line(&format!(
            "job run noop --over {list} --needs gpu --timeout {seconds}s"
        ));
        require(
            error.contains(&format!("no task has ended for {seconds}s")),
            &error,
        )
    });
    until("its task is cancelled", || {
        daemon.json(&["task", "list"])["tasks"].get(0).is_none()
    });
}

#[test]
fn a_program_ends_at_its_time_limit() {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    fs::write(
        &settings,
        "tasks:\n  time_limit: 1s\n  handlers: {slow: {command: [sleep, 1000], sandbox: false}}\n",
    )
    .unwrap();
    let extra = vec!["--config", settings.to_str().unwrap()];
    let daemon = Daemon::found(
        &folder.path().join("repo"),
        &Start {
            extra,
            ..Start::default()
        },
    );

    let id = text_at(
        &daemon.json(&["task", "submit", "slow", "--timeout", "8h"]),
        "id",
    );
    assert!(
        daemon
            .fails(&["task", "watch", &id])
            .contains("sleep timed out after 1 s")
    );

    let task = daemon.json(&["task", "status", &id]);
    let lifetime_ms = task["expires_ms"].as_u64().unwrap() - task["accepted_ms"].as_u64().unwrap();
    assert_eq!((lifetime_ms + 60_000) / 3_600_000, 8);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_killed_daemon_leaves_no_process_and_no_files_of_an_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    daemon.json(&["task", "submit", "hang"]);
    let pid = folder.path().join("hang");
    eventually("the program runs", || {
        fs::metadata(&pid).ok().filter(|found| found.len() > 1)
    });
    assert!(runs(&pid));

    let attempts = daemon.kill().join("scratch");
    until("the program has ended", || !runs(&pid));
    until("its folder is gone", || {
        fs::read_dir(&attempts).unwrap().next().is_none()
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_job_whose_stages_end_is_not_stalled_and_names_their_results() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    let over = daemon.json(&[
        "add",
        "-w",
        folder.path().join("program.sh").to_str().unwrap(),
    ])["cid"]
        .clone();
    let over = over.as_str().unwrap();

    let stages = ["--then", "slow"].repeat(5);
    let run = [
        "--timeout",
        "10s",
        "job",
        "run",
        "slow",
        "--over",
        over,
        "--parallel",
        "0",
    ];
    let output = daemon.command().args(run).args(stages).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains(&format!("stage 2 runs over {over}")),
        "{printed}"
    );
}

#[test]
fn a_program_sees_the_end_of_a_process_that_it_has_detached() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    assert_eq!(
        daemon.json(&["task", "submit", "detach", "--wait"])["state"],
        "completed"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_task_has_a_new_attempt_after_its_daemon_was_killed() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let leader = Daemon::found(folders[0].path(), &Start::default());
    let worker = worker_of(&leader, folders[1].path());

    let id = text_at(&leader.json(&["task", "submit", "again"]), "id");
    until("the program has run for some heartbeats", || {
        folders[1].path().join("again").exists()
    });

    worker.kill();
    let _worker = start_with_program(folders[1].path(), Start::default());
    let status =
        || Some(leader.json(&["task", "status", &id])).filter(|task| task["state"] == "completed");
    assert_eq!(eventually("the task has completed", status)["attempts"], 2);
    assert_eq!(leader.ok(&["task", "logs", &id]), b"again\n");
}

/// A worker of `leader` that runs the program.
fn worker_of(leader: &Daemon, folder: &Path) -> Daemon {
    let address = leader.address();
    let token = leader.join_token("worker");
    start_with_program(
        folder,
        Start {
            join: Some((&address, &token, "worker")),
            ..Start::default()
        },
    )
}

/// With this timing the election takes about as long as a worker on a local network continues
/// without a leader.
#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_long_attempt_outlives_a_vanished_leader() {
    let folders = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let leader = Daemon::start(folders[0].path(), &Start::default());
    leader.json(&["cluster", "init", "--timing", "wan"]);
    let followers = [1, 2].map(|n| leader.admit(folders[n].path(), "master", Start::default()));
    let _worker = worker_of(&leader, folders[3].path());
    leader.status_when("three voters", |status| voter_count(status) == 3);

    let id = text_at(&leader.json(&["task", "submit", "tick"]), "id");
    let fences_after = |seconds: usize| {
        eventually("the program continues", || {
            let ticks = fs::read_to_string(folders[3].path().join("tick")).ok()?;
            (ticks.lines().count() >= seconds)
                .then(|| ticks.lines().map(str::to_owned).collect::<BTreeSet<_>>())
        })
    };

    fences_after(10);
    leader.signal(Signal::STOP);
    assert_eq!(fences_after(32).len(), 1);
    assert_eq!(followers[0].json(&["task", "status", &id])["attempts"], 1);
}

#[test]
fn garbage_is_collected_beside_a_running_program() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    let task = daemon.json(&["task", "submit", "hang", "--direct"]);
    until("the program runs", || folder.path().join("hang").exists());

    let added = daemon.json(&[
        "add",
        "--pin=false",
        folder.path().join("program.sh").to_str().unwrap(),
    ]);
    daemon.ok(&["repo", "gc"]);
    assert!(
        daemon
            .fails(&["cat", "--offline", added["cid"].as_str().unwrap()])
            .contains("not found")
    );
    daemon.ok(&["task", "cancel", task["id"].as_str().unwrap()]);
}

#[test]
fn a_running_task_is_followed_through_pipes_and_retried_with_its_deadline() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    let id = |args: &[&str]| text_at(&daemon.json(args), "id");
    let task = id(&["task", "submit", "split", "--direct", "--timeout", "8h"]);

    let follow = |args: &[&str]| {
        let mut command = binary();
        command
            .args(["--api-url", &daemon.api, "task"])
            .args(args)
            .arg(&task)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    };

    let mut watch = follow(&["watch"]);
    let mut logs = follow(&["logs", "--follow"]);
    let mut changes = BufReader::new(watch.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(changes.any(|line| line.starts_with("assigned")));

    let mut first = [0];
    logs.stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut first)
        .unwrap();
    fs::write(folder.path().join("split"), "").unwrap();
    assert_eq!(
        [&first[..], &logs.wait_with_output().unwrap().stdout].concat(),
        "aä\n".as_bytes()
    );
    assert!(changes.any(|line| line.starts_with("completed")) && watch.wait().unwrap().success());

    let minutes = |task: &str| {
        let report = daemon.json(&["task", "status", task]);
        (report["expires_ms"].as_u64().unwrap() - report["accepted_ms"].as_u64().unwrap())
            .div_ceil(60_000)
    };
    assert!((478..=480).contains(&minutes(&id(&["task", "retry", &task]))));
    assert!((718..=720).contains(&minutes(&id(&["task", "retry", &task, "--timeout", "12h"]))));

    with_rising_limit(2, |seconds| {
        let error = daemon.fails_line(&format!(
            "task submit noop --needs absent --direct --wait --timeout {seconds}s"
        ));
        require(error.contains("ipfs-kit task watch"), &error)
    });
}

/// As [`master`], once it has founded its cluster.
fn founded() -> (tempfile::TempDir, Daemon) {
    let folder = tempfile::tempdir().unwrap();
    let daemon = master(folder.path());
    daemon.json(&["cluster", "init"]);
    (folder, daemon)
}

#[test]
fn a_result_has_no_links_into_the_folder_of_its_attempt() {
    let (_folder, daemon) = founded();
    for (kind, link) in [("linked", "output/a"), ("absolute", "output/b")] {
        let error = daemon.fails(&["task", "submit", kind, "--wait"]);
        assert!(
            error.contains(&format!("left {link}, a link to a file that is deleted")),
            "{error}"
        );
    }
    assert!(daemon.json(&["task", "submit", "inner", "--wait"])["result"].is_string());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn memory_that_processes_share_counts_once() {
    let (_folder, daemon) = founded();
    assert_eq!(
        daemon.json(&["task", "submit", "shared", "--wait"])["state"],
        "completed"
    );
}

#[test]
fn a_file_with_two_names_counts_once() {
    let (_folder, daemon) = founded();
    assert!(daemon.json(&["task", "submit", "hard", "--wait"])["result"].is_string());
}

#[test]
fn a_log_says_how_much_of_it_is_gone() {
    let (_folder, daemon) = founded();
    let task = daemon.json(&["task", "submit", "long", "--wait"]);
    let logs = daemon.run(&["task", "logs", task["id"].as_str().unwrap()]);
    let printed: usize = (1..=500_000).map(|n| format!("{n}\n").len()).sum();
    let note = format!("{} bytes", printed - logs.stdout.len());
    assert!(
        String::from_utf8_lossy(&logs.stderr).contains(&note),
        "{note}: {:?}",
        logs.stderr
    );
}

#[test]
fn a_script_that_cannot_start_is_reported_with_its_interpreter() {
    let (_folder, daemon) = founded();
    let (_, _, error) = http(
        &daemon,
        "POST /api/v1/tasks/run",
        &[JSON],
        r#"{"kind": "crlf"}"#,
    );
    assert!(error.contains("Windows line endings"), "{error}");
}
