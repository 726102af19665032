//! Keeps what the releases accepted and printed: commands and flags, routes and their parameters,
//! JSON keys and settings, tried on today's program. `fixtures/released/COMMIT-interface.json`
//! lists what a release added, and never changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{
    ABSENT, Daemon, FORM, JSON, Start, binary, form, http, http_bytes, shown_name,
};
use crate::released::{RELEASES, fixture};
use serde::Deserialize;
use serde_json::{Value, json};

/// The types of a value that the page calls `any`.
const ANY: &str = "text, number, boolean, list or null";

type Lists = BTreeMap<String, Vec<String>>;

#[derive(Deserialize)]
struct Released {
    /// Flags that every command takes. Spellings of one flag, with values it takes, have `|`
    /// between them.
    #[serde(rename = "every command")]
    every_command: Vec<String>,
    /// Words and flags by command.
    commands: Lists,
    /// The command that each second name stands for.
    #[serde(default)]
    aliases: BTreeMap<String, String>,
    /// Parameters by request; those of a POST below `/api/v1` or `/api/v2` are in its JSON body.
    routes: Lists,
    /// `KEY: TYPES` by command.
    json: Lists,
    /// Variable and a value by setting.
    settings: BTreeMap<String, [String; 2]>,
}

fn released() -> Released {
    let [mut all, later @ ..] = RELEASES.map(|release| {
        let text = std::fs::read(fixture(&format!("{release}-interface.json"))).unwrap();
        serde_json::from_slice::<Released>(&text).unwrap()
    });

    for added in later {
        for (lists, added) in [
            (&mut all.commands, added.commands),
            (&mut all.routes, added.routes),
            (&mut all.json, added.json),
        ] {
            for (name, items) in added {
                lists.entry(name).or_default().extend(items);
            }
        }
        all.every_command.extend(added.every_command);
        all.aliases.extend(added.aliases);
        all.settings.extend(added.settings);
    }
    all
}

fn takes_json(route: &str) -> bool {
    route.starts_with("POST /api/v1") || route.starts_with("POST /api/v2")
}

/// The error for a command line, if it is refused. With `--help` it is parsed but not run.
fn refused(command: &str, words: &[String]) -> Option<String> {
    let out = binary()
        .args(command.split(' '))
        .args(words)
        .arg("--help")
        .output()
        .unwrap();

    let usage = format!(
        "Usage: ipfs-kit {}",
        shown_name(command.trim_start_matches("ipfs "))
    );
    let shown = out.status.success() && String::from_utf8_lossy(&out.stdout).contains(&usage);
    (!shown).then(|| {
        format!(
            "{command} {}: {}",
            words.join(" "),
            String::from_utf8_lossy(&out.stderr)
        )
    })
}

