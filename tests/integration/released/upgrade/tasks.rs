//! Tasks that the release has accepted, and that wait or run through the whole upgrade.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};

use super::{Member, text};
use crate::common::until;

pub(super) struct Tasks {
    /// A running task ends when this folder has a file with the name in its parameters.
    gates: PathBuf,
    /// They need the label of the last member.
    waiting: Vec<String>,
    ends_while_paused: String,
    runs_to_the_end: String,
}

impl Tasks {
    pub(super) fn submit(author: &Member, workers: &[Member]) -> Tasks {
        let gates = author.daemon.repo.with_file_name("gates");
        fs::create_dir(&gates).unwrap();
        let script = format!(
            "gate={}/$(grep -o 'early\\|late' params.json); until [ -e $gate ]; do sleep 0.2; done",
            gates.display()
        );
        let handler =
            json!({"command": ["/bin/sh", "-c", script], "read": [gates], "grace": "100ms"});
        let settings = json!({"tasks": {"handlers": {"gate": handler}}});
        for worker in workers {
            fs::write(worker.daemon.repo.join("config.yaml"), settings.to_string()).unwrap();
        }

        let run = |gate: &str| {
            let command = format!("task submit gate --param gate={gate} --direct");
            let mut submitted = None;
            until("the workers have the handler", || {
                submitted = Some(author.run(&command)).filter(|out| out.status.success());
                submitted.is_some()
            });

            let task: Value = serde_json::from_slice(&submitted.unwrap().stdout).unwrap();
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
