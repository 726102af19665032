//! Which callers on the daemon's machine need no token.

use std::{
    fs::{self, Permissions},
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::{
        fs::{PermissionsExt, chown},
        net::UnixStream,
    },
    path::Path,
    process::{Child, Stdio},
};

use rustix::{
    process::{Uid, geteuid},
    thread::set_thread_res_uid,
};

use crate::common::{Daemon, Start, WAIT_TIMEOUT, binary, host_and_port, loudly, text_at};

/// The account `nobody`, and its group.
const NOBODY: u32 = 65534;
const SESSION: &str = "GET /api/v1/session";
const PROXY_HEADERS: [&str; 4] = [
    "Forwarded: for=192.0.2.1",
    "Via: 1.1 proxy",
    "X-Forwarded-For: 192.0.2.1",
    "X-Real-IP: 192.0.2.1",
];

fn request(line: &str, headers: &[&str]) -> String {
    let has_host = headers.iter().any(|header| header.starts_with("Host"));
    let host = if has_host { "" } else { "Host: 127.0.0.1\r\n" };
    let headers = [headers, &["Connection: close"]].concat().join("\r\n");
    format!("{line} HTTP/1.1\r\n{host}{headers}\r\n\r\n")
}

fn exchange(mut stream: impl Read + Write, line: &str, headers: &[&str]) -> String {
    stream.write_all(request(line, headers).as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn response(address: &str, line: &str, headers: &[&str]) -> String {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    exchange(stream, line, headers)
}

fn status_of(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

fn status(address: &str, line: &str, headers: &[&str]) -> u16 {
    status_of(&response(address, line, headers))
}

/// Runs `act` on a thread whose sockets belong to another account.
fn as_nobody<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let uid = Uid::from_raw(NOBODY);
            set_thread_res_uid(uid, uid, uid).unwrap();
            act()
        });
        thread.join().unwrap()
    })
}

/// A private node with one file.
struct Private {
    daemon: Daemon,
    api: String,
    gateway: String,
    cid: String,
}

impl Private {
    fn start(folder: &Path, more: &[(&str, &str)]) -> Private {
        let env = [
            ("IPFS_KIT_CLUSTER_PRIVATE", "true"),
            ("IPFS_KIT_GATEWAY_ADDRESS", "127.0.0.1:0"),
        ];
        let start = Start {
            env: [&env, more].concat(),
            ..Start::default()
        };
        let daemon = Daemon::start(&folder.join("repo"), &start);

        let file = folder.join("payroll.csv");
        fs::write(&file, "salaries").unwrap();
        let add = ["add", "-q", "--cid-version", "1", file.to_str().unwrap()];
        let url = fs::read_to_string(daemon.repo.join("gateway")).unwrap();
        Private {
            api: host_and_port(&daemon.api),
            gateway: url.replace("http://", ""),
            cid: crate::common::ok_on(&daemon.repo, &add).trim().to_owned(),
            daemon,
        }
    }

    fn get(&self, headers: &[&str]) -> String {
        response(&self.gateway, &format!("GET /ipfs/{}", self.cid), headers)
    }

    fn bearer(&self) -> String {
        let created = self.daemon.json_line("auth create reader --scope read");
        format!("Authorization: Bearer {}", text_at(&created, "token"))
    }
}

/// `mcp --port` for a daemon; killed when dropped.
struct Mcp {
    child: Child,
    address: String,
}

impl Mcp {
    fn start(daemon: &Daemon) -> Mcp {
        let mut command = binary();
        command.args(["--api-url", &daemon.api, "--repo"]);
        command.arg(&daemon.repo).args(["mcp", "--port", "0"]);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();

        let address = BufReader::new(child.stderr.as_mut().unwrap())
            .lines()
            .map_while(Result::ok)
            .find_map(|line| {
                let url = line.strip_prefix("MCP is served at http://")?;
                Some(url.trim_end_matches("/mcp").to_owned())
            })
            .unwrap();
        Mcp { child, address }
    }

    /// Whether a request gets as far as the protocol, which has no GET.
    fn admits(&self, headers: &[&str]) -> bool {
        let status = status(&self.address, "GET /mcp", headers);
        assert!([401, 405].contains(&status), "{status}");
        status == 405
    }
}

impl Drop for Mcp {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_request_through_a_proxy_of_the_daemons_user_needs_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let node = Private::start(folder.path(), &[]);
    let mcp = Mcp::start(&node.daemon);
    let bearer = node.bearer();

    for header in PROXY_HEADERS {
        assert_eq!(status(&node.api, SESSION, &[header]), 401, "{header}");
        assert_eq!(status_of(&node.get(&[header])), 401, "{header}");
        assert!(!mcp.admits(&[header]), "{header}");

        assert_eq!(status(&node.api, SESSION, &[header, &bearer]), 200);
        assert_eq!(status_of(&node.get(&[header, &bearer])), 200);
        assert!(mcp.admits(&[header, &bearer]));
    }
    assert_eq!(status(&node.api, SESSION, &[]), 200);
    assert!(mcp.admits(&[]));
}

