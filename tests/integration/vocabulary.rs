//! One verb and one flag for each idea in all commands, shortened IDs, and commands without `init`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read,
    path::Path,
    process::Command,
};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::common::{
    ABSENT, Daemon, Start, all_commands, binary, ok_on, run_on, shown_name, stderr_of, stdout_of,
    text_at, until, write_file,
};

/// Each verb that the help shows, with other words for its idea. The first is accepted for it.
const VERBS: [(&str, &[&str]); 3] = [
    ("ls", &["list", "dir"]),
    ("rm", &["remove", "delete", "del", "drop"]),
    ("stat", &["stats", "statistics"]),
];

/// Each flag that the help shows, with other words for its idea.
const FLAGS: [(&str, &[&str]); 5] = [
    ("name", &["pin-name", "job-name"]),
    ("copies", &["replicas", "replication", "replication-factor"]),
    ("wait", &["block", "sync"]),
    ("no-wait", &["background", "async", "detach"]),
    ("long", &["names", "details"]),
];

/// The commands that make pins or jobs, or start work elsewhere, and the flags that apply to them.
const APPLIES: [(&str, &[&str]); 13] = [
    ("add", &["name", "copies", "wait"]),
    ("cluster ok-to-stop", &["wait"]),
    ("pin add", &["name"]),
    ("pin remote add", &["name", "wait"]),
    ("cluster pin add", &["name", "copies", "wait"]),
    ("cluster pin update", &["name", "copies", "wait"]),
    ("dataset push", &["copies", "wait"]),
    ("model push", &["copies", "wait"]),
    ("task submit", &["wait"]),
    ("task batch", &["wait"]),
    ("task retry", &["wait"]),
    ("job run", &["name", "wait"]),
    ("job retry", &["wait"]),
];

/// Where a command breaks these rules, and why. Each must still be needed.
const EXCEPTIONS: [(&str, &str); 1] = [
    // It also moves the job from this node to the cluster. `--no-wait` is its synonym.
    ("job run", "detach"),
];

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn takes(command: &clap::Command, flag: &str) -> bool {
    command.get_arguments().any(|argument| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long() == Some(flag) || aliases.contains(&flag)
    })
}

#[test]
fn each_idea_shows_one_verb_and_accepts_its_synonym() {
    for (words, command) in all_commands() {
        assert_eq!(command.get_visible_aliases().count(), 0, "{words}");
        let Some((parent, name)) = words.rsplit_once(' ') else {
            continue;
        };

        for (verb, others) in VERBS {
            assert!(!others.contains(&name), "`{words}` must be `{verb}`");
            if name == verb {
                assert_eq!(shown_name(&format!("{parent} {}", others[0])), words);
            }
        }
        if name == "revoke" {
            assert_eq!(shown_name(&format!("{parent} rm")), words);
        }
    }
}

#[test]
fn each_idea_shows_one_flag_and_has_it_wherever_it_applies() {
    let commands = BTreeMap::from_iter(all_commands());
    let mut breaches = Vec::new();

    for (words, command) in &commands {
        for argument in command.get_arguments().filter(|it| !it.is_hide_set()) {
            let aliases = argument.get_visible_aliases().unwrap_or_default();
            assert!(aliases.is_empty(), "`{words}` shows {aliases:?}");

            let flag = argument.get_long().unwrap_or_default();
            if FLAGS.iter().any(|(_, others)| others.contains(&flag)) {
                breaches.push((words.as_str(), flag));
            }
            if flag == "long" {
                assert_eq!(argument.get_short(), Some('l'), "{words}");
            }
        }

        assert_eq!(takes(command, "wait"), takes(command, "no-wait"), "{words}");
        // A push waits for all its copies, and its version records only their number.
        let has_range = takes(command, "copies") && !words.ends_with(" push");
        for flag in ["min-copies", "max-copies"] {
            assert_eq!(takes(command, flag), has_range, "{words}");
        }
        if takes(command, "wait") || takes(command, "copies") {
            assert!(APPLIES.iter().any(|(it, _)| it == words), "list `{words}`");
        }
    }

    for (words, flags) in APPLIES {
        let missing = flags.iter().filter(|flag| !takes(&commands[words], flag));
        breaches.extend(missing.map(|flag| (words, *flag)));
    }
    assert_eq!(breaches, EXCEPTIONS);
}

