//! Sans-IO: reads one list: an optional header up to `---`, then a rule with optional hints on each
//! line.

use std::io::{self, BufRead, BufReader, Read};

use super::{
    header::{self, DEFAULT_STATUS, STATUS_HINT},
    rules::{Action, Rule, Rules},
};

/// The limits of the specification.
const MAX_HEADER_BYTES: u64 = 1 << 20;
const MAX_LINE_BYTES: u64 = 2 << 20;
/// All rules are kept in memory.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// The content of a list. Faulty lines do not keep the others from applying.
#[derive(Default)]
pub(super) struct List {
    pub rules: Rules,
    pub count: usize,
    pub faults: usize,
    pub first_fault: Option<String>,
}

impl List {
    pub(super) fn read(file: impl Read) -> io::Result<List> {
        let mut file = file.take(MAX_FILE_BYTES);
        let mut start = Vec::new();
        file.by_ref()
            .take(MAX_HEADER_BYTES)
            .read_to_end(&mut start)?;
        if start.iter().take(8).any(|byte| *byte == 0) {
            return Err(io::Error::other(
                "it is not text in UTF-8; save it in that encoding",
            ));
        }
        if start.trim_ascii_end().contains(&b'\r') && !start.contains(&b'\n') {
            return Err(io::Error::other(
                "its lines end in CR; save it with LF or CRLF",
            ));
        }
        let start = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&start);
        let (header_lines, status) = read_header(start)?;
        let mut list = List::default();
        let mut line = Vec::new();
        let mut lines = BufReader::new(start.chain(&mut file));
        for number in 1.. {
            line.clear();
            match lines
                .by_ref()
                .take(MAX_LINE_BYTES + 1)
                .read_until(b'\n', &mut line)? as u64
            {
                0 => break,
                1..=MAX_LINE_BYTES => {}
                _ => return Err(io::Error::other(format!("line {number} has over 2 MiB"))),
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
            return Err(io::Error::other("it has 1 GiB or more"));
        }
        Ok(list)
    }

    /// A rule with a faulty hint still applies.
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
                "only hints such as name:value may follow a rule; a space in a path is %20".into(),
            ),
        });
        // Kubo also takes the signs of the format's drafts.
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

/// The number of lines up to and with `---`, and the status that they set.
fn read_header(start: &[u8]) -> io::Result<(usize, u16)> {
    let start = String::from_utf8_lossy(start);
    let Some(end) = start.lines().position(|line| line.trim() == "---") else {
        return Ok((0, DEFAULT_STATUS));
    };
    let status = header::parse(&start.split_inclusive('\n').take(end).collect::<String>())
        .map_err(|reason| {
            io::Error::other(format!("the header, above '---', is unusable: {reason}"))
        })?;
    Ok((end + 1, status))
}

/// A fuzz target: any list can be queried, and a rule at its end overrides all others.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let query = super::rules::Query::new(super::Root::Domain("a.example"), "b");
    if let Ok(list) = List::read(data.chain(&b"\n!/ipns/a.example/b\n"[..])) {
        assert_eq!(
            list.rules.last_match(&query).map(|rule| rule.action),
            Some(Action::Allow)
        );
    }
}