#[test]
fn a_private_gateway_serves_its_owner_but_no_foreign_page() {
    let folder = tempfile::tempdir().unwrap();
    let node = Private::start(folder.path(), &[]);
    assert!(node.get(&[]).ends_with("salaries"));

    for headers in [
        &["Host: rebound.example"][..],
        &["Origin: https://foreign.example"],
        &["Referer: https://foreign.example/"],
        &["Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: script"],
        // Every page that is served by its path has this origin.
        &["Sec-Fetch-Site: same-origin", "Sec-Fetch-Dest: empty"],
    ] {
        let refusal = node.get(headers);
        assert!(status_of(&refusal) >= 400, "{headers:?}: {refusal}");
    }

    let origin = format!("{}.ipfs.localhost", node.cid);
    let opened = node.get(&["Sec-Fetch-Site: none", "Sec-Fetch-Dest: document"]);
    assert!(
        opened.contains(&format!("location: http://{origin}/\r\n")),
        "{opened}"
    );

    for (site, destination, expected) in [
        ("none", "document", 200),
        ("cross-site", "document", 200),
        ("same-origin", "image", 200),
        ("same-site", "empty", 401),
        ("cross-site", "script", 401),
        ("cross-site", "iframe", 401),
    ] {
        let host = format!("Host: {origin}");
        let site = format!("Sec-Fetch-Site: {site}");
        let destination = format!("Sec-Fetch-Dest: {destination}");
        let found = status(&node.gateway, "GET /", &[&host, &site, &destination]);
        assert_eq!(found, expected, "{site}, {destination}");
    }

    drop(node);
    let node = Private::start(folder.path(), &[("IPFS_KIT_API_AUTH", "required")]);
    assert_eq!(status_of(&node.get(&[])), 401);
}

#[test]
fn a_caller_that_has_closed_its_socket_is_not_trusted() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
    let api = host_and_port(&daemon.api);

    // The kernel reports root as the owner of what remains of a closed socket.
    daemon.signal(rustix::process::Signal::STOP);
    let mut closed = TcpStream::connect(&api).unwrap();
    let line = "POST /api/v0/files/mkdir?arg=/unknown";
    closed.write_all(request(line, &[]).as_bytes()).unwrap();
    drop(closed);
    daemon.signal(rustix::process::Signal::CONT);

    assert_eq!(
        status(&api, "POST /api/v0/files/mkdir?arg=/known", &[]),
        200
    );
    daemon.stop();
    let audit = fs::read_to_string(folder.path().join("repo/audit.log")).unwrap();
    assert!(
        audit.contains("/known") && !audit.contains("/unknown"),
        "{audit}"
    );
}

#[test]
#[ignore = "needs root; .ci/run long runs it"]
fn another_account_needs_a_token_unless_its_group_may_write_to_the_repo() {
    if !geteuid().is_root() {
        return loudly("SKIPPED: only root can connect as another account");
    }
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("api.sock");
    let by_socket = [("IPFS_KIT_API_SOCKET", socket.to_str().unwrap())];
    let node = Private::start(folder.path(), &by_socket);
    let mcp = Mcp::start(&node.daemon);
    let set_mode = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
    set_mode(folder.path(), 0o755).unwrap();
    set_mode(&socket, 0o666).unwrap();

    let mut addresses = vec![node.api.clone()];
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    if has_ipv6 {
        addresses.push(format!("[::ffff:127.0.0.1]:{}", node.daemon.api_port()));
    }
    let expect = |headers: &[&str], expected: u16| {
        for address in &addresses {
            assert_eq!(status(address, SESSION, headers), expected, "{address}");
        }
        let stream = UnixStream::connect(&socket).unwrap();
        assert_eq!(status_of(&exchange(stream, SESSION, headers)), expected);
        assert_eq!(status_of(&node.get(headers)), expected);
        assert_eq!(mcp.admits(headers), expected == 200);
    };

    as_nobody(|| expect(&[], 401));
    expect(&[], 200);
    let bearer = node.bearer();
    as_nobody(|| expect(&[&bearer], 200));

    chown(&node.daemon.repo, None, Some(NOBODY)).unwrap();
    set_mode(&node.daemon.repo, 0o750).unwrap();
    as_nobody(|| expect(&[], 401));
    set_mode(&node.daemon.repo, 0o770).unwrap();
    as_nobody(|| expect(&[], 200));
    chown(&node.daemon.repo, None, Some(0)).unwrap();
    as_nobody(|| expect(&[], 401));

    if !has_ipv6 {
        return loudly("SKIPPED: this machine has no IPv6");
    }
    let repo = folder.path().join("six");
    let mut command = binary();
    command.arg("--repo").arg(&repo);
    command.args("daemon --api [::1]:0 --gateway off --swarm /ip6/::1/tcp/0".split(' '));
    let daemon = Daemon::spawn(&repo, &mut command).unwrap();
    let address = format!("[::1]:{}", daemon.api_port());
    assert_eq!(status(&address, SESSION, &[]), 200);
    assert_eq!(as_nobody(|| status(&address, SESSION, &[])), 401);
}

#[test]
fn the_list_of_processes_shows_no_join_token() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("master"), &Start::default());
    let worker = master.admit(&folder.path().join("worker"), "worker", Start::default());

    let listed = fs::read_to_string(format!("/proc/{}/cmdline", worker.child.id())).unwrap();
    assert!(
        listed.contains("--token\0***") && !listed.contains("ipk1_"),
        "{listed}"
    );
    assert!(listed.contains("***\0--role\0worker"), "{listed}");
}