#[test]
fn a_command_without_copies_names_the_one_that_has_them() {
    for line in ["job run sh --copies 3", "pin add x --copies=3"] {
        let out = binary().args(words(line)).output().unwrap();
        assert_eq!(out.status.code(), Some(2));
        let error = String::from_utf8_lossy(&out.stderr);
        assert!(error.contains("cluster pin add CID --copies N"), "{error}");
    }
}

#[test]
fn the_flag_for_the_default_of_waiting_cannot_be_turned_around() {
    for line in [
        "dataset push pets . --wait=false",
        "dataset push pets . --wait --no-wait",
        "task submit noop --no-wait=false",
    ] {
        let out = binary().args(words(line)).output().unwrap();
        assert_eq!(out.status.code(), Some(2), "{line}");
    }
}

#[test]
fn add_names_the_pin_of_the_cluster_and_waits_for_its_copies() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());

    for (name, line, is_local) in [
        ("a", "add --cluster --name a --wait", true),
        ("b", "cluster add --pin-name b --no-wait", true),
        ("c", "add --wait --no-pin --name c", false),
    ] {
        let file = write_file(&folder.path().join(name), name);
        let cid = text_at(&master.json_line(&format!("{line} {file}")), "cid");

        if line.contains(" --wait") {
            let status = master.json(&["cluster", "pin", "status", &cid]);
            assert_eq!(status["replicated"], true, "{status}");
        }
        let pins = master.json(&["cluster", "pin", "ls", "--name", name]);
        assert_eq!(pins["pins"][0]["cid"], cid, "{pins}");
        let local = master.text(&["pin", "ls", "-l"]);
        assert_eq!(local.contains(&format!("{cid} recursive {name}")), is_local);
    }

    let file = write_file(&folder.path().join("lacking"), "lacking");
    let output = master.run(&["add", "--copies", "3", "--wait", &file]);
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && notes.contains("only 1 of 3 copies"),
        "{notes}"
    );
    assert!(
        notes.contains("3 copies need 3 masters or workers"),
        "{notes}"
    );

    let error = master.fails_line("add --no-pin --name d");
    assert!(error.contains("`--no-pin` makes none"), "{error}");
}

/// What a command prints if its standard output is a terminal. It must fit the terminal's buffer.
fn on_terminal(mut command: Command) -> String {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&master).unwrap();
    unlockpt(&master).unwrap();
    let name = ptsname(&master, Vec::new()).unwrap();
    let flags =
        rustix::fs::OFlags::WRONLY | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let terminal = rustix::fs::open(name.as_c_str(), flags, rustix::fs::Mode::empty()).unwrap();

    assert!(command.stdout(terminal).status().unwrap().success());
    drop(command);

    // Reading ends with EIO once no process has the terminal open.
    let mut bytes = Vec::new();
    let _ = fs::File::from(master).read_to_end(&mut bytes);
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_prefix_of_an_id_works_in_every_command_and_only_a_terminal_gets_headings() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());
    let file = write_file(&folder.path().join("list"), "one two\n");
    let cid = text_at(&master.json(&["add", &file]), "cid");
    let id_of = |line: &str| text_at(&master.json_line(line), "id");

    let task = id_of(&format!("task submit word-count {cid} --wait"));
    let waiting_task = id_of("task submit noop --needs gpu");
    let job = id_of(&format!("job run noop --over {cid} --no-wait"));
    let waiting_job = id_of(&format!("job run noop --over {cid} --needs gpu --detach"));
    master.ok(&["dataset", "push", "words", &cid, "--wait"]);

    for (line, heading) in [
        ("task ls", "ID "),
        ("job ls", "ID "),
        ("dataset ls", "VERSION "),
    ] {
        let mut command = master.command();
        command.args(words(line));
        assert!(on_terminal(command).starts_with(heading), "{line}");

        let piped = master.text(&words(line));
        assert!(!piped.is_empty() && !piped.contains(heading), "{piped}");
    }

    let lines = [
        ("task status", &task),
        ("task result", &task),
        ("task watch", &task),
        ("task logs", &task),
        ("task explain", &task),
        ("task retry", &task),
        ("task cancel", &waiting_task),
        ("job wait", &job),
        ("job status", &job),
        ("job logs", &job),
        ("job rm", &job),
        ("job cancel", &waiting_job),
        ("job retry", &waiting_job),
    ];
    for (command, id) in lines {
        let out = master.text(&words(&format!("{command} {} --format json", &id[..8])));
        let prints_no_id = ["result", "watch", "logs", "task retry"];
        let prints_id = !prints_no_id.iter().any(|end| command.ends_with(end));
        assert!(!prints_id || out.contains(id), "{command}: {out}");
    }
    for (words, command) in all_commands() {
        let mut arguments = command.get_positionals();
        if arguments.any(|argument| ["id", "ids"].contains(&argument.get_id().as_str())) {
            assert!(lines.iter().any(|(it, _)| *it == words), "try `{words}`");
        }
    }

    let retried = master.json_line(&format!("task retry {task} --wait"));
    assert_eq!(retried["state"], "completed");
    for (line, reason) in [
        ("job rm abc", "at least 4 characters"),
        ("job status 0000", "there is no job `0000`"),
        ("task status b000", "there is no task `b000`"),
    ] {
        let error = master.fails_line(line);
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_prefix_names_a_member_and_a_join_token() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());

    let undrain = |chars: usize| master.run(&["cluster", "undrain", &master.peer[..chars]]);
    until("the member is known by its prefix", || {
        undrain(12).status.success()
    });
    assert!(!undrain(11).status.success());
    let id = master.json(&["id", &master.peer[..12]]);
    assert!(id.to_string().contains(&master.peer), "{id}");

    master.json_line("cluster token create --role worker");
    let tokens = || master.json_line("cluster token ls")["tokens"].clone();
    let id = text_at(&tokens()[0], "id");
    master.fails_line(&format!("cluster token revoke {}", &id[..3]));
    master.json_line(&format!("cluster token revoke {}", &id[..4]));
    assert_eq!(tokens()[0]["revoked"], true);
}

