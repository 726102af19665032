//! A dataset that the workers keep in parts during the upgrade. Each step replaces its only
//! version, so members of both builds reclaim blocks beside those that the new version shares.

use std::{fs, path::PathBuf};

use serde_json::json;

use super::{Member, text};
use crate::{common::until, incremental::noise};

/// With this capacity, parts have 2 MiB, and a pin is spread above 16 MiB.
pub const SETTINGS: [(&str, &str); 3] = [
    ("IPFS_KIT_STORAGE_MAX", "96MiB"),
    ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s"),
    ("IPFS_KIT_CLUSTER_PRIVATE", "true"),
];
const FILES: u64 = 24;
const FILE_BYTES: usize = 1 << 20;

pub struct Spread {
    folder: PathBuf,
    version: u64,
    id: String,
}

impl Spread {
    pub fn new(member: &Member) -> Spread {
        until("all members have reported their capacity", || {
            let usage = member.json("cluster usage");
            let mut members = usage["members"].as_array().unwrap().iter();
            members.all(|member| member["disk_total"].is_u64())
        });

        let folder = member.daemon.repo.with_file_name("large");
        fs::create_dir(&folder).unwrap();
        for number in 0..FILES {
            fs::write(folder.join(number.to_string()), noise(number, FILE_BYTES)).unwrap();
        }

        let id = text(&member.json("dataset push large large"), "id").to_owned();
        Spread {
            folder,
            version: 1,
            id,
        }
    }

    /// Pushes a version in which one file differs, removes the one before, and waits until the
    /// holders have reclaimed the old file.
    pub fn replace_through(&mut self, writer: &Member, members: &[Member]) {
        let old = self.version;
        let file = writer.json(&format!("add -n large/{old}"));
        let export = format!("--offline dag export {}", text(&file, "cid"));
        let has_file = |member: &Member| member.run(&export).status.success();
        assert!(members.iter().filter(|member| has_file(member)).count() >= 2);

        fs::write(
            self.folder.join(old.to_string()),
            noise(FILES + old, FILE_BYTES),
        )
        .unwrap();

        // A released build does not record its pushes, so the folder seems outdated after one.
        let help = writer.run("dataset push --help").stdout;
        let has_force = String::from_utf8_lossy(&help).contains("--force");
        let push = if has_force {
            "dataset push large large --force"
        } else {
            "dataset push large large"
        };
        self.id = text(&writer.json(push), "id").to_owned();
        self.version += 1;

        writer.ok(&format!("dataset rm large@{old}"));
        until("the old file is reclaimed", || {
            !members.iter().any(has_file)
        });
    }

    pub fn check(&self, members: &[Member]) {
        for member in members {
            let command = format!("cluster pin status {}", self.id);
            member.shows(&command, &json!({"parts": {"lacking": 0}}));
            member.shows("cluster status", &json!({"privacy": "private"}));
        }
    }

    pub fn read_through(&self, reader: &Member) {
        let pulled = self.folder.with_file_name("large-pulled");
        reader.ok("dataset pull large -o large-pulled");

        for name in (0..FILES).map(|number| number.to_string()) {
            let expected = fs::read(self.folder.join(&name)).unwrap();
            assert!(
                fs::read(pulled.join(&name)).unwrap() == expected,
                "{name} differs"
            );
        }
        fs::remove_dir_all(pulled).unwrap();
    }
}
