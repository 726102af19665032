//! Query parameters in Kubo's format: `arg` may repeat, options have short names too, flags are
//! `true` or `1`, unknown names are ignored.

use std::{convert::Infallible, str::FromStr, time::Duration};

use axum::{
    extract::{FromRequestParts, Query},
    http::{Uri, Version, request::Parts},
};

use ipfs_kit_base::{
    Cid, cid,
    dag::{DagPath, cids::CidText},
    heavy,
};
use ipfs_kit_config::duration;
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::names::{ContentPath, Names};
use ipfs_kit_node::Node;

use super::{HttpError, paths, reply};

/// The longest format string. Each of its placeholders multiplies the size of the reply.
const MAX_FORMAT_BYTES: usize = 256;

/// Kubo's short names of options, which also work over HTTP. A command that uses a letter for
/// another option reads it itself.
const SHORT_NAMES: &[(&str, &str)] = &[
    ("archive", "a"),
    ("chunker", "s"),
    ("compress", "C"),
    ("compression-level", "l"),
    ("edges", "e"),
    ("empty-dirs", "E"),
    ("key", "k"),
    ("length", "l"),
    ("lifetime", "t"),
    ("name", "n"),
    ("nocache", "n"),
    ("numeric", "n"),
    ("offset", "o"),
    ("only-hash", "n"),
    ("progress", "p"),
    ("quiet", "q"),
    ("recursive", "r"),
    ("signature", "s"),
    ("stream", "s"),
    ("supported", "s"),
    ("trickle", "t"),
    ("type", "t"),
    ("unique", "u"),
    ("wrap-with-directory", "w"),
];

/// The query parameters of a request, and whether its client accepts trailers.
#[derive(Debug, Clone, Default)]
pub struct Params {
    pairs: Vec<(String, String)>,
    /// The `arg` values, kept apart so that looking up an option does not scan them.
    args: Vec<String>,
    /// Whether the client accepts trailers.
    pub trailers: bool,
}

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        // HTTP/1.0 has no trailers.
        let trailers = parts.version >= Version::HTTP_11 && reply::takes_trailers(&parts.headers);
        Ok(Params::of(&parts.uri, trailers))
    }
}

impl Params {
    /// Parses the query of `uri`. A malformed query counts as empty.
    pub fn of(uri: &Uri, trailers: bool) -> Params {
        Params::new(
            Query::try_from_uri(uri)
                .map(|Query(pairs)| pairs)
                .unwrap_or_default(),
            trailers,
        )
    }

    fn new(mut pairs: Vec<(String, String)>, trailers: bool) -> Params {
        let args = pairs
            .extract_if(.., |(name, _)| name == "arg")
            .map(|(_, value)| value)
            .collect();
        Params {
            pairs,
            args,
            trailers,
        }
    }

    /// The last value of a parameter, by its name or short name.
    pub fn text(&self, name: &str) -> Option<&str> {
        if name == "arg" {
            return self.args.last().map(String::as_str);
        }

        let short = SHORT_NAMES
            .iter()
            .find(|(long, _)| *long == name)
            .map(|(_, short)| *short);
        self.pairs
            .iter()
            .rev()
            .find(|(n, _)| n == name || short == Some(n.as_str()))
            .map(|(_, v)| v.as_str())
    }

    /// All `arg` values.
    pub fn args(&self) -> impl Iterator<Item = &str> {
        self.args.iter().map(String::as_str)
    }

    /// All `arg` values, for a reply that outlives its handler.
    pub(crate) fn into_args(self) -> std::vec::IntoIter<String> {
        self.args.into_iter()
    }

    /// Parses all `arg` values, yielding in between because a form may have many.
    pub(crate) async fn parse_args<T, E>(
        &self,
        parse: fn(&str) -> Result<T, E>,
    ) -> Result<Vec<T>, E> {
        let mut parsed = Vec::new();
        for arg in self.args() {
            heavy::step(arg.len()).await;
            parsed.push(parse(arg)?);
        }
        Ok(parsed)
    }

    /// A format string, or `default` if it is absent or empty.
    pub fn format(&self, name: &str, default: &str) -> Result<String, HttpError> {
        let format = self
            .text(name)
            .filter(|text| !text.is_empty())
            .unwrap_or(default);
        if format.len() > MAX_FORMAT_BYTES {
            return Err(HttpError::invalid(format!(
                "the format string is longer than {MAX_FORMAT_BYTES} bytes"
            )));
        }
        Ok(format.to_owned())
    }

    /// All values of an option that may repeat.
    pub fn texts(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.pairs
            .iter()
            .filter(move |(n, _)| n == name)
            .map(|(_, v)| v.as_str())
    }

