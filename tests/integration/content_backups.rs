//! Backups with content. `tests/rigs/backup.py` adds a real S3 server, kills and damage.

use std::{fs, path::Path};

use serde_json::{Value, json};

use crate::{
    common::{Daemon, Start, files_below, noise, text, until, write_file},
    s3_server,
};

fn found(folder: &Path) -> Daemon {
    Daemon::found(&folder.join("master"), &Start::default())
}

/// Runs a command that has to succeed, with the bucket's address and key.
fn with_bucket(master: &Daemon, server: &s3_server::Server, args: &[&str]) -> Value {
    let mut command = master.command();
    command.envs([
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ]);
    command.args(args);
    command.args(["--endpoint", &server.url, "--format", "json"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn back_up_to_bucket(master: &Daemon, server: &s3_server::Server, url: &str) {
    let args = ["cluster", "backup", "--with-content", url, "--unencrypted"];
    with_bucket(master, server, &args);
}

#[test]
fn more_pins_than_one_log_entry_holds_are_backed_up_and_restored() {
    const PINS: usize = 1_100;

    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let files = folder.path().join("files");
    for number in 0..PINS {
        write_file(&files.join(number.to_string()), number.to_string());
    }
    let root = master.text(&["add", "-rQ", files.to_str().unwrap()]);
    let cids = master.ok(&["refs", root.trim()]);
    let list = write_file(&folder.path().join("cids"), cids);
    master.ok(&["cluster", "pin", "import", &list]);

    let backups = folder.path().join("backups");
    let backups = backups.to_str().unwrap();
    master.ok(&["cluster", "backup", "--with-content", backups]);
    master.ok(&["cluster", "backups", "verify", backups]);
    let shown = master.json(&["cluster", "backups", "show", backups]);
    assert_eq!(shown["holds"].as_array().unwrap().len(), PINS);

    let new = found(&folder.path().join("new"));
    let restore = ["cluster", "restore", "--with-content", backups];
    assert_eq!(new.json(&restore)["content"]["pins"], PINS);
    let listed = new.json(&["cluster", "pin", "ls"]);
    assert_eq!(listed["pins"].as_array().unwrap().len(), PINS);

    // A repeated restore finds that the cluster has everything.
    let repeated = new.json(&restore)["content"].take();
    assert_eq!(
        (&repeated["pins"], &repeated["sent_bytes"]),
        (&json!(PINS), &json!(0))
    );
}

#[test]
fn a_damaged_pin_does_not_fail_the_small_ones_that_share_its_upload() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let pin = |name: &str| {
        let file = write_file(&folder.path().join(name), format!("the {name} file"));
        let cid = text(&master.json(&["add", "--no-pin", &file])["cid"]);
        master.json_line(&format!("cluster pin add {cid} --name {name} --wait"));
        cid
    };
    let [first, rotten, last] = ["first", "rotten", "last"].map(pin);

    let backups = folder.path().join("backups");
    let packs = backups.join("packs");
    let backups = backups.to_str().unwrap();
    master.ok(&["cluster", "backup", "--with-content", backups]);
    for pack in files_below(&packs) {
        let mut bytes = fs::read(&pack).unwrap();
        if let Some(place) = bytes.windows(6).position(|bytes| bytes == b"rotten") {
            bytes[place] ^= 1;
            fs::write(&pack, bytes).unwrap();
        }
    }

    let new = found(&folder.path().join("new"));
    let output = new.run(&["cluster", "restore", "--with-content", backups]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(format!("{output:?}").contains(&rotten), "{output:?}");

    // No lease is left either.
    let listed = new.json(&["cluster", "pin", "ls"]);
    assert_eq!(listed["pins"].as_array().unwrap().len(), 2, "{listed}");
    assert_eq!(new.text(&["cat", &first]), "the first file");
    assert_eq!(new.text(&["cat", &last]), "the last file");
}

#[test]
fn a_restore_gives_an_existing_pin_what_it_lacks() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let file = write_file(&folder.path().join("file"), "signed");
    let cid = text(&master.json(&["add", "--no-pin", &file])["cid"]);
    let backups = folder.path().join("backups");
    let backups = backups.to_str().unwrap();

    let add = format!("cluster pin add {cid} --name contracts --wait");
    master.json_line(&format!(
        "{add} --copies 3 --label year=2026 --label team=a"
    ));
    master.ok(&["cluster", "backup", "--with-content", backups]);
    master.ok(&["cluster", "pin", "rm", &cid]);
    master.json_line(&format!("{add} --expire-in 1h --label team=b"));

    master.ok(&["cluster", "restore", backups, "--only", "contracts"]);
    let pins = || master.json(&["cluster", "pin", "ls"])["pins"].take();
    until("the restore's lease has ended", || pins()[1].is_null());
    let pin = &pins()[0];
    assert_eq!(pin["labels"], json!({"team": "b", "year": "2026"}));
    assert_eq!(
        (&pin["expires_ms"], &pin["copies"]),
        (&json!(null), &json!(3))
    );
}

#[test]
fn a_folder_that_a_console_has_made_in_a_bucket_is_empty() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let server = s3_server::Server::start();
    server
        .objects()
        .insert("nightly/".into(), Default::default());

    back_up_to_bucket(&master, &server, "s3://bucket/nightly");
}

#[test]
fn a_prune_frees_nothing_in_a_bucket_with_versioning() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let server = s3_server::Server::start();
    let url = format!("s3://bucket/{}", s3_server::VERSIONED);
    back_up_to_bucket(&master, &server, &url);
    back_up_to_bucket(&master, &server, &url);

    let prune = ["cluster", "backups", "prune", "--keep", "1", &url];
    let pruned = with_bucket(&master, &server, &prune);
    assert_eq!(pruned["freed_bytes"], 0);
    assert!(pruned["retained_bytes"].as_u64().unwrap() > 0, "{pruned}");
}

