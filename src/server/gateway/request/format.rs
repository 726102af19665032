//! Sans-IO: the representation that a request wants, from its query and `Accept` header. The query
//! wins (IPIP-523).

use std::ops::Range;

use percent_encoding::percent_decode_str;

use crate::gateway::error::{GatewayError, Result};

/// A longer `filename` parameter is truncated.
const MAX_FILENAME_CHARS: usize = 255;

/// A representation that a client asks for by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Raw,
    Car,
    Tar,
    Json,
    Cbor,
    DagJson,
    DagCbor,
    IpnsRecord,
}

impl Format {
    const ALL: [Format; 8] = [
        Self::Raw,
        Self::Car,
        Self::Tar,
        Self::Json,
        Self::Cbor,
        Self::DagJson,
        Self::DagCbor,
        Self::IpnsRecord,
    ];

    /// The value of `?format=`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Car => "car",
            Self::Tar => "tar",
            Self::Json => "json",
            Self::Cbor => "cbor",
            Self::DagJson => "dag-json",
            Self::DagCbor => "dag-cbor",
            Self::IpnsRecord => "ipns-record",
        }
    }

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Raw => "application/vnd.ipld.raw",
            Self::Car => "application/vnd.ipld.car",
            Self::Tar => "application/x-tar",
            Self::Json => "application/json",
            Self::Cbor => "application/cbor",
            Self::DagJson => "application/vnd.ipld.dag-json",
            Self::DagCbor => "application/vnd.ipld.dag-cbor",
            Self::IpnsRecord => "application/vnd.ipfs.ipns-record",
        }
    }

    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Raw => "bin",
            Self::Car => "car",
            Self::Tar => "tar",
            Self::Json | Self::DagJson => "json",
            Self::Cbor | Self::DagCbor => "cbor",
            Self::IpnsRecord => "ipns-record",
        }
    }
}

/// The `dag-scope` of a CAR: which blocks at and below the end of the path it includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    Block,
    /// The blocks of one directory, or of a range of one file.
    Entity(EntityBytes),
    #[default]
    All,
}

/// The offsets of the first and last byte; negative ones count from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntityBytes {
    pub from: i64,
    pub to: i64,
}

impl EntityBytes {
    const WHOLE: Self = EntityBytes { from: 0, to: -1 };

    fn parse(text: &str) -> Option<Self> {
        let (from, to) = text.split_once(':')?;
        let from = from.parse().ok()?;
        let to = if to == "*" { -1 } else { to.parse().ok()? };

        // Offsets from opposite ends cannot be compared without the file's size.
        (from <= to || (from < 0) != (to < 0)).then_some(EntityBytes { from, to })
    }

    /// The byte range in a file of `size` bytes. It may be empty.
    pub(crate) fn within(self, size: u64) -> Range<u64> {
        let offset = |at: i64| i128::from(at) + if at < 0 { i128::from(size) } else { 0 };
        let clamp = |at: i128| at.clamp(0, size.into()) as u64;
        clamp(offset(self.from))..clamp(offset(self.to) + 1)
    }
}

/// The options of a CAR response. The order of its blocks is always depth-first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CarOptions {
    pub scope: Scope,
    /// Whether a block is sent for every link to it.
    pub duplicates: bool,
}

/// The options of a request.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    pub format: Option<Format>,
    /// Whether the format comes from `Accept`.
    pub is_negotiated: bool,
    /// Whether `Accept` also allows a web page.
    pub accepts_page: bool,
    pub car: CarOptions,
    pub filename: Option<String>,
    pub download: bool,
    /// The last name on the previous page of a listing.
    pub after: Option<Vec<u8>>,
}

impl Wanted {
    /// Parses the query and the `Accept` header. Ignores unknown parameters and formats, because
    /// the scripts of a site may have their own.
    pub(crate) fn parse(query: &str, accept: &str) -> Result<Self> {
        let mut pairs = url::form_urlencoded::parse(query.as_bytes()).collect::<Vec<_>>();
        pairs.retain(|(_, value)| !value.is_empty());
        let parameter = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| &**value)
        };

        let named = Format::ALL
            .into_iter()
            .find(|format| parameter("format") == Some(format.name()));
        let html_weight = weight_of(accept, "text/html");
        let accepted = preferred(accept, named)
            .filter(|(_, item)| named.is_some() || weight(item) >= html_weight);
        let format = named.or(accepted.map(|(format, _)| format));

        let car = match format {
            Some(Format::Car) => car_options(parameter, accepted.map_or("", |(_, item)| item))?,
            _ => CarOptions::default(),
        };
        let after = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("after="));
        Ok(Wanted {
            format,
            is_negotiated: named != format,
            accepts_page: html_weight > 0.0 || weight_of(accept, "*/*") > 0.0,
            car,
            filename: parameter("filename").map(decode_filename),
            download: parameter("download") == Some("true"),
            after: after.map(|name| percent_decode_str(name).collect()),
        })
    }

    /// Whether the response may include a block without all the blocks that it links to.
    pub(crate) fn is_part_of_dag(&self) -> bool {
        self.format == Some(Format::Raw) || self.car.scope != Scope::All
    }
}

