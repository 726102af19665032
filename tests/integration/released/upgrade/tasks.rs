//! Tasks that the release has accepted, and that wait or run through the whole upgrade.

use std::{fs, path::PathBuf};

use serde_json::json;

use super::{Member, Mixed, text};

pub(super) struct Tasks {
    /// A running task ends when this folder has a file with the name in its parameters.
    gates: PathBuf,
    /// They need the label of the last member.
    waiting: Vec<String>,
    ends_while_paused: String,
    runs_to_the_end: String,
}

impl Tasks {
    /// Gives every member the handler `gate`, and returns the folder of the gates.
    pub(super) fn install_handler(mixed: &mut Mixed) -> PathBuf {
        let gates = mixed.dir.path().join("gates");
        fs::create_dir(&gates).unwrap();
        let script = format!(
            "gate={}/$(grep -o 'early\\|late' params.json); until [ -e $gate ]; do sleep 0.2; done",
            gates.display()
        );
        let handler =
            json!({"command": ["/bin/sh", "-c", script], "read": [gates], "grace": "100ms"});

        let file = mixed.dir.path().join("settings.yaml");
        fs::write(
            &file,
            json!({"tasks": {"handlers": {"gate": handler}}}).to_string(),
        )
        .unwrap();
        let path = file.display().to_string().leak();
        mixed.settings.push(("IPFS_KIT_CONFIG", path));
        gates
    }

    pub(super) fn submit(author: &Member, gates: PathBuf) -> Tasks {
        let run = |gate: &str| {
            let task = author.json(&format!("task submit gate --param gate={gate}"));
            let id = text(&task, "id").to_owned();
            author.shows(&format!("task status {id}"), &json!({"state": "assigned"}));
            id
        };

        // One alone and a batch, which the release stores differently.
        let file = author.daemon.repo.with_file_name("tasks.jsonl");
        let line = "{\"kind\": \"noop\", \"needs\": [\"w2\"]}\n";
        fs::write(file, line.repeat(5)).unwrap();
        let mut waiting = author.json("task batch tasks.jsonl")["tasks"].take();
        let waiting = waiting.as_array_mut().unwrap();
        waiting.push(author.json("task submit noop --needs w2"));

        Tasks {
            waiting: waiting.iter().map(|it| text(it, "id").into()).collect(),
            ends_while_paused: run("early"),
            runs_to_the_end: run("late"),
            gates,
        }
    }

    /// Lets a task's program end while no outcome can be committed.
    pub(super) fn end_one_while_paused(&self, leader: &Member) {
        fs::write(self.gates.join("early"), "").unwrap();
        let status = leader.json(&format!("task status {}", self.ends_while_paused));
        assert!(text(&status, "waiting").contains("paused"), "{status}");
    }

    pub(super) fn finish(&self, member: &Member) {
        fs::write(self.gates.join("late"), "").unwrap();
        let shows = |id, expected| member.shows(&format!("task status {id}"), &expected);

        shows(&self.runs_to_the_end, json!({"state": "completed"}));
        for id in self.waiting.iter().chain([&self.ends_while_paused]) {
            shows(id, json!({"state": "completed", "attempts": 1}));
        }
    }
}
