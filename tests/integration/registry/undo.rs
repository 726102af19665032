//! Removed versions come back while their files last.

use super::*;

fn log(daemon: &Daemon) -> Value {
    daemon.json_line("model log net")["versions"].clone()
}

/// Pushes two versions, each with an alias.
fn push_two(daemon: &Daemon, parent: &Path) {
    for note in ["old", "new"] {
        daemon.json_line(&format!(
            "model push net {} -m {note} --alias {note} --metric loss=0.5 --param seed=1 --from {}",
            files(parent, note),
            crate::common::ABSENT
        ));
    }
}

#[test]
fn removed_versions_come_back_equal_on_a_lone_node_and_in_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let node = alone(folder.path(), "node");
    push_two(&node, folder.path());
    let before = log(&node);

    let remove_and_restore = |remover: &Daemon, restorer: &Daemon| {
        let output = remover.run(&["model", "rm", "net", "--all", "--force"]);
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(notes.contains("`ipfs-kit model restore net`"), "{notes}");

        let removed = &restorer.json_line("model restore --list")["removed"];
        assert_eq!(removed[0]["aliases"], json!(["old"]), "{removed}");
        assert_eq!(removed[1]["cid"], before[0]["cid"]);

        restorer.json_line("model restore net");
        assert_eq!(log(remover), before);
        let listed = remover.json_line("model restore --list");
        assert_eq!(listed["removed"], json!([]));

        remover.ok(&["repo", "gc"]);
        restorer.ok(&["repo", "gc"]);
        assert_eq!(pulled_note(restorer, "net@old"), "old");
    };
    remove_and_restore(&node, &node);

    node.json_line("cluster init");
    node.status_when("the cluster has a registry", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    let worker = join(folder.path(), "worker", &node, "");
    remove_and_restore(&node, &worker);
    remove_and_restore(&worker, &node);
}

#[test]
fn a_restore_undoes_one_removal_moves_no_alias_and_needs_the_files() {
    let folder = tempfile::tempdir().unwrap();
    let node = alone(folder.path(), "node");
    push_two(&node, folder.path());
    let export = folder.path().join("export");
    node.json_line(&format!("repo export {}", export.display()));

    node.json_line("model rm net@1 --force");
    node.json_line("model rm net@2 --force");
    let restored = node.json_line("model restore net")["restored"].clone();
    assert_eq!(restored.as_array().unwrap().len(), 1);
    assert_eq!(restored[0]["version"], 2);
    assert!(node.fails_line("model restore net@2").contains("no such"));

    node.ok(&["repo", "gc"]);
    let error = node.fails_line("model restore net@1");
    assert!(error.contains("it is deleted"), "{error}");
    assert!(error.contains("`ipfs-kit model push net Qm"), "{error}");
    assert_eq!(log(&node).as_array().unwrap().len(), 1);

    let output = node.run(&["repo", "import", export.to_str().unwrap()]);
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(notes.contains("model restore net@1"), "{notes}");

    node.json_line("model tag net@2 old");
    let version = &node.json_line("model restore net@1")["restored"][0];
    assert!(version["warnings"].to_string().contains("net@old"));
    assert_eq!(pulled_note(&node, "net@1"), "old");
    assert_eq!(pulled_note(&node, "net@old"), "new");
}
