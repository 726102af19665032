//! Sans-IO: the `_redirects` file of a site
//! (<https://specs.ipfs.tech/http-gateways/web-redirects-file/>).

use axum::http::StatusCode;
use percent_encoding::{AsciiSet, percent_encode};

use super::{
    error::{GatewayError, Result},
    request::{SEGMENT, UNRESERVED, decode_segments},
};

/// Largest file, by the specification.
pub(super) const MAX_BYTES: u64 = 64 * 1024;
/// Longest target with its placeholders replaced.
const MAX_TARGET_BYTES: usize = 32 * 1024;
/// Encodes a match for a query or a host, where it must not end its part of the URL.
const OUTSIDE_PATH: &AsciiSet = &UNRESERVED.remove(b'/');
/// Encodes a match for a path. Characters that RFC 3986 allows there stay as they are, because
/// encoding them would make a different URL.
const IN_PATH: &AsciiSet = &SEGMENT
    .remove(b'/')
    .remove(b'!')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b';');

/// A line: `FROM TO [STATUS]`.
#[derive(Debug)]
pub(super) struct Rule {
    from: Vec<Vec<u8>>,
    /// If `FROM` ends in `*`, the part of the last segment before the `*`.
    splat_prefix: Option<Vec<u8>>,
    to: String,
    pub status: StatusCode,
}

/// The rules of a file, in order.
pub(super) fn parse(file: &[u8]) -> Result<Vec<Rule>> {
    // Also reads what editors on Windows save: a byte order mark selects the encoding.
    let (text, ..) = encoding_rs::UTF_8.decode(file);

    let mut rules = Vec::new();
    for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
        let fields: Vec<&str> = line
            .split_whitespace()
            .take_while(|field| !field.starts_with('#'))
            .collect();
        if !fields.is_empty() {
            let rule = Rule::parse(&fields)
                .map_err(|reason| GatewayError::Redirects(format!("line {number}: {reason}")))?;
            rules.push(rule);
        }
    }
    Ok(rules)
}

impl Rule {
    fn parse(fields: &[&str]) -> Result<Self, String> {
        let (from, to, status) = match *fields {
            [from, to] => (from, to, "301"),
            [from, to, status] => (from, to, status),
            _ => return Err("expected `FROM TO [STATUS]`".into()),
        };
        if from.contains(char::REPLACEMENT_CHARACTER) || to.contains(char::REPLACEMENT_CHARACTER) {
            return Err("invalid UTF-8".into());
        }

        let status = parse_status(status)?;
        let is_url = ["http://", "https://", "ipfs://", "ipns://"]
            .iter()
            .any(|scheme| to.starts_with(scheme));
        if !(to.starts_with('/') || is_url && status.is_redirection()) {
            return Err(
                "TO must begin with '/'; a redirect may also lead to an http, https, ipfs \
                 or ipns URL"
                    .into(),
            );
        }

        let fixed = from.strip_suffix('*').unwrap_or(from);
        if !fixed.starts_with('/') || fixed.contains('*') {
            return Err("FROM must begin with '/' and may have '*' only at its end".into());
        }

        let mut segments = decode_segments(fixed).map_err(|error| error.to_string())?;
        let splat_prefix = if !from.ends_with('*') {
            None
        } else if fixed.ends_with('/') {
            Some(Vec::new())
        } else {
            Some(segments.pop().unwrap_or_default())
        };
        if (0..segments.len())
            .any(|at| segments[at].starts_with(b":") && segments[..at].contains(&segments[at]))
        {
            return Err("FROM has a duplicate placeholder".into());
        }

        Ok(Rule {
            from: segments,
            splat_prefix,
            to: to.to_owned(),
            status,
        })
    }

    /// Where the rule sends a path, if it matches.
    pub(super) fn target(&self, path: &[Vec<u8>], has_trailing_slash: bool) -> Option<String> {
        let (matched, rest) = path.split_at_checked(self.from.len())?;
        let pairs = self.from.iter().zip(matched);
        if pairs
            .clone()
            .any(|(pattern, name)| !pattern.starts_with(b":") && pattern != name)
        {
            return None;
        }

        let mut values = Vec::new();
        if let Some(prefix) = &self.splat_prefix {
            let first = rest
                .first()
                .map_or(&[][..], Vec::as_slice)
                .strip_prefix(prefix.as_slice())?;
            let names = [first]
                .into_iter()
                .chain(rest.iter().skip(1).map(Vec::as_slice));
            let mut splat = names.collect::<Vec<_>>().join(&b'/');

            let ends_path = self
                .to
                .split(['?', '#'])
                .next()
                .is_some_and(|path| path.ends_with(":splat"));
            if has_trailing_slash && ends_path && !splat.is_empty() {
                splat.push(b'/');
            }
            values.push((&b"splat"[..], splat));
        } else if !rest.is_empty() {
            return None;
        }

        values.extend(
            pairs.filter_map(|(pattern, name)| Some((pattern.strip_prefix(b":")?, name.clone()))),
        );
        self.substitute(&values)
    }