#[test]
fn a_list_of_all_tasks_has_each_once_while_they_run() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());
    let batch = write_file(
        &folder.path().join("batch"),
        "{\"kind\": \"noop\"}\n".repeat(400),
    );
    master.ok(&["task", "batch", &batch]);

    until("all tasks have ended", || {
        let listed = master.text(&["task", "ls", "--state", "all"]);
        let ids = Vec::from_iter(listed.lines().map(|line| words(line)[0]));
        assert_eq!(ids.len(), BTreeSet::from_iter(&ids).len(), "{listed}");
        listed.matches(" completed ").count() == 400
    });
}

#[test]
fn a_retry_that_waits_fails_with_its_job() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());
    let file = write_file(&folder.path().join("list"), "one\n");
    let job = master.json_line(&format!("job run noop --over {file} --needs gpu --detach"));
    let id = text_at(&job, "id");
    master.ok(&["job", "cancel", &id]);

    let error = std::thread::scope(|scope| {
        let retrying = scope.spawn(|| master.fails(&["job", "retry", &id, "--wait"]));
        crate::common::until("the job runs again", || {
            master.json(&["job", "status", &id])["state"] != "cancelled"
        });
        master.ok(&["job", "cancel", &id]);
        retrying.join().unwrap()
    });
    assert!(error.contains("to resume it"), "{error}");
}

#[test]
fn an_ambiguous_prefix_is_refused_and_the_search_has_a_limit() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("repo"), &Start::default());
    let line = "{\"kind\": \"noop\", \"needs\": [\"gpu\"]}\n";
    let file = write_file(&folder.path().join("tasks.jsonl"), line.repeat(5_600));
    master.ok(&["task", "batch", &file]);
    let listed = master.text(&["task", "ls"]);
    let ids = Vec::from_iter(listed.lines().map(|line| words(line)[0]));

    // Four characters have 15 bits, so that many of 2,000 tasks share them.
    let mut sorted = ids[..2_000].to_vec();
    sorted.sort_unstable();
    let mut pairs = sorted.windows(2);
    let pair = pairs.find(|pair| pair[0][..4] == pair[1][..4]).unwrap();
    let error = master.fails(&["task", "cancel", &pair[0][..4]]);
    assert!(error.contains("ambiguous"), "{error}");
    assert!(error.contains(pair[0]), "{error}");

    let error = master.fails(&["task", "status", &ids[0][..11]]);
    assert!(error.contains("at least 12 characters"), "{error}");
    assert_eq!(
        master.json(&["task", "status", &ids[0][..12]])["id"],
        ids[0]
    );

    let error = master.fails(&["task", "status", &ids[5_599][..12]]);
    assert!(error.contains("give the whole ID"), "{error}");
}

