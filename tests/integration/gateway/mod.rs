//! The gateway of a real daemon, over raw HTTP.

mod archives;
mod cluster;
mod dnslink;
mod files;
mod operation;
mod private;
mod requests;
mod settings;
mod upstreams;

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
};

use crate::common::{Daemon, Start, WAIT_TIMEOUT};

/// A block that no node has.
const MISSING: &str = "bafkreicysg23kiwv34eg2d7qweipxwosdo2py4ldv42nbauguluen5v6am";
/// The files `one` and `two`, inlined in their CIDs.
const ONE: &str = "/ipfs/bafkqaa3pnzsq";
const TWO: &str = "/ipfs/bafkqaa3uo5xq";

struct Gateway {
    daemon: Daemon,
    address: String,
    folder: tempfile::TempDir,
}

struct Answer {
    status: u16,
    head: String,
    body: Vec<u8>,
    /// Whether the body has its declared length or its last chunk.
    is_complete: bool,
}

impl Gateway {
    /// `settings` are those under `gateway`, in YAML's flow style.
    fn start(settings: &str) -> Gateway {
        Gateway::start_with(settings, Start::default())
    }

    fn start_with(settings: &str, start: Start) -> Gateway {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("config.yaml");
        let text = format!(
            "discovery: {{mdns: false}}\ngateway: {{address: '127.0.0.1:0', {settings}}}\n"
        );
        fs::write(&config, text).unwrap();
        Gateway::start_in(folder, start)
    }

    /// Starts the daemon of a folder that has its settings.
    fn start_in(folder: tempfile::TempDir, start: Start) -> Gateway {
        let config = folder.path().join("config.yaml");
        let start = Start {
            extra: vec!["--config", config.to_str().unwrap()],
            ..start
        };
        let daemon = Daemon::start(&folder.path().join("repo"), &start);

        let address = fs::read_to_string(daemon.repo.join("gateway"))
            .unwrap()
            .replace("http://", "");
        Gateway {
            daemon,
            address,
            folder,
        }
    }

    fn with_env(settings: &str, env: &[(&str, &str)]) -> Gateway {
        Gateway::start_with(
            settings,
            Start {
                env: env.to_vec(),
                ..Start::default()
            },
        )
    }

    /// Writes a file beside the repo; returns its path.
    fn file(&self, bytes: impl AsRef<[u8]>) -> String {
        let path = self.folder.path().join("input");
        fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn run(&self, args: &[&str]) -> String {
        self.daemon.text(args).trim().to_owned()
    }

    /// Adds a folder without a pin; returns its CID.
    fn add(&self, files: &[(impl AsRef<str>, impl AsRef<[u8]>)], flags: &[&str]) -> String {
        let root = tempfile::Builder::new()
            .prefix("site")
            .tempdir_in(&self.folder)
            .unwrap();
        for (name, bytes) in files {
            let path = root.path().join(name.as_ref());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }

        self.run(
            &[
                &["add", "-rQ", "--pin=false", root.path().to_str().unwrap()],
                flags,
            ]
            .concat(),
        )
    }

    fn cid_of(&self, root: &str, path: &str) -> String {
        self.run(&["resolve", &format!("/ipfs/{root}/{path}")])
            .replace("/ipfs/", "")
    }

    fn send(&self, line: &str, headers: &[&str]) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

        let host = if headers.iter().any(|header| header.starts_with("Host")) {
            ""
        } else {
            "Host: 127.0.0.1\r\n"
        };
        let headers = [headers, &["Connection: close"]].concat().join("\r\n");
        stream
            .write_all(format!("{line} HTTP/1.1\r\n{host}{headers}\r\n\r\n").as_bytes())
            .unwrap();
        stream
    }

    fn get(&self, path: &str, headers: &[&str]) -> Answer {
        Answer::read(self.send(&format!("GET {path}"), headers))
    }

    /// Gets `/ipfs/ROOT` followed by `rest`.
    fn ipfs(&self, root: &str, rest: &str) -> Answer {
        self.get(&format!("/ipfs/{root}{rest}"), &[])
    }
}

/// The `Host` header of a root's own origin.
fn subdomain(root: &str) -> String {
    format!(
        "Host: {}.ipfs.localhost",
        root.parse::<ipfs_kit_base::Cid>()
            .unwrap()
            .into_v1()
            .unwrap()
    )
}

/// Bytes in which no two chunks are equal.
fn counting(bytes: usize) -> Vec<u8> {
    (0u32..).flat_map(u32::to_le_bytes).take(bytes).collect()
}

impl Answer {
    fn read(mut stream: TcpStream) -> Answer {
        let mut all = Vec::new();
        // The server resets a connection that it ends while a write is blocked.
        if let Err(error) = stream.read_to_end(&mut all) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        }

        let end = all
            .windows(4)
            .position(|four| four == b"\r\n\r\n")
            .expect("a response has a head");
        let head = String::from_utf8(all[..end].to_vec()).unwrap();
        let mut rest = &all[end + 4..];
        let mut answer = Answer {
            status: head[9..12].parse().unwrap(),
            head,
            body: Vec::new(),
            is_complete: false,
        };

        if answer.header("transfer-encoding").is_empty() {
            let is_complete = answer.header("content-length") == rest.len().to_string();
            return Answer {
                body: rest.to_vec(),
                is_complete,
                ..answer
            };
        }

        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let size =
                usize::from_str_radix(str::from_utf8(&rest[..end]).unwrap().trim(), 16).unwrap();
            answer.body.extend(rest[end + 1..].iter().take(size));
            answer.is_complete = size == 0;
            rest = rest.get(end + size + 3..).unwrap_or_default();
        }
        answer
    }

    /// The value of a header; empty if it is missing.
    fn header(&self, name: &str) -> &str {
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            .unwrap_or_default()
    }

    fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    #[track_caller]
    fn expect(&self, status: u16, part: &str) {
        let all = format!(
            "{}\r\n\r\n{}",
            self.head,
            String::from_utf8_lossy(&self.body)
        );
        assert!(
            self.status == status && all.contains(part),
            "expected {status} with {part:?}, got {all:.6000}"
        );
    }
}
