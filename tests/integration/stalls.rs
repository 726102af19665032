//! Requests that must not wait: for another one's blocks, or for a client that reads late.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
};

use crate::common::{Daemon, FORM, Start, WAIT_TIMEOUT, binary, host_and_port, http, until};

#[test]
fn a_files_command_that_waits_for_a_block_stalls_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let [source, daemon] = ["source", "daemon"]
        .map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    let changes: [&[&str]; 6] = [
        &["mkdir", "/far/0/new"],
        &["rm", "-r", "/far/1/1"],
        &["mv", "/far/2/2", "/moved"],
        &["cp", "/far/3/3", "/copied"],
        &["touch", "/far/4"],
        &["flush", "/far/5/5"],
    ];

    for n in 0..changes.len() {
        source.ok(&["files", "mkdir", "-p", &format!("/{n}/{n}")]);
    }
    let root = source.text(&["files", "stat", "--hash", "/"]);
    let block = folder.path().join("block");
    fs::write(&block, source.ok(&["block", "get", root.trim()])).unwrap();
    daemon.ok(&[
        "block",
        "put",
        "--cid-codec",
        "dag-pb",
        block.to_str().unwrap(),
    ]);
    daemon.ok(&[
        "files",
        "cp",
        "--lazy",
        &format!("/ipfs/{}", root.trim()),
        "/far",
    ]);

    let waiting = changes.map(|change| {
        let mut command = binary();
        command
            .args(["--api-url", &daemon.api, "--timeout", "0", "files"])
            .args(change);
        std::thread::spawn(move || command.output().unwrap())
    });
    let wanted = || daemon.text(&["bitswap", "wantlist"]).lines().count();
    until("all wait side by side", || wanted() == changes.len());

    daemon.ok(&["files", "mkdir", "/unrelated"]);
    daemon.ok(&["files", "mkdir", "/gone"]);
    let failed = http(
        &daemon,
        "POST /api/v0/files/rm?arg=/far/0/0&arg=/gone&r=1&block-timeout=100ms",
        &[],
        "",
    )
    .2;
    assert!(failed.contains("/far/0/0: "), "{failed}");

    daemon.ok(&["connect", &source.address()]);
    for output in waiting.map(|thread| thread.join().unwrap()) {
        assert!(output.status.success(), "{output:?}");
    }
    let list = |path| daemon.text(&["files", "ls", path]);
    assert_eq!(
        ["/", "/far/0", "/far/1"].map(list),
        ["copied\nfar\nmoved\nunrelated\n", "0\nnew\n", ""]
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_add_ends_although_its_client_sends_everything_before_it_reads() {
    const FILES: usize = 8_000;
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(folder.path(), &Start::default());
    // Long paths, and a large last file, make both directions larger than the sockets' buffers.
    let path = vec!["d".repeat(250); 4].join("%2F");
    let part = |n, text: &str| {
        format!(
            "--xyz\r\nContent-Disposition: form-data; name=\"file\"; \
             filename=\"{path}%2F{n:05}\"\r\n\r\n{text}\r\n"
        )
    };
    let body = (1..FILES).map(|n| part(n, "x")).collect::<String>()
        + &part(FILES, &"x".repeat(40 << 20))
        + "--xyz--\r\n";

    let mut stream = TcpStream::connect(host_and_port(&daemon.api)).unwrap();
    stream.set_write_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let head =
        "POST /api/v0/add HTTP/1.1\r\nHost: localhost\r\nUser-Agent: test\r\nConnection: close";
    write!(
        stream,
        "{head}\r\nContent-Type: {}\r\nContent-Length: {}\r\n\r\n{body}",
        FORM.1,
        body.len()
    )
    .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let chunks = response.split_once("\r\n\r\n").unwrap().1;
    let lines: String = chunks.split("\r\n").skip(1).step_by(2).collect();
    assert_eq!(lines.lines().count(), FILES + 4, "{response:.500}");
    for (n, line) in (1..=FILES).zip(lines.lines()) {
        assert!(line.contains(&format!("/{n:05}\"")), "{n}: {line}");
    }
}
