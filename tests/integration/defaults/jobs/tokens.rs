//! What a token with only the scope `tasks` sees of jobs.

use serde_json::Value;

use super::Folder;
use crate::common::{Daemon, Start, has_sandbox, http, text_at};

#[test]
fn a_token_without_read_sees_no_names_cids_or_errors_of_other_jobs() {
    if !has_sandbox() {
        return;
    }

    let folder = Folder::with(&[
        ("settings.yaml", "tasks: {program_authors: [self]}"),
        ("in/secret-file", "secret-row\n"),
        ("in/fine", "fine\n"),
        ("secret-script", "#!/bin/sh\n! grep secret >&2\n"),
    ]);
    let settings = folder.path("settings.yaml");
    let start = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path("repo"), &start);
    daemon.ok(&["cluster", "init"]);
    let token = text_at(
        &daemon.json_line("auth create blind --scope tasks"),
        "token",
    );
    folder.write("token", &token);
    let blind = |line: &str| -> Value {
        let file = folder.path("token");
        daemon.json_line(&format!("{line} --api-token-file {}", file.display()))
    };

    let line = "job run --program ./secret-script --each --over ./in";
    folder.ends_with(1, line);
    let detached = text_at(&folder.json(&format!("{line} --detach")), "id");
    let job = folder.json(&format!("job wait {detached}"));
    assert!(
        text_at(&job["failed"][0], "error").contains("secret-row"),
        "{job}"
    );

    let list = blind("job ls");
    let mut seen = vec![list.to_string()];
    for job in list["jobs"].as_array().unwrap() {
        assert_eq!(job["state"], "failed", "{job}");
        let id = text_at(job, "id");
        seen.push(blind(&format!("job status {id}")).to_string());

        let header = format!("Bearer {token}");
        let request = format!("GET /api/v2/jobs/tasks?id={id}");
        let (status, _, tasks) = http(&daemon, &request, &[("Authorization", &header)], "");
        assert!(status == 200 && tasks.contains("failed"), "{tasks}");
        seen.push(tasks);
    }

    assert_eq!(seen.len(), 5);
    let over = text_at(&job, "over");
    for reply in seen {
        for secret in ["secret", &over, &text_at(&job, "cid")] {
            assert!(!reply.contains(secret), "{secret}: {reply}");
        }
    }

    // It gets the result of its own job.
    let own = text_at(
        &blind(&format!("job run word-count --detach --over {over}")),
        "id",
    );
    let own = blind(&format!("job wait {own}"));
    assert!(own["cid"].is_string() && own["over"] == over, "{own}");
}
