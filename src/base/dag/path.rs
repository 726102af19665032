//! Sans-IO: content paths: `CID`, `CID/name/name`, `/ipfs/CID/name`.

use std::{fmt, str::FromStr};

use super::DagError;
use crate::{Cid, cid};

/// Longest path read, in bytes.
pub const MAX_PATH_BYTES: usize = 8192;
/// Most names in a path.
pub const MAX_SEGMENTS: usize = 256;

/// A root CID and the names to resolve from it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DagPath {
    /// The root CID.
    pub root: Cid,
    /// The names, in order.
    pub segments: Vec<String>,
}

impl DagPath {
    /// Parses a path. Repeated and trailing slashes are ignored; "." and ".." are errors, because
    /// implementations resolve them differently.
    pub fn parse(text: &str) -> Result<Self, DagError> {
        if text.starts_with("/ipns/") || text.starts_with("ipns:") {
            return Err(bad_path(
                text,
                "it begins with an IPNS name; get its CID with `ipfs-kit resolve`".into(),
            ));
        }

        let (first, segments) = Self::split(text, Self::bare(text))?;
        let root = cid::parse(first).map_err(|e| match e {
            crate::CidError::Malformed { reason, .. } => {
                bad_path(text, format!("'{first}' is not a CID ({reason})"))
            }
            other => DagError::Cid(other),
        })?;
        Ok(DagPath { root, segments })
    }

    /// Splits `bare`, which is `text` without its prefix, into the root and the names below it.
    pub fn split<'a>(text: &str, bare: &'a str) -> Result<(&'a str, Vec<String>), DagError> {
        let bad = |reason: String| bad_path(text, reason);
        if text.len() > MAX_PATH_BYTES {
            return Err(bad(format!("it is longer than {MAX_PATH_BYTES} bytes")));
        }

        let mut parts = bare.split('/').filter(|part| !part.is_empty());
        let first = parts.next().ok_or_else(|| bad("it is empty".into()))?;
        let segments: Vec<String> = parts.map(str::to_owned).collect();

        if segments.len() > MAX_SEGMENTS {
            return Err(bad(format!("it has more than {MAX_SEGMENTS} segments")));
        }
        if segments
            .iter()
            .any(|s| s == "." || s == ".." || s.contains('\0'))
        {
            return Err(bad("'.', '..' and NUL are not allowed".into()));
        }
        Ok((first, segments))
    }

    /// `text` without its `ipfs://`, `ipfs:` or `/ipfs/` prefix.
    pub fn bare(text: &str) -> &str {
        let known = ["ipfs://", "ipfs:", "/ipfs/"]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix));
        known.unwrap_or(text)
    }

    /// The part of a path's text that is the root CID.
    pub fn root_text(text: &str) -> &str {
        Self::bare(text)
            .split('/')
            .find(|part| !part.is_empty())
            .unwrap_or_default()
    }
}

fn bad_path(text: &str, reason: String) -> DagError {
    DagError::BadPath {
        path: text.chars().take(80).collect(),
        reason,
    }
}

impl From<Cid> for DagPath {
    fn from(root: Cid) -> Self {
        DagPath {
            root,
            segments: Vec::new(),
        }
    }
}

impl FromStr for DagPath {
    type Err = DagError;

    fn from_str(text: &str) -> Result<Self, DagError> {
        DagPath::parse(text)
    }
}

impl fmt::Display for DagPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/ipfs/{}", self.root)?;
        self.segments
            .iter()
            .try_for_each(|segment| write!(f, "/{segment}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

    #[test]
    fn all_spellings_are_read() {
        for (text, names) in [
            (CID.to_owned(), vec![]),
            (format!("/ipfs/{CID}"), vec![]),
            (format!("/ipfs/{CID}/"), vec![]),
            (format!("{CID}/a/b c"), vec!["a", "b c"]),
            (format!("ipfs://{CID}//a"), vec!["a"]),
            (format!("ipfs:{CID}/a"), vec!["a"]),
        ] {
            let path = DagPath::parse(&text).unwrap();
            assert_eq!(
                (path.root.to_string().as_str(), path.segments.clone()),
                (CID, names.iter().map(|s| s.to_string()).collect())
            );
            assert_eq!(path.to_string().parse::<DagPath>().unwrap(), path);
        }
    }

    #[test]
    fn invalid_paths_are_refused() {
        let long = format!("{CID}{}", "/a".repeat(5000));
        let deep = format!("{CID}{}", "/a".repeat(300));
        let up = format!("{CID}/../x");

        for text in [
            "",
            "/",
            "/ipfs/",
            "/ipns/example.org",
            "hello",
            &long,
            &deep,
            &up,
        ] {
            assert!(DagPath::parse(text).is_err(), "{text:.40}");
        }
    }
}
