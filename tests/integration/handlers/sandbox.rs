//! What the sandbox denies, and programs that are sent with their tasks.

use std::{
    net::UdpSocket,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
};

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use super::*;

#[test]
fn the_sandbox_denies_what_works_without_it() {
    if !has_sandbox() {
        return;
    }
    let site = Site::alone(&plain(1), include_str!("probes.pl"));
    ["outside/file", "outside/spare", "shown/file", "open/file"].iter().for_each(|name| site.write(name, "text"));
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let name = SocketAddr::from_abstract_name(site.folder.path().to_str().unwrap()).unwrap();
    let _listener = UnixListener::bind_addr(&name).unwrap();
    let env = json!({
        "API": site.daemon.api.split('/').nth(4), "UDP": udp.local_addr().unwrap().port(),
        "OTHER": site.daemon.child.id(), "prlimit": libc::SYS_prlimit64, "unshare": libc::SYS_unshare,
        "io_uring": libc::SYS_io_uring_setup, "keyctl": libc::SYS_keyctl,
    });
    let command = ["perl", "DIR/script"];
    let handlers = json!({
        "inside": {"command": command, "env": env, "read": ["DIR/shown"], "write": ["DIR/open"]},
        "outside": {"command": command, "env": env, "sandbox": false},
    });
    site.write("settings.yaml", &json!({"tasks": {"handlers": handlers}}).to_string());
    assert!(site.doctor().contains("'inside' runs in the sandbox"));
    let allowed = site.result(&site.run(json!({"kind": "inside"})), "allowed");
    assert_eq!(allowed, "own_child\nown_folder\nown_pair\nown_read\nown_write\n");
    let denied = site.result(&site.run(json!({"kind": "outside"})), "denied");
    assert!(denied.lines().all(|probe| probe.starts_with("maybe_")), "{denied}");
}

#[test]
fn neither_links_nor_settings_open_the_sandbox() {
    if !has_sandbox() {
        return;
    }
    let handlers = json!({
        "link": {"command": ["sh", "DIR/script"]},
        "wide": {"command": ["true"], "read": ["DIR"]},
        "slow": {"command": ["sleep", "60"], "time_limit": "1s"},
    });
    let site = Site::alone(&json!({"handlers": handlers}), "ln -s DIR/victim output/b");
    ["data/a", "data/b", "victim"].iter().for_each(|name| site.write(name, "text"));
    let each = json!({"kind": "link", "input": site.add("data"), "params": {"ipfs-kit.each": ""}});
    assert_fails(&site.run(each), "on b has no input or output: Permission denied");
    assert_eq!(fs::read_to_string(site.path("victim")).unwrap(), "text");
    assert_fails(&site.run(json!({"kind": "wide"})), "the sandbox would show");
    assert_fails(&site.run(json!({"kind": "slow"})), "ran for more than 1 s");
}

#[test]
fn a_kernel_without_landlock_runs_no_sandboxed_handler() {
    // The daemon inherits the filter from the test's thread.
    let (calls, absent) = ([(libc::SYS_landlock_create_ruleset, vec![])], SeccompAction::Errno(libc::ENOSYS as u32));
    let filter =
        SeccompFilter::new(calls.into(), SeccompAction::Allow, absent, std::env::consts::ARCH.try_into().unwrap());
    seccompiler::apply_filter(&BpfProgram::try_from(filter.unwrap()).unwrap()).unwrap();
    let site = Site::alone(&json!({"handlers": {"a": {"command": ["touch", "DIR/ran"]}}}), "");
    assert_fails(&site.run(json!({"kind": "a"})), "this kernel cannot enforce the sandbox");
    assert!(site.doctor().contains("Linux 6.12") && !site.path("ran").exists());
}

#[test]
fn sent_programs_run_for_allowed_authors_only_and_in_the_sandbox() {
    if !has_sandbox() {
        return;
    }
    let master = Site::master(&json!({"parallel": 1}), "#!/bin/sh\ncat ../../identity.key >output/said 2>&1; :");
    let worker = master.admit("worker", &json!({"program_authors": [master.daemon.peer]}), "");
    let order = json!({"kind": "ipfs-kit.program", "params": {"ipfs-kit.program": master.add("script")}});
    assert!(master.result(&master.ended(&master.submit(order.clone())), "said").contains("Permission denied"));
    assert_fails(&worker.ended(&worker.submit(order.clone())), "tasks.program_authors");
    assert_fails(&master.run(order.clone()), "tasks.program_authors");
    worker.write("settings.yaml", "tasks: {program_authors: [self]}");
    eventually("the reload", || (worker.run(order.clone())["state"] == "completed").then_some(()));
    assert_fails(&master.ended(&master.submit(order)), "tasks.program_authors");
}
