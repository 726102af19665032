//! Sans-IO: the tasks in a file of `task batch`, as people and table libraries write them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use ipfs_kit_cluster::TaskValue;

/// A task of the file.
pub(super) struct FileTask {
    pub kind: String,
    /// A CID, or a path below one.
    pub input: Option<String>,
    pub params: BTreeMap<String, String>,
    pub args: Option<TaskValue>,
    pub needs: Vec<String>,
    pub priority: u8,
}

/// A task as it is written. Table libraries write a missing value as `null`, and whole numbers as
/// `1.0` in a column that has one.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a kind")]
struct Written {
    kind: String,
    input: Option<String>,
    params: Option<BTreeMap<String, Option<Box<RawValue>>>>,
    args: Option<TaskValue>,
    needs: Option<Vec<String>>,
    priority: Option<f64>,
}

/// The JSON of each task, with its place for errors: lines, or the items of one array.
pub(super) fn items(text: &str) -> Result<Vec<(String, &str)>, String> {
    if !text.trim_start().starts_with('[') {
        let lines = (1..).zip(text.lines());
        let lines = lines.filter(|(_, line)| !line.trim().is_empty());
        return Ok(Vec::from_iter(
            lines.map(|(number, line)| (format!("on line {number}"), line)),
        ));
    }

    let array: Vec<&RawValue> = serde_json::from_str(text)
        .map_err(|error| format!("invalid array of tasks, so nothing was submitted: {error}"))?;
    let items = (1..).zip(array);
    Ok(Vec::from_iter(items.map(|(number, item)| {
        (format!("in item {number}"), item.get())
    })))
}

pub(super) fn parse(json: &str) -> Result<FileTask, String> {
    let written: Written = serde_json::from_str(json)
        .map_err(|error| error.to_string().replace(" at line 1 ", " at "))?;

    let priority = written.priority.unwrap_or_default();
    if f64::from(priority as u8) != priority {
        return Err(format!(
            "invalid priority {priority}: expected a whole number from 0 to 255"
        ));
    }

    let mut params = BTreeMap::new();
    for (name, value) in written.params.unwrap_or_default() {
        if let Some(value) = value {
            let text = parameter(&name, value.get())?;
            params.insert(name, text);
        }
    }

    Ok(FileTask {
        kind: written.kind,
        input: written.input,
        params,
        args: written.args,
        needs: written.needs.unwrap_or_default(),
        priority: priority as u8,
    })
}

/// A parameter's text. Numbers and booleans keep their spelling.
fn parameter(name: &str, json: &str) -> Result<String, String> {
    match json.as_bytes().first() {
        Some(b'"') => serde_json::from_str(json).map_err(|error| error.to_string()),
        Some(b'[' | b'{') => Err(format!(
            "the parameter {name:?} is a list or an object; write it as a string"
        )),
        _ => Ok(json.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_nulls_are_read_as_pandas_writes_them() {
        let json = r#"{"kind": "noop", "input": null, "needs": null, "priority": 1.0,
            "params": {"lr": 0.10, "seed": 12345678901234567890123, "on": true, "no": null, "s": "é"}}"#;
        let task = parse(json).unwrap();

        let params = Vec::from_iter(
            task.params
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        );
        assert_eq!(
            params,
            ["lr=0.10", "on=true", "s=é", "seed=12345678901234567890123"]
        );
        assert_eq!(task.priority, 1);
        assert!(parse(r#"{"kind": "noop", "params": null, "priority": null}"#).is_ok());
    }

    #[test]
    fn errors_name_their_cause() {
        for (json, cause) in [
            (r#"{"kind": "noop", "priority": 1.5}"#, "whole number"),
            (r#"{"kind": "noop", "priority": 256}"#, "whole number"),
            (r#"{"kind": "noop", "priority": -1}"#, "whole number"),
            (
                r#"{"kind": "noop", "params": {"a": [1]}}"#,
                "\"a\" is a list",
            ),
            ("null", "an object with a kind"),
        ] {
            let error = parse(json).err().unwrap();
            assert!(error.contains(cause), "{json}: {error}");
        }
    }

    #[test]
    fn a_file_has_lines_or_one_array() {
        let places = |text| Vec::from_iter(items(text).unwrap().into_iter().map(|item| item.0));
        assert_eq!(places("{}\n\n{}\n"), ["on line 1", "on line 3"]);
        assert_eq!(places(" [\n{\n},\n{}\n]\n"), ["in item 1", "in item 2"]);
        assert!(items("[{}").unwrap_err().contains("line 1"));
    }
}
