//! Splits a file into its JSON objects, holding one at a time. They may be on one line each, span
//! several lines, or be in an array.
//!
//! What Python writes beyond JSON (`NaN`, `True`, `None`, single quotes) becomes JSON here;
//! `serde_json` checks the rest.

use std::io::{BufRead, Bytes};

/// The largest object, in bytes. One object may hold all records, as pandas writes them.
const MAX_OBJECT_BYTES: usize = 64 << 20;
/// Python's literals, with the JSON that replaces them.
const PYTHON: [(&str, &str); 7] = [
    ("True", "true"),
    ("False", "false"),
    ("None", "null"),
    ("NaN", "null"),
    ("nan", "null"),
    ("-Infinity", "\"-Infinity\""),
    ("Infinity", "\"Infinity\""),
];

pub(super) struct Objects<R> {
    bytes: Bytes<R>,
    line: u64,
    previous: u8,
    in_array: bool,
}

/// Converts a text that is exactly one list or object, in JSON or Python syntax, to JSON.
pub(crate) fn as_json(text: &str) -> Option<String> {
    let mut input = Objects::new(text.trim().as_bytes());
    let first = input.byte().ok()?.filter(|byte| b"[{".contains(byte))?;
    input.value(first).ok().filter(|_| input.byte() == Ok(None))
}

impl<R: BufRead> Objects<R> {
    pub(super) fn new(input: R) -> Self {
        Objects {
            bytes: input.bytes(),
            line: 1,
            previous: 0,
            in_array: false,
        }
    }

    /// The next object, and the line in which it begins.
    pub(crate) fn next_object(&mut self) -> Result<Option<(u64, String)>, String> {
        loop {
            let byte = self.byte()?;
            let line = self.line;
            match (byte, self.in_array) {
                (Some(b'{'), _) => {
                    return self
                        .value(b'{')
                        .map(|text| Some((line, text)))
                        .map_err(|reason| format!("line {line}: {reason}"));
                }
                (Some(b'['), false) | (Some(b']'), true) => self.in_array = !self.in_array,
                // The last three are a byte order mark.
                (Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | 0xef | 0xbb | 0xbf), _) => {}
                (None, false) => return Ok(None),
                (None, true) => {
                    return Err(format!(
                        "line {line}: the array has no ']'; the file may be cut off"
                    ));
                }
                (Some(other), _) => {
                    let found = other.escape_ascii();
                    return Err(format!(
                        "line {line}: expected '{{' at the start of a record, found '{found}'"
                    ));
                }
            }
        }
    }

    fn byte(&mut self) -> Result<Option<u8>, String> {
        let Some(byte) = self
            .bytes
            .next()
            .transpose()
            .map_err(|error| error.to_string())?
        else {
            return Ok(None);
        };

        self.line += u64::from(byte == b'\r' || (byte == b'\n' && self.previous != b'\r'));
        self.previous = byte;
        Ok(Some(byte))
    }

    /// The next byte of a value that has `out` so far.
    fn inner_byte(&mut self, out: &[u8]) -> Result<u8, String> {
        if out.len() >= MAX_OBJECT_BYTES {
            return Err("the object is larger than 64 MiB; write one record per line".into());
        }
        self.byte()?
            .ok_or_else(|| "a bracket or quote is not closed; the file may be cut off".into())
    }

    /// The value that the bracket `first` opens.
    fn value(&mut self, first: u8) -> Result<String, String> {
        let mut out = vec![first];
        let mut depth = 1usize;
        while depth > 0 {
            let byte = self.inner_byte(&out)?;
            match byte {
                b'"' | b'\'' => {
                    self.string(byte, &mut out)?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ => {}
            }

            out.push(byte);
            if byte.is_ascii_alphabetic()
                && let Some((word, json)) = PYTHON
                    .iter()
                    .find(|(word, _)| out.ends_with(word.as_bytes()))
            {
                out.truncate(out.len() - word.len());
                out.extend(json.bytes());
            }
        }

        String::from_utf8(out).map_err(|_| "the text is not UTF-8; save the file as UTF-8".into())
    }

    /// Copies the string that `quote` opens to `out`, as a JSON string.
    fn string(&mut self, quote: u8, out: &mut Vec<u8>) -> Result<(), String> {
        out.push(b'"');
        loop {
            match self.inner_byte(out)? {
                byte if byte == quote => break,
                b'\r' | b'\n' => return Err("a quote is not closed".into()),
                b'"' => out.extend(br#"\""#),
                b'\\' => match self.inner_byte(out)? {
                    b'\'' => out.push(b'\''),
                    b'x' if quote == b'\'' => out.extend(br"\u00"),
                    escaped => out.extend([b'\\', escaped]),
                },
                byte => out.push(byte),
            }
        }
        out.push(b'"');
        Ok(())
    }
}
