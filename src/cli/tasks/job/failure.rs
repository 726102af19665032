//! Explains a failed job on standard error: the input, the end of its log, and how to repeat it.

use std::{fmt::Write, path::PathBuf};

use ipfs_kit_jobs::{FailedTask, JobStage, shell_option, shell_word};
use ipfs_kit_server::http::access::redact;

use crate::cli::{Context, output::printable::printable};

const PROGRAM: &str = "ipfs-kit ";
/// What precedes the program in the command of a failed task.
const LAST_OPTION: &str = " --parallel 0 ";

/// The local paths that a job was given. A command with them reads the user's later edits, and
/// outlives garbage collection.
#[derive(Default)]
pub(super) struct LocalPaths {
    /// Inputs by their CIDs.
    pub inputs: Vec<(String, String)>,
    /// For each stage, the options that name its local program.
    pub programs: Vec<Option<String>>,
    pub has_hidden: bool,
}

impl LocalPaths {
    /// Puts the paths in place of the CIDs in a task's command.
    pub(super) fn apply(&self, task: &mut FailedTask, stages: &[JobStage]) {
        let Some(command) = &mut task.repeat else {
            return;
        };

        let is_own = |stage: &JobStage| Some(&stage.name) == task.stage.as_ref();
        let number = stages.iter().position(is_own);
        let program = number.and_then(|number| self.programs.get(number)?.as_ref());
        if let Some(program) = program
            && let Some((before, _)) = command.rsplit_once(&format!("{LAST_OPTION}--program "))
        {
            *command = format!("{before}{LAST_OPTION}{program}");
        }

        let mut words = Vec::from_iter(command.split(' ').map(str::to_owned));
        for at in 1..words.len() {
            for (cid, path) in &self.inputs {
                let name = match (words[at - 1].as_str(), words[at].strip_suffix(cid)) {
                    ("--over", Some("")) => "",
                    ("--with", Some(name)) if name.ends_with('=') => name,
                    _ => continue,
                };
                let folder = if path.starts_with('-') { "./" } else { "" };
                words[at] = format!("{name}{folder}{}", shell_word(path));
            }
        }
        if self.has_hidden {
            words.push("--hidden".into());
        }
        *command = words.join(" ");
    }
}

/// A command of ours with the options that reach the same node as this one.
pub(super) fn on_same_node(context: &Context, command: &str) -> String {
    let common = &context.common;
    let path_option = |name: &str, path: &Option<PathBuf>| {
        Some(shell_option(name, &path.as_ref()?.to_string_lossy()))
    };
    let node = match &common.api_url {
        Some(url) => Some(shell_option("api-url", &redact(url))),
        None => path_option("repo", &common.repo),
    };
    let options = [
        node,
        path_option("api-token-file", &common.api_token_file),
        path_option("api-ca-file", &common.api_ca_file),
    ];

    let options = String::from_iter(options.into_iter().flatten().map(|option| option + " "));
    command.replacen(PROGRAM, &format!("{PROGRAM}{options}"), 1)
}

/// Prints the explanation of each failed task that has one.
pub(super) fn explain(context: &Context, job: Option<&str>, failed: &[FailedTask]) {
    let place = match context.common.api_url {
        Some(_) => "on that node alone",
        None => "on this machine",
    };

    let mut text = String::new();
    for task in failed {
        let entry = printable(task.entries.first().map_or("", String::as_str));
        if let Some(log) = &task.log {
            let _ = writeln!(text, "\nThe log of '{entry}' ends with:");
            for line in log.lines() {
                let _ = writeln!(text, "  {}", printable(&line.replace('\t', " ")));
            }
        }

        if let Some(command) = &task.repeat {
            let command = printable(&on_same_node(context, command));
            let _ = writeln!(text, "\nTo run '{entry}' again {place}:\n  {command}");
        }
    }

    if let Some(job) = job.filter(|_| !text.is_empty()) {
        let command = on_same_node(context, &format!("{PROGRAM}job logs {job} --failed"));
        let _ = writeln!(text, "To read the whole logs:\n  {}", printable(&command));
        context.note(&text);
    }
}
