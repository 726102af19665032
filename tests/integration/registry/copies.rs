//! A name remembers its number of copies, and each version keeps the number of its push.

use super::*;

/// The target of copies of each version, the oldest first.
fn targets(member: &Daemon) -> Vec<u64> {
    let log = member.json_line("model log net");
    let target = |version: &Value| {
        let id = version["id"].as_str().unwrap();
        member.json(&["cluster", "pin", "status", id])["target"].as_u64()
    };
    let versions = log["versions"].as_array().unwrap().iter().rev();
    versions.map(|version| target(version).unwrap()).collect()
}

fn found(node: &Daemon) {
    node.json_line("cluster init");
    node.status_when("the cluster has all features", |status| {
        status["feature_level"].as_u64() >= Some(7)
    });
}

#[test]
fn versions_keep_their_copies_through_later_pushes_a_restore_and_a_move() {
    let folder = tempfile::tempdir().unwrap();
    let master = alone(folder.path(), "master");
    let [one, two] = ["one", "two"].map(|note| files(folder.path(), note));

    let refusal = master.fails_line(&format!("model push net {one} --copies 3"));
    assert!(refusal.contains("not in a cluster"), "{refusal}");

    found(&master);
    let workers = ["first", "second"].map(|name| join(folder.path(), name, &master, ""));
    master.json_line(&format!("model push net {one}"));

    // The same files with another number are a new version, and the push waits for that number.
    let pushed = master.json_line(&format!("model push net {one} --copies 3"));
    assert_eq!(
        (&pushed["version"], &pushed["copies"]),
        (&json!(2), &json!(3))
    );
    for member in workers.iter().chain([&master]) {
        member.ok(&["refs", "-r", "--offline", pushed["id"].as_str().unwrap()]);
    }
    let repeated = master.json_line(&format!("model push net {one}"));
    assert_eq!(repeated["id"], pushed["id"]);

    workers[0].json_line(&format!("model push net {two}"));
    let lacking = workers[0].json_line(&format!("model push net {two} --copies 4"));
    assert!(
        lacking["warnings"]
            .to_string()
            .contains("only 3 of 4 copies"),
        "{lacking}"
    );
    assert_eq!(targets(&master), [2, 3, 3, 4]);

    master.json_line("model rm net@2");
    master.json_line("model restore net@2");
    assert_eq!(targets(&master), [2, 3, 3, 4]);

    let export = folder.path().join("export");
    master.json_line(&format!("repo export {}", export.display()));
    let other = alone(folder.path(), "other");
    found(&other);
    other.json_line(&format!("repo import {}", export.display()));
    assert_eq!(targets(&other), [2, 3, 3, 4]);
}
