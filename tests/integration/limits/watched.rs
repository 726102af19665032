//! A daemon whose processor time, memory and `/health` are watched during each request.
// Another process sends no event when it becomes idle, so this file polls.
#![allow(clippy::disallowed_methods)]

use std::{
    cell::RefCell,
    fs,
    io::{self, Read, Write},
    net::{Shutdown, TcpStream, UdpSocket},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::common::{Daemon, FORM, Start, form, host_and_port};

/// The cap on the processor time of a whole request, in a development build.
const MAX_REQUEST_SECONDS: f64 = 60.0;
/// The cap on the processor time that passes while `/health` waits for its answer.
const MAX_SILENT_SECONDS: f64 = 2.0;
/// The cap on the processor time that a request uses after its client has left.
const MAX_ABANDONED_SECONDS: f64 = 5.0;
/// The cap on the daemon's resident memory.
const MAX_MEMORY_MIB: u64 = 1536;

/// A wall-clock limit that only a hung daemon reaches.
const HANG_TIMEOUT: Duration = Duration::from_secs(300);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// The daemon is idle when none of its threads was runnable in so many samples in a row.
const IDLE_SAMPLES: usize = 4;
/// How much of a reply is kept.
const KEPT_BYTES: u64 = 4 << 20;

pub struct Request {
    is_for_gateway: bool,
    line: String,
    headers: String,
    body: Vec<u8>,
}

impl Request {
    pub fn api(method: &str, target: &str) -> Request {
        Request {
            is_for_gateway: false,
            line: format!("{method} {target}"),
            headers: String::new(),
            body: Vec::new(),
        }
    }

    pub fn gateway(method: &str, target: &str) -> Request {
        Request {
            is_for_gateway: true,
            ..Request::api(method, target)
        }
    }

    pub fn header(self, name: &str, value: &str) -> Request {
        Request {
            headers: format!("{}{name}: {value}\r\n", self.headers),
            ..self
        }
    }

    pub fn body(self, media_type: &str, body: impl Into<Vec<u8>>) -> Request {
        Request {
            body: body.into(),
            ..self.header("Content-Type", media_type)
        }
    }

    pub fn file(self, bytes: impl AsRef<[u8]>) -> Request {
        self.body(FORM.1, form("file", bytes.as_ref()))
    }

    pub fn summary(&self) -> String {
        let body = String::from_utf8_lossy(&self.body[..self.body.len().min(60)]);
        format!("{:.140} with {} bytes {body:?}", self.line, self.body.len())
    }

    fn exchange(&self, mut stream: &TcpStream) -> Option<Reply> {
        let Request {
            line,
            headers,
            body,
            ..
        } = self;
        let length = body.len();
        let head = format!(
            "{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: \
             {length}\r\n{headers}\r\n"
        );

        // Either side may close the connection early.
        let _ = stream
            .write_all(head.as_bytes())
            .and_then(|()| stream.write_all(body));
        let mut kept = Vec::new();
        let _ = stream.take(KEPT_BYTES).read_to_end(&mut kept);
        let _ = io::copy(&mut stream, &mut io::sink());

        let text = String::from_utf8_lossy(&kept);
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some(Reply {
            status: head.split(' ').nth(1)?.parse().ok()?,
            text: body.to_owned(),
        })
    }
}

pub struct Reply {
    pub status: u16,
    /// The body, with the sizes of its chunks if it has any.
    pub text: String,
}

/// When the client stops waiting for the end of its reply.
#[derive(Clone, Copy)]
pub enum Leave {
    Never,
    /// When the daemon only waits, as for a peer or for events.
    WhenIdle,
    /// When the daemon has worked for so many seconds.
    After(f64),
}

pub struct Watched {
    pub daemon: Daemon,
    api: String,
    gateway: String,
    /// Exceeded caps, which are reported together.
    faults: RefCell<Vec<String>>,
    _silent_dns: UdpSocket,
    _folder: tempfile::TempDir,
}

impl Watched {
    pub fn start() -> Watched {
        let folder = tempfile::tempdir().unwrap();
        let silent_dns = UdpSocket::bind("127.0.0.1:0").unwrap();
        let dns_address = silent_dns.local_addr().unwrap().to_string();
        let env = vec![
            // A single request that keeps its thread then silences `/health`, on any number of
            // cores.
            ("TOKIO_WORKER_THREADS", "1"),
            ("IPFS_KIT_GATEWAY_ADDRESS", "127.0.0.1:0"),
            ("IPFS_KIT_NAMES_DNS_SERVERS", &dns_address),
            ("IPFS_KIT_RETRIEVAL_ROUTERS", "none"),
        ];
        let daemon = Daemon::start(
            &folder.path().join("repo"),
            &Start {
                env,
                ..Start::default()
            },
        );

        let api = host_and_port(&daemon.api);
        let gateway = fs::read_to_string(daemon.repo.join("gateway"))
            .unwrap()
            .replace("http://", "");
        Watched {
            daemon,
            api,
            gateway,
            faults: RefCell::default(),
            _silent_dns: silent_dns,
            _folder: folder,
        }
    }

    pub fn call(&self, request: &Request) -> Reply {
        self.send(request, Leave::Never).unwrap()
    }

    /// Returns the reply, or `None` if the client has left before its end.
    pub fn send(&self, request: &Request, leave: Leave) -> Option<Reply> {
        let what = request.summary();
        let address = if request.is_for_gateway {
            &self.gateway
        } else {
            &self.api
        };
        let stream = &TcpStream::connect(address).unwrap();
        let began = self.cpu_seconds();

        let (sender, replies) = mpsc::channel();
        let (reply, silent) = thread::scope(|scope| {
            scope.spawn(move || sender.send(request.exchange(stream)));
            let _leaving = Leaving(stream);
            self.watch(&what, &replies, leave)
        });

        let left = self.cpu_seconds();
        if reply.is_none() {
            let (_sender, nothing) = mpsc::channel();
            self.watch(&what, &nothing, Leave::WhenIdle);
        }
        let abandoned = self.cpu_seconds() - left;

        let seconds = left - began;
        let memory = self.take_peak_memory_mib();
        let report = format!(
            "{seconds:.2} s, {silent:.2} s silent, {abandoned:.2} s abandoned, {memory} MiB: {what}"
        );
        if seconds + abandoned > 0.1 {
            println!("{report}");
        }
        if silent > MAX_SILENT_SECONDS
            || abandoned > MAX_ABANDONED_SECONDS
            || memory > MAX_MEMORY_MIB
        {
            self.faults.borrow_mut().push(report);
        }
        reply
    }

    /// Fails if a request has exceeded a cap.
    pub fn finish(self) {
        self.probe_health("the end of the test");
        let faults = self.faults.take();
        assert!(
            faults.is_empty(),
            "requests exceeded their caps:\n{}",
            faults.join("\n")
        );
    }

    /// Waits for the reply or the time to leave. Also returns the longest silence of `/health`.
    fn watch(
        &self,
        what: &str,
        replies: &mpsc::Receiver<Option<Reply>>,
        leave: Leave,
    ) -> (Option<Reply>, f64) {
        let deadline = Instant::now() + HANG_TIMEOUT;
        let began = self.cpu_seconds();
        let mut probed = 0.0;
        let mut silent = 0.0;
        let mut idle_samples = 0;

        loop {
            if let Ok(reply) = replies.recv_timeout(SAMPLE_INTERVAL) {
                return (
                    Some(reply.unwrap_or_else(|| panic!("no reply to {what}"))),
                    silent,
                );
            }

            let seconds = self.cpu_seconds() - began;
            assert!(
                seconds < MAX_REQUEST_SECONDS,
                "{seconds:.1} s of work for {what}"
            );
            assert!(Instant::now() < deadline, "the daemon hangs in {what}");

            idle_samples = if self.is_running() {
                0
            } else {
                idle_samples + 1
            };
            match leave {
                Leave::WhenIdle if idle_samples >= IDLE_SAMPLES => return (None, silent),
                Leave::After(patience) if seconds > patience => return (None, silent),
                _ => {}
            }

            if seconds > probed + 0.05 {
                probed = seconds;
                silent = self.probe_health(what).max(silent);
            }
        }
    }

    /// The processor time that passes until `/health` answers.
    fn probe_health(&self, what: &str) -> f64 {
        let began = self.cpu_seconds();
        let deadline = Instant::now() + HANG_TIMEOUT;
        let mut stream = TcpStream::connect(&self.api).unwrap();
        stream.set_read_timeout(Some(SAMPLE_INTERVAL)).unwrap();
        stream
            .write_all(b"GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
            .unwrap();

        let mut reply = Vec::new();
        while stream.read_to_end(&mut reply).is_err() {
            let is_frozen =
                self.cpu_seconds() - began > 3.0 * MAX_SILENT_SECONDS || Instant::now() > deadline;
            assert!(!is_frozen, "/health is silent during {what}");
        }
        assert!(
            reply.starts_with(b"HTTP/1.1 200"),
            "/health fails during {what}"
        );
        self.cpu_seconds() - began
    }

    fn proc_path(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.daemon.child.id())
    }

    fn cpu_seconds(&self) -> f64 {
        let stat = fs::read_to_string(self.proc_path("stat")).unwrap();
        let user_and_system = stat
            .rsplit_once(") ")
            .unwrap()
            .1
            .split(' ')
            .skip(11)
            .take(2);
        let ticks: f64 = user_and_system
            .map(|ticks| ticks.parse::<f64>().unwrap())
            .sum();
        ticks / rustix::param::clock_ticks_per_second() as f64
    }

    /// Whether a thread runs, or waits for a core or the disk.
    fn is_running(&self) -> bool {
        let threads = fs::read_dir(self.proc_path("task")).unwrap().flatten();
        let mut stats = threads.flat_map(|thread| fs::read_to_string(thread.path().join("stat")));
        stats.any(|stat| stat.contains(") R ") || stat.contains(") D "))
    }

    /// The peak since the last call, or since the start where the kernel cannot reset it.
    fn take_peak_memory_mib(&self) -> u64 {
        let status = fs::read_to_string(self.proc_path("status")).unwrap();
        let _ = fs::write(self.proc_path("clear_refs"), "5");

        let kib = status
            .split_once("VmHWM:")
            .unwrap()
            .1
            .split_whitespace()
            .next()
            .unwrap();
        kib.parse::<u64>().unwrap() / 1024
    }
}

/// Closes the connection, which ends the client's thread, also when the test fails.
struct Leaving<'a>(&'a TcpStream);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}
