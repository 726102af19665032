//! The JSON keys of a command's output type, as `ipfs-kit help COMMAND` and
//! `docs/reference/json.md` list them. The test below writes that page.

use std::{cell::Cell, fmt::Write};

use schemars::{JsonSchema, generate::SchemaSettings};
use serde_json::Value;

/// Precedes the keys in a command's help.
pub(super) const HEADING: &str = "\n\nJSON keys:\n";

thread_local! {
    /// Whether [`json_help`] lists the keys.
    static LISTS_KEYS: Cell<bool> = const { Cell::new(true) };
}

/// A JSON key: its path, the types of its values, and its description.
struct Key {
    path: String,
    types: String,
    about: String,
}

/// The end of a command's help: `text` with examples, then the JSON keys of its output type `T`,
/// described by the doc comments of its fields.
pub(super) fn json_help<T: JsonSchema>(text: &str) -> String {
    if !LISTS_KEYS.get() {
        return String::new();
    }

    let schema = SchemaSettings::default()
        .for_serialize()
        .with(|settings| settings.inline_subschemas = true);
    let keys = format_keys(
        &schema
            .into_generator()
            .into_root_schema_for::<T>()
            .to_value(),
    );
    format!("{text}{HEADING}{keys}")
}

/// Runs `parse` with [`json_help`] turned off. clap builds the help of all commands before it
/// parses, and their schemas take longer than a short command.
pub(super) fn without_help<T>(parse: impl FnOnce() -> T) -> T {
    LISTS_KEYS.set(false);
    let parsed = parse();
    LISTS_KEYS.set(true);
    parsed
}

fn format_keys(schema: &Value) -> String {
    let mut keys = Vec::new();
    flatten(schema, "", &mut keys);

    // A description has its own line, because clap wraps it to that line's indentation.
    let mut out = String::new();
    for Key { path, types, about } in keys {
        let about = Vec::from_iter(about.split_whitespace()).join(" ");
        let _ = writeln!(out, "  {path}: {types}\n          {about}");
    }
    out
}

/// The keys of an object and of the objects in it, in the order of the struct's fields.
fn flatten(object: &Value, path: &str, keys: &mut Vec<Key>) {
    let Some(properties) = object["properties"].as_object() else {
        return;
    };

    // Properties are sorted; `required` has the order of the fields, and all but those that may be
    // absent.
    let required: Vec<_> = object["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    let optional = properties
        .keys()
        .map(String::as_str)
        .filter(|name| !required.contains(name));

    for name in required.iter().copied().chain(optional) {
        let value = &properties[name];
        let path = format!("{path}{name}");
        let items = &value["items"];
        let about = value["description"].as_str().unwrap_or_default();
        let mut push = |path, types| {
            keys.push(Key {
                path,
                types,
                about: about.trim_end_matches('.').to_owned(),
            })
        };

        match items["properties"].as_object() {
            // The list's objects repeat the keys of the enclosing object.
            Some(inner)
                if inner
                    .iter()
                    .all(|(key, schema)| properties.get(key) == Some(schema)) =>
            {
                push(format!("{path}[]"), "object".into());
            }
            Some(_) => flatten(items, &format!("{path}[]."), keys),
            None if items.is_object() => push(format!("{path}[]"), types(items)),
            None if value["properties"].is_object() => flatten(value, &format!("{path}."), keys),
            None => push(path, types(value)),
        }
    }
}

/// The types of a value, in the words of `docs/reference/json.md`.
fn types(schema: &Value) -> String {
    let word = |kind: &Value| match kind.as_str() {
        Some("string") => "text",
        Some("integer" | "number") => "number",
        Some("boolean") => "boolean",
        Some("null") => "null",
        // A map, whose keys are data.
        Some("object") => "any",
        other => panic!("docs/reference/json.md has no word for a value of type {other:?}"),
    };
    match &schema["type"] {
        Value::Null => "any".into(),
        Value::Array(kinds) => kinds.iter().map(word).collect::<Vec<_>>().join(" or "),
        kind => word(kind).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use clap::{Command, CommandFactory};

    use super::{super::args::Cli, HEADING};

    /// The test writes everything below this line of the page.
    const MARK: &str = "<!-- UPDATE_DOCS=1 cargo test --lib json_page writes what follows -->\n";

    /// Every command that does something itself, and the end of its help.
    fn commands(command: &Command, name: &str, out: &mut Vec<(String, String)>) {
        let below = || {
            command
                .get_subcommands()
                .filter(|sub| sub.get_name() != "help")
        };
        if below().next().is_none() || command.is_args_conflicts_with_subcommands_set() {
            out.push((
                name.to_owned(),
                command
                    .get_after_help()
                    .map(ToString::to_string)
                    .unwrap_or_default(),
            ));
        }
        below()
            .for_each(|sub| commands(sub, format!("{name} {}", sub.get_name()).trim_start(), out));
    }

    /// The keys in a command's help as a table; `None` for a command that prints no JSON.
    fn table(help: &str) -> Option<String> {
        let lines = Vec::from_iter(help.split_once(HEADING)?.1.lines().map(str::trim));
        let rows = Vec::from_iter(lines.chunks(2).map(|key| {
            let (path, types) = key[0].split_once(": ").unwrap();
            assert!(!key[1].is_empty(), "the key {path} has no description");
            format!("| `{path}` | {types} | {}", key[1])
        }));

        Some(format!(
            "| key | type | value |\n|---|---|---|\n{} |\n",
            rows.join(" |\n")
        ))
    }

    #[test]
    fn json_page_lists_the_keys_of_every_output_type() {
        let mut cli = Cli::command();
        let mut all = Vec::new();
        cli.build();
        commands(&cli, "", &mut all);

        let mut tables = Vec::<(String, String)>::new();
        let mut without = Vec::new();
        for (name, help) in all {
            match table(&help) {
                None => without.push(format!("`{name}`")),
                Some(table) => match tables.iter_mut().find(|(_, other)| *other == table) {
                    Some((names, _)) => names.push_str(&format!(", `{name}`")),
                    None => tables.push((format!("`{name}`"), table)),
                },
            }
        }

        let tables: String = tables
            .iter()
            .map(|(names, table)| format!("\n## {names}\n\n{table}"))
            .collect();
        let generated = format!(
            "{tables}\n## Commands without JSON\n\n{}\n",
            without.join(", ")
        );

        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/json.md");
        let page = fs::read_to_string(&path).unwrap();
        let (head, current) = page.split_once(MARK).expect("the mark is on the page");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            return fs::write(&path, format!("{head}{MARK}{generated}")).unwrap();
        }
        assert!(
            current == generated,
            "docs/reference/json.md differs from the output types: run \
             UPDATE_DOCS=1 cargo test --lib json_page"
        );
    }
}
