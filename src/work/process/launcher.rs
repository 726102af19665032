//! The launcher: a child of the supervisor that enters the sandbox, and runs the program once or
//! for each file.
//!
//! It is a process of its own, because a program can signal all that shares its sandbox. It opens
//! the files of each run from within, because an earlier run may have left links there. Its answer
//! on standard output is a [`Report`] in JSON.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::{
    folder,
    supervisor::{End, Job},
};
use crate::base::platform;

/// The first argument of a launcher; the second is its [`Job`] in JSON.
pub const ARGUMENT: &str = "launch-task";
/// The variable with the handler's environment in JSON. Other users could read it in an argument.
pub const ENVIRONMENT: &str = "IPFS_KIT_HANDLER_ENV";
/// Why a script with a carriage return in its first line does not start.
pub const CRLF: &str = "it has Windows line ends; save it with LF";
/// Stands for the file in an argument.
const PLACEHOLDER: &str = "{}";

/// Environment variables by name.
pub type Environment = BTreeMap<String, String>;

/// How the last run ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub end: End,
    /// The file on which it failed.
    pub file: Option<String>,
}

impl From<End> for Report {
    fn from(end: End) -> Self {
        Report { end, file: None }
    }
}

/// Runs as the launcher.
pub fn main(job: &Job) -> ExitCode {
    let report = launch(job).unwrap_or_else(|error| End::NotStarted(error.to_string()).into());
    serde_json::to_writer(io::stdout(), &report).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn launch(job: &Job) -> Result<Report, Box<dyn std::error::Error>> {
    if let Some(sandbox) = &job.sandbox {
        sandbox.enter()?;
    }
    let env: Environment = serde_json::from_str(&std::env::var(ENVIRONMENT)?)?;
    let Some(shared) = &job.each else {
        return Ok(run(job, command(job, None).envs(&env).stdout(io::stderr())).into());
    };
    for file in files(shared)? {
        let name = file
            .strip_prefix("input")
            .ok()
            .filter(|name| *name != Path::new(""))
            .unwrap_or(&file);
        let end = run_on(job, &env, &file, &Path::new("output").join(name));
        let end = end.unwrap_or_else(|error| End::NoFile(error.to_string()));
        if end != End::Exited(0) {
            return Ok(Report {
                end,
                file: Some(name.to_string_lossy().into_owned()),
            });
        }
    }
    Ok(End::Exited(0).into())
}

/// The files and links of the input, sorted.
fn files(shared: &[String]) -> io::Result<Vec<PathBuf>> {
    let input = Path::new("input");
    let mut files = Vec::new();
    folder::entries(input, &mut |path, found| {
        if !found.is_dir() && !shared.iter().any(|name| path.starts_with(input.join(name))) {
            files.push(path.to_owned());
        }
        Ok(())
    })?;
    files.sort();
    Ok(files)
}

fn run_on(job: &Job, env: &Environment, file: &Path, result: &Path) -> io::Result<End> {
    // A job replaces links by their targets. Here one could lead to any file of the worker.
    if file.is_symlink() {
        return Err(io::Error::other("it is a symbolic link"));
    }
    result.parent().map_or(Ok(()), fs::create_dir_all)?;
    Ok(run(
        job,
        command(job, Some(file))
            .envs(env)
            .stdin(File::open(file)?)
            .stdout(File::create(result)?),
    ))
}

fn run(job: &Job, command: &mut Command) -> End {
    match command.status() {
        Ok(status) => status
            .code()
            .map_or_else(|| End::Signal(status.signal().unwrap_or(0)), End::Exited),
        Err(error) => not_started(job, &error),
    }
}

/// The command of the program, for the whole input or for one file.
pub fn command(job: &Job, file: Option<&Path>) -> Command {
    let mut arguments: Vec<OsString> = job.command[1..].iter().map(Into::into).collect();
    // Only a whole argument: within one, a shell could take the file's name for code.
    match (
        file,
        arguments
            .iter()
            .position(|argument| argument == PLACEHOLDER),
    ) {
        (Some(file), Some(at)) => arguments[at] = file.into(),
        (file, _) => arguments.extend(file.map(Into::into)),
    }
    // The allocator has disabled them when this process started, and programs inherit that.
    platform::allow_huge_pages();
    let mut command = Command::new(&job.command[0]);
    // A process group of its own: scripts end their children by `kill 0`.
    command
        .args(arguments)
        .env_remove(ENVIRONMENT)
        .stdin(Stdio::null())
        .process_group(0);
    command
}

/// The rest of the program's first line, after `#!`.
pub fn interpreter(job: &Job) -> Option<String> {
    let mut start = Vec::new();
    let _ = File::open(&job.command[0]).and_then(|file| file.take(256).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    start.strip_prefix("#!")?.split('\n').next().map(Into::into)
}

/// The kernel reports a script's missing interpreter as if the script were missing.
pub fn not_started(job: &Job, error: &io::Error) -> End {
    End::NotStarted(match (Errno::from_io_error(error), interpreter(job)) {
        (Some(Errno::NOENT), Some(line)) if line.ends_with('\r') => CRLF.into(),
        (Some(Errno::NOENT), Some(line)) => format!("its interpreter {:?} is missing", line.trim()),
        (Some(Errno::ACCESS), Some(line)) if job.sandbox.is_some() => {
            format!(
                "it is not executable, or its interpreter {:?} is outside the sandbox",
                line.trim()
            )
        }
        (Some(Errno::NOEXEC), None) => {
            format!(
                "{error}; a script needs a first line such as #!/bin/sh, in UTF-8 without a byte order mark"
            )
        }
        _ => error.to_string(),
    })
}
