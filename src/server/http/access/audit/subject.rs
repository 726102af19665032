//! Sans-IO: what an audited request is about, in a bounded size and without secrets.

use std::sync::{Arc, OnceLock};

use serde_json::{Map, Value};

use crate::http::{Route, access::redact, params::Params};

/// Lists are truncated to this many items.
const MAX_ITEMS: usize = 16;
/// Strings are truncated to this many characters.
const MAX_CHARS: usize = 200;
/// The maximum nesting of lists and objects below a key; enough for a list of records.
const MAX_DEPTH: usize = 2;

/// The options and keys that say what a request is about. Others may hold secrets.
#[rustfmt::skip]
const SUBJECTS: &[&str] = &[
    "agree", "alias", "all", "cid", "cids", "cluster", "content", "copies", "drop", "expire_in",
    "export", "files_to", "follow", "force", "from", "from_scratch", "id", "input", "key", "kind",
    "kubo_folder", "max_copies", "member", "method", "min_copies", "name", "over", "owner", "path",
    "peer", "pin-name", "pins", "private", "program", "proposal", "push", "records", "recursive",
    "reduce", "reference", "remove", "replication", "replication-max", "replication-min",
    "revision", "role", "scopes", "service", "stages", "status", "tasks", "then", "tier", "to",
    "to-files", "version",
];
/// The options that may repeat. For the others, handlers read only the last value.
const REPEATED: [&str; 2] = ["cid", "status"];
/// The key of a job's additional inputs. The caller names them, so only their values are logged.
const WITH: &str = "with";

/// Passes the arguments that a handler has read from a form to the request's audit entry.
#[derive(Clone, Default)]
pub(crate) struct FormArgs(Arc<OnceLock<Vec<Value>>>);

impl FormArgs {
    pub(crate) fn record(&self, params: &Params) {
        self.0.get_or_init(|| args(params));
    }
}

/// Builds the `subject` of an audit line. `body` is the JSON that the handler has read.
pub(super) fn of(
    route: &Route,
    params: &Params,
    form: &FormArgs,
    body: &[u8],
) -> Map<String, Value> {
    let mut subject = match serde_json::from_slice::<Map<String, Value>>(body) {
        Ok(keys) => object(&keys, MAX_DEPTH),
        Err(_) if body.is_empty() => Map::new(),
        Err(_) => Map::from_iter([("unreadable".to_owned(), Value::Bool(true))]),
    };

    // Only declared parameters count: one that the handler ignores would be misleading.
    for name in route
        .params
        .iter()
        .map(|param| param.name)
        .filter(|name| SUBJECTS.contains(name))
    {
        let Some(last) = params.text(name) else {
            continue;
        };
        let value = if REPEATED.contains(&name) {
            Value::from_iter(params.texts(name))
        } else {
            Value::from(last)
        };
        subject.insert(name.into(), abridged(&value, MAX_DEPTH));
    }

    let mut args = form.0.get().cloned().unwrap_or_else(|| args(params));
    if route.has_secret_args {
        args.truncate(1);
    }
    if !args.is_empty() && route.params.iter().any(|param| param.name == "arg") {
        subject.insert("arg".into(), args.into());
    }
    subject
}

/// The `subject` of a message that has a list of `what`. Only the items that are logged are made.
pub(super) fn of_list(
    what: &str,
    items: impl ExactSizeIterator<Item = Value>,
) -> Map<String, Value> {
    let count = items.len();
    let items = list(items.map(|item| abridged(&item, MAX_DEPTH - 1)), count);
    Map::from_iter([(what.to_owned(), items.into())])
}

/// Redacts and truncates a string.
pub(super) fn text(text: &str) -> String {
    redact(text).chars().take(MAX_CHARS).collect()
}

fn args(params: &Params) -> Vec<Value> {
    list(
        params.args().map(|arg| text(arg).into()),
        params.args().count(),
    )
}

/// Truncates a list of `count` items, and notes how many were omitted.
fn list(items: impl Iterator<Item = Value>, count: usize) -> Vec<Value> {
    let more =
        (count > MAX_ITEMS).then(|| Value::String(format!("and {} more", count - MAX_ITEMS)));
    items.take(MAX_ITEMS).chain(more).collect()
}

/// Keeps the keys that describe the subject, with abridged values.
fn object(keys: &Map<String, Value>, depth: usize) -> Map<String, Value> {
    let mut kept = Map::new();
    for (key, value) in keys.iter().filter(|(_, value)| !value.is_null()) {
        if SUBJECTS.contains(&key.as_str()) {
            kept.insert(key.clone(), abridged(value, depth));
        } else if key == WITH
            && let Some(inputs) = value.as_object()
        {
            let values = inputs.values().map(|input| abridged(input, 0));
            kept.insert(key.clone(), list(values, inputs.len()).into());
        }
    }
    kept
}

fn abridged(value: &Value, depth: usize) -> Value {
    match value {
        Value::String(whole) => text(whole).into(),
        Value::Array(_) | Value::Object(_) if depth == 0 => Value::Null,
        Value::Array(items) => list(
            items.iter().map(|item| abridged(item, depth - 1)),
            items.len(),
        )
        .into(),
        Value::Object(keys) => object(keys, depth - 1).into(),
        plain => plain.clone(),
    }
}
