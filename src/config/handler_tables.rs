//! Sans-IO: handlers that are written as tables below `tasks.handlers`.
//!
//! A setting has one value, so each table becomes an item `KIND={JSON}` of the list that also has
//! the items `KIND=COMMAND`.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde_json::Value as Json;

use super::{
    keys,
    tree::{self, Content, Entry, Node, ParseError},
    value::{self, Shape, Value},
};

const SETTING: &str = "tasks.handlers";
const FIELDS: &str = "command, env, files, read, write, sandbox, deterministic, slots, \
 time_limit, grace, memory, processes and disk";
/// The allowed values of a handler's `slots`.
const SLOTS: Shape = Shape::Number(1, 1_024);
/// The allowed values of a handler's `grace`.
const GRACE: Shape = Shape::Time {
    min_ms: 0,
    max_ms: 600_000,
    zero: false,
};
/// Shown for the value of an environment variable, which may be a secret.
const HIDDEN: &str = "(hidden)";

/// A program that runs tasks. Limits that it does not set default to the `tasks.*` settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandlerTable {
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Other files of the program. They are readable in the sandbox, and count towards its version.
    pub files: Vec<PathBuf>,
    pub read: Vec<PathBuf>,
    pub write: Vec<PathBuf>,
    pub sandbox: bool,
    pub deterministic: bool,
    pub slots: Option<u32>,
    pub time: Option<Duration>,
    pub grace: Option<Duration>,
    pub memory: Option<u64>,
    pub processes: Option<u64>,
    pub disk: Option<u64>,
}

impl HandlerTable {
    fn read(kind: &str, node: &Node) -> Result<Self, ParseError> {
        let error_at = |position, reason| ParseError { position, reason };
        let Content::Map { entries, .. } = &node.content else {
            return Err(error_at(
                node.position,
                format!("has no table for '{kind}'; add `command: [PROGRAM]` below it"),
            ));
        };

        let mut table = HandlerTable {
            sandbox: true,
            ..HandlerTable::default()
        };
        for entry in entries {
            table.set(&entry.key, &entry.value).map_err(|reason| {
                let reason = format!("has an invalid handler '{kind}': `{}` {reason}", entry.key);
                error_at(entry.position, reason)
            })?;
        }

        keys::check_handler(kind, &table.command)
            .map_err(|reason| error_at(node.position, reason))?;
        Ok(table)
    }

    fn set(&mut self, field: &str, node: &Node) -> Result<(), String> {
        let read = |shape: Shape| {
            shape
                .read(&word(node)?)
                .map_err(|reason| format!("{reason}; allowed: {}", shape.allowed()))
        };
        let limit = || {
            let key = keys::find(&format!("tasks.{field}")).expect("each limit is a setting too");
            read(key.shape)
        };

        match field {
            "command" => self.command = words(node)?,
            "env" => self.env = variables(node)?,
            "files" => self.files = paths(node)?,
            "read" => self.read = paths(node)?,
            "write" => self.write = paths(node)?,
            "sandbox" => self.sandbox = value::flag(&read(Shape::Flag)?)?,
            "deterministic" => self.deterministic = value::flag(&read(Shape::Flag)?)?,
            "slots" => self.slots = Some(value::small(&read(SLOTS)?)?),
            "grace" => self.grace = Some(value::span(&read(GRACE)?)?),
            "time_limit" => self.time = Some(value::span(&limit()?)?),
            "memory" => self.memory = limit()?.number(),
            "processes" => self.processes = limit()?.number(),
            "disk" => self.disk = limit()?.number(),
            _ => return Err(format!("is unknown; the fields of a handler are {FIELDS}")),
        }
        Ok(())
    }
}

fn word(node: &Node) -> Result<String, String> {
    match &node.content {
        Content::Scalar(text) if text.contains('\0') => Err("contains a NUL byte".into()),
        Content::Scalar(text) => Ok(text.clone()),
        _ => Err("has a list or table instead of a string; braces and brackets need quotes".into()),
    }
}

fn words(node: &Node) -> Result<Vec<String>, String> {
    let Content::List(items) = &node.content else {
        return Err("is not a list such as [a, b]".into());
    };
    items.iter().map(word).collect()
}

