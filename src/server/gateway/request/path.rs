//! Sans-IO: content paths in URLs. Names are bytes, as in UnixFS, so that every entry of a listing
//! has a link.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use ipfs_kit_base::{
    Cid, cid,
    dag::{
        dir::check_entry,
        path::{MAX_PATH_BYTES, MAX_SEGMENTS},
    },
};
use ipfs_kit_ipfs::names::Name;

use crate::gateway::error::{GatewayError, Result};

/// Encodes all but the unreserved characters of RFC 3986.
pub(crate) const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// Encodes a path segment: like [`UNRESERVED`], with the exceptions that other gateways make.
pub(crate) const SEGMENT: &AsciiSet = &UNRESERVED
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b'=')
    .remove(b'@');
/// Longest CID or name. Some bases take quadratic time to decode.
const MAX_ROOT_BYTES: usize = 512;
/// How much of an invalid path its error quotes.
const QUOTED_PATH_CHARS: usize = 200;

/// Where a content path begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Root {
    Cid(Cid),
    Name(Name),
}

impl Root {
    /// Parses the part after `/ipfs/` or `/ipns/`.
    pub(crate) fn parse(namespace: &str, text: &str) -> Result<Self> {
        let root = match namespace {
            _ if text.len() > MAX_ROOT_BYTES => Err("the CID or name is too long".into()),
            "ipfs" => cid::parse(text)
                .map(Root::Cid)
                .map_err(|error| error.to_string()),
            _ => Name::parse(text)
                .map(Root::Name)
                .map_err(|error| error.to_string()),
        };
        root.map_err(|reason| bad_path(&format!("/{namespace}/{text}"), reason))
    }

    pub(crate) fn namespace(&self) -> &'static str {
        match self {
            Root::Cid(_) => "ipfs",
            Root::Name(_) => "ipns",
        }
    }

    /// The spelling in which case does not matter: a CIDv1 in base32, a key in base36, or a domain.
    pub(crate) fn canonical(&self) -> String {
        match self {
            Root::Cid(cid) => Cid::new_v1(cid.codec(), *cid.hash()).to_string(),
            Root::Name(name) => name.to_string(),
        }
    }
}

/// `/ipfs/CID/…` or `/ipns/NAME/…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContentPath {
    pub root: Root,
    /// The root as the request spells it, percent-encoded.
    pub root_text: String,
    pub segments: Vec<Vec<u8>>,
    pub has_trailing_slash: bool,
}

impl ContentPath {
    /// `rest` is the URL's path below the root.
    pub(crate) fn new(root: Root, root_text: &str, rest: &str) -> Result<Self> {
        let root_text = percent_encode(root_text.as_bytes(), SEGMENT).to_string();
        Ok(ContentPath {
            root,
            root_text,
            segments: decode_segments(rest)?,
            has_trailing_slash: rest.ends_with('/'),
        })
    }

    /// `/ipfs/CID` or `/ipns/NAME`.
    pub(crate) fn prefix(&self) -> String {
        ["/", self.root.namespace(), "/", &self.root_text].concat()
    }

    /// The path as `ipfs://…` or `ipns://…`, in the one spelling of IPIP-548.
    pub(crate) fn uri(&self) -> String {
        let mut uri = [self.root.namespace(), "://", &self.root.canonical()].concat();
        for name in &self.segments {
            uri.push('/');
            uri.extend(percent_encode(name, UNRESERVED));
        }
        uri + self.trailing_slash()
    }

    /// The path without any encoding, if a header can have it.
    pub(crate) fn as_plain_text(&self) -> Option<String> {
        let is_plain = |byte: &u8| matches!(byte, b'\t' | b' '..=b'~');
        let mut text = self.prefix();
        for name in &self.segments {
            text.push('/');
            text.push_str(
                str::from_utf8(name)
                    .ok()
                    .filter(|_| name.iter().all(is_plain))?,
            );
        }
        Some(text + self.trailing_slash())
    }

    fn trailing_slash(&self) -> &'static str {
        if self.has_trailing_slash { "/" } else { "" }
    }

    /// The percent-encoded path below the root.
    pub(crate) fn rest(&self) -> String {
        encode_segments(&self.segments) + self.trailing_slash()
    }
}

/// The names in a URL's path. Repeated slashes count as one, and `..` cannot leave the root.
pub(crate) fn decode_segments(path: &str) -> Result<Vec<Vec<u8>>> {
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    let names = decoded
        .split(|byte| *byte == b'/')
        .filter(|name| !name.is_empty());

    if decoded.len() > MAX_PATH_BYTES || names.clone().count() > MAX_SEGMENTS {
        return Err(bad_path(
            path,
            format!("a path may have at most {MAX_PATH_BYTES} bytes and {MAX_SEGMENTS} segments"),
        ));
    }

    let mut segments = Vec::new();
    for name in names {
        if name == b"." || (name == b".." && segments.pop().is_some()) {
            continue;
        }
        check_entry(name).map_err(|error| bad_path(path, error.to_string()))?;
        segments.push(name.to_vec());
    }
    Ok(segments)
}

/// The path without its `.` and `..` (RFC 3986), if it has any. It never begins with `//`, which
/// would name a host.
pub(crate) fn without_dots(path: &str) -> Option<String> {
    if !path.split('/').any(|name| matches!(name, "." | "..")) {
        return None;
    }

    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().saturating_sub(1)),
            name => names.push(name),
        }
    }
    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        names.push("");
    }
    Some(format!("/{}", names.join("/")))
}

/// `/name/name`, percent-encoded.
pub(crate) fn encode_segments(segments: &[impl AsRef<[u8]>]) -> String {
    segments
        .iter()
        .flat_map(|name| {
            ["/"]
                .into_iter()
                .chain(percent_encode(name.as_ref(), SEGMENT))
        })
        .collect()
}

fn bad_path(path: &str, reason: String) -> GatewayError {
    GatewayError::BadPath {
        path: path.chars().take(QUOTED_PATH_CHARS).collect(),
        reason,
    }
}
