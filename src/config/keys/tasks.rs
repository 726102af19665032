//! Sans-IO: the settings of running tasks.

use std::time::Duration;

use ipfs_kit_base::{PeerId, id_text};
use ipfs_kit_cluster::model::{handlers::SENT_KIND, needs::Feature};

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    handler_tables,
    value::{Shape, Value, list, small, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "tasks.parallel",
        "IPFS_KIT_WORKERS",
        Shape::Number(1, 1_024),
        "maximum number of tasks that this node runs at once",
    )
    .unset("as many as the machine has cores")
    .in_config(
        |config, value| {
            config.parallel_tasks = Some(small(value)?);
            Ok(())
        },
        |config| {
            config
                .parallel_tasks
                .map_or(Value::Unset, |n| Value::Number(n.into()))
        },
    ),
    Key::new(
        "tasks.handlers",
        "IPFS_KIT_TASKS_HANDLERS",
        Shape::List("KIND=PROGRAM ARGUMENT…, or a table for each kind"),
        "programs that run additional kinds of task; changes apply without a restart",
    )
    .unset("none")
    .check(|value| {
        list(value)?
            .iter()
            .try_for_each(|text| handler_tables::item(text).map(drop))
    }),
    Key::new(
        "tasks.program_authors",
        "IPFS_KIT_TASKS_PROGRAM_AUTHORS",
        Shape::List("peer IDs, self or any"),
        "nodes whose tasks may send their own programs, which run in the sandbox",
    )
    .unset("none")
    .check(|value| list(value)?.iter().try_for_each(|text| check_author(text))),
    Key::new(
        "tasks.program_read",
        "IPFS_KIT_TASKS_PROGRAM_READ",
        Shape::List("absolute paths"),
        "additional paths that sent programs may read and execute",
    )
    .unset("none")
    .check(absolute_paths),
    Key::new(
        "tasks.program_write",
        "IPFS_KIT_TASKS_PROGRAM_WRITE",
        Shape::List("absolute paths"),
        "additional paths that sent programs may write to, and devices that they may use, such \
         as a GPU",
    )
    .unset("none")
    .check(absolute_paths),
    Key::new(
        "tasks.program_sandbox",
        "IPFS_KIT_TASKS_PROGRAM_SANDBOX",
        Shape::Flag,
        "whether sent programs run in the sandbox; without it their authors can read this node's \
         keys and call its API",
    )
    .default(|| Value::Flag(true)),
    Key::new(
        "tasks.labels",
        "IPFS_KIT_TASKS_LABELS",
        Shape::List("words such as gpu, or gpus=2"),
        "features of this machine that tasks can require; cores and memory are detected \
         automatically",
    )
    .unset("none")
    .check(|value| {
        list(value)?
            .iter()
            .try_for_each(|text| text.parse::<Feature>().map(drop))
            .map_err(unusable)
    }),
    Key::new(
        "tasks.time_limit",
        "IPFS_KIT_TASKS_TIME_LIMIT",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 24 * HOUR_MS,
            zero: false,
        },
        "maximum run time of a task's program",
    )
    .default(|| Value::Time(Duration::from_secs(3600))),
    Key::new(
        "tasks.memory",
        "IPFS_KIT_TASKS_MEMORY",
        Shape::Bytes(1 << 20, 1 << 44),
        "maximum memory of a task's program, including all processes that it starts",
    )
    .default(|| Value::Bytes(1 << 30)),
    Key::new(
        "tasks.processes",
        "IPFS_KIT_TASKS_PROCESSES",
        Shape::Number(1, 100_000),
        "maximum number of processes and threads of a task's program",
    )
    .default(|| Value::Number(1_024)),
    Key::new(
        "tasks.disk",
        "IPFS_KIT_TASKS_DISK",
        Shape::Bytes(1 << 20, 1 << 50),
        "maximum disk space for the files that a task's program writes",
    )
    .default(|| Value::Bytes(4 << 30)),
    Key::new(
        "tasks.cache",
        "IPFS_KIT_TASKS_CACHE",
        Shape::Bytes(1 << 20, 1 << 50),
        "maximum disk space for the unpacked programs, libraries and `--with` inputs that are \
         kept for later tasks",
    )
    .default(|| Value::Bytes(10 << 30)),
];

fn absolute_paths(value: &Value) -> Result<(), String> {
    match list(value)?.iter().find(|path| !path.starts_with('/')) {
        Some(path) => Err(format!("has '{path}', which is not an absolute path")),
        None => Ok(()),
    }
}

fn check_author(text: &str) -> Result<(), String> {
    let is_valid = matches!(text, "self" | "any") || id_text::decode::<PeerId>(text).is_ok();
    if is_valid {
        Ok(())
    } else {
        Err(format!("has '{text}'"))
    }
}

/// Parses an entry of `tasks.handlers` into the kind and the command with its arguments.
pub(crate) fn handler(text: &str) -> Result<(String, Vec<String>), String> {
    let (kind, command) = text
        .split_once('=')
        .ok_or_else(|| format!("has '{text}'; expected `KIND=PROGRAM ARGUMENT…`"))?;
    let command: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
    check_handler(kind, &command).map(|()| (kind.to_owned(), command))
}

pub(crate) fn check_handler(kind: &str, command: &[String]) -> Result<(), String> {
    if kind == SENT_KIND {
        return Err(format!(
            "has the kind '{kind}', which is reserved for sent programs; \
             see `tasks.program_authors`"
        ));
    }

    let is_allowed =
        |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');
    if !(1..=64).contains(&kind.len()) || !kind.bytes().all(is_allowed) {
        return Err(format!(
            "has the kind '{kind}'; use 1 to 64 lower-case letters, digits, '-', '_' or '.'"
        ));
    }

    if command.first().is_none_or(String::is_empty) {
        return Err(format!("names no program for the kind '{kind}'"));
    }
    // A relative path would be resolved in the attempt's working folder.
    if command[0].contains('/') && !command[0].starts_with('/') {
        return Err(format!(
            "has the program '{}'; give its absolute path, or a name in PATH",
            command[0]
        ));
    }
    Ok(())
}
