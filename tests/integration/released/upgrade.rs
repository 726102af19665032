//! A cluster of a release is upgraded member by member, masters first. Users store pins, dataset
//! versions and detached jobs through members of both builds, and after each step every member must
//! show all of them, and a new leecher must read them.

mod spread;
mod tasks;

use std::{fs, process::Output};

use serde_json::{Value, json};

use self::{spread::Spread, tasks::Tasks};
use super::{Mixed, eventually_includes, has_current_level, includes, stop, voters};
use crate::common::{Daemon, Start, binary_path, program, with_role};

/// The feature level of the previous release.
const RELEASED_LEVEL: u64 = 7;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A daemon, and the command line of its build.
struct Member {
    name: &'static str,
    program: String,
    daemon: Daemon,
}

impl Member {
    fn released(mixed: &Mixed, name: &'static str, join: Option<(&Daemon, &str)>) -> Member {
        Member {
            name,
            program: mixed.released.clone(),
            daemon: mixed.start(name, true, join),
        }
    }

    /// Restarts it as today's build, with its name as a label that tasks can need.
    fn upgrade(&mut self, mixed: &Mixed) {
        println!("upgrading {}", self.name);
        stop(&mut self.daemon);

        let swarm = mixed.swarm.borrow()[self.name].clone();
        let mut env = mixed.settings.clone();
        env.push(("IPFS_KIT_TASKS_LABELS", self.name));
        let start = Start {
            namespace: "mixed",
            swarm: &swarm,
            env,
            ..Start::default()
        };
        self.daemon = Daemon::start(&self.daemon.repo, &start);
        self.program = binary_path();
        self.wait_for_all();
    }

    fn wait_for_all(&self) {
        self.daemon
            .status_when("all are alive and one leads", |status| {
                let workers = with_role(status, "worker")
                    .iter()
                    .filter(|worker| worker["state"] == "alive")
                    .count();
                status["leader"].is_string() && voters(3)(status) && workers == 3
            });
    }

    fn lead(&self) {
        if self.json("cluster status")["leader"] != self.daemon.peer.as_str() {
            self.ok(&format!("cluster transfer-leader {}", self.daemon.peer));
        }
        self.daemon.status_when("it leads", |status| {
            status["leader"] == self.daemon.peer.as_str()
        });
    }

    /// Runs a command in the folder that has the repos.
    fn run(&self, command: &str) -> Output {
        program(&self.program)
            .current_dir(self.daemon.repo.parent().unwrap())
            .args(["--api-url", &self.daemon.api, "--format", "json"])
            .args(command.split(' '))
            .output()
            .unwrap()
    }

    fn ok(&self, command: &str) -> Vec<u8> {
        let out = self.run(command);
        assert!(
            out.status.success(),
            "{}: {command}: {}",
            self.name,
            String::from_utf8_lossy(&out.stderr)
        );
        out.stdout
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_slice(&self.ok(command)).unwrap()
    }

    fn shows(&self, command: &str, expected: &Value) -> Value {
        eventually_includes(&format!("{}: {command}", self.name), expected, || {
            self.run(command)
        })
    }
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object[key].as_str().unwrap()
}

fn only(object: &Value, keys: &[&str]) -> Value {
    keys.iter().map(|key| (*key, object[key].clone())).collect()
}

/// Everything that the cluster has acknowledged.
#[derive(Default)]
struct Stored {
    /// The pins, in the order of their names.
    pins: Vec<Value>,
    /// The dataset's versions, the newest first.
    versions: Vec<Value>,
    jobs: Vec<Value>,
    /// The jobs that wait for the last master's upgrade.
    paused_jobs: Vec<String>,
    /// Paths, and the bytes that they lead to.
    files: Vec<(String, Vec<u8>)>,
    spread: Option<Spread>,
}

impl Stored {
    fn write_through(&mut self, member: &Member, is_paused: bool) {
        let round = self.versions.len() + 1;
        println!("round {round}, through {}", member.name);

        let permanent = self.add(member, &format!("permanent-{round}"));
        self.pin(member, &permanent, None, 3, None);
        let brief = self.add(member, &format!("brief-{round}"));
        self.pin(member, &brief, Some("app"), 1, Some(2));
        let shared = self.add(member, &format!("shared-{round}"));
        self.pin(member, &shared, Some("app"), 2, None);
        self.pin(member, &shared, Some("cache"), 2, Some(30));

        self.push(member, round);

        // Inputs differ in length, so that no job keeps the result of another.
        let input = self.add(member, &format!("job-input-{}", "x".repeat(round)));
        let job = member.json(&format!(
            "job run word-count --over {input} --chunk 1 --detach"
        ));
        self.paused_jobs.push(text(&job, "id").into());
        if !is_paused {
            for id in std::mem::take(&mut self.paused_jobs) {
                self.finish(member, &id);
            }
        }
    }

