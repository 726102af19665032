//! Formats an output as YAML or as a table, with the same values as its JSON.

// As a trait object, so that each writer is compiled once and not for every command.
use erased_serde::Serialize;
use serde_json::{Map, Value};

use super::{long_numbers, printable::printable};

/// Rows that are buffered to compute the widths of columns; wider cells in later rows are not
/// aligned.
const BUFFERED_ROWS: usize = 1000;

/// Maximum width of a column, in characters.
const MAX_COLUMN_WIDTH: usize = 200;

/// A value as YAML.
pub(crate) fn yaml(value: &dyn Serialize) -> String {
    // By way of JSON, since a task's values are text that only its serializer embeds. A CBOR value
    // keeps the order of keys. JSON that nests too deeply for it is YAML too.
    let json = serde_json::to_string(value).expect("plain data becomes JSON");
    match serde_json::from_str::<ciborium::Value>(&long_numbers::quote(&json)) {
        Ok(value) => serde_saphyr::to_string(&value).expect("plain data becomes YAML"),
        Err(_) => json + "\n",
    }
}

/// One item of a list below a key, as YAML.
pub(crate) fn yaml_item(value: &dyn Serialize) -> String {
    let mut out = String::new();
    for (number, line) in yaml(value).lines().enumerate() {
        out.push_str(match (number, line.is_empty()) {
            (0, _) => "- ",
            (_, true) => "",
            _ => "  ",
        });
        out.push_str(line);
        out.push('\n');
    }
    out
}

/// A value as text in columns: the objects of a list below a line of their keys, other values
/// beside their keys.
pub(crate) fn table(value: &dyn Serialize) -> String {
    table_of(table_value(value))
}

/// A value as a table shows it.
pub(crate) fn table_value(value: &dyn Serialize) -> Value {
    let json = serde_json::to_string(value).expect("plain data becomes JSON");
    // JSON that nests too deeply for the reader stays text.
    serde_json::from_str(&long_numbers::quote(&json)).unwrap_or_else(|_| json.clone().into())
}

fn table_of(value: Value) -> String {
    let Value::Object(object) = value else {
        return format!("{}\n", cells(&value).join("\n"));
    };
    let list = object
        .iter()
        .find_map(|(key, value)| objects(value).map(|list| (key, list)));
    let Some((key, list)) = list else {
        return pairs(&object, |_, _| true);
    };

    // Keys that repeat the last object of the list are left out.
    let last = list.last().copied();
    let mut out = pairs(&object, |name, value| {
        name != key && last.and_then(|last| last.get(name)) != Some(value)
    });
    if !out.is_empty() {
        out.push('\n');
    }

    let mut table = Table::default();
    for row in list {
        out.push_str(&table.row(row));
    }
    out + &table.end()
}

/// The items of a list that are all objects.
fn objects(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    let list = value.as_array().filter(|list| !list.is_empty())?;
    list.iter().map(Value::as_object).collect()
}

/// Formats the fields that `shown` accepts as two columns, keys and values.
fn pairs(object: &Map<String, Value>, shown: impl Fn(&String, &Value) -> bool) -> String {
    let object: Vec<_> = object
        .iter()
        .filter(|(key, value)| shown(key, value))
        .collect();
    let width = object
        .iter()
        .map(|(key, _)| key.chars().count())
        .max()
        .unwrap_or(0);

    let mut out = String::new();
    for (key, value) in object {
        for (number, cell) in cells(value).into_iter().enumerate() {
            let key = if number == 0 { key } else { "" };
            out.push_str(format!("{key:width$}  {cell}").trim_end());
            out.push('\n');
        }
    }
    out
}

/// The values of a list, or the value itself.
fn cells(value: &Value) -> Vec<String> {
    match value.as_array() {
        Some(list) if list.is_empty() => vec!["-".into()],
        Some(list) => list.iter().map(cell).collect(),
        None => vec![cell(value)],
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => printable(text),
        other => other.to_string(),
    }
}

/// Aligned rows with the same keys. At most [`BUFFERED_ROWS`] rows are in memory.
#[derive(Default)]
pub(crate) struct Table {
    columns: Vec<String>,
    /// The cells of each buffered row: the text, and whether it is a number or null.
    buffered: Vec<Vec<(String, bool)>>,
    /// Set when the first rows are printed: each column's width, and whether it holds numbers.
    layout: Option<Vec<(usize, bool)>>,
}

