//! Sans-IO: converts dates to the form 2026-12-31, which queries can compare.

use jiff::civil::{Date, Time};

use super::columns::Readings;

/// Formats with one meaning. `%d.%m.%y` is left out, because version numbers look like it.
const UNAMBIGUOUS: [&str; 9] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const DAY_FIRST: [&str; 3] = ["%d/%m/%Y", "%d/%m/%y", "%d-%m-%Y"];
const MONTH_FIRST: [&str; 3] = ["%m/%d/%Y", "%m/%d/%y", "%m-%d-%Y"];
const TIMES: [&str; 4] = ["%H:%M", "%H:%M:%S%.f", "%I:%M %p", "%I:%M:%S %p"];
/// A two-digit year is at most this many years in the future, as in Java and ICU.
const YEARS_AHEAD: i16 = 20;

/// The text in ISO 8601, read with the day first and with the month first.
pub(super) fn readings(text: &str, this_year: i16) -> Readings {
    let count = |wanted: fn(&u8) -> bool| text.bytes().filter(wanted).count();
    // Most texts are ruled out here, at a fraction of the cost.
    if text.len() > 40 || count(u8::is_ascii_digit) < 3 || count(|byte| b"-/. ".contains(byte)) < 2
    {
        return [None, None];
    }

    let read = |formats: &[&str]| {
        formats
            .iter()
            .find_map(|format| iso(text, format, this_year))
    };
    let is_iso = || {
        text.get(..10)
            .is_some_and(|day| day.parse::<Date>().is_ok())
    };
    match read(&UNAMBIGUOUS).or_else(|| is_iso().then(|| text.to_owned())) {
        Some(date) => [Some(date.clone()), Some(date)],
        None => [read(&DAY_FIRST), read(&MONTH_FIRST)],
    }
}

/// Converts a date in `format`, optionally followed by a time, to ISO 8601.
fn iso(text: &str, format: &str, this_year: i16) -> Option<String> {
    let (day, time) = match text.find(':') {
        Some(colon) => text.split_at(text[..colon].rfind(' ')?),
        None => (text, ""),
    };

    let mut date = Date::strptime(format, day)
        .ok()
        .filter(|date| date.year() >= 1000)?;
    if format.ends_with("%y") {
        let latest = this_year + YEARS_AHEAD;
        let year = latest - (latest - date.year()).rem_euclid(100);
        date = Date::new(year, date.month(), date.day()).ok()?;
    }

    if time.is_empty() {
        return Some(date.to_string());
    }
    let time = TIMES
        .iter()
        .find_map(|format| Time::strptime(format, time.trim()).ok())?;
    Some(date.to_datetime(time).to_string())
}

/// Whether a number in this column is likely a date: a spreadsheet's serial number, or pandas'
/// milliseconds since 1970.
pub(crate) fn is_serial(column: &str, number: i64) -> bool {
    const NAMES: [&str; 8] = [
        "date",
        "day",
        "_at",
        "published",
        "created",
        "modified",
        "updated",
        "due",
    ];

    matches!(number, 20_000..60_000 | 100_000_000_000..4_000_000_000_000)
        && NAMES
            .iter()
            .any(|name| column.to_lowercase().ends_with(name))
}
