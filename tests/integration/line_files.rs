//! Files of lines as editors and shells save them: each form has the effect of plain UTF-8.

use std::fs;

use crate::common::{
    Daemon, Start, ok_on, run_on, run_with_input, stderr_of, stdout_of, until, write_file,
};

/// A text with a byte order mark, in UTF-16, and with other and with mixed line ends.
fn forms(text: &str) -> [Vec<u8>; 5] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        windows.clone().into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.replace('\n', "\r").into_bytes(),
        text.replacen('\n', "\r", 1).into_bytes(),
    ]
}

#[test]
fn ignore_rules_leave_out_the_same_files() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::shared();
    let files = folder.path().join("files");
    fs::create_dir(&files).unwrap();
    let add = |rules: &[u8]| {
        let rules = write_file(&folder.path().join("rules"), rules);
        daemon.run(&[
            "add",
            "-rnQ",
            files.to_str().unwrap(),
            "--ignore-rules-path",
            &rules,
        ])
    };

    fs::write(files.join("public"), "").unwrap();
    let expected = stdout_of(add(b""));
    for name in ["secrets.yaml", "größe.tmp", "Icon\r"] {
        fs::write(files.join(name), "").unwrap();
    }

    let others = [
        "secrets.yaml\n\u{feff}*.tmp\nIcon*".into(),
        b"# gr\xf6\xdfe\nsecrets.yaml\n*.tmp\nIcon*".into(),
    ];
    for rules in forms("secrets.yaml\ngröße.*\nIcon[\r]\n")
        .iter()
        .chain(&others)
    {
        let out = add(rules);
        assert!(out.stderr.is_empty(), "{out:?}");
        assert_eq!(stdout_of(out), expected, "{}", rules.escape_ascii());
    }

    assert!(stderr_of(add(b"a\n*\0.\0t\0m\0p\0")).contains("save it as UTF-8"));
    assert!(String::from_utf8_lossy(&add(b"gr\xf6\xdfe.*").stderr).contains("is not UTF-8"));
}

#[test]
fn deny_lists_deny_the_same_content() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    ok_on(&repo, &["init"]);
    fs::create_dir_all(repo.join("denylists")).unwrap();

    let mut cids = Vec::new();
    for number in 0..forms("").len() {
        let file = write_file(&folder.path().join("file"), number.to_string());
        let cid = ok_on(&repo, &["add", "-nQ", &file]).trim().to_owned();
        let list = &forms(&format!("# a comment\n/ipfs/{cid}\n"))[number];
        fs::write(repo.join(format!("denylists/{number}.deny")), list).unwrap();
        cids.push(cid);
    }

    let _daemon = Daemon::start(&repo, &Start::default());
    for cid in cids {
        let error = stderr_of(run_on(&repo, &["cat", &cid, "--timeout", "60s"]));
        assert!(error.contains("blocked"), "{error}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn lists_and_tokens_are_read_alike() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("master"), &Start::in_namespace("lines"));
    let add = |text| master.text(&["add", "-Q", &write_file(&folder.path().join("file"), text)]);
    let cids = add("one") + &add("two");
    let run =
        |line: &str, input: &[u8]| run_with_input(master.command().args(line.split(' ')), input);
    until("the cluster takes imports", || {
        run("cluster pin import -", cids.as_bytes())
            .status
            .success()
    });

    for line in ["cid base32", "pin add", "cluster pin import -"] {
        let expected = stdout_of(run(line, cids.as_bytes()));
        for list in forms(&cids) {
            assert_eq!(stdout_of(run(line, &list)), expected, "{line}");
        }
    }

    for tasks in forms(&"{\"kind\": \"noop\"}\n".repeat(2)) {
        let printed = stdout_of(run("task batch - --format json", &tasks));
        let batch: serde_json::Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(batch["tasks"].as_array().unwrap().len(), 2);
    }

    let address = master.address();
    for list in forms(&format!("\n{address}\n")) {
        fs::write(master.repo.join("bootstrap"), list).unwrap();
        assert_eq!(master.text(&["bootstrap", "list"]).trim(), address);
    }

    let [_, utf16, ..] = forms(&format!("{}\n", master.join_token("worker")));
    let token = write_file(&folder.path().join("token"), utf16);
    let start = Start {
        extra: vec!["--join", &address],
        env: vec![("IPFS_KIT_CLUSTER_TOKEN_FILE", &token)],
        ..Start::in_namespace("lines")
    };
    let worker = Daemon::start(&folder.path().join("worker"), &start);
    master.status_when("the worker is a member", |status| {
        status["members"].to_string().contains(&worker.peer)
    });
}
