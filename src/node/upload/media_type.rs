//! Sans-IO: the media type of a file. The checks of uploads go by its bytes alone. The gateway tries
//! the name first, so that HTML in a `.txt` file stays text.

use serde::de::IgnoredAny;

pub const UNKNOWN: &str = "application/octet-stream";
/// The bytes at the start of a file that [`sniff`] looks at.
pub const SNIFF_BYTES: usize = 512;
/// IANA's types, where `mime_guess` has others.
const REGISTERED: [(&str, &str); 6] = [
    ("m4a", "audio/mp4"),
    ("m4b", "audio/mp4"),
    ("m3u8", "application/vnd.apple.mpegurl"),
    ("ts", "video/mp2t"),
    ("otf", "font/otf"),
    ("woff", "font/woff"),
];

/// The media type for the extension of a file name.
pub fn by_name(name: &str) -> Option<&'static str> {
    let extension = name.rsplit_once('.')?.1;
    let registered = REGISTERED
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(extension));
    registered
        .map(|(_, media_type)| *media_type)
        .or_else(|| mime_guess::from_ext(extension).first_raw())
}

/// The type of a file that begins with `start`.
pub fn sniff(start: &[u8]) -> &'static str {
    let is_truncated = start.len() >= SNIFF_BYTES;
    let start = &start[..start.len().min(SNIFF_BYTES)];
    let start = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(start);

    let is_control = |byte: &u8| matches!(byte, 0..=8 | 14..=26 | 28..=31);
    let is_utf8 = std::str::from_utf8(start)
        .err()
        .is_none_or(|error| is_truncated && error.error_len().is_none());
    if start.iter().any(is_control) || start.starts_with(b"%PDF-") {
        return infer::get(start).map_or(UNKNOWN, |found| found.mime_type());
    }
    // Formats such as MP3 may begin without a control byte.
    if !is_utf8
        && !start[0].is_ascii()
        && let Some(found) = infer::get(start)
    {
        return found.mime_type();
    }

    let text = start.trim_ascii_start();
    // `infer` lets only a space end the name of a tag.
    let on_one_line = || {
        Vec::from_iter(text.iter().map(|byte| {
            if byte.is_ascii_whitespace() {
                b' '
            } else {
                *byte
            }
        }))
    };
    let is_json = || {
        serde_json::from_slice::<IgnoredAny>(text)
            .err()
            .is_none_or(|error| is_truncated && error.is_eof())
    };

    match text.first() {
        Some(b'{' | b'[') if is_json() => "application/json",
        Some(b'<') if infer::text::is_html(&on_one_line()) => "text/html",
        Some(b'<') if text.windows(4).any(|tag| tag == b"<svg") => "image/svg+xml",
        Some(b'<') if infer::text::is_xml(text) => "text/xml",
        _ if is_utf8 => "text/plain",
        _ => "text/plain; charset=windows-1252",
    }
}

/// Declares text as UTF-8, except in formats that name their encoding themselves.
pub fn with_charset(media_type: &str) -> String {
    let is_plain = media_type.starts_with("text/")
        && !matches!(media_type, "text/html" | "text/xml")
        && !media_type.contains(';');
    [media_type, if is_plain { "; charset=utf-8" } else { "" }].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_that_browsers_insist_on() {
        let expected = [
            "text/javascript",
            "text/css",
            "application/wasm",
            "image/svg+xml",
        ]
        .map(Some);
        assert_eq!(
            ["a.min.JS", "a.css", "a.wasm", "a.svg"].map(by_name),
            expected
        );
        assert!(by_name("a.mjs").unwrap().ends_with("/javascript"));

        for (start, expected) in [
            (&b"\xef\xbb\xbf\n<!doctype html><svg>"[..], "text/html"),
            (b"<?xml version='1.0'?><svg/>", "image/svg+xml"),
            (
                format!("[{}1]", "1, ".repeat(999)).as_bytes(),
                "application/json",
            ),
            (b"[section]\n", "text/plain"),
            (b"BMW,MZ\n", "text/plain"),
            (format!("a{}", "ä".repeat(999)).as_bytes(), "text/plain"),
            (b"\x89PNG\r\n\x1a\n", "image/png"),
            (b"\x01\x02\x03", UNKNOWN),
        ] {
            assert_eq!(sniff(start), expected, "{start:?}");
        }
    }
}
