//! What the sandbox denies, and programs that are sent with their tasks.

use std::{
    net::UdpSocket,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            net::{SocketAddr, UnixListener},
            process::CommandExt,
        },
    },
    process::{Command, Stdio},
};

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use super::*;
use crate::common::has_sandbox;

#[test]
fn the_sandbox_denies_what_works_without_it() {
    if has_sandbox() {
        // Version 4 adds only rights for the network, which the sandbox does not use.
        ["1", "2", "3", "5", "6"].into_iter().for_each(probe);
    }
}

/// Runs `probes.pl` inside and outside the sandbox, with this version of Landlock.
fn probe(landlock: &str) {
    let site = Site::with_landlock(landlock, &plain(1), include_str!("probes.pl"));
    let shared = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
    // It leads a process group in the daemon's session, and ends with its input.
    let mut other = Command::new("cat")
        .stdin(Stdio::piped())
        .process_group(0)
        .spawn()
        .unwrap();

    for name in ["outside/file", "outside/spare", "shown/file", "open/file"] {
        site.write(name, "text");
    }
    fs::File::create(site.path("outside/old"))
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let name = SocketAddr::from_abstract_name(site.folder.path().to_str().unwrap()).unwrap();
    let _listener = UnixListener::bind_addr(&name).unwrap();

    let env = json!({
        "API": site.daemon.api_port().to_string(),
        "UDP": udp.local_addr().unwrap().port(),
        "OTHER": other.id(),
        "SHARED": shared.path(),
        "prlimit": libc::SYS_prlimit64,
        "unshare": libc::SYS_unshare,
        "io_uring": libc::SYS_io_uring_setup,
        "keyctl": libc::SYS_keyctl,
        "openat2": libc::SYS_openat2,
        "tkill": libc::SYS_tkill,
        "tgkill": libc::SYS_tgkill,
        "sigqueue": libc::SYS_rt_sigqueueinfo,
        "tgsigqueue": libc::SYS_rt_tgsigqueueinfo,
        "pidfd_open": libc::SYS_pidfd_open,
        "pidfd_signal": libc::SYS_pidfd_send_signal,
        "utimensat": libc::SYS_utimensat,
        "setparam": libc::SYS_sched_setparam,
    });
    let command = ["perl", "DIR/script"];
    let handlers = json!({
        "inside": {"command": command, "env": env, "read": ["DIR/shown"], "write": ["DIR/open"]},
        "outside": {"command": command, "env": env, "sandbox": false},
    });
    site.write(
        "settings.yaml",
        &json!({"tasks": {"handlers": handlers}}).to_string(),
    );

    assert!(site.doctor().contains("`inside` runs in the sandbox"));
    let allowed = site.result(&site.run(json!({"kind": "inside"})), "allowed");
    assert_eq!(
        allowed, "own_child\nown_folder\nown_pair\nown_read\nown_write\n",
        "Landlock {landlock}"
    );
    assert_eq!(fs::read_to_string(site.path("shown/file")).unwrap(), "text");

    let denied = site.result(&site.run(json!({"kind": "outside"})), "denied");
    assert!(
        denied.lines().all(|probe| probe.starts_with("maybe_")),
        "{denied}"
    );
    other.wait().unwrap();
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
    for name in ["data/a", "data/b", "victim"] {
        site.write(name, "text");
    }

    let each = json!({"kind": "link", "input": site.add("data"), "params": {"ipfs-kit.each": ""}});
    assert_fails(&site.run(each), "on b has two results");
    assert_eq!(fs::read_to_string(site.path("victim")).unwrap(), "text");

    assert_fails(
        &site.run(json!({"kind": "wide"})),
        "the sandbox would expose",
    );
    assert_fails(&site.run(json!({"kind": "slow"})), "timed out after 1 s");
}

#[test]
fn a_kernel_without_landlock_runs_no_sandboxed_handler() {
    // The daemon inherits the filter from the test's thread.
    let calls = [(libc::SYS_landlock_create_ruleset, vec![])];
    let absent = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter = SeccompFilter::new(
        calls.into(),
        SeccompAction::Allow,
        absent,
        std::env::consts::ARCH.try_into().unwrap(),
    );
    seccompiler::apply_filter(&BpfProgram::try_from(filter.unwrap()).unwrap()).unwrap();

    let site = Site::alone(
        &json!({"handlers": {"a": {"command": ["touch", "DIR/ran"]}}}),
        "",
    );
    assert_fails(
        &site.run(json!({"kind": "a"})),
        "this kernel cannot enforce the sandbox",
    );

    let doctor = site
        .configure(&json!({"handlers": {"a": {"command": ["true"]}}, "program_authors": ["self"]}));
    assert!(
        doctor.contains("Linux 5.13") && doctor.contains("`sandbox: false`"),
        "{doctor}"
    );

    let program = "#!/bin/sh\ntouch DIR/ran";
    assert_fails(&site.send(program), "set `tasks.program_sandbox` to false");
    assert!(!site.path("ran").exists());

    let doctor = site.configure(&json!({"program_authors": ["self"], "program_sandbox": false}));
    assert!(
        doctor.contains("Sent programs run without a sandbox"),
        "{doctor}"
    );
    assert_eq!(site.send(program)["state"], "completed");
    assert!(site.path("ran").exists());
}

