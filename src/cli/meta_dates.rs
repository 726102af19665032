//! Dates in tables: the spellings of spreadsheets become 2026-12-31, which queries can compare.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::{Date, Time};

use crate::{http::model::MetaRecord, metadata::Property};

/// `%d.%m.%y` is missing, because version numbers look like it.
const DAYS: [&str; 14] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d/%m/%y",
    "%m/%d/%y",
    "%d-%m-%Y",
    "%m-%d-%Y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%d %b %Y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const TIMES: [&str; 4] = ["%H:%M", "%H:%M:%S", "%I:%M %p", "%I:%M:%S %p"];

/// A day in this spelling, with or without a time behind it, as ISO 8601 writes it.
fn iso(text: &str, spelling: &str) -> Option<String> {
    let (day, time) = match text.find(':') {
        Some(colon) => text.split_at(text[..colon].rfind(' ')?),
        None => (text, ""),
    };
    let day = Date::strptime(spelling, day).ok().filter(|day| day.year() >= 1000)?;
    if time.is_empty() {
        return Some(day.to_string());
    }
    let time = TIMES.iter().find_map(|spelling| Time::strptime(spelling, time.trim()).ok())?;
    Some(day.to_datetime(time).to_string())
}

/// Rewrites the properties whose values are all dates of one spelling. A column that reads as day/month and as month/day
/// stays as it is.
pub fn normalise(records: &mut [MetaRecord]) {
    let mut columns: BTreeMap<&String, Vec<&mut Property>> = BTreeMap::new();
    for (name, value) in records.iter_mut().flat_map(|record| &mut record.properties) {
        columns.entry(name).or_default().push(value);
    }
    for cells in columns.into_values() {
        let read = |spelling: &&str| cells.iter().map(|cell| iso(&cell.to_string(), spelling)).collect();
        let mut readings: BTreeSet<Vec<String>> = DAYS.iter().filter_map(read).collect();
        if let (Some(dates), None) = (readings.pop_first(), readings.pop_first()) {
            cells.into_iter().zip(dates).for_each(|(cell, date)| *cell = Property::Text(date));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::meta_table::read;

    #[test]
    fn a_column_decides_how_its_dates_are_read() {
        for (first, second, read_as) in [
            ("03.04.2026", "1.1.2026", "2026-04-03"),
            ("3/4/2026", "12/31/2026", "2026-03-04"),
            ("03/04/26", "31/12/26", "2026-04-03"),
            ("3-Apr-26", "31-Dec-26", "2026-04-03"),
            ("May 3, 2026", "May 4, 2026", "2026-05-03"),
            ("12/31/2026 1:05 PM", "1/1/2026", "2026-12-31T13:05:00"),
            ("3/4/2026", "5/6/2026", "3/4/2026"),
            ("1.2.10", "1.3.11", "1.2.10"),
            ("03.04.2026", "soon", "03.04.2026"),
        ] {
            let records = read(format!("cid;due\na;{first}\nb;{second}\n").as_bytes()).unwrap();
            assert_eq!(records[0].properties["due"].to_string(), read_as);
        }
    }
}
