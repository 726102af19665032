//! Runs the binary under test, and reads its output.

use std::{
    fs::File,
    io::{Read, Write},
    path::Path,
    process::{Command, Output, Stdio},
    sync::{Arc, Mutex},
};

use rustix::{
    fs::{Mode, OFlags},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{Winsize, tcsetwinsize},
};

/// The path of the binary under test: `IPFS_KIT_TESTED`, or the one built with the tests.
pub fn binary_path() -> String {
    std::env::var("IPFS_KIT_TESTED").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ipfs-kit").to_owned())
}

/// The binary under test, without environment variables that would change its settings.
pub fn binary() -> Command {
    program(&binary_path())
}

/// The binary of another build, with the same environment.
pub fn program(path: &str) -> Command {
    let mut command = Command::new(path);
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("IPFS_KIT_"))
    {
        command.env_remove(name);
    }

    command.env(
        "XDG_CACHE_HOME",
        Path::new(env!("CARGO_TARGET_TMPDIR")).join("cache"),
    );
    command
        .env("IPFS_KIT_CONFIG", "/dev/null")
        .stdin(Stdio::null());
    command
}

/// Runs a command on a repo: through its daemon if one runs, else directly.
pub fn run_on(repo: &Path, args: &[&str]) -> Output {
    binary()
        .arg("--repo")
        .arg(repo)
        .args(args)
        .output()
        .unwrap()
}

/// As [`run_on`], for a command that must succeed; returns its standard output.
#[track_caller]
pub fn ok_on(repo: &Path, args: &[&str]) -> String {
    let out = run_on(repo, args);
    assert!(
        out.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    String::from_utf8(out.stdout).unwrap()
}

/// The standard output of a command that must have succeeded.
#[track_caller]
pub fn stdout_of(out: Output) -> String {
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// The standard error of a command that must have ended with exit code 1.
#[track_caller]
pub fn stderr_of(out: Output) -> String {
    assert_eq!(out.status.code(), Some(1), "{out:?}");
    String::from_utf8(out.stderr).unwrap()
}

/// Runs a command with `input` as its standard input.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Output {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    // A command that rejects its arguments ends without reading its input.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

/// Runs a command with a terminal as its standard error; also returns what it wrote there.
pub fn run_on_terminal(command: Command) -> (Output, String) {
    let screen = Screen::default();
    let out = run_on_screen(command, &screen);
    (out, screen.text())
}

/// What a command has written to its terminal so far.
#[derive(Clone, Default)]
pub struct Screen(Arc<Mutex<Vec<u8>>>);

impl Screen {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

/// As [`run_on_terminal`], while another thread can read `screen`.
pub fn run_on_screen(mut command: Command, screen: &Screen) -> Output {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&master).unwrap();
    unlockpt(&master).unwrap();
    let size = Winsize {
        ws_row: 24,
        ws_col: 110,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    tcsetwinsize(&master, size).unwrap();

    let name = ptsname(&master, Vec::new()).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(name.as_c_str(), flags, Mode::empty()).unwrap();

    let screen = screen.clone();
    let reader = std::thread::spawn(move || {
        let mut master = File::from(master);
        let mut buffer = [0; 4096];
        // Reading a pseudo-terminal ends with EIO once no process has it open.
        while let Ok(count @ 1..) = master.read(&mut buffer) {
            screen.0.lock().unwrap().extend_from_slice(&buffer[..count]);
        }
    });

    let out = command
        .env("TERM", "xterm")
        .stderr(terminal)
        .output()
        .unwrap();
    // The command holds the terminal open.
    drop(command);
    reader.join().unwrap();
    out
}