/// Listings encode the non-ASCII characters of `filename` twice, as Kubo's do and the conformance
/// tests demand.
fn decode_filename(name: &str) -> String {
    let decoded = percent_decode_str(name)
        .decode_utf8()
        .ok()
        .filter(|decoded| name.is_ascii() && !decoded.is_ascii());
    decoded
        .as_deref()
        .unwrap_or(name)
        .chars()
        .take(MAX_FILENAME_CHARS)
        .collect()
}

/// The item of `Accept` with the highest weight that names a known format. If `only` is given,
/// other formats are ignored.
fn preferred(accept: &str, only: Option<Format>) -> Option<(Format, &str)> {
    let mut best = None;
    let mut best_weight = 0.0;
    for item in accept.split(',') {
        let format = Format::ALL
            .into_iter()
            .find(|format| has_type(item, format.media_type()));
        let Some(format) = format.filter(|format| only.is_none_or(|only| only == *format)) else {
            continue;
        };

        let weight = weight(item);
        if weight > best_weight {
            best = Some((format, item));
            best_weight = weight;
        }
    }
    best
}

fn has_type(item: &str, media_type: &str) -> bool {
    item.split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .eq_ignore_ascii_case(media_type)
}

fn weight(item: &str) -> f32 {
    item_parameter(item, "q")
        .and_then(|weight| weight.parse().ok())
        .unwrap_or(1.0)
}

/// The weight of a media type in `Accept`, or 0 if it is not listed.
fn weight_of(accept: &str, media_type: &str) -> f32 {
    accept
        .split(',')
        .find(|item| has_type(item, media_type))
        .map_or(0.0, weight)
}

fn item_parameter<'a>(item: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = item.split(';').filter_map(|pair| pair.split_once('='));
    pairs
        .find(|(key, _)| key.trim().eq_ignore_ascii_case(name))
        .map(|(_, value)| value.trim().trim_matches('"'))
}

/// Reads the CAR options from the query's `parameter`s, falling back on the `Accept` item.
fn car_options<'a>(
    parameter: impl Fn(&str) -> Option<&'a str>,
    accepted: &'a str,
) -> Result<CarOptions> {
    let invalid =
        |name: &str, allowed: &str| GatewayError::BadRequest(format!("{name} must be {allowed}"));
    let choice = |name: &str, allowed: &[&str]| {
        let in_query = format!("car-{name}");
        match parameter(&in_query).or_else(|| item_parameter(accepted, name)) {
            Some(value) if !allowed.contains(&value) => {
                Err(invalid(&in_query, &allowed.join(" or ")))
            }
            value => Ok(value),
        }
    };

    choice("version", &["1"])?;
    choice("order", &["dfs", "unk"])?;

    let scope = match (
        parameter("dag-scope"),
        parameter("entity-bytes").map(EntityBytes::parse),
    ) {
        (_, Some(None)) => {
            return Err(invalid(
                "entity-bytes",
                "FIRST:LAST or FIRST:*, in ascending order",
            ));
        }
        (None | Some("entity"), Some(Some(bytes))) => Scope::Entity(bytes),
        (Some("entity"), None) => Scope::Entity(EntityBytes::WHOLE),
        (Some("block"), _) => Scope::Block,
        (None | Some("all"), _) => Scope::All,
        (Some(_), _) => return Err(invalid("dag-scope", "block, entity or all")),
    };

    Ok(CarOptions {
        scope,
        duplicates: choice("dups", &["y", "n"])? == Some("y"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_wins_and_then_the_highest_weight() {
        let accept = "application/vnd.ipld.car; dups=y; q=0.5, application/vnd.ipld.raw, */*";
        let wanted = |query| {
            Wanted::parse(query, accept)
                .map(|wanted| (wanted.format, wanted.car.duplicates))
                .ok()
        };

        assert_eq!(wanted(""), Some((Some(Format::Raw), false)));
        assert_eq!(wanted("format=car"), Some((Some(Format::Car), true)));
        assert_eq!(
            wanted("format=car&car-dups=n"),
            Some((Some(Format::Car), false))
        );
        assert_eq!(wanted("format=car&car-version=2"), None);
        assert_eq!(
            Wanted::parse("format=webp&dag-scope=x", "application/x-tar;q=0")
                .unwrap()
                .format,
            None
        );
    }

    #[test]
    fn entity_bytes_are_inclusive_and_cut_to_the_file() {
        let within = |text| EntityBytes::parse(text).map(|bytes| bytes.within(100));
        let expected = [0..1, 95..100, 0..98, 10..100, 100..100, 0..0].map(Some);
        assert_eq!(
            ["0:0", "-5:*", "-999:-3", "10:999", "200:*", "0:-999"].map(within),
            expected
        );
        assert_eq!(
            ["5:4", "-1:-2", "*:1", "7"].map(within),
            [None, None, None, None]
        );
    }
}
