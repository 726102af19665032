//! Sans-IO: changes one setting in the text of a settings file and leaves every other byte
//! unchanged.

use super::tree::{Content, Entry, Node, parse};

/// Sets the setting `path` to `value`, one word or several; returns the new text.
///
/// Fails if the file cannot be parsed, or if its syntax does not allow the change.
pub(crate) fn set(
    text: &str,
    path: &[&str],
    value: &[String],
    list: bool,
    json: bool,
) -> Result<String, String> {
    let before = parse(text).map_err(|error| {
        format!(
            "{}:{}: {}",
            error.position.line, error.position.column, error.reason
        )
    })?;

    if json && !text.trim().is_empty() && !matches!(before.content, Content::Map { flow: true, .. })
    {
        return Err("invalid JSON: expected '{' at the start of the file".into());
    }

    let rendered = render(value, list, json);
    let edited = match find(&before, path) {
        Ok(node) => replace(text, node, &rendered),
        Err(parent) => insert(text, &parent, &path[parent.depth..], &rendered, json),
    };

    // Check by parsing: the setting has its new value, and all others are unchanged.
    let wanted = path.join(".");
    let others = |root: &Node| -> Vec<(String, String)> {
        let leaves = root
            .leaves()
            .into_iter()
            .map(|(path, _, node)| (path.join("."), words(node).join("\n")));
        leaves
            .filter(|(name, value)| *name != wanted && !value.is_empty())
            .collect()
    };
    let is_correct = parse(&edited).is_ok_and(|after| {
        others(&after) == others(&before)
            && find(&after, path).is_ok_and(|node| words(node) == value)
    });
    if !is_correct {
        return Err(format!(
            "cannot change `{wanted}` automatically in this file's syntax; change it by hand"
        ));
    }
    Ok(edited)
}

/// The words of a value.
pub(crate) fn words(node: &Node) -> Vec<String> {
    match &node.content {
        Content::Scalar(text) if text.is_empty() => Vec::new(),
        Content::Scalar(text) => vec![text.clone()],
        Content::List(items) => items.iter().flat_map(words).collect(),
        Content::Map { .. } => Vec::new(),
    }
}

/// The innermost existing map on the path of a missing setting.
#[derive(Debug)]
struct Parent<'a> {
    /// The map, or an empty value that can become one.
    map: &'a Node,
    /// The number of path segments that lead to the map.
    depth: usize,
    /// The indentation of new entries, if the map has none yet.
    indent: usize,
}

/// Finds the value at `path`, or else the map into which it would be inserted.
fn find<'a>(root: &'a Node, path: &[&str]) -> Result<&'a Node, Parent<'a>> {
    let mut parent = Parent {
        map: root,
        depth: 0,
        indent: 0,
    };

    for name in path {
        let Content::Map { entries, .. } = &parent.map.content else {
            break;
        };
        let Some(entry) = entries.iter().find(|entry| entry.key == *name) else {
            break;
        };
        if parent.depth + 1 == path.len() {
            return Ok(&entry.value);
        }

        let can_hold_entries = match &entry.value.content {
            Content::Map { .. } => true,
            Content::Scalar(text) => text.is_empty(),
            Content::List(_) => false,
        };
        if !can_hold_entries {
            break;
        }

        parent = Parent {
            map: &entry.value,
            depth: parent.depth + 1,
            indent: entry.position.column + 1,
        };
    }
    Err(parent)
}

fn replace(text: &str, node: &Node, value: &str) -> String {
    let start = node.span.start;
    let end = node.span.end;
    let before = &text[..start];

    // The first item of a block list is on its own line, so the new value is indented there.
    let line = &before[before.rfind('\n').map_or(0, |at| at + 1)..];
    let space = match before.chars().last() {
        Some(':') => " ",
        _ if matches!(node.content, Content::List(_)) && line.trim().is_empty() && start > 0 => {
            "  "
        }
        _ => "",
    };
    format!("{before}{space}{value}{}", &text[end..])
}