#[test]
fn the_next_backup_finds_rot_and_saves_the_blocks_again() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let file = write_file(&folder.path().join("file"), noise(1, 100_000));
    let cid = text(&master.json(&["add", "--no-pin", &file])["cid"]);
    master.ok(&["cluster", "pin", "add", &cid, "--wait"]);
    let backups = folder.path().join("backups");
    let back_up = [
        "cluster",
        "backup",
        "--with-content",
        backups.to_str().unwrap(),
    ];
    master.ok(&back_up);

    let [pack] = &files_below(&backups.join("packs"))[..] else {
        panic!("expected one pack");
    };
    let mut bytes = fs::read(pack).unwrap();
    bytes[50_000] ^= 1;
    fs::write(pack, bytes).unwrap();

    let output = master.run(&back_up);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is damaged"));
    let verified = master.json(&["cluster", "backups", "verify", back_up[3]]);
    assert_eq!(verified["incomplete"], json!([]));
    let status = master.json_line("cluster status");
    assert!(status["backup_read_age_seconds"].is_u64(), "{status}");

    // Rot in what only older backups have cannot be repaired.
    master.ok(&["cluster", "pin", "rm", &cid]);
    for pack in files_below(&backups.join("packs")) {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[60_000] ^= 1;
        fs::write(&pack, bytes).unwrap();
    }
    let output = master.run(&back_up);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("older ones have lost content"));
    let later = master.json(&back_up);
    assert_eq!(later["content"]["damaged"].as_array().unwrap().len(), 2);
}

#[test]
fn a_master_that_cannot_write_its_state_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let snapshots = master.repo.join("raft/snapshots");
    fs::remove_dir_all(&snapshots).unwrap();
    fs::write(&snapshots, "").unwrap();

    let file = folder.path().join("backup");
    let error = master.fails(&["cluster", "backup", file.to_str().unwrap()]);
    assert!(error.contains("failed to write a snapshot"), "{error}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn notes_on_a_model_reach_every_member_of_a_new_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = |name: &str| {
        let master = found(&folder.path().join(name));
        let repo = master.repo.with_file_name("worker");
        let worker = master.admit(&repo, "worker", Start::default());
        (master, worker)
    };
    let (master, worker) = cluster("old");
    let weights = write_file(&master.repo.with_file_name("weights"), "weights");
    let id = text(&master.json(&["model", "push", "net", &weights, "-m", "first"])["id"]);
    worker.json_line(&format!("meta put {id} --tag reviewed --description fine"));
    let has_note = |member: &Daemon| {
        member
            .text(&["meta", "query", "tag=reviewed"])
            .contains(&id)
    };
    until("the master has the note", || has_note(&master));

    let backups = master.repo.with_file_name("backups");
    let backups = backups.to_str().unwrap();
    master.ok(&["cluster", "backup", "--with-content", backups]);

    let (master, worker) = cluster("new");
    for _ in 0..2 {
        master.ok(&["cluster", "restore", "--with-content", backups]);
    }
    until("the worker has the note", || has_note(&worker));
    let records = worker.text(&["meta", "get", &id]);
    assert_eq!(records.matches("fine").count(), 1, "{records}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_pins_of_a_lost_worker_do_not_hold_up_the_backup_of_the_others() {
    const LOST_PINS: usize = 300;

    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let worker = master.admit(&folder.path().join("worker"), "worker", Start::default());
    let kept = write_file(&folder.path().join("kept"), "kept");
    let kept = text(&master.json(&["add", &kept])["cid"]);
    master.json_line(&format!("cluster pin add {kept} --copies 2 --wait"));

    let files = folder.path().join("files");
    for number in 0..LOST_PINS {
        write_file(&files.join(number.to_string()), number.to_string());
    }
    let root = worker.text(&["add", "-rQ", files.to_str().unwrap()]);
    let cids = worker.text(&["refs", root.trim()]).replace('\n', " ");
    worker.json_line(&format!(
        "cluster pin add --copies 1 --wait {}",
        cids.trim()
    ));
    worker.kill();

    let backups = folder.path().join("backups");
    let output = master.run(&[
        "cluster",
        "backup",
        "--with-content",
        backups.to_str().unwrap(),
        "--format=json",
    ]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    let saved: Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
    assert_eq!(
        saved["content"]["incomplete"].as_array().unwrap().len(),
        LOST_PINS
    );

    // The log shows that no read has waited for its timeout.
    let log = master.stop_for_log();
    assert_eq!(log.matches("on members that are away").count(), LOST_PINS);
}
