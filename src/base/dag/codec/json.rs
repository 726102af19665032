//! Sans-IO: the codecs DAG-JSON (<https://ipld.io/specs/codecs/dag-json/spec/>) and JSON (no links,
//! no bytes). The output is the same as Kubo's; JSON is indented by tabs.

use data_encoding::BASE64_NOPAD;

use super::{DagError, Ipld, MAX_DEPTH, MAX_INT, MIN_INT, check_distinct_keys};
use crate::cid;

/// Most bytes of output: the indentation of a deep value can be a thousand times its size.
const MAX_OUTPUT_BYTES: usize = 64 << 20;

/// Which of the two JSON codecs is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Links as `{"/": CID}`, bytes as `{"/": {"bytes": BASE64}}`, keys sorted, no whitespace.
    Dag,
    /// No links, no bytes; keys in the given order, one value per line.
    Plain,
}

impl Flavour {
    fn name(self) -> &'static str {
        match self {
            Flavour::Dag => "dag-json",
            Flavour::Plain => "json",
        }
    }
}

pub(super) fn encode(value: &Ipld, flavour: Flavour) -> Result<Vec<u8>, DagError> {
    let mut writer = Writer {
        out: Vec::new(),
        flavour,
    };
    writer.put(value, 0)?;
    if flavour == Flavour::Plain && matches!(value, Ipld::List(_) | Ipld::Map(_)) {
        writer.out.push(b'\n');
    }
    Ok(writer.out)
}

struct Writer {
    out: Vec<u8>,
    flavour: Flavour,
}

impl Writer {
    fn put(&mut self, value: &Ipld, depth: usize) -> Result<(), DagError> {
        let name = self.flavour.name();
        let err = |reason: &str| Err(DagError::malformed(name, reason));
        if depth > MAX_DEPTH {
            return err("nested too deeply");
        }
        DagError::check_limit("bytes of a value as JSON", self.out.len(), MAX_OUTPUT_BYTES)?;

        match value {
            Ipld::Null => self.out.extend_from_slice(b"null"),
            Ipld::Bool(false) => self.out.extend_from_slice(b"false"),
            Ipld::Bool(true) => self.out.extend_from_slice(b"true"),
            Ipld::Int(n @ MIN_INT..=MAX_INT) => {
                self.out.extend_from_slice(n.to_string().as_bytes())
            }
            Ipld::Int(_) => return err("a number of more than 64 bits"),
            Ipld::Float(n) if n.is_finite() => self.out.extend_from_slice(float(*n).as_bytes()),
            Ipld::Float(_) => return err("a number that is not finite"),
            Ipld::String(text) => self.text(text),
            Ipld::Bytes(bytes) if self.flavour == Flavour::Dag => {
                self.out.extend_from_slice(b"{\"/\":{\"bytes\":\"");
                self.out
                    .extend_from_slice(BASE64_NOPAD.encode(bytes).as_bytes());
                self.out.extend_from_slice(b"\"}}");
            }
            Ipld::Link(cid) if self.flavour == Flavour::Dag => {
                self.out
                    .extend_from_slice(format!("{{\"/\":\"{cid}\"}}").as_bytes());
            }
            Ipld::Bytes(_) => return err("bytes cannot be written; use dag-json"),
            Ipld::Link(_) => return err("links cannot be written; use dag-json"),
            Ipld::List(items) => {
                self.out.push(b'[');
                for (i, item) in items.iter().enumerate() {
                    self.start_item(i, depth);
                    self.put(item, depth + 1)?;
                }
                self.end_items(items.len(), depth);
                self.out.push(b']');
            }
            Ipld::Map(entries) => {
                if self.flavour == Flavour::Dag && is_link_or_bytes(entries) {
                    return err(
                        "a map that would be read as a link or as bytes; plain JSON can hold it",
                    );
                }

                let mut order: Vec<&(String, Ipld)> = entries.iter().collect();
                if self.flavour == Flavour::Dag {
                    order.sort_by(|a, b| a.0.cmp(&b.0));
                }

                self.out.push(b'{');
                for (i, (key, item)) in order.into_iter().enumerate() {
                    self.start_item(i, depth);
                    self.text(key);
                    self.out.extend_from_slice(if self.flavour == Flavour::Dag {
                        b":"
                    } else {
                        b": "
                    });
                    self.put(item, depth + 1)?;
                }
                self.end_items(entries.len(), depth);
                self.out.push(b'}');
            }
        }
        Ok(())
    }

