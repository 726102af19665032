//! The launcher: a child of the supervisor that enters the sandbox, and runs the program once or
//! for each file.
//!
//! It is a separate process because a program can signal every process in its sandbox. It opens the
//! files of each run from inside the sandbox, because an earlier run may have replaced them with
//! links. It writes a [`Report`] in JSON to standard output.

mod outputs;
mod stdout;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Seek, Write},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode, ExitStatus, Stdio},
};

use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};

use ipfs_kit_base::platform;

use self::{
    outputs::{Outputs, STDOUT_PREFIX},
    stdout::{Collector, Run},
};
use super::{
    denial::OUTSIDE_SANDBOX,
    folder,
    supervisor::{End, Job},
};

/// The first argument of a launcher; the second is its [`Job`] in JSON.
pub(crate) const ARGUMENT: &str = "launch-task";
/// The variable that carries the handler's environment as JSON. An argument would be visible to
/// other users.
pub(crate) const ENVIRONMENT: &str = "IPFS_KIT_HANDLER_ENV";
/// Why a script with a carriage return in its first line does not start.
pub(crate) const CRLF: &str = "the script has Windows line endings; save it with LF";
/// The argument that is replaced by the input file's path.
const PLACEHOLDER: &str = "{}";

/// Environment variables by name.
pub(super) type Environment = BTreeMap<String, String>;

/// How the last run ended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub end: End,
    /// The input file on which the program failed.
    pub file: Option<String>,
}

impl Report {
    fn on(file: &Path, end: End) -> Self {
        let file = Some(name_of(file).to_string_lossy().into_owned());
        Report { end, file }
    }
}

impl From<End> for Report {
    fn from(end: End) -> Self {
        Report { end, file: None }
    }
}

