//! A job's result has all that its programs have written, or the job fails.

use super::Folder;
use crate::common::{Daemon, Start, binary, has_sandbox, text_at, until};

const SUM: &str = "#!/bin/sh\nawk '{ sum += $1 } END { print sum }' input/* >output/total\n";

#[test]
fn equal_outputs_of_one_name_do_not_count_as_one() {
    if !has_sandbox() {
        return;
    }

    let files = [("in/a", "1\n"), ("in/b", "2\n"), ("in/c", "3\n")];
    let folder = Folder::with(&files);
    folder.write("sum", SUM);
    let count = |script: &str, code| {
        folder.write("count", &format!("#!/bin/sh\n{script}\n"));
        let line = "job run --program ./count --over ./in --reduce ./sum --reuse -o out";
        folder.ends_with(code, line)
    };

    // The second time, the tasks' results come from the cache.
    for _ in 0..2 {
        let printed = count("cat input/* | wc -l >output/count", 1);
        assert!(printed.contains("also wrote `count`"), "{printed}");
    }
    let printed = count("mkdir -p output/a/b; echo 1 >output/a/b/count", 1);
    assert!(printed.contains("also wrote `a/b/count`"), "{printed}");

    count("cat input/* | wc -l >output/$(ls input)-lines", 0);
    assert_eq!(folder.read("out/total"), "3\n");

    folder.write("count", "#!/bin/sh\nmkdir -p output/empty/too\n");
    folder.ok("job run --program ./count --over ./in");
    // Each result has the shared entry.
    folder.ok("job run fetch --over ./in --with script=./sum");
}

/// Runs each file of `in` as a script.
const SOURCE: (&str, &str) = ("source", "#!/bin/sh\n. \"./$1\"\n");
const EACH: &str = "job run --program ./source --each --over ./in -o out";

#[test]
fn each_keeps_all_that_is_written_to_standard_output() {
    if !has_sandbox() {
        return;
    }

    let copy = r#"echo title; cp "$1" /dev/stdout"#;
    let cases = [
        ("copy", copy, format!("title\n{copy}")),
        (
            "loop",
            "for w in a b; do echo $w >/dev/stdout; done",
            "a\nb\n".into(),
        ),
        (
            "mixed",
            "echo 1; echo 2 >/dev/stdout; echo 3",
            "1\n2\n3\n".into(),
        ),
        (
            "late",
            "(sleep 0.6; echo late) & echo early",
            "early\nlate\n".into(),
        ),
        ("large", "yes | head -n 500000", "y\n".repeat(500_000)),
        ("closed", "echo all; exec >&-; sleep 0.1", "all\n".into()),
    ];
    let folder = Folder::with(&[SOURCE]);
    for (name, script, _) in &cases {
        folder.write(&format!("in/{name}"), script);
    }

    folder.ok(EACH);
    for (name, _, expected) in cases {
        let result = folder.read(&format!("out/{name}"));
        assert!(result == expected, "{name}: {result:.100}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_run_fails_if_a_process_that_it_left_could_still_print() {
    if !has_sandbox() {
        return;
    }

    let folder = Folder::with(&[
        SOURCE,
        ("in/open", "(sleep 900; echo rest) &"),
        ("in/apart", "sleep 900 >/dev/null & echo whole"),
        ("in/failed", "sleep 900 & exit 3"),
    ]);

    let printed = folder.ends_with(1, EACH);
    for words in [
        "on open left a process",
        "on failed ended with exit status 3",
    ] {
        assert!(printed.contains(words), "{printed}");
    }
    assert_eq!(folder.files("out"), ["apart"]);
}

#[test]
fn a_run_may_print_while_it_is_stopped() {
    let folder = Folder::with(&[("in/a", "")]);
    let [script, started, saved] =
        ["script", "started", "saved"].map(|name| folder.path(name).display().to_string());
    folder.write(
        "script",
        &format!(
            "trap 'sleep 0.3; echo saving; : >{saved}; exit' TERM\n: >{started}\nsleep 120 & wait"
        ),
    );
    let handler = format!("{{command: [/bin/sh, {script}], sandbox: false}}");
    folder.write(
        "settings.yaml",
        &format!("tasks: {{handlers: {{slow: {handler}}}}}"),
    );

    let settings = folder.path("settings.yaml");
    let start = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path("repo"), &start);
    let mut command = folder.prepare(binary(), "job run slow --each --over ./in");

    std::thread::scope(|scope| {
        scope.spawn(|| command.output().unwrap());
        until("the program runs", || folder.path("started").exists());
        let id = text_at(&daemon.json(&["job", "ls"])["jobs"][0], "id");
        daemon.ok(&["job", "cancel", &id]);
        until("the program has saved", || folder.path("saved").exists());
    });
}

#[test]
fn runs_of_one_task_do_not_overwrite_each_others_files() {
    if !has_sandbox() {
        return;
    }

    for write in [
        "echo 1 >output/same",
        "echo 1 >>output/same",
        "mkdir -p output/a/b; echo 1 >output/a/b/same",
    ] {
        let folder = Folder::with(&[SOURCE, ("in/first", write), ("in/second", write)]);
        let printed = folder.ends_with(1, &format!("{EACH} --chunk 2"));
        assert!(printed.contains("same`"), "{write}: {printed}");
    }

    let write = "mkdir -p output/a; echo 1 >output/a/${1##*/}.more; echo printed";
    let folder = Folder::with(&[SOURCE, ("in/first", write), ("in/second", write)]);
    folder.ok(&format!("{EACH} --chunk 2"));
    assert_eq!(
        folder.files("out"),
        ["a/first.more", "a/second.more", "first", "second"]
    );
}
