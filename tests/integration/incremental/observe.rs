//! Observes a command from outside: the files that it opens, and the bytes that it sends.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    mem::MaybeUninit,
    net::{Shutdown, TcpListener, TcpStream},
    os::fd::OwnedFd,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Condvar, Mutex},
    thread,
    time::{Duration, UNIX_EPOCH},
};

use rustix::fs::inotify;

use crate::common::{Daemon, eventually, host_and_port, until};

/// Waits until everything that was written so far beside `folder` is old enough for the cache.
pub fn settle(folder: &Path) {
    let marker = tempfile::tempfile_in(folder.parent().unwrap()).unwrap();
    let written = marker.metadata().unwrap().modified().unwrap();

    let is_coarse = written.duration_since(UNIX_EPOCH).unwrap().subsec_nanos() == 0;
    let tick = Duration::from_millis(if is_coarse { 3_020 } else { 120 });
    eventually("the files are not recent", || {
        written.elapsed().ok().filter(|age| *age > tick)
    });
}

/// Watches which files of a folder are opened.
pub struct Reads(OwnedFd);

impl Reads {
    pub fn watch(folder: &Path) -> Reads {
        let watcher =
            inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC).unwrap();
        inotify::add_watch(&watcher, folder, inotify::WatchFlags::OPEN).unwrap();
        Reads(watcher)
    }

    /// The files that were opened, separated by spaces.
    pub fn names(self) -> String {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.0, &mut buffer);

        let mut names = BTreeSet::new();
        while let Ok(event) = events.next() {
            if !event.events().contains(inotify::ReadFlags::ISDIR) {
                names.extend(
                    event
                        .file_name()
                        .map(|name| name.to_string_lossy().into_owned()),
                );
            }
        }
        Vec::from_iter(names).join(" ")
    }
}

/// The bytes that have passed a proxy in one direction, and the count at which it pauses.
#[derive(Default)]
struct Flow {
    sent: u64,
    limit: Option<u64>,
}

impl Flow {
    fn is_paused(&self) -> bool {
        self.limit.is_some_and(|limit| self.sent >= limit)
    }
}

/// Forwards connections to a daemon's API.
pub struct Proxy {
    pub api: String,
    flow: Arc<(Mutex<Flow>, Condvar)>,
}

impl Proxy {
    pub fn start(daemon: &Daemon) -> Proxy {
        let target = host_and_port(&daemon.api);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy {
            api: listener.local_addr().unwrap().to_string(),
            flow: Arc::default(),
        };

        let flow = proxy.flow.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(&target) else {
                    continue;
                };
                forward(&server, &client, Arc::default());
                forward(&client, &server, flow.clone());
            }
        });
        proxy
    }

    /// The bytes that clients have sent since the last call.
    pub fn take_sent(&self) -> u64 {
        std::mem::take(&mut self.flow.0.lock().unwrap().sent)
    }

    /// Starts a command, and returns when it has sent so many bytes. Further ones wait for
    /// [`Proxy::resume`].
    pub fn pause_after(&self, bytes: u64, mut command: Command) -> Child {
        *self.flow.0.lock().unwrap() = Flow {
            sent: 0,
            limit: Some(bytes),
        };
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let is_paused = || self.flow.0.lock().unwrap().is_paused();
        until("the upload is under way", || {
            is_paused() || child.try_wait().unwrap().is_some()
        });
        assert!(is_paused(), "{:?}", child.wait_with_output());
        child
    }

    pub fn resume(&self) {
        self.flow.0.lock().unwrap().limit = None;
        self.flow.1.notify_all();
    }
}

fn forward(from: &TcpStream, to: &TcpStream, flow: Arc<(Mutex<Flow>, Condvar)>) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    to.set_nodelay(true).unwrap();

    thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let (state, resumed) = &*flow;
            resumed
                .wait_while(state.lock().unwrap(), |flow| flow.is_paused())
                .unwrap()
                .sent += count as u64;
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
