//! Reads and jobs through members that are smaller than the content.

mod jobs;
mod reads;

use std::{fs, process::Command};

use serde_json::Value;

use crate::common::{COPY_TIMEOUT, Daemon, Start, http, text, within};

const MIB: u64 = 1 << 20;

/// Prints the start of its file. One that is named `wait` makes it wait until the file `open`
/// exists.
const PROGRAM: &str = r#"here=${0%/*}
case $1 in */wait) until [ -e "$here/open" ]; do sleep 0.1; done ;; esac
head -c 200000 "$1"
echo "$1" >>"$here/log"
"#;

/// A master of 16 MiB, and workers of 48 MiB: parts have up to 2 MiB, and pins of over 16 MiB are
/// spread.
struct Rig {
    master: Daemon,
    workers: Vec<Daemon>,
    folder: tempfile::TempDir,
}

impl Rig {
    fn start(workers: usize, init_flags: &str) -> Rig {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("program.sh"), PROGRAM).unwrap();
        let master = start(&folder, "master", 16, None);
        master.json_line(&format!("cluster init {init_flags}"));

        let mut rig = Rig {
            master,
            workers: Vec::new(),
            folder,
        };
        rig.workers = (0..workers)
            .map(|number| rig.join(&format!("w{number}"), "worker", 48))
            .collect();
        rig.master
            .status_when("the cluster can keep parts", |status| {
                status["feature_level"].as_u64() >= Some(6)
            });
        until("all members have told their capacity", || {
            let members = rig.master.json_line("cluster usage")["members"]
                .as_array()
                .unwrap()
                .clone();
            members.len() > workers && members.iter().all(|member| member["disk_total"].is_u64())
        });
        rig
    }

    fn join(&self, name: &str, role: &str, mebibytes: u64) -> Daemon {
        let token = self.master.join_token(role);
        start(
            &self.folder,
            name,
            mebibytes,
            Some((&self.master.address(), &token, role)),
        )
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().into()
    }

    /// Writes a file in which no chunk equals another, also between seeds.
    fn write(&self, name: &str, seed: u16, bytes: u64) -> Vec<u8> {
        let piece = |number: u16| {
            [seed.to_be_bytes(), number.to_be_bytes()]
                .concat()
                .repeat(1_024)
        };
        let mut data = Vec::from_iter((0..bytes.div_ceil(4_096) as u16).map(piece)).concat();
        data.truncate(bytes as usize);

        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, &data).unwrap();
        data
    }

    /// A large leecher that has the folder `in`, and its CID.
    fn source(&self) -> (Daemon, String) {
        let source = self.join("source", "leecher", 1_024);
        let cid = text(&source.json_line(&format!("add -r {}", self.path("in")))["cid"]);
        for member in self.members() {
            source.ok(&["swarm", "connect", &member.address()]);
        }
        (source, cid)
    }

    /// Pins the folder `in`, which only its holders have afterwards.
    fn spread(&self) -> String {
        let (_source, cid) = self.source();
        self.master.json_line(&format!("cluster pin add {cid}"));
        until("every part has its copies", || self.is_spread(&cid));
        cid
    }

    fn is_spread(&self, cid: &str) -> bool {
        let status = self.master.json_line(&format!("cluster pin status {cid}"));
        status["complete"].as_u64() >= Some(2) && status["parts"].is_object()
    }

    fn members(&self) -> impl Iterator<Item = &Daemon> {
        self.workers.iter().chain([&self.master])
    }

    fn assert_same(&self, one: &str, other: &str) {
        assert!(
            Command::new("diff")
                .args(["-rq", &self.path(one), &self.path(other)])
                .status()
                .unwrap()
                .success()
        );
    }
}

fn start(
    folder: &tempfile::TempDir,
    name: &str,
    mebibytes: u64,
    join: Option<(&str, &str, &str)>,
) -> Daemon {
    let path = folder.path().to_str().unwrap();
    let file = format!("{path}/{name}.yaml");
    let settings = format!(
        "storage: {{max: {mebibytes}MiB, reclaim_after: 1s}}\ndiscovery: {{mdns: false}}\n\
         gateway: {{address: '127.0.0.1:0', serve: cluster}}\n\
         tasks: {{parallel: 4, handlers: \
         {{head: {{command: [/bin/sh, {path}/program.sh], sandbox: false}}}}}}\n"
    );
    fs::write(&file, settings).unwrap();

    Daemon::start(
        &folder.path().join(name),
        &Start {
            join,
            extra: vec!["--config", &file],
            ..Start::default()
        },
    )
}

/// Polls until a condition holds, up to [`COPY_TIMEOUT`].
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    within(COPY_TIMEOUT, what, || holds().then_some(()));
}

/// A number in the answer to a call of Kubo's RPC.
fn stat(daemon: &Daemon, call: &str, key: &str) -> u64 {
    let (_, _, body) = http(daemon, &format!("POST /api/v0/{call}"), &[], "");
    serde_json::from_str::<Value>(&body).unwrap()[key]
        .as_u64()
        .unwrap()
}

fn received(daemon: &Daemon) -> u64 {
    stat(daemon, "bitswap/stat", "DataReceived")
}

fn blocks(daemon: &Daemon) -> u64 {
    stat(daemon, "repo/stat", "NumObjects")
}

/// The status and the body of a response of the daemon's gateway.
fn gateway(daemon: &Daemon, path: &str) -> (u16, Vec<u8>) {
    let url = fs::read_to_string(daemon.repo.join("gateway")).unwrap() + "/ipfs/" + path;
    let out = Command::new("curl")
        .args(["-s", "--noproxy", "*", "-w", "%{stderr}%{http_code}", &url])
        .output()
        .unwrap();
    assert!(out.status.success(), "{url}: {}", out.status);
    (
        String::from_utf8(out.stderr).unwrap().parse().unwrap(),
        out.stdout,
    )
}

fn cid_of(daemon: &Daemon, root: &str, path: &str) -> String {
    daemon
        .text(&["resolve", &format!("/ipfs/{root}/{path}")])
        .trim()
        .replace("/ipfs/", "")
}
