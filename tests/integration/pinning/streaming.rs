//! Uploads through a member that has no space for them.
#![cfg(target_os = "linux")]

use std::{fs, path::PathBuf, process::Command};

use super::{
    space::{disk, source, worker},
    spread::await_capacities,
    *,
};
use crate::{
    common::{binary, folder_on_disk, until},
    incremental::{
        noise,
        observe::{Proxy, Reads, settle},
    },
};

const MIB: u64 = 1 << 20;
const LEASES: &str = "--owner upload:*";

/// A master of 24 MiB, and five workers of 48 MiB.
struct Site {
    master: Daemon,
    workers: Vec<Daemon>,
    proxy: Proxy,
    files: PathBuf,
    folder: tempfile::TempDir,
}

impl Site {
    /// A site with `count` files of `bytes` each, which are named by their numbers.
    fn new(count: u64, bytes: u64) -> Site {
        let folder = folder_on_disk();
        let files = folder.path().join("files");
        fs::create_dir(&files).unwrap();
        for seed in 0..count {
            fs::write(files.join(seed.to_string()), noise(seed, bytes as usize)).unwrap();
        }

        let master = founder(
            &folder.path().join("master"),
            &[("IPFS_KIT_STORAGE_MAX", "24MiB")],
        );
        let start = |number: u8| {
            worker(
                &master,
                &format!("w{number}"),
                &[("IPFS_KIT_STORAGE_MAX", "48MiB")],
            )
        };
        let workers = (0..5).map(start).collect();
        await_capacities(&master);
        settle(&files);
        Site {
            proxy: Proxy::start(&master),
            master,
            workers,
            files,
            folder,
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary();
        command
            .args(line.split(' '))
            .args(["--api-url", &self.proxy.api, "--format", "json"]);
        command
            .env("XDG_CACHE_HOME", self.folder.path().join("cache"))
            .current_dir(self.folder.path());
        command
    }

    /// Returns the CID, and everything that was printed.
    fn upload(&self, line: &str) -> Result<(String, String), String> {
        let out = self.command(line).output().unwrap();
        let printed =
            String::from_utf8_lossy(&[&out.stdout[..], &out.stderr].concat()).into_owned();
        if !out.status.success() {
            return Err(printed);
        }
        Ok((
            text(&serde_json::from_slice::<Value>(&out.stdout).unwrap()["cid"]),
            printed,
        ))
    }

    /// Checks that the members have all that `add ARGUMENTS` would store.
    fn assert_kept(&self, cid: &str, arguments: &str) {
        assert_eq!(self.upload(&format!("add -n {arguments}")).unwrap().0, cid);
        let reader = source(&Vec::from_iter(self.workers.iter().chain([&self.master])));
        reader.ok(&["pin", "add", cid]);
        fs::remove_dir_all(reader.kill()).unwrap();
    }

    /// Changes the file `7` after the master has dropped everything, and pushes again.
    fn assert_second_day(&self) {
        until("the master drops the upload", || {
            self.master.json_line("cluster gc");
            disk(&self.master) < MIB
        });
        fs::write(self.files.join("7"), noise(1 << 20, 100_000)).unwrap();
        self.proxy.take_sent();

        let reads = Reads::watch(&self.files);
        let (cid, _) = self.upload("dataset push pets files").unwrap();
        assert_eq!(reads.names(), "7");
        assert!(self.proxy.take_sent() < 200_000);

        self.master.json_line("dataset rm pets@1");
        self.master.json_line("cluster gc");
        self.assert_kept(&cid, "-r files");
    }

    fn used(&self) -> u64 {
        self.workers.iter().chain([&self.master]).map(disk).sum()
    }

    fn await_empty(&self) {
        until("the space returns", || {
            self.master.json_line("cluster gc");
            self.used() < 2 * MIB
        });
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_large_folder_is_pushed_and_its_next_version_costs_one_file() {
    let site = Site::new(200, 300 << 10);
    site.upload("dataset push pets files").unwrap();
    assert!(listed(&site.master, LEASES).is_empty());
    assert!(site.workers.iter().map(disk).sum::<u64>() < 130 * MIB);

    site.assert_second_day();
    site.master.json_line("dataset rm pets --all");
    site.await_empty();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_next_version_of_a_small_folder_comes_from_its_holders() {
    let site = Site::new(12, 300 << 10);
    site.upload("dataset push pets files").unwrap();
    site.assert_second_day();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_large_push_needs_room_only_for_the_copies_that_its_name_remembers() {
    let site = Site::new(30, 5 * MIB);
    let error = site.upload("dataset push pets files").unwrap_err();
    assert!(error.contains("too large for this cluster"), "{error}");

    fs::write(site.folder.path().join("note"), "small").unwrap();
    site.upload("dataset push pets note --copies 1").unwrap();
    let (cid, _) = site.upload("dataset push pets files --force").unwrap();
    site.assert_kept(&cid, "-r files");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn one_large_file_continues_after_an_interruption() {
    let site = Site::new(1, 60 * MIB);
    let mut upload = site
        .proxy
        .pause_after(40 * MIB, site.command("cluster-add files/0"));
    upload.kill().unwrap();
    upload.wait().unwrap();
    site.proxy.take_sent();
    site.proxy.resume();

    assert!(!listed(&site.master, &format!("{LEASES} --expires-within 25h")).is_empty());
    site.master.json_line("cluster gc");

    let (cid, printed) = site.upload("cluster-add files/0").unwrap();
    assert!(printed.contains("only the cluster pins it"), "{printed}");
    assert!(site.proxy.take_sent() < 26 * MIB);
    assert!(listed(&site.master, LEASES).is_empty());
    assert_eq!(
        site.master.json_line(&format!("cluster pin status {cid}"))["complete"],
        2
    );
    site.assert_kept(&cid, "files/0");

    site.master.json_line(&format!("cluster pin rm {cid}"));
    site.await_empty();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_sharded_folder_passes_while_a_worker_is_down() {
    let mut site = Site::new(600, 64 << 10);
    site.workers.pop().unwrap().kill();

    let arguments = "-r --max-directory-links 16 --max-hamt-fanout 8 files";
    let (cid, printed) = site
        .upload(&format!("add --copies 4 --min-copies 2 {arguments}"))
        .unwrap();
    assert!(printed.contains("of 4 copies"), "{printed}");
    site.assert_kept(&cid, arguments);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn what_the_cluster_cannot_keep_is_refused_and_its_parts_can_be_removed() {
    let mut site = Site::new(1, 40 * MIB);
    let error = site.upload("add --copies 6 files/0").unwrap_err();
    assert!(error.contains("too large for this cluster"), "{error}");
    assert!(site.proxy.take_sent() < MIB);

    site.workers.truncate(1);
    let error = site
        .upload("add --copies 3 --min-copies 3 files/0")
        .unwrap_err();
    assert!(error.contains("of the 3 copies that it needs"), "{error}");
    assert!(!listed(&site.master, LEASES).is_empty());

    let advice = error
        .rsplit("`ipfs-kit ")
        .next()
        .unwrap()
        .split('`')
        .next()
        .unwrap();
    site.master.json_line(advice);
    assert!(listed(&site.master, "").is_empty());
}
