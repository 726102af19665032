//! Sans-IO: the YAML header of a list. Only `version` and the hint `gateway_status` have an effect.

use granit_parser::{Event, Parser};

/// The hint that sets the gateway's response.
pub(super) const STATUS_HINT: &str = "gateway_status";
/// 410 Gone.
pub(super) const DEFAULT_STATUS: u16 = 410;

/// Where the parser is in a map or a list.
enum Level {
    BeforeKey,
    ValueOf(String),
    List,
}

/// Validates a header, and returns the default HTTP status of the list's rules.
pub(super) fn parse(text: &str) -> Result<u16, String> {
    let mut parser = Parser::new_from_str(text);
    let mut levels = Vec::new();
    let mut status = DEFAULT_STATUS;

    while let Some(next) = parser.next_event() {
        let (event, _) =
            next.map_err(|error| format!("line {}: {}", error.marker().line(), error.info()))?;
        let value = match event {
            Event::StreamEnd { .. } => break,
            Event::Scalar { .. } | Event::SequenceStart { .. } if levels.is_empty() => {
                return Err("expected `name: value` lines".into());
            }
            Event::MappingStart { .. } => {
                levels.push(Level::BeforeKey);
                continue;
            }
            Event::SequenceStart { .. } => {
                levels.push(Level::List);
                continue;
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                levels.pop();
                String::new()
            }
            Event::Alias { .. } => String::new(),
            Event::Scalar { value: text, .. } => text.into_owned(),
            _ => continue,
        };

        match &levels[..] {
            [Level::ValueOf(key)] if key == "version" && value != "1" => {
                return Err(format!(
                    "unsupported version `{value:.20}`: only 1 is supported"
                ));
            }
            [Level::ValueOf(map), Level::ValueOf(key)] if map == "hints" && key == STATUS_HINT => {
                status = parse_status(&value)?;
            }
            _ => {}
        }

        // Keys and values alternate in a map.
        match levels.last_mut() {
            Some(level @ Level::BeforeKey) => *level = Level::ValueOf(value),
            Some(level @ Level::ValueOf(_)) => *level = Level::BeforeKey,
            Some(Level::List) | None => {}
        }
    }

    Ok(status)
}

pub(super) fn parse_status(text: &str) -> Result<u16, String> {
    let status = text
        .parse()
        .ok()
        .filter(|status| (400..600).contains(status));
    status.ok_or_else(|| format!("`{STATUS_HINT}` must be a number from 400 to 599"))
}
