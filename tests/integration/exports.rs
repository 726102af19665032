//! An export is the backup of one node: it can be encrypted and verified, and the commands for a
//! cluster's backups leave it alone. `moving.rs` has the round trips.

use std::{fs, path::Path, process::Output};

use crate::common::{Daemon, Start, binary, stderr_of, stdout_of};

/// The bytes 1 to 32.
const AGE_KEY: &str = "AGE-SECRET-KEY-1QYPQXPQ9QCRSSZG2PVXQ6RS0ZQG3YYC5Z5TPWXQERGD3C8G7RUSQGPQYEE";

/// Runs a command in `folder`, on the repo of this name there.
fn run(folder: &Path, repo: &str, line: &str) -> Output {
    let mut command = binary();
    command.current_dir(folder).args(["--repo", repo]);
    command.args(line.split_whitespace()).output().unwrap()
}

/// A repo called `old` with one pin, whose CID it returns.
fn fill(folder: &Path) -> String {
    fs::write(folder.join("file"), "salaries").unwrap();
    stdout_of(run(folder, "old", "init"));
    let cid = stdout_of(run(folder, "old", "add -Q --pin-name pay file"));
    cid.trim().to_owned()
}

#[test]
fn an_encrypted_export_replaces_a_node() {
    let folder = tempfile::tempdir().unwrap();
    let ok = |repo, line: &str| stdout_of(run(folder.path(), repo, line));
    let fails = |repo, line: &str| stderr_of(run(folder.path(), repo, line));
    let cid = fill(folder.path());
    fs::write(folder.path().join("key"), AGE_KEY).unwrap();
    ok("old", "key gen site");
    ok("old", "repo export --with-keys --key-file key monday");

    let verified = ok("none", "cluster backups verify monday --key-file key");
    assert!(verified.contains("all is intact"), "{verified}");
    assert!(fails("none", "cluster backups verify monday").contains("--key-file"));
    assert!(fails("new", "repo import monday --with-identity").contains("--key-file"));

    ok(
        "new",
        "repo import monday --key-file key --with-keys --with-identity",
    );
    assert_eq!(ok("new", "key list -l"), ok("old", "key list -l"));
    assert_eq!(ok("new", &format!("--offline cat {cid}")), "salaries");

    let daemon = Daemon::start(&folder.path().join("running"), &Start::default());
    ok("running", "repo import monday --key-file key");
    assert_eq!(daemon.ok(&["--offline", "cat", &cid]), b"salaries");
}

#[test]
fn a_damaged_export_is_found_and_no_command_takes_it_for_a_clusters_backups() {
    let folder = tempfile::tempdir().unwrap();
    let ok = |repo, line: &str| stdout_of(run(folder.path(), repo, line));
    let fails = |repo, line: &str| stderr_of(run(folder.path(), repo, line));
    let cid = fill(folder.path());
    ok("old", "repo export monday");

    for line in [
        "cluster backups prune monday --keep 1",
        "cluster restore monday",
    ] {
        let refusal = fails("new", line);
        assert!(refusal.contains("`ipfs-kit repo import`"), "{refusal}");
    }
    ok("none", "cluster backups verify monday");

    for pack in fs::read_dir(folder.path().join("monday/packs")).unwrap() {
        fs::write(pack.unwrap().path(), "rot").unwrap();
    }
    let verified = run(folder.path(), "none", "cluster backups verify monday");
    let report = String::from_utf8_lossy(&verified.stdout).into_owned();
    assert!(
        report.contains(&format!("incomplete: pin {cid} (pay)")),
        "{report}"
    );
    assert!(stderr_of(verified).contains("export the repo again"));
}

#[test]
fn a_refused_import_leaves_no_keys_and_lost_keys_cost_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let ok = |repo, line: &str| stdout_of(run(folder.path(), repo, line));
    let fails = |repo, line: &str| stderr_of(run(folder.path(), repo, line));
    let cid = fill(folder.path());
    ok("old", "key gen site");
    ok("old", "files mkdir /theirs");
    ok("old", "repo export --with-keys monday");

    ok("new", "init");
    ok("new", "files mkdir /mine");
    assert!(fails("new", "repo import monday --with-keys").contains("--without-files"));
    assert_eq!(ok("new", "key list"), "self\n");

    for copy in ["monday/keys.a", "monday/keys.b"] {
        fs::remove_file(folder.path().join(copy)).unwrap();
    }
    let report = fails("new", "repo import monday --with-keys --without-files");
    assert!(report.contains("skipped key *"), "{report}");
    assert_eq!(ok("new", &format!("--offline cat {cid}")), "salaries");
}
