//! `dataset:NAME@VERSION/PATH`, and both CIDs of a version, wherever a path is taken.

use clap::{Arg, Command};
use serde_json::json;

use super::follow::Work;
use crate::common::{Daemon, JSON, Start, host_and_port, http, text_at, until_copied};

/// Commands that compute with the text of a CID, and know no node.
const WITHOUT_NODE: &str = "cid ";

/// The words that a command needs beside the argument under test, which stands at `{}`. Without an
/// entry, it needs none.
const LINES: &[(&str, &str)] = &[
    ("get paths", "{} -o got"),
    ("mount reference", "{} /dev/null/unusable"),
    ("files cp source", "{} /copied"),
    ("files chroot cid", "{} --confirm"),
    ("pin update from", "{} dataset:pets"),
    ("pin update to", "dataset:pets {}"),
    ("cluster pin update from", "{} dataset:pets"),
    ("cluster pin update to", "dataset:pets {}"),
    ("pin remote add path", "{} --service own"),
    ("pin remote ls cid", "--service own --cid {}"),
    ("pin remote rm cid", "--service own --cid {}"),
    ("meta put derived_from", "dataset:pets --derived-from {}"),
    ("task submit input", "noop {}"),
    ("task run input", "noop {}"),
    ("job run over", "noop --over {}"),
    ("job run with", "noop --over dataset:pets --with extra={}"),
    ("dataset push path", "copy {}"),
    ("model push path", "copy {}"),
];

/// The arguments that take content, although their placeholders do not say so.
const UNMARKED: [&str; 6] = [
    "cluster pin restore pins",
    "files cp source",
    "pin update from",
    "pin update to",
    "cluster pin update from",
    "cluster pin update to",
];

fn takes_content(words: &str, argument: &Arg) -> bool {
    let mut names = argument.get_value_names().into_iter().flatten();
    names.any(|name| name.contains("CID"))
        || UNMARKED.contains(&format!("{words} {}", argument.get_id()).as_str())
}

/// Each command with each of its arguments that take a CID or a path below one.
fn arguments_below(command: &Command, words: &str) -> Vec<(String, String)> {
    let own = command
        .get_arguments()
        .filter(|argument| takes_content(words, argument));
    let mut found =
        Vec::from_iter(own.map(|argument| (words.to_owned(), argument.get_id().to_string())));

    for below in command.get_subcommands() {
        let words = format!("{words} {}", below.get_name());
        found.extend(arguments_below(below, words.trim_start()));
    }
    found
}

#[test]
fn every_argument_that_takes_a_path_takes_a_version() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = Daemon::found(&scratch.path().join("repo"), &Start::default());
    Work::new(&daemon, scratch.path().join("work"), "docs/a=1").ok("push pets");
    let cid = daemon.text(&["resolve", "dataset:pets@1/docs"]);
    let cid = cid.trim().trim_start_matches("/ipfs/");

    let token = text_at(
        &daemon.json(&["auth", "create", "own", "--scope", "write"]),
        "token",
    );
    let service = format!("http://{}/pinning", host_and_port(&daemon.api));
    daemon.ok(&["pin", "remote", "service", "add", "own", &service, &token]);

    let mut arguments = arguments_below(&ipfs_kit::cli::commands(), "");
    arguments.retain(|(command, _)| !command.starts_with(WITHOUT_NODE));
    assert!(arguments.len() > 40, "{arguments:?}");

    let mut failures = Vec::new();
    for (command, id) in arguments {
        let key = format!("{command} {id}");
        let line = LINES.iter().find(|(known, _)| *known == key);
        let run = |path: &str| {
            let line = format!(
                "{command} {}",
                line.map_or("{}", |(_, line)| line).replace("{}", path)
            );
            let mut process = daemon.command();
            process
                .current_dir(scratch.path())
                .args(["--timeout", "5s"]);
            let output = process.args(line.split(' ')).output().unwrap();
            (
                output.status.success(),
                String::from_utf8_lossy(&output.stderr).into_owned(),
            )
        };

        // Only the registry knows this error.
        let (_, error) = run("dataset:absent@1/docs");
        if !error.contains("there is no dataset 'absent'") {
            failures.push(format!("{key}: {error}"));
        }

        // A command that fails, as `cat` of a folder does, fails for the CID too.
        let (passed, error) = run("dataset:pets@1/docs");
        if !passed && run(cid).0 {
            failures.push(format!("{key}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn both_cids_of_a_version_and_all_spellings_mean_the_same() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = Daemon::found(&scratch.path().join("repo"), &Start::default());
    let work = Work::new(&daemon, scratch.path().join("work"), "docs/a@2x=1");
    let version = work.ok("push acme/pets --alias best");
    let (id, cid) = (text_at(&version, "id"), text_at(&version, "cid"));

    let content = format!("{id}/content");
    for root in [
        &id,
        &cid,
        &content,
        "dataset:acme/pets",
        "dataset://acme/pets@best",
    ] {
        assert_eq!(
            daemon.ok(&["cat", &format!("{root}/docs/a@2x")]),
            b"1",
            "{root}"
        );
        assert!(daemon.text(&["ls", root]).contains("docs"), "{root}");
    }
    assert!(daemon.text(&["dag", "get", &id]).contains("nonce"));

    for root in [&id, &cid, "dataset:acme/pets"] {
        assert_eq!(daemon.json(&["cluster", "pin", "status", root])["cid"], id);
        until_copied("the version has its record", || {
            daemon.json(&["meta", "get", root])["records"][0]["name"] == "acme/pets"
        });
    }

    // A pin is removed by its other spelling, by the command and by the route.
    let docs =
        daemon.json(&["cluster", "pin", "add", "dataset:acme/pets/docs"])["added"][0].clone();
    let docs = docs.as_str().unwrap();
    let v1 = daemon.text(&["cid", "base32", docs]);
    assert_eq!(
        daemon.json(&["cluster", "pin", "rm", v1.trim()])["removed"],
        json!([docs])
    );
    daemon.ok(&["cluster", "pin", "add", v1.trim()]);
    let body = json!({"cids": [docs]}).to_string();
    assert_eq!(
        http(&daemon, "POST /api/v1/cluster/pins/rm", &[JSON], body).0,
        200
    );
    daemon.fails(&["cluster", "pin", "status", v1.trim()]);

    // A token that may not read learns no CID from a name.
    let token = daemon.json(&["auth", "create", "ci", "--scope", "tasks"]);
    let bearer = format!("Bearer {}", text_at(&token, "token"));
    let headers = [JSON, ("Authorization", bearer.as_str())];
    let body = json!({"kind": "noop", "input": "dataset:acme/pets"}).to_string();
    assert_eq!(http(&daemon, "POST /api/v1/tasks", &headers, body).0, 403);
}