/// Runs as the launcher.
pub(super) fn main(job: &Job) -> ExitCode {
    let report = launch(job).unwrap_or_else(|error| End::NotStarted(error.to_string()).into());
    serde_json::to_writer(io::stdout(), &report).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn launch(job: &Job) -> Result<Report, Box<dyn std::error::Error>> {
    let files = job.each.as_deref().map(files).transpose()?;
    if let Some(sandbox) = &job.sandbox {
        sandbox.enter()?;
    }

    let env: Environment = serde_json::from_str(&std::env::var(ENVIRONMENT)?)?;
    let Some(files) = files else {
        let status = command(job, None).envs(&env).stdout(io::stderr()).status();
        return Ok(status
            .map_or_else(|error| not_started(job, &error), end_of)
            .into());
    };

    let mut collector = Collector::new()?;
    let mut outputs = Outputs::default();
    let mut printed = Vec::new();
    for file in files {
        let end = run_on(job, &env, &file, &mut collector, &mut outputs, &mut printed);
        if let Some(report) = failure(&file, end) {
            return Ok(report);
        }
    }
    if let Some((path, file)) = outputs.overwritten() {
        let end = End::Overwritten(path.to_string_lossy().into_owned());
        return Ok(Report::on(file, end));
    }

    // Printed results get their names last, so that no later run overwrites one unnoticed.
    for (file, stdout) in printed {
        if let Some(report) = failure(&file, name_result(&file, stdout)) {
            return Ok(report);
        }
    }
    Ok(End::Exited(0).into())
}

/// The report on a step for an input file, unless the step succeeded.
fn failure(file: &Path, end: io::Result<End>) -> Option<Report> {
    let end = end.unwrap_or_else(|error| End::NoFile(error.to_string()));
    (end != End::Exited(0)).then(|| Report::on(file, end))
}

fn name_of(file: &Path) -> &Path {
    match file.strip_prefix("input") {
        Ok(name) if name != Path::new("") => name,
        // The input is a single file.
        _ => file,
    }
}

fn result_of(file: &Path) -> PathBuf {
    Path::new("output").join(name_of(file))
}

/// The files and links of the input, sorted.
fn files(shared: &[String]) -> io::Result<Vec<PathBuf>> {
    let input = Path::new("input");
    let mut files = Vec::new();
    folder::entries(input, &mut |path, metadata| {
        if !metadata.is_dir() && !shared.iter().any(|name| path.starts_with(input.join(name))) {
            files.push(path.to_owned());
        }
        Ok(())
    })?;

    files.sort();
    Ok(files)
}

/// Runs the program with `file` as its stdin. Adds its stdout to `printed`, unless the program
/// writes the result's file itself.
fn run_on(
    job: &Job,
    env: &Environment,
    file: &Path,
    collector: &mut Collector,
    outputs: &mut Outputs,
    printed: &mut Vec<(PathBuf, TempPath)>,
) -> io::Result<End> {
    // A job replaces links by their targets. Here one could lead to any file of the worker.
    if file.is_symlink() {
        return Err(io::Error::other("the input is a symbolic link"));
    }

    let result = result_of(file);
    if result.symlink_metadata().is_ok() {
        return Ok(End::ResultTaken);
    }

    // The file is beside the result because the first version of Landlock forbids moves between
    // folders.
    let parent = result.parent().expect("a result is below `output`");
    fs::create_dir_all(parent)?;
    let mut stdout = NamedTempFile::with_prefix_in(STDOUT_PREFIX, parent)?;
    outputs.prepare(parent)?;

    let mut command = command(job, Some(file));
    command.envs(env).stdin(File::open(file)?);
    let end = match collector.run(command, stdout.as_file())? {
        Run::Ended(status) => end_of(status),
        Run::NotStarted(error) => not_started(job, &error),
        Run::OutputOpen => End::OutputOpen,
    };
    if end == End::Exited(0) {
        outputs.record(file)?;
    }

    if result.symlink_metadata().is_err() {
        printed.push((file.into(), stdout.into_temp_path()));
    } else if end == End::Exited(0) && stdout.as_file().metadata()?.len() > 0 {
        writeln!(
            io::stderr(),
            "ipfs-kit: the program wrote {}, so its standard output is only logged:",
            result.display()
        )?;
        stdout.rewind()?;
        io::copy(&mut stdout, &mut io::stderr())?;
    }
    Ok(end)
}

/// Makes `stdout` the result of an input file.
fn name_result(file: &Path, stdout: TempPath) -> io::Result<End> {
    let result = result_of(file);
    if result.symlink_metadata().is_ok() {
        return Ok(End::ResultTaken);
    }

    stdout.persist(result)?;
    Ok(End::Exited(0))
}

fn end_of(status: ExitStatus) -> End {
    let signal = || End::Signal(status.signal().unwrap_or(0));
    status.code().map_or_else(signal, End::Exited)
}

/// The command of the program, for the whole input or for one file.
pub(super) fn command(job: &Job, file: Option<&Path>) -> Command {
    let mut arguments: Vec<OsString> = job.command[1..].iter().map(Into::into).collect();
    if let Some(file) = file {
        // Only a whole argument is replaced: inside one, a shell could run the file's name as code.
        match arguments
            .iter()
            .position(|argument| argument == PLACEHOLDER)
        {
            Some(index) => arguments[index] = file.into(),
            None => arguments.push(file.into()),
        }
    }

    // The allocator disabled huge pages when this process started, and programs inherit that.

    platform::allow_huge_pages();
    let mut command = Command::new(&job.command[0]);
    // Use a new process group, because scripts end their children with `kill 0`.
    command
        .args(arguments)
        .env_remove(ENVIRONMENT)
        .stdin(Stdio::null())
        .process_group(0);
    command
}

/// The rest of the program's first line, after `#!`.
pub(super) fn interpreter(job: &Job) -> Option<String> {
    let mut start = Vec::new();
    let _ = File::open(&job.command[0]).and_then(|file| file.take(256).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    start.strip_prefix("#!")?.split('\n').next().map(Into::into)
}

/// Explains why the program did not start. The kernel reports a script's missing interpreter as if
/// the script were missing.
pub(crate) fn not_started(job: &Job, error: &io::Error) -> End {
    End::NotStarted(match (Errno::from_io_error(error), interpreter(job)) {
        (Some(Errno::NOENT), Some(line)) if line.ends_with('\r') => CRLF.into(),
        (Some(Errno::NOENT), Some(line)) => format!("its interpreter {:?} is missing", line.trim()),
        (Some(Errno::ACCESS), Some(line)) if job.sandbox.is_some() => {
            format!(
                "the file is not executable, or its interpreter {:?} is {OUTSIDE_SANDBOX}",
                line.trim()
            )
        }
        (Some(Errno::NOEXEC), None) => {
            format!(
                "{error}; a script needs a first line such as #!/bin/sh, in UTF-8 without a byte \
                 order mark"
            )
        }
        _ => error.to_string(),
    })
}
