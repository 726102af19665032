//! Pulls through a proxy that cuts its connections.

use std::{
    fs,
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    path::Path,
    process::Output,
    sync::{Arc, Mutex},
    thread,
};

use crate::common::{Daemon, binary, files_below, host_and_port, noise, write_file};

const LARGE_BYTES: usize = 6 << 20;
const SMALL_FILES: usize = 100;
const SMALL_BYTES: usize = 20_000;
const ALL_BYTES: usize = LARGE_BYTES + SMALL_FILES * SMALL_BYTES;

/// What a proxy has passed on from the daemon, and the counts of bytes at which it cuts.
#[derive(Default)]
struct Traffic {
    bytes: usize,
    requests: usize,
    cuts: Vec<usize>,
    /// Whether the link stays down after the next cut.
    stays_down: bool,
    is_down: bool,
}

struct Proxy {
    url: String,
    traffic: Arc<Mutex<Traffic>>,
}

impl Proxy {
    fn start(daemon: &Daemon) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let traffic = Arc::<Mutex<Traffic>>::default();

        let (api, shared) = (host_and_port(&daemon.api), traffic.clone());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if !shared.lock().unwrap().is_down {
                    let (server, shared) = (TcpStream::connect(&api).unwrap(), shared.clone());
                    thread::spawn(move || pass(client, server, shared));
                }
            }
        });
        Proxy { url, traffic }
    }

    fn reset(&self, cuts: &[usize], stays_down: bool) {
        *self.traffic.lock().unwrap() = Traffic {
            cuts: cuts.iter().rev().copied().collect(),
            stays_down,
            ..Traffic::default()
        };
    }

    fn pull(&self, out: &Path, options: &[&str]) -> Output {
        let mut command = binary();
        command.args(["--api-url", &self.url, "dataset", "pull", "-o"]);
        command.arg(out).args(options).output().unwrap()
    }

    /// The bytes so far, once all cuts are made.
    fn bytes(&self) -> usize {
        let traffic = self.traffic.lock().unwrap();
        assert!(traffic.cuts.is_empty());
        traffic.bytes
    }
}

fn pass(
    mut client: TcpStream,
    mut server: TcpStream,
    traffic: Arc<Mutex<Traffic>>,
) -> io::Result<()> {
    let (mut from, mut to, counted) = (client.try_clone()?, server.try_clone()?, traffic.clone());
    thread::spawn(move || -> io::Result<()> {
        let mut buffer = [0; 16_384];
        while let count @ 1.. = from.read(&mut buffer)? {
            counted.lock().unwrap().requests += usize::from(buffer.starts_with(b"POST "));
            to.write_all(&buffer[..count])?;
        }
        to.shutdown(Shutdown::Both)
    });

    let mut buffer = [0; 16_384];
    while let count @ 1.. = server.read(&mut buffer)? {
        let mut state = traffic.lock().unwrap();
        state.bytes += count;
        let bytes = state.bytes;
        if state.is_down || state.cuts.pop_if(|cut| *cut <= bytes).is_some() {
            state.is_down = state.stays_down;
            break;
        }
        drop(state);
        client.write_all(&buffer[..count])?;
    }
    client.shutdown(Shutdown::Both)
}

/// Pushes a version in which every file is new.
fn push(daemon: &Daemon, source: &Path, seed: u64) {
    write_file(&source.join("large"), noise(seed, LARGE_BYTES));
    for number in 0..SMALL_FILES {
        let bytes = noise(seed * 1000 + number as u64, SMALL_BYTES);
        write_file(&source.join(format!("a/{number}")), bytes);
    }
    daemon.ok(&["dataset", "push", "d", source.to_str().unwrap()]);
}

fn assert_equal(source: &Path, out: &Path) {
    assert_eq!(files_below(out).len(), SMALL_FILES + 1);
    for file in files_below(source) {
        let copy = out.join(file.strip_prefix(source).unwrap());
        assert!(
            fs::read(&file).unwrap() == fs::read(copy).unwrap(),
            "{file:?}"
        );
    }
}

#[test]
fn a_pull_whose_connection_is_cut_five_times_ends_with_equal_files() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let proxy = Proxy::start(&daemon);
    let (source, out) = (scratch.path().join("source"), scratch.path().join("out"));
    let cuts = [1, 2, 3, 4, 5].map(|sixths| ALL_BYTES * sixths / 6);

    for (seed, options) in [(1, &["d"][..]), (2, &["d", "--update"])] {
        push(&daemon, &source, seed);
        proxy.reset(&cuts, false);
        let output = proxy.pull(&out, options);

        assert!(output.status.success(), "{output:?}");
        assert_equal(&source, &out);
        assert!(proxy.bytes() < ALL_BYTES * 11 / 10, "{}", proxy.bytes());

        // The small files travel together.
        assert!(proxy.traffic.lock().unwrap().requests < 25);
    }
}

#[test]
fn a_repeated_pull_continues_with_what_has_arrived() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let proxy = Proxy::start(&daemon);
    let (source, out) = (scratch.path().join("source"), scratch.path().join("out"));

    for (seed, options) in [(1, &["d"][..]), (2, &["d", "--update"])] {
        let before = fs::read(out.join("large")).ok();
        push(&daemon, &source, seed);
        proxy.reset(&[ALL_BYTES * 3 / 4], true);
        let output = proxy.pull(&out, &[options, &["--timeout", "1s"]].concat());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("Repeat the pull to continue"), "{stderr}");
        assert!(fs::read(out.join("large")).ok() == before);

        // What a power cut has damaged is fetched again.
        let staged = files_below(scratch.path()).into_iter();
        let mut staged = staged.filter(|file| file.to_str().unwrap().contains(".part/"));
        let large = staged.find(|file| file.ends_with("large")).unwrap();
        let mut damaged = fs::OpenOptions::new().write(true).open(large).unwrap();
        damaged.write_all(b"damage").unwrap();
        if before.is_some() {
            let refusal = daemon.fails(&["dataset", "push", "d", out.to_str().unwrap()]);
            assert!(refusal.contains("unfinished"), "{refusal}");
        }

        proxy.reset(&[], false);
        assert!(proxy.pull(&out, options).status.success());
        assert_equal(&source, &out);
        assert!(proxy.bytes() < ALL_BYTES / 2, "{}", proxy.bytes());
    }
}
