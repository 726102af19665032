//! Sans-IO: names, and content paths that may begin with one.

use std::fmt;

use multibase::Base;

use ipfs_kit_base::{
    Cid, PeerId,
    dag::{DagPath, cids},
};

use super::{NameError, Record};

/// Longest DNS name, less the label `_dnslink`.
const MAX_DOMAIN_BYTES: usize = 244;
const MAX_LABEL_BYTES: usize = 63;
/// The path of a record without a value: the empty file.
pub(super) const NO_VALUE: &str = "/ipfs/bafkqaaa";

/// A name whose content can change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Name {
    /// The ID of the key that signs its IPNS records.
    Key(PeerId),
    /// A domain with a DNSLink, in lower-case ASCII.
    Domain(String),
}

impl Name {
    /// Reads a peer ID in any spelling, or a domain.
    pub fn parse(text: &str) -> Result<Name, NameError> {
        let name = match text {
            _ if text.len() > 4 * MAX_DOMAIN_BYTES || text.contains('/') => None,
            _ if text.contains('.') => parse_domain(text).map(Name::Domain),
            _ => cids::peer_named(text).map(Name::Key),
        };
        name.ok_or_else(|| NameError::BadName {
            text: text.chars().take(80).collect(),
        })
    }
}

/// Validates a domain, and converts it to lower-case ASCII.
fn parse_domain(text: &str) -> Option<String> {
    let url::Host::Domain(ascii) = url::Host::parse(text.strip_suffix('.').unwrap_or(text)).ok()?
    else {
        return None;
    };

    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    (ascii.len() <= MAX_DOMAIN_BYTES && ascii.contains('.') && ascii.split('.').all(is_label))
        .then_some(ascii)
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Key(id) => {
                f.write_str(&cids::of_peer(id, Base::Base36Lower).unwrap_or_else(|| id.to_string()))
            }
            Name::Domain(domain) => f.write_str(domain),
        }
    }
}

/// Where a path begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Root {
    Cid(Cid),
    Name(Name),
}

/// A path below a CID or a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentPath {
    pub root: Root,
    pub segments: Vec<String>,
}

fn strip_ipns_prefix(text: &str) -> Option<&str> {
    ["/ipns/", "ipns://", "ipns:"]
        .iter()
        .find_map(|prefix| text.strip_prefix(prefix))
}

impl ContentPath {
    /// Parses `/ipns/NAME/…`, `ipns://NAME/…`, or any path that [`DagPath::parse`] accepts.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        if Self::is_named(text) {
            return Self::parse_named(text);
        }

        let DagPath { root, segments } = DagPath::parse(text)?;
        Ok(ContentPath {
            root: Root::Cid(root),
            segments,
        })
    }

    /// Reads a path below a name; the prefix may be missing.
    pub fn parse_named(text: &str) -> Result<Self, NameError> {
        let (name, segments) = DagPath::split(text, strip_ipns_prefix(text).unwrap_or(text))?;
        Ok(ContentPath {
            root: Root::Name(Name::parse(name)?),
            segments,
        })
    }

    /// Whether `text` begins with `/ipns/` or `ipns:`.
    pub fn is_named(text: &str) -> bool {
        strip_ipns_prefix(text).is_some()
    }

    /// The last part of a path as it was typed: the name for a copy of its content.
    pub fn file_name(text: &str) -> &str {
        let of_version = || {
            text.strip_prefix("dataset:")
                .or(text.strip_prefix("model:"))
        };
        let mut parts = strip_ipns_prefix(text)
            .or_else(of_version)
            .unwrap_or_else(|| DagPath::bare(text))
            .rsplit('/');
        parts.find(|part| !part.is_empty()).unwrap_or_default()
    }

    /// The path that a record points to. Early records have the bytes of a CID.
    pub fn of_record(record: &Record) -> Option<Self> {
        match record.value() {
            [] => Self::parse(NO_VALUE).ok(),
            text @ [b'/', ..] => Self::parse(str::from_utf8(text).ok()?).ok(),
            bytes => Self::parse(&Cid::try_from(bytes).ok()?.to_string()).ok(),
        }
    }
}

impl fmt::Display for ContentPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.root {
            Root::Cid(cid) => write!(f, "/ipfs/{cid}")?,
            Root::Name(name) => write!(f, "/ipns/{name}")?,
        }
        self.segments
            .iter()
            .try_for_each(|segment| write!(f, "/{segment}"))
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::Keypair;

    use super::*;

    #[test]
    fn every_spelling_has_one_canonical_form() {
        let id = Keypair::generate_ed25519().public().to_peer_id();
        let key = format!("/ipns/{}", Name::Key(id));
        assert!(key.starts_with("/ipns/k51"), "{key}");

        for (text, canonical) in [
            (format!("/ipns/{id}/").as_str(), key.as_str()),
            (
                &format!("ipns://{}", cids::of_peer(&id, Base::Base32Lower).unwrap()),
                &key,
            ),
            (
                "ipns://Docs.Example.ORG.//A b/",
                "/ipns/docs.example.org/A b",
            ),
            ("/ipns/bücher.example", "/ipns/xn--bcher-kva.example"),
            ("ipfs://bafkqaaa/x", "/ipfs/bafkqaaa/x"),
        ] {
            assert_eq!(ContentPath::parse(text).unwrap().to_string(), canonical);
        }
    }

    #[test]
    fn what_is_neither_key_nor_domain_is_refused() {
        let long = format!("{}.org", "a".repeat(64));
        for name in [
            "",
            "site",
            "site.",
            "bafkqaaa",
            "10.0.0.1",
            "a..b",
            "a b.org",
            "a.org:80",
            "a.org/../b",
            &long,
        ] {
            assert!(
                ContentPath::parse(&format!("/ipns/{name}")).is_err(),
                "{name}"
            );
        }
    }
}
