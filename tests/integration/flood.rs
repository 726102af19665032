//! A peer that opens thousands of connections, and stalls or talks nonsense on them, costs others little.

use std::{
    fs,
    io::Write,
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use crate::common::{Daemon, Start, timed};

/// Connection attempts, and how many of them stay open at a time.
const ATTEMPTS: usize = 10_000;
const OPEN: usize = 400;
/// Bytes that an honest peer fetches meanwhile.
const BYTES: usize = 64 << 20;

/// Most memory that a process had, in MiB.
fn peak(daemon: &Daemon) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", daemon.child.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().split(' ').next().unwrap().parse::<u64>().unwrap() / 1024
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn ten_thousand_connections_neither_fill_the_memory_nor_stop_a_fetch() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start { namespace: "flood", ..Start::default() };
    let [server, client] = ["server", "client"].map(|name| Daemon::start(&folder.path().join(name), &start));
    client.json(&["connect", &server.address()]);
    let add = |name: &str| {
        let file = folder.path().join(name);
        let seed = name.len() as u64;
        let bytes: Vec<u8> =
            (0..BYTES as u64 / 8).flat_map(|n| (n ^ seed).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes()).collect();
        fs::write(&file, bytes).unwrap();
        server.json(&["add", file.to_str().unwrap()])["cid"].as_str().unwrap().to_owned()
    };
    let (quiet, loud) = (add("quiet"), add("in a flood"));
    let fetch = |cid: &str| timed(|| client.json(&["pin", "add", cid])).1;
    let alone = fetch(&quiet);
    let before = peak(&server);

    let parts: Vec<&str> = server.swarm[0].split('/').collect();
    let target: SocketAddr = format!("{}:{}", parts[2], parts[4]).parse().unwrap();
    let (attempts, done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let flooded = std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut open = std::collections::VecDeque::new();
                loop {
                    let number = attempts.fetch_add(1, Ordering::Relaxed);
                    if number >= ATTEMPTS && done.load(Ordering::Relaxed) {
                        return;
                    }
                    if let Ok(mut stream) = TcpStream::connect_timeout(&target, Duration::from_secs(1)) {
                        // Every third says nothing at all.
                        if number % 3 > 0 {
                            let _ = stream.write_all(&[number as u8; 4096]);
                        }
                        open.push_back(stream);
                    }
                    if open.len() > OPEN / 4 {
                        open.pop_front();
                    }
                }
            });
        }
        let flooded = fetch(&loud);
        done.store(true, Ordering::Relaxed);
        flooded
    });
    let grown = peak(&server) - before;
    let tried = attempts.load(Ordering::Relaxed);
    println!(
        "{BYTES} bytes took {alone:?}, and {flooded:?} during {tried} connections; the server's memory grew by {grown} MiB"
    );
    assert!(grown < 64, "the server's memory grew by {grown} MiB");
    // Four threads that do nothing but connect leave an honest peer less of two cores; the guard is generous.
    assert!(flooded < alone * 8 + Duration::from_secs(5), "{alone:?} alone, {flooded:?} in the flood");
    assert!(client.json(&["ping", &server.peer, "-n", "1"]).is_object());
}