    /// Adds a folder whose file `note` has its name. It is not pinned, so that only the cluster
    /// keeps it.
    fn add(&mut self, member: &Member, name: &str) -> String {
        let folder = member.daemon.repo.with_file_name(name);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("note"), name).unwrap();

        let cid = text(&member.json(&format!("add -r --pin=false {name}")), "cid").to_owned();
        self.files.push((format!("{cid}/note"), name.into()));
        cid
    }

    fn pin(
        &mut self,
        member: &Member,
        cid: &str,
        owner: Option<&str>,
        copies: u8,
        days: Option<u64>,
    ) {
        let name = format!("kept/{:03}", self.pins.len());
        let mut command =
            format!("cluster pin add {cid} --name {name} --label team=a --copies {copies}");
        command.extend(owner.map(|owner| format!(" --owner {owner}")));
        command.extend(days.map(|days| format!(" --expire-in {days}d")));
        member.ok(&command);

        let mut pin = json!({
            "cid": cid,
            "name": name,
            "labels": {"team": "a"},
            "owner": owner,
            "target": copies,
        });
        let listed = member.shows(
            &format!("cluster pin ls --name {name}"),
            &json!({"pins": [pin]}),
        );
        let created_ms = listed["pins"][0]["created_ms"].as_u64().unwrap();
        let expires_ms = listed["pins"][0]["expires_ms"].as_u64();
        assert_eq!(
            expires_ms.map(|end| (end - created_ms + DAY_MS / 2) / DAY_MS),
            days,
            "{listed}"
        );

        pin["created_ms"] = json!(created_ms);
        pin["expires_ms"] = json!(expires_ms);
        pin["state"] = json!("pinned");
        self.pins.push(pin);
    }

    /// The alias `first` stays with the first version, and `best` moves to each later one.
    fn push(&mut self, member: &Member, number: usize) {
        let cid = self.add(member, &format!("version-{number}"));
        let alias = if number == 1 { "first" } else { "best" };
        let pushed = member.json(&format!(
            "dataset push weather {cid} --alias {alias} -m daily --metric rain=0.5"
        ));
        assert!(
            includes(
                &pushed,
                &json!({"version": number, "cid": cid, "aliases": [alias]})
            ),
            "{pushed}"
        );

        if number > 2 {
            self.versions[0]["aliases"] = json!([]);
        }
        let mut keys = vec![
            "version", "id", "cid", "aliases", "message", "metrics", "author",
        ];
        // 761b6a5 shows the time of a version's metadata record, which later builds write a moment
        // after the version.
        if member.program != binary_path() {
            keys.push("created_ms");
        }
        self.versions.insert(0, only(&pushed, &keys));
    }

    fn finish(&mut self, member: &Member, id: &str) {
        let job = member.shows(&format!("job status {id}"), &json!({"state": "completed"}));
        let path = format!("{}/note", text(&job, "cid"));
        let counted = member.ok(&format!("cat {path}"));
        assert_eq!(
            serde_json::from_slice::<Value>(&counted).unwrap()["words"],
            1
        );

        self.files.push((path, counted));
        self.jobs.push(only(
            &job,
            &[
                "id",
                "state",
                "author",
                "over",
                "cid",
                "created_ms",
                "ended_ms",
            ],
        ));
    }

    fn check(&self, members: &[Member]) {
        if let Some(spread) = &self.spread {
            spread.check(members);
        }

        for member in members {
            member.shows("cluster pin ls --name kept/*", &json!({"pins": self.pins}));
            member.shows("dataset log weather", &json!({"versions": self.versions}));
            for job in &self.jobs {
                member.shows(&format!("job status {}", text(job, "id")), job);
            }
        }
    }

    /// Reads everything through a new leecher. A member would keep what it reads, and so hide a
    /// later loss.
    fn read_back(&self, mixed: &Mixed, master: &Member) {
        let reader = Member::released(mixed, "reader", Some((&master.daemon, "leecher")));
        reader.shows("dataset log weather", &json!({"versions": self.versions}));
        self.read_through(&reader);

        fs::remove_dir_all(reader.daemon.stop()).unwrap();
        mixed.swarm.borrow_mut().remove(reader.name);
    }

    fn read_through(&self, member: &Member) {
        if let Some(spread) = &self.spread {
            spread.read_through(member);
        }

        for (path, bytes) in &self.files {
            assert_eq!(&member.ok(&format!("cat {path}")), bytes, "{path}");
        }

        let aliases = [("first", 1), ("best", self.versions.len())];
        for (alias, number) in aliases.into_iter().take(self.versions.len()) {
            let folder = format!("{alias}-of-{}", member.daemon.peer);
            member.ok(&format!("dataset pull weather@{alias} -o {folder}"));
            let note =
                fs::read_to_string(member.daemon.repo.with_file_name(folder).join("note")).unwrap();
            assert_eq!(note, format!("version-{number}"));
        }
    }
}

