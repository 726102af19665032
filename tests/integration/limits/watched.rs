//! A daemon whose processor time, memory and `/health` are watched during each request.
//!
//! All seconds are processor time, scaled to a machine of a fixed speed by [`SPEED`].
// Another process sends no event when it becomes idle, so this file polls.
#![allow(clippy::disallowed_methods)]

use std::{
    cell::RefCell,
    ffi::OsString,
    fs,
    hint::black_box,
    io::{self, Read, Write},
    net::{Shutdown, TcpStream, UdpSocket},
    sync::{LazyLock, mpsc},
    thread,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

use crate::common::{Daemon, FORM, Start, eventually, form, host_and_port};

/// The cap on the processor time of a whole request, in a development build.
const MAX_REQUEST_SECONDS: f64 = 60.0;
/// The cap on the work of the runtime's thread while `/health` waits for its answer.
const MAX_BLOCKED_SECONDS: f64 = 0.4;
/// The same for all threads together, because the runtime's thread may wait for another's lock.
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

/// The speed of this machine, relative to the one for which the caps are stated. The work is
/// precompiled code of the standard library, so it is the same in every build profile.
static SPEED: LazyLock<f64> = LazyLock::new(|| {
    const REFERENCE: Duration = Duration::from_millis(100);

    let thread_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let text = "äφя".repeat(1000);
    let began = thread_time();
    for _ in 0..2000 {
        black_box(black_box(&text).to_uppercase());
    }

    let speed = REFERENCE.div_duration_f64(thread_time() - began);
    println!("this machine's speed is {speed:.2}");
    speed
});

/// The daemon's work while `/health` waited for its answer, in seconds.
#[derive(Clone, Copy, Default)]
struct Silence {
    runtime_thread: f64,
    all_threads: f64,
}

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
    /// The `stat` file of the runtime's only worker.
    runtime_stat: String,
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
            runtime_stat: runtime_thread_stat(&daemon),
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
        let (reply, blocked) = self.measure(request, leave);

        // On a busy machine, the short turns of a stream sometimes add up before the runtime polls
        // its sockets. Work that blocks does so every time.
        let blocks_again = |_| self.measure(request, leave).1 > MAX_BLOCKED_SECONDS;
        if blocked > MAX_BLOCKED_SECONDS && (0..3).all(blocks_again) {
            let fault = format!("{blocked:.2} s blocked: {}", request.summary());
            self.faults.borrow_mut().push(fault);
        }
        reply
    }

    /// Sends the request once. Returns the reply and the longest time that the runtime's thread was
    /// blocked, and checks the other caps.
    fn measure(&self, request: &Request, leave: Leave) -> (Option<Reply>, f64) {
        let what = request.summary();
        let address = if request.is_for_gateway {
            &self.gateway
        } else {
            &self.api
        };
        let stream = &TcpStream::connect(address).unwrap();
        let began = self.cpu_seconds();

        let (sender, replies) = mpsc::channel();
        let (reply, silence) = thread::scope(|scope| {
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
        let blocked = silence.runtime_thread;
        let silent = silence.all_threads;
        let report = format!(
            "{seconds:.2} s, {blocked:.2} s blocked, {silent:.2} s silent, {abandoned:.2} s \
             abandoned, {memory} MiB: {what}"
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
        (reply, blocked)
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
    ) -> (Option<Reply>, Silence) {
        let deadline = Instant::now() + HANG_TIMEOUT;
        let began = self.cpu_seconds();
        let mut probed = 0.0;
        let mut silent = Silence::default();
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
                let probe = self.probe_health(what);
                silent.runtime_thread = silent.runtime_thread.max(probe.runtime_thread);
                silent.all_threads = silent.all_threads.max(probe.all_threads);
            }
        }
    }

    /// Waits for `/health`. Only work between the request and a read that finds no answer counts, so
    /// a busy machine that delays this thread adds nothing.
    fn probe_health(&self, what: &str) -> Silence {
        let deadline = Instant::now() + HANG_TIMEOUT;
        let mut stream = TcpStream::connect(&self.api).unwrap();
        stream.set_read_timeout(Some(SAMPLE_INTERVAL)).unwrap();
        stream
            .write_all(b"GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
            .unwrap();

        let began = self.cpu_seconds();
        let runtime_began = self.seconds_in(&self.runtime_stat);
        let mut silence = Silence::default();
        let mut reply = Vec::new();
        loop {
            let so_far = Silence {
                runtime_thread: self.seconds_in(&self.runtime_stat) - runtime_began,
                all_threads: self.cpu_seconds() - began,
            };
            if stream.read_to_end(&mut reply).is_ok() {
                break;
            }

            silence = so_far;
            let is_frozen = silence.all_threads > MAX_REQUEST_SECONDS || Instant::now() > deadline;
            assert!(!is_frozen, "/health is silent during {what}");
        }
        assert!(
            reply.starts_with(b"HTTP/1.1 200"),
            "/health fails during {what}"
        );
        silence
    }

    fn proc_path(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.daemon.child.id())
    }

    fn cpu_seconds(&self) -> f64 {
        self.seconds_in("stat")
    }

    fn seconds_in(&self, stat_file: &str) -> f64 {
        let stat = fs::read_to_string(self.proc_path(stat_file)).unwrap();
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
        *SPEED * ticks / rustix::param::clock_ticks_per_second() as f64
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

/// The `stat` file of the runtime's only worker. Blocking threads have the same name, and one may be
/// older than the worker, so this waits until they have ended.
fn runtime_thread_stat(daemon: &Daemon) -> String {
    let is_of_tokio = |thread: &fs::DirEntry| {
        fs::read(thread.path().join("comm")).is_ok_and(|name| name.starts_with(b"tokio"))
    };

    let mut lasting: Option<Vec<OsString>> = None;
    eventually("only the runtime's worker has lasted", || {
        let threads = fs::read_dir(format!("/proc/{}/task", daemon.child.id())).unwrap();
        let threads = threads.flatten().filter(is_of_tokio);
        let running: Vec<_> = threads.map(|thread| thread.file_name()).collect();

        let lasting = lasting.get_or_insert_with(|| running.clone());
        lasting.retain(|thread| running.contains(thread));
        (lasting.len() == 1).then(|| format!("task/{}/stat", lasting[0].display()))
    })
}

/// Closes the connection, which ends the client's thread, also when the test fails.
struct Leaving<'a>(&'a TcpStream);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}
