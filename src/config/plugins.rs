//! Sans-IO: the list `plugins` of a settings file. Its items are maps, so it is not part of the
//! table of settings.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    duration,
    tree::{Content, Node, Position},
};

pub(super) const KEY: &str = "plugins";
const MAX_PLUGINS: usize = 64;
const MAX_NAME_BYTES: usize = 64;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A plugin, as the file describes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a map with 'name', and 'path' or 'command'"
)]
pub struct PluginSpec {
    pub name: String,
    /// A Python module or file that defines a class called `name`.
    path: Option<String>,
    /// The interpreter for `path`.
    python: Option<String>,
    command: Vec<Value>,
    enabled: Option<bool>,
    scopes: Option<Vec<String>>,
    timeout: Option<Value>,
    pub config: Option<Map<String, Value>>,
}

impl PluginSpec {
    /// The program and its arguments.
    pub fn command(&self) -> Vec<String> {
        let Some(path) = &self.path else {
            return self.command.iter().map(word).collect();
        };
        let python = self.python.as_deref().unwrap_or("python3");
        [python, "-m", "ipfs_kit_sdk._plugin_host", path.as_str()]
            .map(str::to_owned)
            .into()
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled.unwrap_or(true)
    }

    pub fn scopes(&self) -> Vec<String> {
        self.scopes
            .clone()
            .unwrap_or_else(|| vec!["read".into(), "write".into()])
    }

    /// The time limit of each reply.
    pub fn timeout(&self) -> Duration {
        self.timeout.as_ref().map_or(DEFAULT_TIMEOUT, |given| {
            duration::parse(&word(given)).unwrap_or_default()
        })
    }

    /// Validates this plugin, given those that precede it in the file.
    fn check(self, earlier: &[PluginSpec]) -> Result<Self, String> {
        let is_word = self
            .name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));

        if !is_word || !(1..=MAX_NAME_BYTES).contains(&self.name.len()) {
            Err(format!(
                "`name` must be 1 to {MAX_NAME_BYTES} letters, digits, '_' or '-'"
            ))
        } else if self.path.is_some() != self.command.is_empty() {
            Err("exactly one of `path` and `command` is required".into())
        } else if self.timeout().is_zero() || self.timeout() > MAX_TIMEOUT {
            Err("`timeout` must be a positive duration of at most 1h".into())
        } else if earlier.iter().any(|other| other.name == self.name) {
            Err("an earlier plugin has the same name".into())
        } else if earlier.len() == MAX_PLUGINS {
            Err(format!("at most {MAX_PLUGINS} plugins are allowed"))
        } else {
            Ok(self)
        }
    }
}

fn word(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// The plugins of the file `text`. Invalid entries are reported to `skipped` instead of failing,
/// because earlier releases accepted anything under this key.
pub(super) fn read(
    root: &Node,
    text: &str,
    mut skipped: impl FnMut(Position, String),
) -> Vec<PluginSpec> {
    let mut plugins = Vec::new();
    let Content::Map { entries, .. } = &root.content else {
        return plugins;
    };
    let Some(entry) = entries.iter().find(|entry| entry.key == KEY) else {
        return plugins;
    };
    let Content::List(items) = &entry.value.content else {
        if !json(&entry.value, text).is_null() {
            skipped(
                entry.position,
                format!("`{KEY}` is not a list, so no plugin is started"),
            );
        }
        return plugins;
    };

    for item in items {
        let read = PluginSpec::deserialize(json(item, text)).map_err(|error| error.to_string());
        match read.and_then(|plugin| plugin.check(&plugins)) {
            Ok(plugin) => plugins.push(plugin),
            Err(reason) => skipped(
                item.position,
                format!("this plugin is not started: {reason}"),
            ),
        }
    }
    plugins
}

/// Converts a node of the file `text` to JSON, inferring the types of unquoted scalars.
fn json(node: &Node, text: &str) -> Value {
    match &node.content {
        Content::List(items) => items.iter().map(|item| json(item, text)).collect(),
        Content::Map { entries, .. } => entries
            .iter()
            .map(|entry| (&entry.key, json(&entry.value, text)))
            .collect(),
        // A scalar that differs from its source text was quoted, and stays a string.
        Content::Scalar(scalar) if text.get(node.span.clone()) != Some(scalar.as_str()) => {
            scalar.as_str().into()
        }
        Content::Scalar(scalar) => match scalar.to_ascii_lowercase().as_str() {
            "" | "~" | "null" => Value::Null,
            "true" | "yes" | "on" => true.into(),
            "false" | "no" | "off" => false.into(),
            _ => scalar
                .parse()
                .map_or_else(|_| scalar.as_str().into(), Value::Number),
        },
    }
}

/// Adds `plugins` to the text of a settings file that has none.
pub(super) fn append(text: String, plugins: &[PluginSpec], is_json: bool) -> String {
    if plugins.is_empty() {
        return text;
    }

    let list = serde_json::json!(plugins);
    if !is_json {
        return format!("{text}{KEY}: {list}\n");
    }

    let mut all: Value = serde_json::from_str(&text).unwrap_or_default();
    all[KEY] = list;
    format!("{all:#}\n")
}