/// Adds the nested entry `names: value` to `parent`, in that map's style.
fn insert(text: &str, parent: &Parent<'_>, names: &[&str], value: &str, json: bool) -> String {
    let (flow, entries): (bool, &[Entry]) = match &parent.map.content {
        Content::Map { entries, flow } => (*flow, entries),
        _ => (false, &[]),
    };

    if json || flow {
        insert_flow(text, parent.map, entries, &nested(names, value))
    } else {
        insert_block(text, parent, entries, names, value)
    }
}

/// Appends the entry `new` to a map in braces.
fn insert_flow(text: &str, map: &Node, entries: &[Entry], new: &str) -> String {
    if map.span.is_empty() {
        return format!("{{\n  {new}\n}}\n");
    }

    let after_brace = map.span.start + 1;
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        return format!("{}{new}{}", &text[..after_brace], &text[after_brace..]);
    };

    // Repeat the white space before the first entry, to keep the file's layout.
    let gap = &text[after_brace..first.span.start];
    let gap = if gap.trim().is_empty() && !gap.is_empty() {
        gap
    } else {
        " "
    };
    let (before, rest) = text.split_at(last.value.span.end);
    format!("{before},{gap}{new}{rest}")
}

/// Appends the nested entry `names: value` to an indented map, with a line for each name.
fn insert_block(
    text: &str,
    parent: &Parent<'_>,
    entries: &[Entry],
    names: &[&str],
    value: &str,
) -> String {
    let indent = entries
        .first()
        .map_or(parent.indent, |first| first.position.column - 1);
    let mut new = String::new();
    for (depth, name) in names.iter().enumerate() {
        new.push_str(&format!("\n{}{name}:", " ".repeat(indent + 2 * depth)));
    }
    new.push_str(&format!(" {value}"));

    // Insert after the rest of the map's last line, which may be a comment.
    let map_end = entries
        .last()
        .map_or(parent.map.span.end, |last| last.value.span.end);
    let line_end = text[map_end..]
        .find('\n')
        .map_or(text.len(), |offset| map_end + offset);
    let (before, rest) = text.split_at(line_end);

    if before.is_empty() || (rest.is_empty() && before.ends_with('\n')) {
        format!("{before}{}\n{rest}", new.trim_start_matches('\n'))
    } else if rest.is_empty() {
        format!("{before}{new}\n")
    } else {
        format!("{before}{new}{rest}")
    }
}

/// Formats `value` below `names` in flow style: `"a": {"b": value}`.
fn nested(names: &[&str], value: &str) -> String {
    match names {
        [] => value.to_owned(),
        [last] => format!("{}: {value}", quoted(last)),
        [first, rest @ ..] => format!("{}: {{{}}}", quoted(first), nested(rest, value)),
    }
}

/// Formats a scalar or a list for a YAML or JSON file.
fn render(value: &[String], list: bool, json: bool) -> String {
    let scalar = |text: &String| {
        let number = json && text.parse::<u64>().is_ok_and(|n| n.to_string() == *text);
        let flag = json && matches!(text.as_str(), "true" | "false");
        if number || flag || (!json && plain(text)) {
            text.clone()
        } else {
            quoted(text)
        }
    };

    let items: Vec<String> = value.iter().map(scalar).collect();
    if list {
        format!("[{}]", items.join(", "))
    } else {
        items.concat()
    }
}