    /// Replaces each `:name` in `TO` by its value. Returns `None` if the result is too long.
    fn substitute(&self, values: &[(&[u8], Vec<u8>)]) -> Option<String> {
        let mut parts = self.to.split(':');
        let mut target = parts.next()?.to_owned();
        for part in parts {
            let known = values
                .iter()
                .filter(|(name, _)| !name.is_empty() && part.as_bytes().starts_with(name));
            match known.max_by_key(|(name, _)| name.len()) {
                Some((name, value)) => {
                    let encoded = if ends_in_path(&target) {
                        IN_PATH
                    } else {
                        OUTSIDE_PATH
                    };
                    target.extend(percent_encode(value, encoded));
                    target.push_str(part.get(name.len()..)?);
                }
                None => target.extend([":", part]),
            }
            if target.len() > MAX_TARGET_BYTES {
                return None;
            }
        }

        // A request must not turn a path into `//host`.
        if target.starts_with("//") && !self.to.starts_with("//") {
            target = format!("/{}", target.trim_start_matches('/'));
        }
        Some(target)
    }
}

fn parse_status(text: &str) -> Result<StatusCode, &'static str> {
    let is_supported = |code: u16| matches!(code, 200 | 301..=303 | 307 | 308 | 404 | 410 | 451);
    match text.parse::<StatusCode>() {
        Ok(status) if is_supported(status.as_u16()) => Ok(status),
        _ if text.ends_with('!') => Err("forced redirects (with '!') are not supported"),
        _ => Err("the status must be 200, 301, 302, 303, 307, 308, 404, 410 or 451"),
    }
}

/// Whether the start of a URL has passed its host, and not reached its query.
fn ends_in_path(start: &str) -> bool {
    let from_host = start.split_once("//").map_or(start, |(_, rest)| rest);
    from_host.contains('/') && !start.contains(['?', '#'])
}

/// Adds the request's query to a target; its parameters replace those of the same name.
pub(crate) fn merge_query(target: &str, query: &str) -> String {
    fn name(pair: &str) -> Option<&str> {
        pair.split('=').next()
    }

    if query.is_empty() {
        return target.to_owned();
    }

    let (target, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
    let (path, target_query) = target.split_once('?').unwrap_or((target, ""));
    let replaced: std::collections::HashSet<_> = query.split('&').map(name).collect();
    let kept = target_query
        .split('&')
        .filter(|pair| !pair.is_empty() && !replaced.contains(&name(pair)));
    format!(
        "{path}?{}{fragment}",
        kept.chain([query]).collect::<Vec<_>>().join("&")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_and_splats_are_replaced_once_and_encoded() {
        for (rule, path, expected) in [
            ("\u{feff}/a/ /b # moved\r\n", "/a", Some("/b")),
            ("/a /b", "/a/c", None),
            (
                "/:id/:id2 https://example.org:8/:id2/:id.html",
                "/:id2/y",
                Some("https://example.org:8/y/:id2.html"),
            ),
            (
                "/s/:word /find?q=:word",
                "/s/a&b%0d%0a",
                Some("/find?q=a%26b%0D%0A"),
            ),
            ("/old/* /new/:splat", "/old/a/b", Some("/new/a/b")),
            ("/old/* /new/:splat", "/old", Some("/new/")),
            ("/old/* /new/:splat", "/older", None),
            (
                "/old* /:splat",
                "/old/other.example",
                Some("/other.example"),
            ),
            ("/ä%20b /c", "/%C3%A4%20b", Some("/c")),
        ] {
            let target = parse(rule.as_bytes()).unwrap()[0]
                .target(&decode_segments(path).unwrap(), path.ends_with('/'));
            assert_eq!(target.as_deref(), expected, "{rule} {path}");
        }

        assert_eq!(merge_query("/a?x=1&y=2#f", "y=3&z"), "/a?x=1&y=3&z#f");
    }

    #[test]
    fn an_error_names_the_line() {
        for rule in [
            "/a",
            "a /b",
            "/*/a /b",
            "/a /b 301!",
            "/a /b 500",
            "/a javascript:x",
            "/a http://b 200",
            "/:a/:a /",
        ] {
            let error = parse(format!("# comment\r\n\r\n{rule}").as_bytes()).unwrap_err();
            assert!(error.to_string().contains("line 3: "), "{rule}: {error}");
        }
    }
}
