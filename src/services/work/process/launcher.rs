//! The launcher: a child of the supervisor that enters the sandbox, and runs the program once or
//! for each file.
//!
//! It is a separate process because a program can signal every process in its sandbox. It opens the
//! files of each run from inside the sandbox, because an earlier run may have replaced them with
//! links. It writes a [`Report`] in JSON to standard output.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Seek, Write},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};

use super::{
    denial::OUTSIDE_SANDBOX,
    folder,
    supervisor::{End, Job},
};
use crate::base::platform::{self, OverwriteWatch};

/// The first argument of a launcher; the second is its [`Job`] in JSON.
pub const ARGUMENT: &str = "launch-task";
/// The variable that carries the handler's environment as JSON. An argument would be visible to
/// other users.
pub const ENVIRONMENT: &str = "IPFS_KIT_HANDLER_ENV";
/// Why a script with a carriage return in its first line does not start.
pub const CRLF: &str = "the script has Windows line endings; save it with LF";
/// The argument that is replaced by the input file's path.
const PLACEHOLDER: &str = "{}";

/// Environment variables by name.
pub type Environment = BTreeMap<String, String>;

/// How the last run ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub end: End,
    /// The input file on which the program failed.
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
    // The sandbox allows no new watches. No program has run yet, so `output` has no links.
    let files = job.each.as_deref().map(files).transpose()?;
    let watch = files.as_deref().and_then(|files| watch_results(files).ok());
    if let Some(sandbox) = &job.sandbox {
        sandbox.enter()?;
    }

    let env: Environment = serde_json::from_str(&std::env::var(ENVIRONMENT)?)?;
    let Some(files) = files else {
        return Ok(run(job, command(job, None).envs(&env).stdout(io::stderr())).into());
    };

    let mut printed = Vec::new();
    for file in files {
        let end = run_on(job, &env, &file, watch.as_ref(), &mut printed);
        if let Some(report) = failure(&file, end) {
            return Ok(report);
        }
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
    (end != End::Exited(0)).then(|| Report {
        end,
        file: Some(name_of(file).to_string_lossy().into_owned()),
    })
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

/// Creates and watches the folders for the results of these files.
fn watch_results(files: &[PathBuf]) -> io::Result<OverwriteWatch> {
    let folders: BTreeSet<PathBuf> = files
        .iter()
        .map(|file| result_of(file).with_file_name(""))
        .collect();
    folders.iter().try_for_each(fs::create_dir_all)?;
    OverwriteWatch::new(folders)
}

/// Whether the run for `file` has written to `/dev/stdout`, and then printed over that. Opening the
/// path gives a second position in the same file, and usually empties it. Logs a note where output
/// may have been replaced as a whole, which the kernel does not tell from an empty write.
fn has_printed_over(
    file: &Path,
    stdout: &NamedTempFile,
    watch: Option<&OverwriteWatch>,
) -> io::Result<bool> {
    let writes = watch.map(|watch| watch.writes(stdout.path())).transpose()?;
    let Some(writes) = writes.flatten() else {
        writeln!(
            io::stderr(),
            "ipfs-kit: this run's use of /dev/stdout is not checked; raise the limits in \
             `fs.inotify`"
        )?;
        return Ok(false);
    };

    // The program's standard output shares its position with this descriptor.
    let printed_bytes = stdout.as_file().stream_position()?;
    let has_remains = stdout.as_file().metadata()?.len() > printed_bytes;
    // One change may be only the truncation.
    let had_data = has_remains || writes.changes_before_first_close > 1;
    if had_data && writes.has_change_after_last_close {
        return Ok(true);
    }

    let writers = writes.closes + usize::from(printed_bytes > 0);
    if writers > 1 {
        writeln!(
            io::stderr(),
            "ipfs-kit: the result for {:?} may lack earlier output, because /dev/stdout was opened \
             anew; to keep all of it, add `| cat` to the command that writes there",
            name_of(file)
        )?;
    }
    Ok(false)
}

/// Runs the program with `file` as its stdin. Adds its stdout to `printed`, unless the program
/// writes the result's file itself.
fn run_on(
    job: &Job,
    env: &Environment,
    file: &Path,
    watch: Option<&OverwriteWatch>,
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

    // Stdout is a file because programs seek in it. It is beside the result because the first
    // version of Landlock forbids moves between folders.
    let parent = result.parent().expect("a result is below `output`");
    fs::create_dir_all(parent)?;
    let mut stdout = NamedTempFile::with_prefix_in(".ipfs-kit-stdout-", parent)?;
    let end = run(
        job,
        command(job, Some(file))
            .envs(env)
            .stdin(File::open(file)?)
            .stdout(stdout.as_file().try_clone()?),
    );

    let is_garbled = end == End::Exited(0) && has_printed_over(file, &stdout, watch)?;
    if result.symlink_metadata().is_err() {
        if is_garbled {
            return Ok(End::PrintedOver);
        }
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
pub fn interpreter(job: &Job) -> Option<String> {
    let mut start = Vec::new();
    let _ = File::open(&job.command[0]).and_then(|file| file.take(256).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    start.strip_prefix("#!")?.split('\n').next().map(Into::into)
}

/// Explains why the program did not start. The kernel reports a script's missing interpreter as if
/// the script were missing.
pub fn not_started(job: &Job, error: &io::Error) -> End {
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
