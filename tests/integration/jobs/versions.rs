//! Jobs read datasets and models by name, and push their results with the lineage.

use serde_json::{Value, json};

use super::world::{World, detach, failed};
use crate::common::{Daemon, Start};

fn latest(daemon: &Daemon, name: &str) -> Value {
    daemon.json(&["dataset", "log", name])["versions"][0].clone()
}

fn sources(version: &Value) -> Vec<&str> {
    version["sources"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|source| source["reference"].as_str())
        .collect()
}

#[test]
fn a_job_reads_versions_and_pushes_its_result() {
    let world = World::new();
    let daemon = world.start("alone", Start::default());
    for content in ["one", "two"] {
        world.write("in/train/a@2x", content);
        daemon.ok(&["dataset", "push", "acme/photos", &world.path("in")]);
    }
    world.write("weights", "0.5");
    daemon.ok(&[
        "model",
        "push",
        "clip",
        &world.path("weights"),
        "--alias",
        "production",
    ]);

    let run = [
        "job",
        "run",
        "copy",
        "--with",
        "model=model:clip@production/weights",
        "--param",
        "size=2",
    ];
    for (over, content, number) in [
        ("dataset:acme/photos@1/train", "one", 1),
        ("dataset:acme/photos/train", "two", 2),
    ] {
        let job = daemon.json(
            &[
                &run[..],
                &[
                    "--over",
                    over,
                    "--push",
                    "dataset:thumbs",
                    "-o",
                    &world.path("out"),
                ],
            ]
            .concat(),
        );
        assert_eq!(
            [world.read("out/a@2x"), world.read("out/model")],
            [content, "0.5"]
        );

        let version = latest(&daemon, "thumbs");
        assert_eq!(job["pushed"], format!("dataset:thumbs@{number}"));
        assert_eq!(
            (&version["cid"], &version["params"]),
            (&job["cid"], &json!({"size": "2"}))
        );
        assert_eq!(
            sources(&version),
            [
                format!("dataset:acme/photos@{number}").as_str(),
                "model:clip@1"
            ]
        );
    }

    world.processed();
    for (over, push, error) in [
        ("dataset:fotos", "dataset:thumbs", "fotos"),
        ("dataset:acme/photos@9", "dataset:thumbs", "no such version"),
        ("dataset:", "dataset:thumbs", "invalid name"),
        ("dataset:acme/photos", "thumbs", "expected `dataset:NAME`"),
        ("dataset:acme/photos", "dataset:thumbs@3", "invalid name"),
    ] {
        let message = daemon.fails(&["job", "run", "copy", "--over", over, "--push", push]);
        assert!(
            message.contains(error) && world.processed().is_empty(),
            "{message}"
        );
    }

    world.write("in/bad", "bad file\n");
    let job = failed(
        &daemon,
        &[
            "job",
            "run",
            "copy",
            "--over",
            &world.path("in"),
            "--push",
            "dataset:thumbs",
        ],
    );
    assert!(
        job["notes"].to_string().contains("nothing was pushed"),
        "{job}"
    );
    assert_eq!(latest(&daemon, "thumbs")["version"], 2);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_detached_job_pushes_once_it_completes_with_the_version_that_it_was_given() {
    let world = World::new();
    world.write("in/a", "bad file\n");
    let master = world.master();
    master.status_when("the registry is a table", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    let first = master.json(&["dataset", "push", "photos", &world.path("in")]);

    let job = [
        "copy",
        "--over",
        "dataset:photos",
        "--push",
        "dataset:thumbs",
    ];
    let id = detach(&master, &job);
    assert!(failed(&master, &["job", "wait", &id])["pushed"].is_null());
    master.fails(&["dataset", "log", "thumbs"]);

    world.write("in/b", "later\n");
    master.ok(&["dataset", "push", "photos", &world.path("in")]);
    world.write("fixed", "");
    master.ok(&["job", "retry", &id]);
    assert_eq!(
        master.json(&["job", "wait", &id])["pushed"],
        "dataset:thumbs@1"
    );

    let version = latest(&master, "thumbs");
    assert_eq!(
        (&version["cid"], sources(&version)),
        (&first["cid"], vec!["dataset:photos@1"])
    );

    // The leader does not lend its right to push.
    let submit = [
        "job",
        "run",
        "--detach",
        "copy",
        "--over",
        first["cid"].as_str().unwrap(),
        "--push",
        "dataset:thumbs",
    ];
    let error = master.fails(
        &[
            &submit[..],
            &["--api-token-file", &world.tasks_token(&master, "ci")],
        ]
        .concat(),
    );
    assert!(error.contains("write"), "{error}");
    let error = world.join(&master, "leecher", "leecher").fails(&submit);
    assert!(error.contains("a leecher can only read"), "{error}");
}

#[test]
fn a_job_cuts_its_results_with_the_chunker_of_the_name() {
    let world = World::new();
    let daemon = world.start("alone", Start::default());
    world.write("in/a", "several chunks");
    let input = world.path("in");

    let pushed = daemon.json(&["dataset", "push", "out", &input, "--chunker", "size-4"]);
    let job = daemon.json(&[
        "job",
        "run",
        "copy",
        "--over",
        &input,
        "--push",
        "dataset:out",
    ]);
    assert_eq!(job["cid"], pushed["cid"]);
}
