//! Tests of access to the API: tokens and their scopes, listeners, limits, and `/api/v2`.

mod audit;
mod cluster;
mod listeners;
mod monitor;
mod probes;
mod routes;
mod tokens;
mod upload_checks;
mod work;

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Output},
};

use crate::common::{Daemon, JSON, Start, binary, http};

const REQUIRED: (&str, &str) = ("IPFS_KIT_API_AUTH", "required");

fn try_start(folder: &Path, env: &[(&str, &str)]) -> Result<Daemon, String> {
    Daemon::try_start(
        &folder.join("repo"),
        &Start {
            namespace: "access",
            env: env.to_vec(),
            ..Start::default()
        },
    )
}

fn start(folder: &Path, env: &[(&str, &str)]) -> Daemon {
    try_start(folder, env).unwrap()
}

/// The standard output of a command that succeeds, else its standard error.
fn outcome(command: &mut Command) -> Result<String, String> {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();

    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_owned();
    if status.success() {
        Ok(text(stdout))
    } else {
        Err(text(stderr))
    }
}

/// Runs a command as the owner of the repo.
fn local(repo: &Path, line: &str) -> Result<String, String> {
    outcome(binary().arg("--repo").arg(repo).args(line.split(' ')))
}

/// Runs a command as another machine would.
fn remote(url: &str, token: &str, line: &str) -> Result<String, String> {
    outcome(
        binary()
            .env("IPFS_KIT_API_TOKEN", token)
            .args(["--api-url", url])
            .args(line.split(' ')),
    )
}

/// Creates a token that is named after its scope.
fn token(daemon: &Daemon, scope: &str) -> String {
    local(
        &daemon.repo,
        &format!("auth create {scope} --scope {scope}"),
    )
    .unwrap()
}

/// Sends a request with a token, unless that is empty; returns status, headers and body.
fn call(daemon: &Daemon, token: &str, request: &str, body: &str) -> (u16, String, String) {
    let bearer = format!("Bearer {token}");
    let headers = [
        (!token.is_empty()).then_some(("Authorization", &*bearer)),
        (!body.is_empty()).then_some(JSON),
    ];

    http(
        daemon,
        request,
        &headers.into_iter().flatten().collect::<Vec<_>>(),
        body,
    )
}

/// Sends the head of a request and leaves its connection open.
fn begin(daemon: &Daemon, request: &str, headers: &str) -> TcpStream {
    let mut stream = daemon.connect();
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: localhost\r\nTE: trailers\r\n{headers}\r\n\r\n"
    )
    .unwrap();
    stream
}

/// Reads until `wanted` has arrived, within the next 4 KiB.
fn expect(stream: &mut TcpStream, wanted: &str) {
    let mut seen = String::new();
    let mut byte = [0];
    while !seen.ends_with(wanted) {
        assert!(
            seen.len() < 4096 && stream.read_exact(&mut byte).is_ok(),
            "no '{wanted}' in: {seen}"
        );
        seen.push(byte[0].into());
    }
}
