//! Sans-IO: the headers `Range` and `Content-Range`.

use std::ops::Range;

use http_range_header::{RangeUnsatisfiableError, parse_range_header};

/// No requested range is within the content.
#[derive(Debug)]
pub struct Unsatisfiable;

/// The ranges that a header requests of `size` bytes; none for the whole. A malformed header is
/// ignored (RFC 9110).
pub fn requested(header: Option<&str>, size: u64) -> Result<Vec<Range<u64>>, Unsatisfiable> {
    let header = header.filter(|_| size > 0);
    match header.map(|text| parse_range_header(text)?.validate(size)) {
        Some(Ok(ranges)) => Ok(ranges
            .into_iter()
            .map(|range| *range.start()..range.end() + 1)
            .collect()),
        Some(Err(RangeUnsatisfiableError::Unsatisfiable)) => Err(Unsatisfiable),
        _ => Ok(Vec::new()),
    }
}

pub fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}