fn paths(node: &Node) -> Result<Vec<PathBuf>, String> {
    let absolute = |path: String| {
        if path.starts_with('/') {
            Ok(path.into())
        } else {
            Err(format!("has '{path}', which is not an absolute path"))
        }
    };
    words(node)?.into_iter().map(absolute).collect()
}

fn variables(node: &Node) -> Result<BTreeMap<String, String>, String> {
    let Content::Map { entries, .. } = &node.content else {
        return Err("is not a table such as {NAME: value}".into());
    };

    let variable = |Entry { key, value, .. }: &Entry| match word(value)? {
        _ if key.is_empty() || key.contains(['=', '\0']) => {
            Err("has an invalid variable name; expected `NAME: value`".into())
        }
        text if text == HIDDEN => Err(format!("has {HIDDEN} in place of the value of {key}")),
        text => Ok((key.clone(), text)),
    };
    entries.iter().map(variable).collect()
}

fn json(node: &Node) -> Json {
    match &node.content {
        Content::Scalar(text) => text.as_str().into(),
        Content::List(items) => items.iter().map(json).collect(),
        Content::Map { entries, .. } => entries
            .iter()
            .map(|entry| (entry.key.clone(), json(&entry.value)))
            .collect(),
    }
}

/// The kind and the JSON of an item that stands for a table.
pub(super) fn split(item: &str) -> Option<(&str, &str)> {
    item.split_once('=')
        .filter(|(_, table)| table.starts_with('{'))
}

/// Parses `KIND=COMMAND` or `KIND={JSON}` into the kind and its handler.
pub(super) fn item(text: &str) -> Result<(String, HandlerTable), String> {
    let Some((kind, table)) = split(text) else {
        let (kind, command) = keys::handler(text)?;
        let table = HandlerTable {
            command,
            sandbox: true,
            ..HandlerTable::default()
        };
        return Ok((kind, table));
    };

    let table = tree::parse(table)
        .and_then(|node| HandlerTable::read(kind, &node))
        .map_err(|error| error.reason)?;
    Ok((kind.into(), table))
}

/// Checks the tables in a settings file, and replaces them by items.
pub(super) fn fold(mut root: Node) -> Result<Node, ParseError> {
    fold_below(&mut root, SETTING)?;
    Ok(root)
}

/// Folds the tables at the dotted `path` below `node`. A key in the file may itself contain dots.
fn fold_below(node: &mut Node, path: &str) -> Result<(), ParseError> {
    let Content::Map { entries, .. } = &mut node.content else {
        return Ok(());
    };
    for Entry { key, value, .. } in entries {
        match path.strip_prefix(key.as_str()) {
            Some("") if !matches!(value.content, Content::Scalar(_)) => {
                let items = items(value)?;
                value.content = if items.is_empty() {
                    Content::Scalar(String::new())
                } else {
                    Content::List(items)
                };
            }
            Some(rest) if rest.starts_with('.') => fold_below(value, &rest[1..])?,
            _ => {}
        }
    }
    Ok(())
}

/// Converts the value of `tasks.handlers` to scalar list items.
fn items(node: &Node) -> Result<Vec<Node>, ParseError> {
    let folded = |Entry { key, value, .. }: &Entry| match HandlerTable::read(key, value) {
        Ok(_) => Ok(Node {
            content: Content::Scalar(format!("{key}={}", json(value))),
            ..value.clone()
        }),
        Err(ParseError { position, reason }) => Err(ParseError {
            position,
            reason: format!("{SETTING} {reason}"),
        }),
    };

    match &node.content {
        Content::Scalar(_) => Ok(vec![node.clone()]),
        Content::List(list) => Ok(list
            .iter()
            .map(items)
            .collect::<Result<Vec<_>, _>>()?
            .concat()),
        Content::Map { entries, .. } => entries.iter().map(folded).collect(),
    }
}

/// The value of the setting `name` without the values of handlers' environment variables.
pub(super) fn redact(name: &str, value: Value) -> Value {
    let hide = |item: &str| {
        let (kind, table) = split(item)?;
        let mut table = json(&tree::parse(table).ok()?);
        for value in table.get_mut("env")?.as_object_mut()?.values_mut() {
            *value = HIDDEN.into();
        }
        Some(format!("{kind}={table}"))
    };

    match value {
        Value::List(items) if name == SETTING => Value::List(
            items
                .into_iter()
                .map(|item| hide(&item).unwrap_or(item))
                .collect(),
        ),
        other => other,
    }
}