#[test]
#[ignore = "slow; .ci/run api runs it"]
fn commands_take_the_flags_they_took() {
    let released = released();
    assert!(
        refused("cat", &["--recursive".into()]).is_some(),
        "an unknown flag is noticed"
    );

    let mut failed = Vec::new();
    for (command, own) in &released.commands {
        let name = |flag: &str| flag.split(['=', '|']).next().unwrap().to_owned();
        let mut taken: BTreeSet<String> = own.iter().map(|flag| name(flag)).collect();
        // Its argument ROLE has always hidden the flag.
        if command == "cluster set-role" {
            taken.insert("--role".to_owned());
        }
        let shared = released
            .every_command
            .iter()
            .filter(|flag| !taken.contains(&name(flag)));
        let flags: Vec<Vec<&str>> = shared
            .chain(own)
            .map(|flag| flag.split('|').collect())
            .collect();

        // One run for all first spellings, one for all second ones: a flag may appear there once.
        for round in 0..flags.iter().map(Vec::len).max().unwrap_or(1).max(2) {
            let spelled = flags.iter().map(|spellings| {
                let word = spellings[round.min(spellings.len() - 1)];
                // Flags that are switches may say so.
                let switch = round == 1 && word.starts_with('-') && !word.contains('=');
                if switch {
                    format!("{word}=true")
                } else {
                    word.to_owned()
                }
            });
            failed.extend(refused(command, &spelled.collect::<Vec<_>>()));
        }
    }

    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn aliases_lead_to_the_same_commands() {
    for (alias, command) in released().aliases {
        let out = binary()
            .args(alias.split(' '))
            .arg("--help")
            .output()
            .unwrap();
        let help = String::from_utf8_lossy(&out.stdout);
        assert!(
            help.contains(&format!("Usage: ipfs-kit {}", shown_name(&command))),
            "`{alias}` is no longer `{command}`: {out:?}"
        );
    }
}

#[test]
fn routes_answer_and_read_the_parameters_they_read() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::found(
        &folder.path().join("repo"),
        &Start::in_namespace("interface"),
    );

    std::fs::create_dir(folder.path().join("dir")).unwrap();
    std::fs::write(folder.path().join("dir/f"), "{}").unwrap();
    let added = daemon.json(&["add", "-r", folder.path().join("dir").to_str().unwrap()]);
    let dir = added["cid"].as_str().unwrap();
    let archive = http_bytes(
        &daemon,
        &format!("POST /api/v0/dag/export?arg={dir}"),
        &[],
        "",
    )
    .2;
    // Wrong whatever is expected: no flag, number, CID or path, and too long for a name.
    let nonsense = "nonsense".repeat(40);

    let ask = |route: &str, parameter: &str| {
        let request = route.replace("{dir}", dir).replace("{absent}", ABSENT);
        if takes_json(route) {
            let body = json!({ parameter: [&nonsense] }).to_string();
            return http(&daemon, &request, &[JSON], body);
        }

        let request = format!(
            "{request}{}{parameter}={nonsense}",
            if request.contains('?') { '&' } else { '?' }
        );
        match route
            .split('?')
            .next()
            .unwrap()
            .trim_start_matches("POST /api/v0/")
        {
            "dag/import" => http(&daemon, &request, &[FORM], form("f", &archive)),
            "add" | "block/put" | "dag/put" | "files/write" => {
                http(&daemon, &request, &[FORM], form("f", b"{}"))
            }
            _ => http(&daemon, &request, &[], ""),
        }
    };

    let mut failed = Vec::new();
    for (route, parameters) in &released().routes {
        let (status, _, plain) = ask(route, "unknown");
        if [404, 405].contains(&status) {
            failed.push(format!("{route}: {status} {plain}"));
        }

        for parameter in parameters {
            let (with, _, text) = ask(route, parameter);
            let read = if takes_json(route) {
                text != plain && !text.contains("unknown field")
            } else {
                with != status || text.contains("nonsense") && !plain.contains("nonsense")
            };
            if !read {
                failed.push(format!("{route} does not read {parameter}: {with} {text}"));
            }
        }
    }

    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// The page is compared with what commands print by `tests/integration/json.rs`.
#[test]
fn json_keys_and_their_types_are_what_they_were() {
    let page = include_str!("../../docs/reference/json.md");
    let types = |text: &str| {
        text.replace(" or ", ", ")
            .split(", ")
            .map(str::to_owned)
            .collect::<BTreeSet<_>>()
    };

    let mut failed = Vec::new();
    for (command, keys) in &released().json {
        let command = shown_name(command);
        let heading =
            |line: &&str| line.starts_with("## ") && line.contains(&format!("`{command}`"));
        let below = page
            .lines()
            .skip_while(|line| !heading(line))
            .skip(1)
            .take_while(|line| !line.starts_with('#'));
        let rows: Vec<&str> = below.collect();
        let documented = |name: &str| {
            let row = rows
                .iter()
                .find_map(|row| row.strip_prefix(&format!("| `{name}` | ")));
            row.and_then(|row| row.split(" |").next())
        };

        for key in keys {
            let (name, was) = key.split_once(": ").unwrap();
            let now = match name.split_once("[].") {
                // The objects of the list repeat the keys beside it.
                Some((list, key)) if documented(&format!("{list}[]")) == Some("object") => {
                    documented(key)
                }
                _ if was == "list" => documented(&format!("{name}[]")).map(|_| was),
                _ => documented(name).map(|now| if now == "any" { ANY } else { now }),
            };
            if !now.is_some_and(|now| types(now).is_subset(&types(was))) {
                failed.push(format!("{command}: {name} was {was} and is {now:?}"));
            }
        }
    }

    assert!(
        failed.is_empty(),
        "docs/reference/json.md: {}",
        failed.join("\n")
    );
}

#[test]
fn settings_are_read_from_the_file_and_from_their_variables() {
    let released = released();
    let mut file = json!({});
    for (name, [_, value]) in &released.settings {
        let place = name
            .split('.')
            .fold(&mut file, |place, level| &mut place[level]);
        *place = value
            .parse::<u64>()
            .map_or_else(|_| json!(value), |number| json!(number));
    }

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("settings.json");
    std::fs::write(&path, file.to_string()).unwrap();

    let origins = |variables: bool| -> BTreeMap<String, String> {
        let mut command = binary();
        command
            .env("IPFS_KIT_CONFIG", &path)
            .args(["config", "show", "--format", "json"]);
        if variables {
            command.envs(
                released
                    .settings
                    .values()
                    .map(|[variable, value]| (variable, value)),
            );
        }
        let out = command.output().unwrap();
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );

        let shown: Value = serde_json::from_slice(&out.stdout).unwrap();
        let text = |setting: &Value, key: &str| setting[key].as_str().unwrap().to_owned();
        let settings = shown["settings"].as_array().unwrap().iter();
        settings
            .map(|setting| (text(setting, "key"), text(setting, "origin")))
            .collect()
    };

    let from_file = origins(false);
    let from_variables = origins(true);
    for (name, [variable, _]) in &released.settings {
        let file = from_file.get(name);
        let set = from_variables.get(name);
        assert!(
            file.is_some_and(|origin| origin.contains("settings.json")),
            "{name} in the file: {file:?}"
        );
        assert!(
            set.is_some_and(|origin| origin.contains(variable)),
            "{name} in {variable}: {set:?}"
        );
    }
}
