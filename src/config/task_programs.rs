//! The settings of programs that run tasks.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_cluster::model::needs::Feature;

use super::{Config, ConfigError, HandlerTable, Settings, handler_tables, value::Value};

/// The labels and limits of the programs that run tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPrograms {
    /// This machine's labels, for tasks that need them.
    pub labels: Vec<Feature>,
    /// Maximum run time of a program.
    pub time: Duration,
    /// Maximum memory of a program and its descendants, in bytes.
    pub memory: u64,
    /// Maximum number of processes and threads of a program.
    pub processes: u64,
    /// Maximum disk space of a program's files, in bytes.
    pub disk: u64,
}

fn invalid_handler(reason: String) -> ConfigError {
    ConfigError::Setting {
        reason: format!("tasks.handlers {reason}"),
    }
}

impl Settings {
    /// All handlers by kind, whether they are written as commands or as tables.
    pub fn handler_tables(&self) -> Result<BTreeMap<String, HandlerTable>, ConfigError> {
        self.list("tasks.handlers")
            .iter()
            .map(|item| handler_tables::item(item).map_err(invalid_handler))
            .collect()
    }

    /// The limit of the cache of unpacked programs and inputs, in bytes.
    pub fn task_cache(&self) -> u64 {
        match self.get("tasks.cache") {
            Value::Bytes(bytes) => bytes,
            _ => 0,
        }
    }

    /// The authors whose programs may run: peer IDs, `self` or `any`.
    pub fn program_authors(&self) -> Vec<String> {
        self.list("tasks.program_authors")
    }

    /// The handler that uses `command` to run the programs that tasks send.
    pub fn sent_program_table(&self, command: Vec<String>) -> HandlerTable {
        let paths = |name| self.list(name).into_iter().map(Into::into).collect();
        HandlerTable {
            command,
            read: paths("tasks.program_read"),
            write: paths("tasks.program_write"),
            sandbox: !matches!(self.get("tasks.program_sandbox"), Value::Flag(false)),
            ..HandlerTable::default()
        }
    }

    /// The labels and limits of the programs that run tasks.
    pub fn task_programs(&self, _config: &Config) -> Result<TaskPrograms, ConfigError> {
        let size = |name| match self.get(name) {
            Value::Bytes(n) | Value::Number(n) => n,
            _ => u64::MAX,
        };
        let labels = self
            .list("tasks.labels")
            .iter()
            .filter_map(|label| label.parse().ok())
            .collect();

        Ok(TaskPrograms {
            labels,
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