/// Runs a command with `home` as the home folder, the working folder and that of temporary files.
fn in_home(home: &Path, line: &str) -> std::process::Output {
    let mut command = binary();
    command.env("HOME", home).env("TMPDIR", home);
    command.env_remove("IPFS_KIT_CONFIG").current_dir(home);
    command.args(words(line)).output().unwrap()
}

#[test]
fn commands_that_store_something_create_the_repo() {
    for line in [
        "add file",
        "dataset push pets file",
        "files mkdir /drafts",
        "key gen blog",
        "auth create ci --scope read",
        "config set storage.max 1GiB",
    ] {
        let home = tempfile::tempdir().unwrap();
        write_file(&home.path().join("file"), "text");

        let out = in_home(home.path(), &format!("--repo new {line}"));
        let notes = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "{line}: {notes}");
        assert!(notes.contains("creating the repo new"), "{line}: {notes}");
        assert!(home.path().join("new/version").exists(), "{line}");
    }
}

#[test]
fn other_commands_leave_nothing_at_a_mistyped_repo() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("letters")).unwrap();
    write_file(&home.path().join("letters/file"), "text");
    let entries = |name: &str| fs::read_dir(home.path().join(name)).unwrap().count();

    for line in [
        "pin ls",
        "dataset list",
        "job ls",
        "meta stat",
        "bootstrap ls",
        "add -n letters/file",
    ] {
        let out = in_home(home.path(), &format!("--repo typo -q {line}"));
        let notes = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "{line}: {notes}");
        assert!(
            notes.contains("warning: there is no repo at typo"),
            "{line}"
        );
    }

    let cat = format!("cat {ABSENT}");
    for (repo, line) in [
        ("typo", cat.as_str()),
        ("typo", "id"),
        ("typo", "repo verify"),
        ("typo", "repo export backup"),
        ("typo", "repo migrate"),
    ] {
        let error = stderr_of(in_home(home.path(), &format!("--repo {repo} {line}")));
        assert!(error.contains("there is no repo at"), "{line}: {error}");
        assert!(!error.contains("init"), "{line}: {error}");
    }
    stderr_of(in_home(home.path(), "--repo typo config set storage.max x"));
    assert_eq!((entries("."), entries("letters")), (1, 1));

    // A folder that exists becomes a repo.
    stdout_of(in_home(home.path(), "--repo letters id"));
    assert!(home.path().join("letters/version").exists());

    // The default repo is created, because its path is not typed.
    let id = stdout_of(in_home(home.path(), "id"));
    assert_eq!(stdout_of(in_home(home.path(), "id")), id);
}

#[test]
fn the_daemon_migrates_its_repo_unless_that_is_forbidden() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let version = || fs::read_to_string(repo.join("version")).unwrap();
    let start = |flag: &str| {
        let mut command = binary();
        command.arg("--repo").arg(&repo).args(["daemon", flag]);
        command.args(words(
            "--api 127.0.0.1:0 --gateway off --swarm /ip4/127.0.0.1/tcp/0",
        ));
        command.env("IPFS_KIT_DISCOVERY_MDNS", "false");
        Daemon::spawn(&repo, &mut command).unwrap().stop();
    };
    ok_on(&repo, &["init"]);
    let newest = version();
    start("--migrate=false");

    for flag in ["--migrate", "--migrate=true"] {
        fs::write(repo.join("version"), "1").unwrap();
        let error = stderr_of(run_on(&repo, &["daemon", "--migrate=false"]));
        assert!(error.contains("repo migrate"), "{error}");
        assert_eq!(version(), "1");

        start(flag);
        assert_eq!(version(), newest);
    }

    fs::write(repo.join("version"), "1").unwrap();
    let notes = String::from_utf8(run_on(&repo, &["pin", "ls"]).stderr).unwrap();
    assert!(
        notes.contains("older versions of ipfs-kit cannot open it"),
        "{notes}"
    );
}
