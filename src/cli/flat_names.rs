//! Hyphenated aliases of cluster commands, such as `cluster-pin`. They are expanded outside clap,
//! whose shell completions for `cluster-pin` and `cluster pin` would be one function.

use std::ffi::OsString;

/// The commands that each name may stand for; the first that fits the arguments is meant.
const NAMES: [(&str, &[&[&str]]); 4] = [
    ("cluster-pin", &[&["cluster", "pin", "add"]]),
    ("cluster-add", &[&["add", "--cluster"]]),
    (
        "cluster-status",
        &[&["cluster", "pin", "status"], &["cluster", "status"]],
    ),
    ("cluster-peers", &[&["cluster", "peers"]]),
];

/// The command lines that `words` may stand for, if its command `name` is a flat name.
pub fn meant(words: &[OsString], name: &str) -> Vec<Vec<OsString>> {
    let known = NAMES.iter().find(|(flat, _)| *flat == name);
    let (Some((_, commands)), Some(at)) = (known, words.iter().position(|word| word == name))
    else {
        return Vec::new();
    };
    let line = |command: &&[&str]| {
        let before = &words[..at];
        let after = &words[at + 1..];
        before
            .iter()
            .cloned()
            .chain(command.iter().map(OsString::from))
            .chain(after.iter().cloned())
            .collect()
    };
    commands.iter().map(line).collect()
}
