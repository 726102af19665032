//! Uploads and updates of files that another program writes, also through a memory map.

use std::{
    fs::{self, File},
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::Path,
    sync::mpsc::{TryRecvError, sync_channel},
    thread,
};

use ipfs_kit::Node;
use ipfs_kit_client::api::PushOptions;
use ipfs_kit_ipfs::content::AddOptions;

use super::{Site, noise, observe::settle};
use crate::common::{folder_on_disk, loudly, ok_on, run_on, stderr_of, text_at, until};

const FILE_BYTES: usize = 8 << 20;
const TAIL: usize = FILE_BYTES - 8;
const REFUSAL: &str = "weights: the file has changed during the upload";

/// A shared, writable memory map of a whole file.
struct Map {
    start: *mut u64,
    bytes: usize,
}

impl Map {
    fn of(path: &Path) -> Map {
        let file = File::options().read(true).write(true).open(path).unwrap();
        let bytes = file.metadata().unwrap().len() as usize;
        let access = libc::PROT_READ | libc::PROT_WRITE;

        // SAFETY: the kernel chooses a free address.
        let start = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                bytes,
                access,
                libc::MAP_SHARED,
                file.as_raw_fd(),
                0,
            )
        };
        assert_ne!(start, libc::MAP_FAILED);
        Map {
            start: start.cast(),
            bytes,
        }
    }

    /// Adds to the number at an offset. On tmpfs, a write that follows a read changes no time.
    fn add(&self, offset: usize, amount: u64) {
        assert!(offset + 8 <= self.bytes);
        // SAFETY: the number is aligned, and lies within the map.
        unsafe {
            let number = self.start.add(offset / 8);
            number.write_volatile(number.read_volatile().wrapping_add(amount));
        }
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        // SAFETY: nothing refers to the map any longer.
        unsafe { libc::munmap(self.start.cast(), self.bytes) };
    }
}

/// Runs `check` while a thread counts up in the first and then the last bytes of a new file.
fn while_written(path: &Path, is_mapped: bool, check: impl FnOnce()) {
    fs::write(path, vec![0; FILE_BYTES]).unwrap();
    let file = File::options().write(true).open(path).unwrap();

    thread::scope(|scope| {
        let (running, stop) = sync_channel(0);
        scope.spawn(move || {
            let map = Map::of(path);
            for count in 1u64.. {
                for offset in [0, TAIL] {
                    if is_mapped {
                        map.add(offset, 1);
                    } else {
                        file.write_all_at(&count.to_ne_bytes(), offset as u64)
                            .unwrap();
                    }
                }
                if stop.try_recv() == Err(TryRecvError::Disconnected) {
                    return;
                }
            }
        });

        running.send(()).unwrap();
        check();
    });
}

/// Repeats an upload until it is refused. It rightly succeeds while the writer waits for a core.
#[track_caller]
fn assert_refused(what: &str, mut error_of_upload: impl FnMut() -> Option<String>) {
    until(&format!("`{what}` is refused"), || {
        error_of_upload()
            .inspect(|error| assert!(error.contains("weights: the file"), "{what}: {error}"))
            .is_some_and(|error| error.contains(REFUSAL))
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn commands_refuse_a_file_that_is_being_written() {
    let site = Site::new();
    let folder = site.folder.path().join("checkpoint");
    let file = folder.join("weights");
    let without_daemon = site.folder.path().join("other");
    fs::create_dir(&folder).unwrap();
    ok_on(&without_daemon, &["init"]);

    let folder = folder.to_str().unwrap();
    let weights = file.to_str().unwrap();
    let push = ["model", "push", "net", folder];
    let cases = [
        (&site.daemon.repo, &push[..]),
        (&without_daemon, &push),
        (
            &site.daemon.repo,
            &[&push[..], &["--api-url", &site.daemon.api]].concat(),
        ),
        (&site.daemon.repo, &["add", weights]),
        (&site.daemon.repo, &["files", "write", "-e", "/w", weights]),
        (&site.daemon.repo, &["job", "run", "hash", "--over", folder]),
    ];

    for is_mapped in [false, true] {
        while_written(&file, is_mapped, || {
            for (repo, args) in cases {
                let stored = || {
                    [["model", "ls"], ["pin", "ls"], ["files", "ls"]]
                        .map(|list| run_on(repo, &list).stdout)
                };
                assert_refused(&args.join(" "), || {
                    let before = stored();
                    let out = run_on(repo, args);
                    if out.status.success() {
                        return None;
                    }
                    assert_eq!(stored(), before, "{args:?}");
                    Some(stderr_of(out))
                });
            }
        });
    }

    // Its size and its times say nothing about its content.
    site.run(None, "add /proc/self/smaps");
}

#[test]
fn the_library_refuses_a_file_that_is_being_written() {
    let folder = folder_on_disk();
    let file = folder.path().join("weights");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = Node::builder()
        .repo(folder.path().join("repo"))
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let node = runtime.block_on(builder.start()).unwrap();

    while_written(&file, true, || {
        assert_refused("add_path", || {
            let adding = node.content().add_path(&file, false, AddOptions::default());
            Some(runtime.block_on(adding).err()?.to_string())
        });
        assert_refused("push", || {
            let options = PushOptions::default().cache_folder(folder.path().join("cache"));
            let pushed =
                runtime.block_on(async { node.models().push("net", &file, options).await });
            Some(pushed.err()?.to_string())
        });
    });
    runtime.block_on(node.stop());
}

/// A folder on a disk, and one on tmpfs.
fn folders() -> Vec<tempfile::TempDir> {
    let in_memory = tempfile::tempdir_in("/dev/shm")
        .inspect_err(|error| loudly(&format!("SKIPPED: memory maps in /dev/shm: {error}")));
    [folder_on_disk()].into_iter().chain(in_memory).collect()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_push_sees_writes_through_a_map_that_was_open_at_the_last_push() {
    let site = Site::new();
    let remote = Some(site.daemon.api.as_str());

    // Many files are written back in another way than few.
    for (api, count) in [(None, 1), (remote, 1), (None, 70)] {
        for folder in folders() {
            for number in 0..count {
                fs::write(folder.path().join(number.to_string()), noise(number, 64)).unwrap();
            }
            let file = folder.path().join("0");
            let line = format!("dataset push arrays {}", folder.path().display());

            let map = Map::of(&file);
            map.add(0, 1);
            settle(&file);
            site.run(api, &line);
            map.add(0, 2);
            drop(map);

            let cid = text_at(&site.run(api, &line), "cid");
            let stored = site.daemon.ok(&["cat", &format!("{cid}/0")]);
            assert_eq!(stored, fs::read(&file).unwrap(), "{line}");
        }
    }
}

#[test]
fn an_update_keeps_writes_through_a_map() {
    let site = Site::new();
    site.run(None, "dataset push arrays files");
    fs::write(site.files.join("c"), "new").unwrap();
    site.run(None, "dataset push arrays files");

    for folder in folders() {
        let out = folder.path().display();
        let update = |version: u8| format!("dataset pull arrays@{version} --update -o {out}");
        site.run(None, &update(1));

        // The update finds equal bytes, and records the new stamp.
        let map = Map::of(&folder.path().join("c"));
        map.add(0, 0);
        site.run(None, &update(1));
        map.add(0, 1);

        let refused = site.command(None, &update(2)).output().unwrap();
        assert!(
            format!("{refused:?}").contains("local changes: c;"),
            "{refused:?}"
        );

        map.add(0, 1u64.wrapping_neg());
        assert_eq!(site.run(None, &update(2))["written"], 1);
    }
}
