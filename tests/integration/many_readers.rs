//! Members that read the same content share the load of its source.
//!
//! The tests count the bytes that the source sends. A busy machine makes readers late, and they
//! then turn to the source, so the bounds are half of what readers take that do not share.
//! `benches/readers.py` measures.

use std::{fs, thread};

use rustix::process::Signal;

use crate::{
    common::{Daemon, Start, has_sandbox, noise, sample_until, text_at, until_copied},
    pinning::spread::await_capacities,
};

const FILE_BYTES: usize = 40 << 20;
const UPLINK: (&str, &str) = ("IPFS_KIT_NETWORK_UPLOAD", "2MiB");

struct Rig {
    master: Daemon,
    file: Vec<u8>,
    folder: tempfile::TempDir,
}

impl Rig {
    /// A private cluster of one master. The folder `in` has one file.
    fn start() -> Rig {
        let folder = tempfile::tempdir().unwrap();
        let master = Daemon::start(&folder.path().join("master"), &limited(&[]));
        master.json_line("cluster init --private --timing wan");
        master.json_line("cluster config set pins.target_copies 1");

        let file = noise(1, FILE_BYTES);
        fs::create_dir(folder.path().join("in")).unwrap();
        fs::write(folder.path().join("in/file"), &file).unwrap();
        Rig {
            master,
            file,
            folder,
        }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().into()
    }

    fn admit(&self, count: usize, role: &str, env: &[(&str, &str)]) -> Vec<Daemon> {
        let admit = |number: usize| {
            let repo = self.folder.path().join(format!("{role}{number}"));
            self.master.admit(&repo, role, limited(env))
        };
        (0..count).map(admit).collect()
    }

    /// Adds the folder `in` to the master.
    fn add(&self) -> String {
        let added = self.master.json(&["add", "-r", &self.path("in")]);
        text_at(&added, "cid")
    }

    /// Runs a command that writes the folder to `-o` on all readers at once.
    fn read_on_all(&self, readers: &[Daemon], command: &str) {
        thread::scope(|scope| {
            for reader in readers {
                scope.spawn(move || {
                    let out = self.path(&reader.peer);
                    reader.ok(&Vec::from_iter(command.split(' ').chain(["-o", &out])));
                    assert!(fs::read(format!("{out}/file")).unwrap() == self.file);
                });
            }
        });
    }
}

fn limited<'a>(env: &[(&'a str, &'a str)]) -> Start<'a> {
    Start {
        env: [&[UPLINK], env].concat(),
        ..Start::default()
    }
}

/// How many copies of the file these members have sent together.
fn copies_sent<'a>(members: impl IntoIterator<Item = &'a Daemon>) -> f64 {
    let sent = |member: &Daemon| member.json_line("bitswap stat")["bytes_sent"].as_f64();
    let bytes: f64 = members.into_iter().map(|m| sent(m).unwrap()).sum();
    bytes / FILE_BYTES as f64
}

#[track_caller]
fn assert_shared(copies: f64, readers: usize) {
    println!("{readers} readers took {copies:.2} copies from the source");
    assert!(copies >= 1.0 && copies <= readers as f64 / 2.0);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn eight_pulls_share_their_source() {
    let rig = Rig::start();
    let readers = rig.admit(8, "leecher", &[]);
    rig.master
        .json(&["dataset", "push", "set", &rig.path("in")]);

    rig.read_on_all(&readers, "dataset pull set");
    assert_shared(copies_sent([&rig.master]), 8);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn readers_finish_when_one_freezes_and_one_is_killed() {
    let rig = Rig::start();
    let mut readers = rig.admit(8, "leecher", &[]);
    let failing = readers.split_off(6);
    let get = format!("get {}", rig.add());

    thread::scope(|scope| {
        scope.spawn(|| rig.read_on_all(&readers, &get));

        let start = |reader: &Daemon| {
            let out = rig.path(&reader.peer);
            let mut command = reader.command();
            command.args(get.split(' ')).args(["-o", &out]);
            command.spawn().unwrap()
        };
        let commands: Vec<_> = failing.iter().map(start).collect();
        sample_until("both have passed blocks on", || {
            failing.iter().all(|reader| copies_sent([reader]) > 0.0)
        });

        failing[0].signal(Signal::STOP);
        failing[1].signal(Signal::KILL);
        for mut command in commands {
            command.kill().unwrap();
            command.wait().unwrap();
        }
    });
    assert_shared(copies_sent([&rig.master]), 6);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_copies_of_a_pin_share_their_source() {
    let rig = Rig::start();
    let _workers = rig.admit(6, "worker", &[]);
    let root = rig.add();

    rig.master
        .json_line(&format!("cluster pin add {root} --copies 6"));
    until_copied("six workers have the pin", || {
        rig.master.json_line(&format!("cluster pin status {root}"))["complete"] == 6
    });
    assert_shared(copies_sent([&rig.master]), 6);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_workers_of_a_job_share_the_source_of_its_model() {
    if !has_sandbox() {
        return;
    }

    let rig = Rig::start();
    let authors = ("IPFS_KIT_TASKS_PROGRAM_AUTHORS", rig.master.peer.as_str());
    let workers = rig.admit(6, "worker", &[authors, ("IPFS_KIT_WORKERS", "1")]);
    let model = rig.add();

    let program = rig.path("size.sh");
    fs::write(&program, "#!/bin/sh\ncat \"$1\"\n").unwrap();
    fs::create_dir(rig.path("inputs")).unwrap();
    for number in 0..6 {
        fs::write(rig.path(&format!("inputs/{number}")), number.to_string()).unwrap();
    }
    let inputs = rig.path("inputs");
    rig.master.json_line(&format!(
        "job run --program {program} --with model={model} --over {inputs} --each"
    ));

    let has_model = |worker: &&Daemon| {
        worker.json_line("bitswap stat")["bytes_received"].as_u64() >= Some(FILE_BYTES as u64)
    };
    assert_eq!(workers.iter().filter(has_model).count(), 6);
    assert_shared(copies_sent([&rig.master]), 6);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn readers_of_a_spread_pin_pass_on_what_they_do_not_store() {
    let rig = Rig::start();
    let holders = rig.admit(3, "worker", &[("IPFS_KIT_STORAGE_MAX", "32MiB")]);
    await_capacities(&rig.master);

    let root = rig.add();
    rig.master.json_line(&format!("cluster pin add {root}"));
    until_copied("every part has a copy", || {
        let status = rig.master.json_line(&format!("cluster pin status {root}"));
        status["complete"] == 1 && status["parts"].is_object()
    });

    let readers = rig.admit(8, "leecher", &[]);
    let sources = || holders.iter().chain([&rig.master]);
    let before = copies_sent(sources());
    rig.read_on_all(&readers, &format!("get {root}"));

    assert_shared(copies_sent(sources()) - before, 8);
    for reader in &readers {
        assert!(reader.json_line("repo stat")["blocks"].as_u64() < Some(8));
    }
}