#[test]
#[ignore = "needs a release's binary; tests/rigs/released.sh runs it"]
fn a_cluster_of_two_builds_keeps_pins_versions_and_jobs() {
    let mut mixed = Mixed::new();
    mixed.settings.extend(spread::SETTINGS);
    let gates = Tasks::install_handler(&mut mixed);

    let mut members = vec![Member::released(&mixed, "m1", None)];
    // Six daemons that copy parts can starve the leader of a small machine.
    members[0].ok("cluster init --timing wan");
    for (name, role) in [
        ("m2", "master"),
        ("m3", "master"),
        ("w1", "worker"),
        ("w2", "worker"),
        ("w3", "worker"),
    ] {
        let member = Member::released(&mixed, name, Some((&members[0].daemon, role)));
        members.push(member);
    }
    let [m1, m2, m3, w1, w2, w3] = [0, 1, 2, 3, 4, 5];
    members[m1].wait_for_all();
    let has_features = |status: &Value| status["feature_level"].as_u64() >= Some(RELEASED_LEVEL);
    let old_level = members[m1]
        .daemon
        .status_when("it has the release's level", has_features)["feature_level"]
        .take();

    let mut stored = Stored {
        spread: Some(Spread::new(&members[m1])),
        ..Stored::default()
    };

    // This job waits through the whole upgrade, for the label of the last member.
    let input = stored.add(&members[w1], "waiting");
    let waiting = members[w1].json(&format!(
        "job run word-count --over {input} --chunk 1 --needs w2 --detach"
    ));
    let tasks = Tasks::submit(&members[w1], gates);
    let mut step = |members: &[Member], writers: &[usize], is_paused| {
        // Before the next push, which would send lost blocks again.
        if !stored.versions.is_empty() {
            stored.read_back(&mixed, &members[m1]);
        }

        for writer in writers {
            if !stored.versions.is_empty() {
                stored.check(members);
            }
            stored.write_through(&members[*writer], is_paused);
            if let Some(spread) = &mut stored.spread {
                spread.replace_through(&members[*writer], members);
            }
        }
        stored.check(members);
    };
    step(&members, &[w1], false);

    // A new member writes under an old leader, then an old member under a new leader.
    members[m1].upgrade(&mixed);
    members[m3].lead();
    step(&members, &[m1], false);

    members[m2].upgrade(&mixed);
    members[m2].lead();
    tasks.end_one_while_paused(&members[m2]);
    step(&members, &[m3], true);
    assert_eq!(
        members[m2].json("cluster status")["feature_level"],
        old_level
    );

    // Old workers still read and write after the masters have migrated their state.
    members[m3].upgrade(&mixed);
    members[m3]
        .daemon
        .status_when("the feature level rises", has_current_level);
    step(&members, &[w1], false);

    members[w1].upgrade(&mixed);
    step(&members, &[w1], false);

    members[w3].upgrade(&mixed);
    step(&members, &[w2], false);
    members[w2].shows(
        &format!("job status {}", text(&waiting, "id")),
        &json!({"ended_ms": null}),
    );

    members[w2].upgrade(&mixed);
    step(&members, &[w2], false);
    stored.finish(&members[w2], text(&waiting, "id"));
    tasks.finish(&members[m1]);

    for member in &members {
        member.ok("repo gc");
    }
    stored.check(&members);
    stored.read_through(&members[m1]);
}
