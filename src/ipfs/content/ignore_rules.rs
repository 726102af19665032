//! Ignore rules in gitignore syntax, applied as Kubo does: to the name of each file and folder, not
//! to its path. CIDs depend on the ignored names, so the rules match exactly what Kubo's match.
//!
//! The rules of ignore files and of pushes are applied to paths, as Git does.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::unix::{ffi::OsStrExt, fs::OpenOptionsExt},
    path::Path,
    sync::Arc,
};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use regex::{Regex, RegexBuilder};
use rustix::fs::OFlags;

use ipfs_kit_base::text_file;

use super::ContentError;

/// The file with the rules for what an upload leaves out of its folder.
pub const IGNORE_FILE: &str = ".ipfsignore";
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Maximum compiled size of a rule; a larger rule counts as invalid.
const MAX_RULE_BYTES: usize = 1 << 20;

/// Ordered rules, of which the last match decides. Cheap to clone. The default ignores nothing.
#[derive(Debug, Clone, Default)]
pub struct IgnoreRules {
    rules: Arc<Vec<Rule>>,
    of_paths: Option<Arc<Gitignore>>,
}

#[derive(Debug)]
struct Rule {
    pattern: Regex,
    /// Whether the rule re-includes names that earlier rules ignore (`!`).
    negated: bool,
}

impl IgnoreRules {
    /// Parses rules, one per line. Also returns the lines that can match no name: invalid patterns,
    /// and those with a slash except at the start or next to a leading or trailing `**`. Kubo drops
    /// these silently.
    pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> (Self, Vec<String>) {
        let mut rules = Vec::new();
        let mut invalid = Vec::new();
        for line in lines {
            let text = line.trim_end_matches('\r');
            if text.starts_with('#') || text.trim_matches(' ').is_empty() {
                continue;
            }

            let text = text.trim_matches(' ');
            let (negated, text) = text
                .strip_prefix('!')
                .map_or((false, text), |rest| (true, rest));
            match pattern(text) {
                Some(pattern) => rules.push(Rule { pattern, negated }),
                None => invalid.push(line.to_owned()),
            }
        }

        (
            IgnoreRules {
                rules: Arc::new(rules),
                of_paths: None,
            },
            invalid,
        )
    }

    /// The same rules, and further ones for paths below the root. The error names an invalid line.
    pub fn with_paths<'a>(self, lines: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut builder = GitignoreBuilder::new(".");
        for line in lines {
            builder
                .add_line(None, line)
                .map_err(|error| error.to_string())?;
        }

        let rules = builder.build().map_err(|error| error.to_string())?;
        Ok(IgnoreRules {
            of_paths: (!rules.is_empty()).then(|| Arc::new(rules)),
            ..self
        })
    }

    /// The rules of an ignore file; `None` if there is no such file. One that cannot be used is an
    /// error, because the upload would send what it is meant to keep back.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, ContentError> {
        if path.symlink_metadata().is_err() || path.is_dir() {
            return Ok(None);
        }

        let reading = || -> io::Result<Self> {
            // A pipe must not block the walk.
            let flags = OFlags::NONBLOCK.bits() as i32;
            let file = File::options().read(true).custom_flags(flags).open(path)?;
            let text = text_file::read(file, MAX_FILE_BYTES)?;

            let rules = IgnoreRules::default().with_paths(text.lines());
            rules.map_err(|reason| {
                let reason = format!("invalid ignore rule: {reason}");
                io::Error::new(io::ErrorKind::InvalidInput, reason)
            })
        };
        reading()
            .map(Some)
            .map_err(|error| ContentError::io(path, error))
    }

    pub(super) fn has_paths(&self) -> bool {
        self.of_paths.is_some()
    }

    /// Whether the last rule that matches a path ignores it; `None` if no rule matches.
    pub(super) fn verdict(&self, path: &[u8], is_folder: bool) -> Option<bool> {
        let rules = self.of_paths.as_ref()?;
        let matched = rules.matched(OsStr::from_bytes(path), is_folder);
        (!matched.is_none()).then(|| matched.is_ignore())
    }

    /// Whether the rules for paths ignore a file or folder whose parents they do not ignore.
    pub fn leaves_out_path(&self, path: &[u8], is_folder: bool) -> bool {
        self.verdict(path, is_folder) == Some(true)
    }

    /// Whether a file or folder of this name is ignored.
    pub(crate) fn leaves_out(&self, name: &[u8]) -> bool {
        if self.rules.is_empty() {
            return false;
        }

        let name = String::from_utf8_lossy(name);
        let last = self
            .rules
            .iter()
            .rev()
            .find(|rule| rule.pattern.is_match(&name));
        last.is_some_and(|rule| !rule.negated)
    }
}

/// Compiles a rule to a regex for whole names; `None` when no name can match.
fn pattern(text: &str) -> Option<Regex> {
    // Names have no slash, so `**/` and `/**` match the empty string.
    let text = text
        .strip_prefix('/')
        .filter(|rest| !rest.is_empty())
        .unwrap_or(text);
    let text = text.strip_prefix("**/").unwrap_or(text);
    let text = text.strip_suffix("/**").unwrap_or(text);
    if text.contains('/') {
        return None;
    }

    let mut out = String::from(r"\A(?:");
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => {
                // A trailing backslash is invalid.
                out.push_str(&regex::escape(&letters.next()?.to_string()));
            }
            '*' => out.push_str("(?s:.*)"),
            '.' | '?' => out.push_str(&regex::escape(&letter.to_string())),
            // The rest is regex syntax, as in Kubo: brackets are character classes.
            other => out.push(other),
        }
    }

    out.push_str(r")\z");
    RegexBuilder::new(&out)
        .size_limit(MAX_RULE_BYTES)
        .build()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left_out<'a>(lines: &[&str], names: &[&'a str]) -> Vec<&'a str> {
        let (rules, _) = IgnoreRules::parse(lines.iter().copied());
        names
            .iter()
            .copied()
            .filter(|name| rules.leaves_out(name.as_bytes()))
            .collect()
    }

    #[test]
    fn rules_match_whole_names() {
        let names = [
            "a.log", "b.log", "log", "blog", "target", "a?c", "abc", "x", ".git", "a.log.gz",
        ];
        assert_eq!(left_out(&["*.log"], &names), ["a.log", "b.log"]);
        assert_eq!(left_out(&["*.log", "!b.log"], &names), ["a.log"]);
        assert_eq!(left_out(&["!b.log", "*.log"], &names), ["a.log", "b.log"]);
        assert_eq!(left_out(&["# *", "", "  ", "log\r"], &names), ["log"]);
        assert_eq!(
            left_out(&["/target", "**/x", ".git/**"], &names),
            ["target", "x", ".git"]
        );
        assert_eq!(
            left_out(&["[ab]*"], &names),
            ["a.log", "b.log", "blog", "a?c", "abc", "a.log.gz"]
        );
        assert_eq!(left_out(&["a?c"], &names), ["a?c"]);
        assert_eq!(left_out(&["*", "!*.gz"], &names).len(), names.len() - 1);
        assert!(left_out(&[], &names).is_empty());
    }

    #[test]
    fn rules_that_can_match_nothing_are_named() {
        let bomb = "(a{900}){900}";
        let (rules, invalid) = IgnoreRules::parse(["target/", "a/b", "[", "x", "a\\", bomb]);
        assert_eq!(invalid, ["target/", "a/b", "[", "a\\", bomb]);
        assert!(rules.leaves_out(b"x") && !rules.leaves_out(b"target"));
        assert!(IgnoreRules::parse(["n\u{fffd}"]).0.leaves_out(b"n\xff"));
    }
}
