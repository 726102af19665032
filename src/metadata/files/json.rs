//! The rows of a JSON file: our own records, those of `ipfs_kit_py`, and the flat ones of pandas.

use std::{collections::HashMap, fmt, io::BufRead};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    Rows,
    json_objects::{Objects, as_json},
    row::{Cell, Position, Row},
};
use crate::names::{PROPERTY, Part};

/// Deepest nesting within a record.
const MAX_DEPTH: usize = 8;
/// Longest key, which exceeds any valid property name. It bounds memory, as each value below a key
/// gets a copy of it.
const MAX_NAME_BYTES: usize = 256;

type Cells = Vec<(String, Cell)>;

/// The members of an object, with unparsed values. A map would drop repeated keys, and parsing a
/// number could lose digits.
#[derive(Default)]
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members::default())
    }
}

impl<'a> Members<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        self.0
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.get())
    }
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| format!("{error} of the object"))
}

fn check_name(name: &str) -> Result<(), String> {
    if name.len() > MAX_NAME_BYTES {
        Err(format!("a key of {} bytes is too long", name.len()))
    } else {
        Ok(())
    }
}

/// Reads the rows of a JSON file, one object at a time.
pub(super) fn rows<'a>(input: impl BufRead + 'a) -> Rows<'a> {
    let mut objects = Objects::new(input);
    let mut position = Position { line: 0, record: 0 };
    let mut rows_of = move |line: u64, json: &str| {
        let records = match records(json) {
            Ok(records) => records.into_iter().map(cells).collect(),
            Err(reason) => vec![Err(reason)],
        };
        let row = |cells: Result<Cells, String>| {
            let record = if position.line == line {
                position.record + 1
            } else {
                1
            };
            position = Position { line, record };
            cells
                .map(|cells| Row::new(position, cells))
                .map_err(|reason| format!("{position}: {reason}"))
        };
        records.into_iter().map(row).collect()
    };

    let objects = std::iter::from_fn(move || objects.next_object().transpose());
    Box::new(objects.flat_map(move |object| match object {
        Ok((line, json)) => rows_of(line, &json),
        Err(reason) => vec![Err(reason)],
    }))
}

/// The records in an object: itself, its list `records`, or the rows of pandas'
/// `{"cid": {"0": …}, "name": {"0": …}}`.
fn records(json: &str) -> Result<Vec<Members<'_>>, String> {
    let object: Members<'_> = parse(json)?;
    match (object.get("cid"), object.get("records")) {
        (None, Some(list)) => parse(list),
        (None, None) => Err("the object has no key 'cid'; in pandas, use orient='records'".into()),
        (Some(cid), _) if cid.starts_with('{') => {
            let mut rows = Vec::new();
            let mut by_label = HashMap::new();
            for (column, values) in object.0 {
                check_name(&column)?;
                for (label, value) in parse::<Members<'_>>(values.get())?.0 {
                    let at = *by_label.entry(label).or_insert_with(|| {
                        rows.push(Members::default());
                        rows.len() - 1
                    });
                    rows[at].0.push((column.clone(), value));
                }
            }
            Ok(rows)
        }
        (Some(_), _) => Ok(vec![object]),
    }
}

fn cells(record: Members<'_>) -> Result<Cells, String> {
    let mut out = Vec::with_capacity(record.0.len());
    for (name, value) in record.0 {
        flatten(name, value.get(), 0, &mut out)?;
    }
    Ok(out)
}

/// Adds the cells of a value. Those of an object are named `outer.inner`.
fn flatten(name: String, json: &str, depth: usize, out: &mut Cells) -> Result<(), String> {
    check_name(&name)?;
    if depth > MAX_DEPTH {
        return Err(format!(
            "'{name}' is nested more than {MAX_DEPTH} levels deep"
        ));
    }

    let members = if json.starts_with('{') {
        let object: Members<'_> = parse(json)?;
        if name.starts_with("storage_locations.s3") {
            out.extend(s3_url(&object).map(|url| ("locations".to_owned(), Cell::List(vec![url]))));
        }
        object.0
    } else if !json.starts_with('[') {
        out.extend(scalar(json)?.map(|cell| (name, cell)));
        return Ok(());
    } else if let Some(items) = scalars(json) {
        if !items.is_empty() {
            out.push((name, Cell::List(items)));
        }
        return Ok(());
    } else {
        parse::<Vec<&RawValue>>(json)?
            .into_iter()
            .enumerate()
            .map(|(at, item)| (at.to_string(), item))
            .collect()
    };

    if Part::named(&name).is_some_and(|part| !matches!(part, Part::Author | Part::Time)) {
        return Err(format!("'{name}' cannot hold objects"));
    }

    for (key, value) in members {
        let path = format!("{name}.{key}");
        let inner = match name.as_str() {
            "properties" => format!("{PROPERTY}{key}"),
            "metadata" if Part::aliased(&path).is_none() => key,
            _ => path,
        };
        flatten(inner, value.get(), depth + 1, out)?;
    }
    Ok(())
}

/// The URL of an S3 storage location in a record of `ipfs_kit_py`.
fn s3_url(copy: &Members<'_>) -> Option<String> {
    let text = |key| parse::<String>(copy.get(key)?).ok();
    Some(format!("s3://{}/{}", text("bucket")?, text("key")?))
}

fn scalar(json: &str) -> Result<Option<Cell>, String> {
    Ok(match json {
        "null" => None,
        "true" | "false" => Some(Cell::Flag(json == "true")),
        _ if json.starts_with('"') => Some(Cell::Text(parse(json)?)),
        _ => Some(Cell::Number(json.into())),
    })
}

/// The items of an array without arrays and objects in it.
fn scalars(json: &str) -> Option<Vec<String>> {
    let mut out = Vec::new();
    for item in parse::<Vec<&RawValue>>(json).ok()? {
        let item = item.get();
        if item.starts_with(['[', '{']) {
            return None;
        }
        out.extend(scalar(item).ok()?.map(Cell::into_text));
    }
    Some(out)
}

/// The items of a list in a table's cell.
pub(super) fn list(cell: &str) -> Option<Vec<String>> {
    scalars(&as_json(cell)?)
}

/// The cells of an object in a table's cell.
pub(super) fn nested(column: &str, cell: &str) -> Option<Cells> {
    let mut out = Vec::new();
    flatten(column.into(), &as_json(cell)?, 0, &mut out).ok()?;
    Some(out)
}
