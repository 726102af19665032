//! After any edits, an incremental add gives the CID of a fresh one. `CRASH_SEED` repeats a run.

use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, symlink},
    },
    path::{Path, PathBuf},
};

use super::{Site, noise, settle};
use crate::common::Random;

const OPTIONS: [&str; 8] = [
    "",
    "--hidden --profile unixfs-v1-2025",
    "--chunker size-700 --max-file-links 3 --empty-dirs=false",
    "--chunker size-700 --max-file-links 2 --trickle --raw-leaves",
    "--chunker rabin-256-512-1024 --hash blake3 --wrap-with-directory --empty-dirs=false",
    "--chunker size-700 --preserve-mode --preserve-mtime --max-directory-links 2 --max-hamt-fanout 8",
    "--chunker size-700 --inline --inline-limit 128",
    "--mode 0640 --mtime 5 --wrap-with-directory",
];

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

fn some_path(random: &mut Random, root: &Path) -> PathBuf {
    let folder = root.join(pick(random, &["", "", "x", "x/y"]));
    fs::create_dir_all(&folder).unwrap();
    folder.join(OsStr::from_bytes(pick::<&[u8]>(
        random,
        &[b"a", b"b", b".c", b"\xfe", b"\xff"],
    )))
}

/// Gives a file other bytes of the same length, and its old mtime.
fn rewrite(random: &mut Random, path: &Path) {
    let before = path.metadata().unwrap();
    let written = if random.below(2) == 0 {
        path.to_owned()
    } else {
        path.with_file_name("new")
    };

    fs::write(
        &written,
        noise(random.below(1 << 30), before.len() as usize),
    )
    .unwrap();
    File::open(&written)
        .unwrap()
        .set_modified(before.modified().unwrap())
        .unwrap();
    fs::rename(written, path).unwrap();
}

fn edit(random: &mut Random, root: &Path) {
    let path = some_path(random, root);
    match (path.symlink_metadata(), random.below(8)) {
        (Err(_), 0) => symlink("nowhere", path).unwrap(),
        (Ok(meta), _) if meta.is_symlink() => fs::remove_file(path).unwrap(),
        (Err(_), _) | (_, 0) => fs::write(
            path,
            noise(random.below(4), pick(random, &[0, 9, 700, 701, 9_000])),
        )
        .unwrap(),
        (_, 1) => fs::remove_file(path).unwrap(),
        (_, 2) => fs::rename(path, some_path(random, root)).unwrap(),
        (_, 3) => fs::set_permissions(path, Permissions::from_mode(pick(random, &[0o600, 0o755])))
            .unwrap(),
        _ => rewrite(random, &path),
    }
}

fn check(rounds: usize) {
    let site = Site::new();
    let mut random = Random::new();
    fs::remove_dir_all(&site.files).unwrap();
    fs::create_dir_all(site.files.join("empty/too")).unwrap();
    for _ in 0..20 {
        edit(&mut random, &site.files);
    }

    for options in OPTIONS
        .iter()
        .flat_map(|options| [options; 2])
        .cycle()
        .take(rounds)
    {
        for _ in 0..random.below(6) {
            edit(&mut random, &site.files);
        }
        if random.below(3) > 0 {
            settle(&site.files);
        }
        if random.below(6) == 0 {
            site.daemon.ok(&["repo", "gc"]);
        }

        let api = pick(&mut random, &[None, Some(site.daemon.api.as_str())]);
        let added = site.run(
            api,
            &format!("add -r --incremental --no-pin {options} files"),
        );
        assert_eq!(added, site.assert_stored(options), "{options}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn random_edits_give_the_cid_of_a_fresh_add() {
    check(16);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn many_random_edits_give_the_cid_of_a_fresh_add() {
    check(160);
}
