//! Sans-IO: parses a settings file, YAML or JSON, to a tree with source positions.

use std::ops::Range;

use granit_parser::{Event, Options, Parser, Span, StructureStyle};

/// Deepest nesting of a settings file.
const MAX_DEPTH: usize = 16;

/// A position in a file; line and column start at 1, and columns count characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Position {
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
}

/// A syntax error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ParseError {
    /// Where the error is.
    pub position: Position,
    /// The reason.
    pub reason: String,
}

/// A value in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// Where the value starts.
    pub position: Position,
    /// The value's byte range in the file.
    pub span: Range<usize>,
    pub content: Content,
}

/// Content of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    /// A scalar as text; empty if there is no value.
    Scalar(String),
    /// A list.
    List(Vec<Node>),
    /// A map.
    Map {
        /// Its entries, in order.
        entries: Vec<Entry>,
        /// Whether it is in flow style (braces), as in JSON.
        flow: bool,
    },
}

/// An entry of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The name.
    pub key: String,
    /// Start of the name.
    pub position: Position,
    /// Byte range of the name.
    pub span: Range<usize>,
    /// The value.
    pub value: Node,
}

impl Node {
    /// All values except non-empty maps, with their paths and the positions of their names.
    pub(crate) fn leaves(&self) -> Vec<(Vec<&str>, Position, &Node)> {
        let mut out = Vec::new();
        if let Content::Map { entries, .. } = &self.content {
            for entry in entries {
                match &entry.value.content {
                    Content::Map { entries, .. } if !entries.is_empty() => {
                        for (mut path, position, leaf) in entry.value.leaves() {
                            path.insert(0, &entry.key);
                            out.push((path, position, leaf));
                        }
                    }
                    _ => out.push((vec![entry.key.as_str()], entry.position, &entry.value)),
                }
            }
        }
        out
    }
}

/// Parses a file. The root is a map, which is empty for an empty file.
pub(crate) fn parse(text: &str) -> Result<Node, ParseError> {
    let mut options = Options::default();
    options.disallow_directives = true;
    let mut reader = TreeReader {
        parser: Parser::new_from_str_with_options(text, options),
        text,
    };

    let mut root = None;
    while let Some((event, span)) = reader.next()? {
        match event {
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {
            }
            Event::StreamEnd { .. } => break,
            event if root.is_none() => root = Some(reader.node(event, span, 0)?),
            _ => {
                return Err(parse_error(
                    &span,
                    "unexpected second document; a settings file has only one",
                ));
            }
        }
    }

    let empty_map = || Node {
        position: Position { line: 1, column: 1 },
        span: text.len()..text.len(),
        content: Content::Map {
            entries: Vec::new(),
            flow: false,
        },
    };
    let root = root.unwrap_or_else(empty_map);
    match &root.content {
        Content::Map { .. } => Ok(root),
        Content::Scalar(text) if text.is_empty() => Ok(empty_map()),
        _ => Err(ParseError {
            position: root.position,
            reason: "expected `name: value` lines".into(),
        }),
    }
}

/// Builds [`Node`]s from the YAML parser's events.
struct TreeReader<'a> {
    parser: Parser<'a, granit_parser::StrInput<'a>>,
    text: &'a str,
}

impl<'a> TreeReader<'a> {
    fn next(&mut self) -> Result<Option<(Event<'a>, Span)>, ParseError> {
        match self.parser.next_event() {
            None => Ok(None),
            Some(Ok(event)) => Ok(Some(event)),
            Some(Err(error)) => {
                let mark = error.marker();
                let position = Position {
                    line: mark.line().max(1),
                    column: mark.col() + 1,
                };
                Err(ParseError {
                    position,
                    reason: error.info(),
                })
            }
        }
    }

    /// The next event, where the file must not end.
    fn expect_next(&mut self) -> Result<(Event<'a>, Span), ParseError> {
        let end = Position {
            line: self.text.lines().count().max(1),
            column: 1,
        };
        self.next()?.ok_or(ParseError {
            position: end,
            reason: "the file ends in the middle of a value".into(),
        })
    }

    /// Reads the value that starts with `event`.
    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node, ParseError> {
        if depth > MAX_DEPTH {
            return Err(parse_error(&span, "nested deeper than any setting"));
        }

        match event {
            Event::Scalar { tag: Some(_), .. }
            | Event::SequenceStart { tag: Some(_), .. }
            | Event::MappingStart { tag: Some(_), .. } => {
                Err(parse_error(&span, "YAML tags (`!…`) are not supported"))
            }
            Event::Scalar { value: text, .. } => {
                // The parser returns '~' for a missing value.
                let text = if bytes(&span).is_empty() {
                    String::new()
                } else {
                    text.into_owned()
                };
                Ok(Node {
                    position: position(&span),
                    span: bytes(&span),
                    content: Content::Scalar(text),
                })
            }
            Event::SequenceStart { style, .. } => self.list(style, span, depth),
            Event::MappingStart { style, .. } => self.map(style, span, depth),
            _ => Err(parse_error(
                &span,
                "YAML references (`*…`) are not supported",
            )),
        }
    }

