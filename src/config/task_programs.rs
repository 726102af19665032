//! The settings of programs that run tasks.

use std::{collections::BTreeMap, time::Duration};

use super::{Config, ConfigError, HandlerTable, Settings, handler_tables, keys, value::Value};
use crate::cluster::model::needs::Feature;

/// Programs that run tasks, and their limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPrograms {
    /// Kinds, each with its program and arguments. Handlers in table form are left out, since they
    /// need their sandbox.
    pub commands: Vec<(String, Vec<String>)>,
    /// This machine's labels, for tasks that need them.
    pub labels: Vec<Feature>,
    /// How long one may run.
    pub time: Duration,
    /// Most memory of one with its descendants, in bytes.
    pub memory: u64,
    /// Most processes and threads of one.
    pub processes: u64,
    /// Most disk space of its files, in bytes.
    pub disk: u64,
}

impl Settings {
    /// The handlers of both forms, by kind.
    pub(crate) fn handler_tables(&self) -> Result<BTreeMap<String, HandlerTable>, ConfigError> {
        let Value::List(items) = self.get("tasks.handlers") else {
            return Ok(BTreeMap::new());
        };
        let wrong = |reason| ConfigError::Setting {
            reason: format!("tasks.handlers {reason}"),
        };
        items
            .iter()
            .map(|item| handler_tables::item(item).map_err(wrong))
            .collect()
    }

    /// The limit of the cache of unpacked programs and inputs, in bytes.
    pub(crate) fn task_cache(&self) -> u64 {
        match self.get("tasks.cache") {
            Value::Bytes(bytes) => bytes,
            _ => 0,
        }
    }

    /// The authors whose programs may run: peer IDs, `self` or `any`.
    pub(crate) fn program_authors(&self) -> Vec<String> {
        match self.get("tasks.program_authors") {
            Value::List(authors) => authors,
            _ => Vec::new(),
        }
    }

    /// The handler that runs sent programs by this command.
    pub(crate) fn sent_program_table(&self, command: Vec<String>) -> HandlerTable {
        let paths = |name| match self.get(name) {
            Value::List(paths) => paths.into_iter().map(Into::into).collect(),
            _ => Vec::new(),
        };
        HandlerTable {
            command,
            read: paths("tasks.program_read"),
            write: paths("tasks.program_write"),
            sandbox: !matches!(self.get("tasks.program_sandbox"), Value::Flag(false)),
            ..HandlerTable::default()
        }
    }

    /// The programs that run tasks, by kind, and their limits.
    pub fn task_programs(&self, _config: &Config) -> Result<TaskPrograms, ConfigError> {
        let size = |name| match self.get(name) {
            Value::Bytes(n) | Value::Number(n) => n,
            _ => u64::MAX,
        };
        let commands = match self.get("tasks.handlers") {
            Value::List(texts) => texts
                .iter()
                .filter(|text| handler_tables::split(text).is_none())
                .map(|text| keys::handler(text))
                .collect::<Result<_, _>>(),
            _ => Ok(Vec::new()),
        };
        let reason = |reason| ConfigError::Setting {
            reason: format!("tasks.handlers {reason}"),
        };
        Ok(TaskPrograms {
            commands: commands.map_err(reason)?,
            labels: match self.get("tasks.labels") {
                Value::List(labels) => labels
                    .iter()
                    .filter_map(|label| label.parse().ok())
                    .collect(),
                _ => Vec::new(),
            },
            time: match self.get("tasks.time_limit") {
                Value::Time(limit) => limit,
                _ => Duration::MAX,
            },
            memory: size("tasks.memory").min(self.max_memory().unwrap_or(u64::MAX)),
            processes: size("tasks.processes"),
            disk: size("tasks.disk"),
        })
    }
}
