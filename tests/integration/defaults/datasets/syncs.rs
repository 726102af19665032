//! Downloads are on the disk before they get their names, are recorded, or are reported.

use std::{fs, process::Command};

use super::Site;
use crate::common::{loudly, stdout_of};

/// The syncs and renames of one command, in order, with the paths of their descriptors.
struct Trace(Vec<String>);

impl Trace {
    fn of(site: &Site, line: &str) -> Trace {
        let calls = "trace=fsync,fdatasync,syncfs,/^rename";
        let strace = ["strace", "-f", "-y", "-e", calls, "-o", "trace"];
        stdout_of(site.command("022", &strace, line).output().unwrap());

        let log = fs::read_to_string(site.path("trace")).unwrap();
        Trace(log.lines().map(Into::into).collect())
    }

    /// The position of the first call from `start` on that has all these texts.
    #[track_caller]
    fn find(&self, start: usize, texts: &[&str]) -> usize {
        let has_all = |call: &String| texts.iter().all(|text| call.contains(text));
        let Some(found) = self.0[start..].iter().position(has_all) else {
            panic!("no {texts:?} from call {start} on: {:#?}", self.0)
        };
        start + found
    }

    /// Checks that each of the `data` syncs comes before the rename to `name`, which a sync of its
    /// `parent` follows. Returns the position of that last sync.
    #[track_caller]
    fn assert_durable(&self, data: &[&[&str]], name: &str, parent: &str) -> usize {
        let renamed = self.find(0, &["rename", &format!("\"{name}\"")]);
        for sync in data {
            assert!(self.find(0, sync) < renamed, "{sync:?}: {:#?}", self.0);
        }
        self.find(renamed, &["fsync(", &format!("/{parent}>")])
    }
}

#[test]
fn downloads_are_synced_before_they_are_named_or_recorded() {
    const FEW: &[&[&str]] = &[
        &["fsync(", "/a>"],
        &["fsync(", "/deep/b>"],
        &["fsync(", "/deep>"],
        &["fsync(", ".part>"],
    ];
    const MANY: &[&[&str]] = &[&["syncfs("]];
    const SINGLE: &[&[&str]] = &[&["fsync(", ".part>"]];

    let probe = Command::new("strace").arg("true").output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return loudly("SKIPPED: the order of a pull's syncs, which needs strace");
    }

    let site = Site::new();
    site.write("few/a few/deep/b");
    (0..40).for_each(|number| site.write(&format!("many/{number}")));
    site.json("dataset push few few");
    site.json("dataset push many many");
    fs::create_dir(site.path("empty")).unwrap();
    let here = site.folder.path().file_name().unwrap().to_str().unwrap();

    for (line, data, name, parent) in [
        ("dataset pull few -o new", FEW, "new", here),
        ("dataset pull many -o large", MANY, "large", here),
        ("dataset pull few -o empty", FEW, "a", "empty"),
    ] {
        let trace = Trace::of(&site, line);
        let durable = trace.assert_durable(data, name, parent);
        assert!(durable < trace.find(0, &["rename", "/origins/"]));
    }

    for (line, data, name) in [
        ("dataset pull few/a -o file", SINGLE, "file"),
        ("get dataset:few -o got", FEW, "got"),
        ("get dataset:many -o got-large", MANY, "got-large"),
        ("get dataset:few/a -o got-file", SINGLE, "got-file"),
    ] {
        Trace::of(&site, line).assert_durable(data, name, here);
    }

    let archive = Trace::of(&site, "get dataset:few --archive -o few.tar");
    archive.assert_durable(SINGLE, "few.tar", here);

    // A pull that continues fetches its files one by one.
    site.write("continued/.ipfs-kit-update.part/a");
    let continued = Trace::of(&site, "dataset pull few -o continued");
    continued.assert_durable(FEW, "a", "continued");

    // In an existing folder, each file is renamed when it is complete.
    let merged = Trace::of(&site, "get dataset:few -o got");
    for sync in &FEW[..3] {
        merged.find(0, sync);
    }
}
