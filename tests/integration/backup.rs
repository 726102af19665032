//! `cluster backup` and `cluster recover` leave nothing behind when they fail.

use std::{fs, os::unix::fs::PermissionsExt};

use crate::common::{Daemon, Start, binary, binary_path, program};

#[test]
fn a_failed_backup_leaves_no_file_and_can_be_repeated() {
    let repo = tempfile::tempdir().unwrap();
    let backups = tempfile::tempdir().unwrap();
    let master = Daemon::found(repo.path(), &Start::in_namespace("backup"));
    let file = backups.path().join("monday.cluster");
    let args = ["cluster", "backup", file.to_str().unwrap()];

    // With a file size limit of zero every write fails, as on a full disk.
    let limited = [
        "-c",
        "trap '' XFSZ; ulimit -f 0; exec \"$@\"",
        "-",
        &binary_path(),
        "--api-url",
        &master.api,
    ];
    let failed = program("sh").args(limited).args(args).output().unwrap();
    assert!(
        String::from_utf8_lossy(&failed.stderr).contains("monday.cluster: File too large"),
        "{failed:?}"
    );
    assert_eq!(fs::read_dir(backups.path()).unwrap().count(), 0);

    let size = master.json(&args)["size"].as_u64().unwrap();
    let written = fs::metadata(&file).unwrap();
    assert_eq!(
        (written.len(), written.permissions().mode() & 0o777),
        (size, 0o600)
    );
    assert!(master.fails(&args).contains("exists; choose another name"));
}

#[test]
fn a_recovery_with_a_mistyped_repo_creates_none() {
    let folder = tempfile::tempdir().unwrap();
    let typo = folder.path().join("typo");
    let failed = binary()
        .arg("--repo")
        .arg(&typo)
        .args(["cluster", "recover", "--confirm"])
        .output()
        .unwrap();

    assert!(
        String::from_utf8_lossy(&failed.stderr).contains("there is no repo at"),
        "{failed:?}"
    );
    assert!(!typo.exists());
}
