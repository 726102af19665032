//! Sans-IO: texts and lists in the cells of a table.
//!
//! As in spreadsheets, an apostrophe in front marks a cell as text. An export writes one where a
//! spreadsheet would run the text as a formula, or an import would change it.

use super::{dates, json, numbers, row::property};
use crate::Property;

const MARK: char = '\'';
/// Separates the items of a list.
const ITEM_SEPARATOR: &str = "|";

/// Whether a spreadsheet may take the text for a formula. Japanese ones accept the signs in full
/// width.
pub(crate) fn is_formula(text: &str) -> bool {
    text.trim_start()
        .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// Whether an export must mark the text, so that spreadsheets and imports leave it unchanged.
fn needs_mark(text: &str, is_property: bool) -> bool {
    let text = text.trim_start_matches(MARK);
    if text.is_empty() || text != text.trim() {
        return true;
    }
    if !is_property {
        return is_formula(text);
    }

    let [with_point, with_comma] = numbers::property_readings(text);
    match with_point.or(with_comma) {
        _ if !matches!(property(text), Property::Text(_)) => true,
        // A plain decimal is a number to spreadsheets too, also a negative one.
        Some(number) => number != text,
        None => {
            is_formula(text)
                || dates::readings(text, 2000)
                    .iter()
                    .flatten()
                    .any(|date| date != text)
        }
    }
}

/// The cell for a text, with an apostrophe in front if it needs one.
pub(super) fn marked(text: &str, is_property: bool) -> String {
    if needs_mark(text, is_property) {
        format!("{MARK}{text}")
    } else {
        text.into()
    }
}

/// The text of a marked cell. Outside an export only a formula counts as marked, so `'90` keeps its
/// apostrophe.
pub(crate) fn unmarked(cell: &str, is_property: bool, exported: bool) -> Option<&str> {
    cell.strip_prefix(MARK).filter(|text| {
        if exported {
            needs_mark(text, is_property)
        } else {
            is_formula(text)
        }
    })
}

/// The items of `a|b`, of `["a", "b"]`, or of a list as Python and NumPy print it.
pub(super) fn split(text: &str) -> Vec<String> {
    if text.starts_with('[') {
        // NumPy prints no commas between the items.
        let with_commas = || text.replace("' '", "', '").replace("'\n '", "', '");
        if let Some(items) = json::list(text).or_else(|| json::list(&with_commas())) {
            return items;
        }
    }

    text.split(ITEM_SEPARATOR)
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(Into::into)
        .collect()
}

/// The reverse of [`split`]: `a|b` where that is unambiguous, else JSON.
pub(super) fn join(items: &[String]) -> String {
    let plain = items.join(ITEM_SEPARATOR);
    if split(&plain) == items {
        plain
    } else {
        serde_json::Value::from(items).to_string()
    }
}