    /// Reads the rest of the list that starts at `span`.
    fn list(
        &mut self,
        style: StructureStyle,
        span: Span,
        depth: usize,
    ) -> Result<Node, ParseError> {
        let mut items = Vec::new();
        let end = loop {
            match self.expect_next()? {
                (Event::SequenceEnd { .. }, end) => break end,
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        };

        let last = items.last().map(|item: &Node| item.span.end);
        let mut extent = extent(&span, &end, style, last);
        if let (StructureStyle::Block, Some(first)) = (style, items.first()) {
            // The parser's span starts at the first item, not at its dash.
            extent.start = self.text[..first.span.start]
                .rfind('-')
                .unwrap_or(extent.start)
                .min(extent.start);
        }

        Ok(Node {
            position: position(&span),
            span: extent,
            content: Content::List(items),
        })
    }

    /// Reads the rest of the map that starts at `span`.
    fn map(&mut self, style: StructureStyle, span: Span, depth: usize) -> Result<Node, ParseError> {
        let mut entries: Vec<Entry> = Vec::new();
        let end = loop {
            let (key, key_span) = match self.expect_next()? {
                (Event::MappingEnd { .. }, end) => break end,
                (Event::Scalar { value: key, .. }, span) => (key.into_owned(), span),
                (_, span) => return Err(parse_error(&span, "a name must be one word")),
            };
            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                let line = first.position.line;
                return Err(parse_error(
                    &key_span,
                    &format!("`{key}` is already set in line {line}"),
                ));
            }

            let (event, span) = self.expect_next()?;
            let mut value = self.node(event, span, depth + 1)?;
            if value.span.is_empty() {
                // An empty value is located right after the colon, wherever the parser
                // reports it.
                let after = key_span.end.byte_offset().unwrap_or_default();
                let colon = self
                    .text
                    .get(after..)
                    .and_then(|rest| rest.find(':'))
                    .map_or(after, |at| after + at + 1);
                value.span = colon..colon;
                value.position = position(&key_span);
            }

            entries.push(Entry {
                key,
                position: position(&key_span),
                span: bytes(&key_span),
                value,
            });
        };

        let last = entries.last().map(|entry| entry.value.span.end);
        let flow = style == StructureStyle::Flow;
        let content = Content::Map { entries, flow };
        Ok(Node {
            position: position(&span),
            span: extent(&span, &end, style, last),
            content,
        })
    }
}

/// Byte range of a list or map: up to its closing bracket, or to the end of its last value.
fn extent(start: &Span, end: &Span, style: StructureStyle, last: Option<usize>) -> Range<usize> {
    let from = bytes(start).start;
    let to = match style {
        StructureStyle::Flow => bytes(end).end,
        _ => last.unwrap_or(from),
    };
    from..to.max(from)
}

fn bytes(span: &Span) -> Range<usize> {
    span.byte_range().unwrap_or_default()
}

fn position(span: &Span) -> Position {
    Position {
        line: span.start.line().max(1),
        column: span.start.col() + 1,
    }
}

fn parse_error(span: &Span, reason: &str) -> ParseError {
    ParseError {
        position: position(span),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_has_its_position() {
        let text = "# hello\nrole: worker\n\
         swarm:\n  listen:\n  - /ip4/1.2.3.4/tcp/1 # one\n  - 'x y'\n  connections: 7\n\
         empty:\n";
        let root = parse(text).unwrap();

        let leaves: Vec<_> = root
            .leaves()
            .into_iter()
            .map(|(path, position, node)| (path.join("."), position.line, &text[node.span.clone()]))
            .collect();

        assert_eq!(leaves[0], ("role".into(), 2, "worker"));
        assert_eq!((leaves[1].0.as_str(), leaves[1].1), ("swarm.listen", 4));
        assert!(
            leaves[1].2.starts_with("- /ip4") && leaves[1].2.ends_with("'x y'"),
            "{:?}",
            leaves[1].2
        );
        assert_eq!(leaves[2], ("swarm.connections".into(), 7, "7"));
        assert_eq!(leaves[3], ("empty".into(), 8, ""));

        assert_eq!(parse("").unwrap().leaves(), vec![]);
        assert_eq!(parse("# nothing\n").unwrap().leaves(), vec![]);

        let json = "{\n\t\"swarm\": {\"listen\": [\"a\"], \"connections\": 7}\n}";
        let root = parse(json).unwrap();
        assert_eq!(root.leaves()[1].0, ["swarm", "connections"]);
        assert_eq!(&json[root.span], json);
    }

    #[test]
    fn syntax_errors_have_line_and_column() {
        for (text, line, column, words) in [
            ("a: 1\nb: [1, 2\nc: 3\n", 3, 2, ""),
            ("a: 1\n  b: 2\n", 2, 4, ""),
            ("a: 1\nb: 2\na: 3\n", 3, 1, "already set in line 1"),
            ("a: &x 1\nb: *x\n", 2, 4, "references"),
            ("a: !!int 1\n", 1, 10, "tags"),
            ("a: 1\n---\nb: 2\n", 3, 1, "second document"),
            ("- a\n", 1, 1, "name: value"),
            ("just words\n", 1, 1, "name: value"),
            ("a: \"open\n", 1, 4, "unclosed quote"),
            ("%YAML 1.2\n---\na: 1\n", 1, 1, ""),
            ("? [a]\n: b\n", 1, 3, "one word"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.reason.contains(words), "{text:?}: {found:?}");
            assert!(!found.reason.is_empty(), "{text:?}");
            assert_eq!(
                (found.position.line, found.position.column),
                (line, column),
                "{text:?}: {found:?}"
            );
        }

        let deep = format!("a: {}1{}", "[".repeat(40), "]".repeat(40));
        assert!(parse(&deep).unwrap_err().reason.contains("deeper"));
    }

    proptest::proptest! {
        /// Parsing any text terminates, and all spans lie within it.
        #[test]
        fn any_text_can_be_parsed(text in "[-a-c:\\[\\]{}, \n\t'\"#&*!?|>%]{0,60}") {
            if let Ok(root) = parse(&text) {
                for (_, _, node) in root.leaves() {
                    let source = text.get(node.span.clone());
                    proptest::prop_assert!(source.is_some(), "{:?} in {:?}", node.span, text);
                }
            }
        }
    }
}