impl Table {
    /// Adds a row and returns the text that is ready to print.
    pub(crate) fn row(&mut self, row: &Map<String, Value>) -> String {
        if self.columns.is_empty() {
            self.columns = row.keys().cloned().collect();
        }

        let none = Value::Null;
        let cells = self
            .columns
            .iter()
            .map(|column| row.get(column).unwrap_or(&none));
        let cells: Vec<_> = cells
            .map(|value| (cell(value), value.is_number() || value.is_null()))
            .collect();

        match &self.layout {
            Some(layout) => line(cells.into_iter().map(|(text, _)| text), layout),
            None => {
                self.buffered.push(cells);
                if self.buffered.len() < BUFFERED_ROWS {
                    String::new()
                } else {
                    self.end()
                }
            }
        }
    }

    /// Returns the buffered rows.
    pub(crate) fn end(&mut self) -> String {
        if self.layout.is_some() || self.columns.is_empty() {
            return String::new();
        }

        let mut layout: Vec<_> = self
            .columns
            .iter()
            .map(|column| (column.chars().count(), true))
            .collect();
        for row in &self.buffered {
            for ((width, numbers), (text, number)) in layout.iter_mut().zip(row) {
                *width = text.chars().count().min(MAX_COLUMN_WIDTH).max(*width);
                *numbers &= number;
            }
        }

        let mut out = line(
            self.columns.iter().map(|column| column.to_uppercase()),
            &layout,
        );
        for row in self.buffered.drain(..) {
            out.push_str(&line(row.into_iter().map(|(text, _)| text), &layout));
        }
        self.layout = Some(layout);
        out
    }
}

fn line(cells: impl Iterator<Item = String>, layout: &[(usize, bool)]) -> String {
    let cells = cells.zip(layout).map(|(text, &(width, is_numeric))| {
        if is_numeric {
            format!("{text:>width$}")
        } else {
            format!("{text:width$}")
        }
    });
    let mut out = cells.collect::<Vec<_>>().join("  ").trim_end().to_owned();
    out.push('\n');
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_has_the_same_values_as_json() {
        let odd = [
            "",
            "yes",
            "null",
            "1e3",
            "0x10",
            " a",
            "a: b",
            "- a",
            "a\nb\n",
            "#",
            "ä\t\u{1}",
            "'\"",
            "~",
            "2026-01-01",
        ];
        let value = json!({
            "none": null, "flag": true, "number": u64::MAX, "minus": -1, "half": 0.5,
            "empty": [], "nothing": {}, "list": odd,
            "objects": [{"a": 1, "b": odd}, {"a": null}],
            "deep": {"er": {"still": [[1, 2], []]}},
        });

        let back: Value = serde_saphyr::from_str(&yaml(&value)).unwrap();
        assert_eq!(back, value);

        let items: String = value["objects"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| yaml_item(item))
            .collect();
        let back: Value = serde_saphyr::from_str(&format!("objects:\n{items}")).unwrap();
        assert_eq!(back["objects"], value["objects"]);
    }

    #[test]
    fn tables_are_aligned() {
        let pins = json!({"pins": [
            {"cid": "Qm1", "name": null, "size": 5},
            {"cid": "Qm22", "name": "a\nb", "size": 1234},
        ]});
        let expected = "CID   NAME  SIZE\nQm1   -        5\nQm22  a\\nb  1234\n";
        assert_eq!(table(&pins), expected);

        // Fields that repeat the last item go, others stay.
        let added =
            json!({"cid": "Qm2", "pinned": true, "roots": [{"cid": "Qm1"}, {"cid": "Qm2"}]});
        assert_eq!(table(&added), "pinned  true\n\nCID\nQm1\nQm2\n");

        let id =
            json!({"id": "12D3", "addresses": ["/ip4/1", "/ip4/2"], "none": [], "deep": {"a": 1}});
        assert_eq!(
            table(&id),
            "addresses  /ip4/1\n           /ip4/2\n\
             deep       {\"a\":1}\n\
             id         12D3\n\
             none       -\n"
        );
    }

    #[test]
    fn long_tables_are_printed_before_their_end() {
        let mut table = Table::default();
        let row = |n: usize| json!({"n": n}).as_object().unwrap().clone();

        assert!((1..BUFFERED_ROWS).all(|n| table.row(&row(n)).is_empty()));
        assert_eq!(
            table.row(&row(BUFFERED_ROWS)).lines().count(),
            BUFFERED_ROWS + 1
        );
        assert_eq!(table.row(&row(7)), "   7\n");
        assert_eq!(table.row(&row(123_456)), "123456\n");
        assert_eq!(table.end(), "");

        // A cell as wide as a list of a thousand CIDs widens no column by as much.
        table = Table::default();
        table.row(
            json!({"a": "x".repeat(100_000), "b": 1})
                .as_object()
                .unwrap(),
        );
        assert!(table.end().len() < 101_000);
    }
}
