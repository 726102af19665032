//! The settings of programs that run tasks.

use std::time::Duration;

use super::{Config, ConfigError, Settings, keys, value::Value};
use crate::cluster::model::needs::Feature;

/// Programs that run tasks, and their limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPrograms {
    /// Kinds, each with its program and arguments.
    pub commands: Vec<(String, Vec<String>)>,
    /// This machine's labels, for tasks that need them.
    pub labels: Vec<Feature>,
    /// How long one may run.
    pub time: Duration,
    /// Most memory of one with its descendants, in bytes.
    pub memory: u64,
    /// Most processes of one.
    pub processes: u64,
    /// Most disk space of its files, in bytes.
    pub disk: u64,
}

impl Settings {
    /// The programs that run tasks, by kind, and their limits.
    pub fn task_programs(&self, _config: &Config) -> Result<TaskPrograms, ConfigError> {
        let size = |name| match self.get(name) {
            Value::Bytes(n) | Value::Number(n) => n,
            _ => u64::MAX,
        };
        let commands = match self.get("tasks.handlers") {
            Value::List(texts) => texts.iter().map(|text| keys::handler(text)).collect::<Result<_, _>>(),
            _ => Ok(Vec::new()),
        };
        let reason = |reason| ConfigError::Setting { reason: format!("tasks.handlers {reason}") };
        Ok(TaskPrograms {
            commands: commands.map_err(reason)?,
            labels: match self.get("tasks.labels") {
                Value::List(labels) => labels.iter().filter_map(|label| label.parse().ok()).collect(),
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