    /// Appends arguments to those of the query.
    pub(crate) fn add_args<'a>(&mut self, args: impl Iterator<Item = &'a str>) {
        self.args.extend(args.map(str::to_owned));
    }

    /// The first `arg`.
    pub fn arg(&self, what: &str) -> Result<&str, HttpError> {
        self.args()
            .next()
            .ok_or_else(|| HttpError::usage(format!("argument \"{what}\" is required")))
    }

    /// The first `arg` as a content path.
    pub fn path(&self) -> Result<DagPath, HttpError> {
        Ok(DagPath::parse(self.arg("ipfs-path")?)?)
    }

    /// The node's name resolver. With `offline` it queries no peer.
    pub fn names(&self, node: &Node) -> Result<Names, HttpError> {
        Ok(if self.flag("offline")?.unwrap_or(false) {
            node.name_service().local()
        } else {
            node.name_service().clone()
        })
    }

    /// Resolves the arguments that are paths below a name or a version to paths below a CID.
    pub(crate) async fn resolved(mut self, node: &Node) -> Result<Params, HttpError> {
        for at in 0..self.args.len() {
            let arg = &self.args[at];
            if ContentPath::is_named(arg) || is_reference(arg) {
                heavy::step(arg.len()).await;
                let path = paths::resolve(node, &self, arg).await?;
                self.args[at] = path.to_string();
            }
        }
        Ok(self)
    }

    /// The first `arg` as a path to a file or folder, with its name or version resolved.
    pub(super) async fn files_path(&self, node: &Node) -> Result<DagPath, HttpError> {
        paths::resolve_files(node, self, self.arg("ipfs-path")?).await
    }

    /// The first `arg` as a CID, which may be given by a version.
    pub(super) async fn resolved_cid(&self, node: &Node) -> Result<Cid, HttpError> {
        paths::resolve_cid(node, self.arg("cid")?).await
    }

    /// The first `arg` as a CID.
    pub fn cid(&self) -> Result<Cid, HttpError> {
        Ok(cid::parse(self.arg("cid")?)?)
    }

    /// The format of CIDs in the response (`cid-base`).
    pub(crate) fn cid_text(&self) -> Result<CidText, HttpError> {
        match self.text("cid-base").filter(|t| !t.is_empty()) {
            None => Ok(CidText::default()),
            Some(base) => Ok(CidText::named(base)?),
        }
    }

    /// A boolean parameter.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, HttpError> {
        match self.text(name) {
            None => Ok(None),
            Some("true" | "1" | "" | "t" | "T" | "TRUE" | "True") => Ok(Some(true)),
            Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Ok(Some(false)),
            Some(other) => Err(HttpError::usage(format!(
                "invalid `{name}={other}`: expected true or false"
            ))),
        }
    }

    /// A numeric parameter.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, HttpError> {
        let Some(text) = self.text(name).filter(|t| !t.is_empty()) else {
            return Ok(None);
        };
        text.parse().map(Some).map_err(|_| {
            HttpError::usage(format!(
                "invalid `{name}={text}`: not a number, or out of range"
            ))
        })
    }

    /// A duration parameter; 0 means no limit.
    pub fn time(&self, name: &str) -> Result<Option<Duration>, HttpError> {
        let Some(text) = self.text(name).filter(|t| !t.is_empty()) else {
            return Ok(None);
        };
        match duration::parse(text)? {
            Duration::ZERO => Ok(Some(Duration::MAX)),
            limit => Ok(Some(limit)),
        }
    }

    /// The timeout of a single block or peer: `block-timeout` (not in Kubo), else `timeout`.
    pub fn timeout(&self) -> Result<Option<Duration>, HttpError> {
        Ok(self.time("block-timeout")?.or(self.time("timeout")?))
    }
}

/// Percent-decodes, with `+` as a space.
pub fn unescape(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let digits = bytes
            .get(at + 1..at + 3)
            .and_then(|d| std::str::from_utf8(d).ok());

        match (
            bytes[at],
            digits.and_then(|d| u8::from_str_radix(d, 16).ok()),
        ) {
            (b'%', Some(byte)) => {
                out.push(byte);
                at += 2;
            }
            (b'+', _) => out.push(b' '),
            (byte, _) => out.push(byte),
        }
        at += 1;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(pairs: &[(&str, &str)]) -> Params {
        let pairs = pairs
            .iter()
            .map(|(n, v)| (n.to_string(), v.to_string()))
            .collect();
        Params::new(pairs, false)
    }

    #[test]
    fn flags_numbers_and_durations_are_validated() {
        let p = params(&[
            ("a", "true"),
            ("b", "0"),
            ("c", "maybe"),
            ("n", "12"),
            ("m", "-1"),
            ("timeout", "1m0s"),
        ]);

        assert_eq!(p.flag("a").unwrap(), Some(true));
        assert_eq!(p.flag("b").unwrap(), Some(false));
        assert_eq!(p.flag("x").unwrap(), None);
        assert!(p.flag("c").is_err());
        assert_eq!(p.number::<u64>("n").unwrap(), Some(12));
        assert!(p.number::<u64>("m").is_err());
        assert_eq!(p.timeout().unwrap(), Some(Duration::from_secs(60)));
        assert!(params(&[("timeout", "soon")]).timeout().is_err());
        assert_eq!(
            params(&[("l", "5")]).number::<u64>("length").unwrap(),
            Some(5)
        );
        assert!(params(&[]).path().is_err());
        assert!(params(&[("arg", "nonsense")]).cid().is_err());
    }

    #[test]
    fn names_survive_escaping() {
        assert_eq!(
            unescape(b"a%2Fb+c%20%C3%A4%zz%2"),
            "a/b c ä%zz%2".as_bytes()
        );
    }
}
