//! Sans-IO: reads one list: an optional header up to `---`, then a rule with optional hints on each
//! line.

use std::io::{self, BufRead, BufReader, Read};

use super::{
    header::{self, DEFAULT_STATUS, STATUS_HINT},
    rules::{Action, Rule, Rules},
};
use crate::text_file;

/// The specification's size limits for the header and for a line.
const MAX_HEADER_BYTES: u64 = 1 << 20;
const MAX_LINE_BYTES: u64 = 2 << 20;
/// The size limit of a list, because all rules are kept in memory.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// The parsed content of a list. Invalid lines are counted in `faults`; the other lines still
/// apply.
#[derive(Default)]
pub(super) struct List {
    pub rules: Rules,
    pub count: usize,
    pub faults: usize,
    pub first_fault: Option<String>,
}

impl List {
    pub(super) fn read(file: impl Read) -> io::Result<List> {
        let mut file = text_file::decoder(file).take(MAX_FILE_BYTES);
        let mut start = Vec::new();
        file.by_ref()
            .take(MAX_HEADER_BYTES)
            .read_to_end(&mut start)?;

        // NUL bytes at the start are typical of UTF-16 without a byte order mark.
        if start.iter().take(8).any(|byte| *byte == 0) {
            return Err(io::Error::other(
                "the file is not UTF-8 text; save it as UTF-8",
            ));
        }

        let (header_lines, status) = read_header(&start)?;

        let mut list = List::default();
        let mut line = Vec::new();
        let mut lines = BufReader::new(start.as_slice().chain(&mut file));
        for number in 1.. {
            line.clear();
            match lines
                .by_ref()
                .take(MAX_LINE_BYTES + 1)
                .read_until(b'\n', &mut line)? as u64
            {
                0 => break,
                1..=MAX_LINE_BYTES => {}
                _ => return Err(io::Error::other(format!("line {number} exceeds 2 MiB"))),
            }

            if number as usize > header_lines
                && let Err(reason) = list.add(&String::from_utf8_lossy(&line), number, status)
            {
                list.faults += 1;
                list.first_fault
                    .get_or_insert_with(|| format!("line {number}: {reason}"));
            }
        }

        if file.limit() == 0 {
            return Err(io::Error::other("the file must be smaller than 1 GiB"));
        }
        Ok(list)
    }

    /// Parses one line and adds its rule. An invalid hint is reported, but its rule still applies.
    fn add(&mut self, text: &str, line: u32, status: u16) -> Result<(), String> {
        let mut words = text
            .trim_start_matches('\u{feff}')
            .split_whitespace()
            .take_while(|word| !word.starts_with('#'));
        let Some(item) = words.next() else {
            return Ok(());
        };

        let hinted = words.try_fold(status, |status, hint| match hint.split_once([':', '=']) {
            Some((STATUS_HINT, value)) => header::parse_status(value),
            Some(_) => Ok(status),
            None => Err(
                "expected `name:value` hints after the rule; write a space in a path as `%20`"
                    .into(),
            ),
        });

        // Kubo also accepts `+` and `-`, from drafts of the format.
        let (item, action) = match item.strip_prefix(['!', '+', '-']) {
            Some(item) => (item, Action::Allow),
            None => (
                item,
                Action::Deny {
                    status: *hinted.as_ref().unwrap_or(&status),
                },
            ),
        };

        self.rules.add(item, Rule { line, action })?;
        self.count += 1;
        hinted.map(drop)
    }
}

/// Returns the number of header lines, including `---`, and the HTTP status that the header sets.
fn read_header(start: &[u8]) -> io::Result<(usize, u16)> {
    let start = String::from_utf8_lossy(start);
    let Some(end) = start.lines().position(|line| line.trim() == "---") else {
        return Ok((0, DEFAULT_STATUS));
    };

    let status = header::parse(&start.split_inclusive('\n').take(end).collect::<String>())
        .map_err(|reason| io::Error::other(format!("invalid header above `---`: {reason}")))?;
    Ok((end + 1, status))
}

/// A fuzz target: any list can be queried, and a rule at its end overrides all others.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let query = super::rules::Query::new(super::Root::Domain("a.example"), "b");
    // The added rule is in UTF-8, so the list must not begin with the mark of UTF-16.
    let text = text_file::decoder(data);
    if let Ok(list) = List::read(b"\n".chain(text).chain(&b"\n!/ipns/a.example/b\n"[..])) {
        assert_eq!(
            list.rules.last_match(&query).map(|rule| rule.action),
            Some(Action::Allow)
        );
    }
}