    fn start_item(&mut self, item: usize, depth: usize) {
        if item > 0 {
            self.out.push(b',');
        }
        self.new_line(depth + 1);
    }

    fn end_items(&mut self, items: usize, depth: usize) {
        if items > 0 {
            self.new_line(depth);
        }
    }

    fn new_line(&mut self, tabs: usize) {
        if self.flavour == Flavour::Plain {
            self.out.push(b'\n');
            self.out.resize(self.out.len() + tabs, b'\t');
        }
    }

    fn text(&mut self, text: &str) {
        self.out.push(b'"');
        for c in text.chars() {
            match c {
                '"' | '\\' => self.out.extend_from_slice(&[b'\\', c as u8]),
                '\n' => self.out.extend_from_slice(b"\\n"),
                '\r' => self.out.extend_from_slice(b"\\r"),
                '\t' => self.out.extend_from_slice(b"\\t"),
                // U+2028 and U+2029 are line breaks in JavaScript, not in JSON.
                '\0'..'\x20' | '\u{2028}' | '\u{2029}' => {
                    self.out
                        .extend_from_slice(format!("\\u{:04x}", c as u32).as_bytes());
                }
                c => self
                    .out
                    .extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        self.out.push(b'"');
    }
}

/// Formats a float as JavaScript and Go do: the shortest digits, an exponent only below 1e-6 and
/// from 1e21 on.
fn float(n: f64) -> String {
    if n != 0.0 && !(1e-6..1e21).contains(&n.abs()) {
        let text = format!("{n:e}");
        return if text.contains("e-") {
            text
        } else {
            text.replace('e', "e+")
        };
    }
    n.to_string()
}

/// Whether DAG-JSON decodes the map as a link or bytes.
fn is_link_or_bytes(entries: &[(String, Ipld)]) -> bool {
    match entries {
        [(slash, Ipld::String(_))] => slash == "/",
        [(slash, Ipld::Map(inner))] => {
            slash == "/" && matches!(inner.as_slice(), [(key, Ipld::String(_))] if key == "bytes")
        }
        _ => false,
    }
}

/// An incomplete list or map.
enum Container {
    List(Vec<Ipld>),
    /// The entries so far, and the key of the value that is being read.
    Map(Vec<(String, Ipld)>, String),
}

pub(super) fn decode(bytes: &[u8], flavour: Flavour) -> Result<Ipld, DagError> {
    let text = std::str::from_utf8(bytes)
        .map_err(|_| DagError::malformed(flavour.name(), "invalid UTF-8"))?;
    let mut reader = Reader {
        text,
        at: 0,
        flavour,
    };
    let mut open: Vec<Container> = Vec::new();

    loop {
        let mut value = match reader.start()? {
            b'[' => {
                reader.check_depth(&open)?;
                if !reader.eat(b']') {
                    open.push(Container::List(Vec::with_capacity(1)));
                    continue;
                }
                Ipld::List(Vec::new())
            }
            b'{' => {
                reader.check_depth(&open)?;
                if !reader.eat(b'}') {
                    let key = reader.key()?;
                    open.push(Container::Map(Vec::new(), key));
                    continue;
                }
                Ipld::Map(Vec::new())
            }
            first => reader.scalar(first)?,
        };

        // A complete value may complete the lists and maps around it.
        loop {
            match open.last_mut() {
                None => return reader.end().map(|()| value),
                Some(Container::List(items)) => {
                    items.push(value);
                    if reader.eat(b',') {
                        break;
                    }
                    reader.expect_closing(b']')?;
                }
                Some(Container::Map(entries, key)) => {
                    entries.push((std::mem::take(key), value));
                    if reader.eat(b',') {
                        *key = reader.key()?;
                        break;
                    }
                    reader.expect_closing(b'}')?;
                }
            }

            value = match open.pop() {
                Some(Container::List(items)) => Ipld::List(items),
                Some(Container::Map(entries, _)) => reader.map(entries)?,
                None => return Err(reader.err("truncated")),
            };
        }
    }
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    flavour: Flavour,
}

impl Reader<'_> {
    fn err(&self, reason: impl std::fmt::Display) -> DagError {
        DagError::malformed(
            self.flavour.name(),
            format!("at byte {}: {reason}", self.at),
        )
    }

    fn check_depth(&self, open: &[Container]) -> Result<(), DagError> {
        if open.len() >= MAX_DEPTH {
            Err(self.err("nested too deeply"))
        } else {
            Ok(())
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    /// Consumes the first byte of a value.
    fn start(&mut self) -> Result<u8, DagError> {
        self.skip_whitespace();
        let first = self.peek().ok_or_else(|| self.err("truncated"))?;
        self.at += 1;
        Ok(first)
    }

    /// Consumes `byte` if it is next.
    fn eat(&mut self, byte: u8) -> bool {
        self.skip_whitespace();
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect_closing(&mut self, byte: u8) -> Result<(), DagError> {
        if self.eat(byte) {
            Ok(())
        } else {
            Err(self.err(format!("',' or '{}' is missing", byte as char)))
        }
    }

    fn end(&mut self) -> Result<(), DagError> {
        self.skip_whitespace();
        if self.peek().is_none() {
            Ok(())
        } else {
            Err(self.err("trailing characters"))
        }
    }

    fn key(&mut self) -> Result<String, DagError> {
        if self.start()? != b'"' {
            return Err(self.err("a map key that is not a string"));
        }
        let key = self.string()?;
        self.expect_colon()?;
        Ok(key)
    }

    fn expect_colon(&mut self) -> Result<(), DagError> {
        if self.eat(b':') {
            Ok(())
        } else {
            Err(self.err("':' is missing"))
        }
    }

    fn scalar(&mut self, first: u8) -> Result<Ipld, DagError> {
        match first {
            b'"' => self.string().map(Ipld::String),
            b'n' => self.word("ull", Ipld::Null),
            b't' => self.word("rue", Ipld::Bool(true)),
            b'f' => self.word("alse", Ipld::Bool(false)),
            b'-' | b'0'..=b'9' => self.number(),
            _ => Err(self.err("unexpected character")),
        }
    }

    /// Consumes the `rest` of a keyword whose first letter has been read.
    fn word(&mut self, rest: &str, value: Ipld) -> Result<Ipld, DagError> {
        if !self.text.as_bytes()[self.at..].starts_with(rest.as_bytes()) {
            return Err(self.err("unexpected character"));
        }
        self.at += rest.len();
        Ok(value)
    }

    /// Reads a number whose first character has been consumed.
    fn number(&mut self) -> Result<Ipld, DagError> {
        let from = self.at - 1;
        let negative = self.text.as_bytes()[from] == b'-';
        let digits = |reader: &mut Self| {
            let from = reader.at;
            while matches!(reader.peek(), Some(b'0'..=b'9')) {
                reader.at += 1;
            }
            if reader.at > from {
                Ok(())
            } else {
                Err(reader.err("a digit is missing"))
            }
        };

        let integer_start = from + usize::from(negative);
        self.at = integer_start;
        digits(self)?;
        if self.text.as_bytes()[integer_start] == b'0' && self.at > integer_start + 1 {
            return Err(self.err("a number with a leading zero"));
        }

        let mut is_float = false;
        if self.peek() == Some(b'.') {
            is_float = true;
            self.at += 1;
            digits(self)?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            is_float = true;
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            digits(self)?;
        }

        let text = &self.text[from..self.at];
        if is_float {
            let number = text.parse::<f64>().ok().filter(|n| n.is_finite());
            return number
                .map(Ipld::Float)
                .ok_or_else(|| self.err("a number that is too large"));
        }
        let number = text
            .parse::<i128>()
            .ok()
            .filter(|n| (MIN_INT..=MAX_INT).contains(n));
        number
            .map(Ipld::Int)
            .ok_or_else(|| self.err("a number of more than 64 bits"))
    }

    /// Reads a string after its opening quotation mark.
    fn string(&mut self) -> Result<String, DagError> {
        let mut out = String::new();
        loop {
            let plain = self.text.as_bytes()[self.at..]
                .iter()
                .position(|b| matches!(b, b'"' | b'\\' | 0..0x20));
            let plain = plain.ok_or_else(|| self.err("an unterminated string"))?;
            out.push_str(&self.text[self.at..self.at + plain]);
            self.at += plain + 1;

            match self.text.as_bytes()[self.at - 1] {
                b'"' => return Ok(out),
                b'\\' => out.push(self.escaped()?),
                _ => return Err(self.err("a control character in a string")),
            }
        }
    }

    /// Reads an escape sequence after its backslash.
    fn escaped(&mut self) -> Result<char, DagError> {
        let kind = self
            .peek()
            .ok_or_else(|| self.err("an unterminated string"))?;
        self.at += 1;

        Ok(match kind {
            b'"' | b'\\' | b'/' => kind as char,
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let first = self.hex()?;
                let code = match first {
                    // A UTF-16 surrogate pair.
                    0xd800..0xdc00 if self.text.as_bytes()[self.at..].starts_with(b"\\u") => {
                        self.at += 2;
                        let second = self.hex()?;
                        let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400);
                        low.map(|low| 0x1_0000 + ((first - 0xd800) << 10) + low)
                    }
                    other => Some(other),
                };
                code.and_then(char::from_u32)
                    .ok_or_else(|| self.err("a lone surrogate"))?
            }
            _ => return Err(self.err("an invalid escape sequence")),
        })
    }

    fn hex(&mut self) -> Result<u32, DagError> {
        let digits = self
            .text
            .as_bytes()
            .get(self.at..self.at + 4)
            .filter(|d| d.iter().all(u8::is_ascii_hexdigit));
        let text = digits
            .and_then(|d| std::str::from_utf8(d).ok())
            .ok_or_else(|| self.err("expected four hex digits"))?;
        self.at += 4;
        u32::from_str_radix(text, 16).map_err(|e| self.err(e))
    }

    /// Converts a complete map; in DAG-JSON it may be a link or bytes.
    fn map(&self, mut entries: Vec<(String, Ipld)>) -> Result<Ipld, DagError> {
        if self.flavour == Flavour::Dag && is_link_or_bytes(&entries) {
            return match entries.pop() {
                Some((_, Ipld::String(text))) => match cid::decode_text(&text) {
                    Ok(cid) => Ok(Ipld::Link(Box::new(cid))),
                    Err(error) => Err(self.err(format!("a link that is not a CID: {error}"))),
                },
                Some((_, Ipld::Map(inner))) => match inner.into_iter().next() {
                    Some((_, Ipld::String(text))) => BASE64_NOPAD
                        // The specification has no padding, but Kubo reads it.
                        .decode(text.trim_end_matches('=').as_bytes())
                        .map(Ipld::Bytes)
                        .map_err(|e| self.err(format!("invalid base64 in bytes: {e}"))),
                    _ => Err(self.err("bytes that are not a string")),
                },
                _ => Err(self.err("an empty link")),
            };
        }

        check_distinct_keys(self.flavour.name(), &entries)?;
        Ok(Ipld::Map(entries))
    }
}