#[test]
fn without_a_broker_the_sandbox_is_stricter() {
    if !has_sandbox() {
        return;
    }

    // As under a container manager that intercepts calls. The daemon inherits the filter from the
    // test's thread.
    let allow = libc::sock_filter {
        code: libc::BPF_RET as u16,
        jt: 0,
        jf: 0,
        k: libc::SECCOMP_RET_ALLOW,
    };
    seccompy::set_no_new_privileges().unwrap();
    let _listener = seccompy::set_filter_with_listener(Default::default(), &[allow]).unwrap();

    let site = Site::with_landlock("2", &json!({"program_authors": ["self"]}), "");
    assert!(site.doctor().contains("cannot send signals"));
    assert_eq!(
        site.result(&site.send("#!/bin/sh\necho ran >output/a"), "a"),
        "ran\n"
    );
    assert_fails(
        &site.send(&format!("#!/bin/sh\nkill -0 {}", site.daemon.child.id())),
        "Operation not permitted",
    );

    let connects = "socket(S, AF_UNIX, SOCK_STREAM, 0); connect(S, pack_sockaddr_un('DIR/repo/api.sock')) or die $!";
    assert_fails(
        &site.send(&format!("#!/usr/bin/perl\nuse Socket; {connects}")),
        "Operation not permitted",
    );
}

#[test]
fn a_denial_names_the_setting_that_lifts_it() {
    if !has_sandbox() {
        return;
    }

    let handlers = json!({"reads": {"command": ["ls", "DIR/models"]}});
    let site = Site::alone(
        &json!({"program_authors": ["self"], "handlers": handlers}),
        "",
    );
    for name in ["models/a", "logs/a"] {
        site.write(name, "text");
    }

    let copies = "#!/bin/sh\ncp DIR/models/a output && cp DIR/models/a DIR/logs/b";
    assert_fails(
        &site.send(copies),
        "grant them with `tasks.program_read` or `tasks.program_write`",
    );
    assert_fails(
        &site.run(json!({"kind": "reads"})),
        "grant them with the handler's `read`",
    );
    assert_fails(
        &site.send("#!/bin/sh\necho : >tmp/x; chmod +x tmp/x; tmp/x"),
        "the sandbox ignores `chmod +x`",
    );
    assert_fails(
        &site.send("#!/usr/bin/perl\nsocket(S, 2, 1, 0) or die $!"),
        "the sandbox denies the network",
    );
    assert!(
        text(&site.send("#!/bin/sh\necho other; false")["error"]).ends_with("exit status 1: other")
    );

    let grant = |read| {
        json!({
            "program_authors": ["self"],
            "program_read": [read],
            "program_write": ["DIR/logs"],
        })
    };
    site.configure(&grant("DIR/models"));
    assert_eq!(site.result(&site.send(copies), "a"), "text");
    assert_fails(
        &site.send("#!/bin/sh\nrm DIR/models/a"),
        "Permission denied",
    );

    assert!(
        site.configure(&grant("models"))
            .contains("not an absolute path")
    );
    assert!(
        site.configure(&grant("DIR/absent"))
            .contains("cannot find the granted path")
    );
    site.configure(&grant("DIR"));
    assert_fails(&site.send(copies), "the sandbox would expose");
}

#[test]
fn sent_programs_run_for_allowed_authors_only_and_in_the_sandbox() {
    if !has_sandbox() {
        return;
    }

    let master = Site::master(
        &json!({"parallel": 1}),
        "#!/bin/sh\ncat ../../identity.key >output/said 2>&1; :",
    );
    let worker = master.admit(
        "worker",
        &json!({"program_authors": [master.daemon.peer]}),
        "",
    );
    let order =
        json!({"kind": "ipfs-kit.program", "params": {"ipfs-kit.program": master.add("script")}});

    assert!(
        master
            .result(&master.ended(&master.submit(order.clone())), "said")
            .contains("Permission denied")
    );
    assert_fails(
        &worker.ended(&worker.submit(order.clone())),
        "tasks.program_authors",
    );
    assert_fails(&master.run(order.clone()), "tasks.program_authors");

    worker.write("settings.yaml", "tasks: {program_authors: [self]}");
    until("the reload", || {
        worker.run(order.clone())["state"] == "completed"
    });
    assert_fails(
        &master.ended(&master.submit(order)),
        "tasks.program_authors",
    );
}