/// Whether the text needs no quotes in YAML, also in a list.
fn plain(text: &str) -> bool {
    let first = text
        .chars()
        .next()
        .is_some_and(|c| c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '_' | '~'));
    let others = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._~+@=:-".contains(c));
    first && others && !text.ends_with(':') && text != "~"
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_one(text: &str, path: &str, value: &str) -> String {
        let path: Vec<&str> = path.split('.').collect();
        set(text, &path, &[value.to_owned()], false, false).unwrap()
    }

    #[test]
    fn other_lines_are_unchanged() {
        let text = "# mine\nrole: worker   # for now\n\n\
         swarm: # the net\n  connections: 7 # few\n\n# the end\n";
        assert_eq!(
            set_one(text, "role", "master"),
            text.replace("worker ", "master ")
        );
        assert_eq!(
            set_one(text, "swarm.connections", "80"),
            text.replace("7 #", "80 #")
        );
        assert_eq!(
            set_one(text, "swarm.known_peers", "9"),
            text.replace("# few\n", "# few\n  known_peers: 9\n")
        );
        assert_eq!(
            set_one(text, "logging.level", "debug"),
            text.replace("# few\n", "# few\nlogging:\n  level: debug\n")
        );
        assert_eq!(set_one("", "a.b", "c"), "a:\n  b: c\n");
        assert_eq!(
            set_one("# only words\n", "a.b", "c"),
            "# only words\na:\n  b: c\n"
        );

        assert_eq!(set_one("x: 1", "a", "c"), "x: 1\na: c\n");
        assert_eq!(
            set_one("swarm:\nrole: worker\n", "swarm.x", "c"),
            "swarm:\n  x: c\nrole: worker\n"
        );
        assert_eq!(set_one("swarm:\n", "swarm", "c"), "swarm: c\n");
        assert_eq!(set_one("a: {b: 1}\n", "a.c", "2"), "a: {b: 1, \"c\": 2}\n");
        assert_eq!(
            set_one("a: x\n", "a", "two words: here"),
            "a: \"two words: here\"\n"
        );
    }

    #[test]
    fn lists_are_replaced_whole() {
        let values = vec!["/ip4/1.2.3.4/tcp/1".to_owned(), "b c".to_owned()];
        for text in [
            "l: [x, y]\nm: 1\n",
            "l: x\nm: 1\n",
            "l:\nm: 1\n",
            "l:\n  - x\n  - y\nm: 1\n",
            "l:\n- x\n- y\nm: 1\n",
            "m: 1\n",
        ] {
            let edited = set(text, &["l"], &values, true, false).unwrap();
            assert!(
                edited.contains("[/ip4/1.2.3.4/tcp/1, \"b c\"]") && edited.contains("m: 1\n"),
                "{edited}"
            );
        }
    }

    #[test]
    fn json_stays_json() {
        for text in [
            "",
            "{}",
            "{\"x\": 1}",
            "{\n\t\"x\": 1,\n\t\"a\": {\"c\": [1, 2]}\n}\n",
            "{\"a\": {}}",
            "{\"a\": {\"b\": 1}}",
        ] {
            let edited = set(text, &["a", "b"], &["say \"hi\"".to_owned()], false, true).unwrap();
            let value: serde_json::Value =
                serde_json::from_str(&edited).unwrap_or_else(|e| panic!("{edited}: {e}"));
            assert_eq!(value["a"]["b"], "say \"hi\"", "{edited}");
            assert_eq!(value.get("x").is_some(), text.contains("\"x\""), "{edited}");
            let edited = set(text, &["a", "b"], &["12".to_owned()], false, true).unwrap();
            assert!(edited.contains("\"b\": 12"), "{edited}");
        }
    }

    #[test]
    fn unsupported_edits_are_refused() {
        assert!(
            set("a: [1\n", &["a"], &["1".into()], false, false)
                .unwrap_err()
                .starts_with("1:4: ")
        );
        assert!(set("a: word\n", &["a", "b"], &["1".into()], false, false).is_err());
    }

    proptest::proptest! {
        /// For any file, the change is refused or affects only this value (which `set` itself
        /// checks).
        #[test]
        fn other_settings_are_unchanged(
            text in "[-abc:\\[\\]{},# \n'\"]{0,40}",
            value in "[ -~]{1,12}",
        ) {
            let value = value.trim().to_owned();
            if let (Ok(before), false) = (parse(&text), value.is_empty())
                && let Ok(edited) = set(&text, &["a", "b"], std::slice::from_ref(&value), false, false)
            {
                let after = parse(&edited).unwrap();
                proptest::prop_assert!(after.leaves().len() + 1 >= before.leaves().len());
                proptest::prop_assert_eq!(words(find(&after, &["a", "b"]).unwrap()), vec![value]);
            }
        }
    }
}
