//! Commands that keep or export content take all of it, or fail.

use std::{fs, os::unix::fs::symlink, path::Path};

use crate::common::{Daemon, Start, http, noise, ok_on, run_on, text_at, write_file};

const NAMESPACE: &str = "default-content";

/// A node that has content, and a connected one that has none.
fn source_and_reader(folder: &Path) -> (Daemon, Daemon) {
    let start = |name| Daemon::start(&folder.join(name), &Start::in_namespace(NAMESPACE));
    let (source, reader) = (start("source"), start("reader"));
    reader.ok(&["connect", &source.address()]);
    (source, reader)
}

fn dag_put(node: &Daemon, codec: &str, json: &str) -> String {
    let file = write_file(&node.repo.with_extension("json"), json);
    let cid = node.text(&["dag", "put", "--store-codec", codec, &file]);
    cid.trim().to_owned()
}

fn link_to(node: &Daemon, cid: &str) -> String {
    dag_put(node, "dag-cbor", &format!(r#"{{"to":{{"/":"{cid}"}}}}"#))
}

fn sign(node: &Daemon, payload: &str) -> String {
    let payload = ipfs_kit_base::cid::parse(payload).unwrap();
    let payload = data_encoding::BASE64URL_NOPAD.encode(&payload.to_bytes());
    let jws = format!(r#"{{"payload":"{payload}","protected":"e30","signature":"AQI"}}"#);
    dag_put(node, "dag-jose", &jws)
}

#[test]
fn pins_and_exports_include_the_payload_of_a_jws() {
    let folder = tempfile::tempdir().unwrap();
    let (source, reader) = source_and_reader(folder.path());
    let leaf = dag_put(&source, "dag-cbor", "7");
    let root = link_to(&source, &sign(&source, &link_to(&source, &leaf)));
    let read_leaf = ["--offline", "dag", "get", &format!("{root}/to/link/to")];

    reader.ok(&["pin", "add", &root]);
    reader.ok(&["repo", "gc"]);
    assert_eq!(reader.text(&read_leaf).trim(), "7");

    let car = write_file(
        &folder.path().join("car"),
        reader.ok(&["dag", "export", &root]),
    );
    let imported = folder.path().join("imported");
    ok_on(&imported, &["dag", "import", &car]);
    assert_eq!(ok_on(&imported, &read_leaf).trim(), "7");

    reader.ok(&["pin", "rm", &root]);
    reader.ok(&["repo", "gc"]);
    reader.fails(&["--offline", "dag", "get", &leaf]);
}

#[test]
fn a_dag_whose_links_cannot_be_read_is_neither_pinned_nor_exported() {
    let folder = tempfile::tempdir().unwrap();
    let node = Daemon::found(&folder.path().join("node"), &Start::in_namespace(NAMESPACE));
    let file = write_file(&folder.path().join("tree"), "tree 0\0");
    let tree = node.text(&["block", "put", "--cid-codec", "git-raw", &file]);
    let tree = tree.trim();
    let root = link_to(&node, tree);

    for command in [
        format!("pin add {tree}"),
        format!("pin add {root}"),
        format!("dag export {tree}"),
        format!("cluster pin add {tree}"),
    ] {
        let refusal = node.fails_line(&command);
        assert!(
            refusal.contains("cannot read the links"),
            "{command}: {refusal}"
        );
    }
    node.ok(&["pin", "add", "--direct", tree]);
}

#[test]
fn a_copy_in_the_files_tree_outlasts_its_source() {
    let folder = tempfile::tempdir().unwrap();
    let (source, reader) = source_and_reader(folder.path());
    let bytes = noise(1, 1 << 20);
    let file = write_file(&folder.path().join("file"), &bytes);
    let cid = text_at(&source.json(&["add", &file]), "cid");

    reader.ok(&["files", "cp", &format!("/ipfs/{cid}"), "/copy"]);
    source.kill();
    reader.ok(&["repo", "gc"]);

    assert!(reader.ok(&["--offline", "files", "read", "/copy"]) == bytes);
}

#[test]
fn an_export_fails_for_files_that_were_never_fetched() {
    let folder = tempfile::tempdir().unwrap();
    let (source, reader) = source_and_reader(folder.path());
    let file = write_file(&folder.path().join("file"), noise(1, 1 << 20));
    let cid = text_at(&source.json(&["add", &file]), "cid");
    let request = format!("POST /api/v0/files/cp?arg=/ipfs/{cid}&arg=/lazy");
    assert_eq!(http(&reader, &request, &[], "").0, 200);
    let export = |name: &str| {
        let path = folder.path().join(name).display().to_string();
        run_on(&reader.repo, &["repo", "export", &path])
    };

    let partial = export("partial");
    assert!(!partial.status.success());
    assert!(String::from_utf8_lossy(&partial.stderr).contains("files tree"));

    reader.ok(&["files", "read", "/lazy"]);
    assert!(export("whole").status.success());
}

#[test]
fn a_leecher_without_its_cluster_collects_only_what_it_has_read() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Start::in_namespace(NAMESPACE);
    let master = Daemon::found(&folder.path().join("master"), &plain);
    let leecher = master.admit(&folder.path().join("leecher"), "leecher", plain.clone());
    let add = |node: &Daemon, text: &str| {
        let file = write_file(&folder.path().join("file"), text);
        text_at(&node.json(&["add", "--pin=false", &file]), "cid")
    };
    let (read, added) = (add(&master, "read"), add(&leecher, "added"));
    leecher.ok(&["cat", &read]);

    let repo = leecher.stop();
    master.ok(&["cluster", "pin", "add", &added]);
    assert!(!run_on(&repo, &["repo", "gc"]).status.success());
    assert!(!run_on(&repo, &["--offline", "cat", &read]).status.success());

    let _leecher = Daemon::start(&repo, &plain);
    assert_eq!(master.ok(&["cat", &added]), b"added");
}

#[test]
fn an_add_names_the_links_whose_data_it_does_not_store() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    fs::create_dir_all(path("snapshot/inner")).unwrap();
    write_file(&path("blob"), "weights");
    write_file(&path("snapshot/notes"), "notes");
    symlink("../../blob", path("snapshot/inner/weights")).unwrap();
    symlink("../notes", path("snapshot/inner/alias")).unwrap();
    let warnings = |more: &str| {
        let snapshot = path("snapshot").display().to_string();
        let added = run_on(&path("repo"), &["add", "-r", more, &snapshot]);
        assert!(added.status.success());
        String::from_utf8(added.stderr).unwrap()
    };

    for way in ["--pin=true", "--incremental"] {
        assert!(
            warnings(way).contains("lead to: snapshot/inner/weights;"),
            "{way}"
        );
    }
    assert!(!warnings("--dereference-symlinks").contains("warning"));
}

#[test]
fn the_removal_of_an_empty_folder_spares_one_that_has_entries() {
    let folder = tempfile::tempdir().unwrap();
    let node = Daemon::start(folder.path(), &Start::in_namespace(NAMESPACE));
    node.ok(&["files", "mkdir", "-p", "/outer/inner"]);
    let remove = |path: &str| {
        let request = format!("POST /api/v0/files/rm?arg={path}&recursive=true&only-empty=true");
        http(&node, &request, &[], "").0 == 200
    };

    assert!(!remove("/outer"));
    assert!(remove("/outer/inner") && remove("/outer"));
    assert_eq!(node.text(&["files", "ls", "/"]), "");
}
