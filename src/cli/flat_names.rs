//! Hyphenated aliases of cluster commands, such as `cluster-pin`. They are expanded outside clap,
//! whose shell completions for `cluster-pin` and `cluster pin` would be one function.

use std::ffi::OsString;

/// Each alias and the commands that it may stand for. The first command that accepts the arguments
/// is used.
const ALIASES: [(&str, &[&[&str]]); 4] = [
    ("cluster-pin", &[&["cluster", "pin", "add"]]),
    ("cluster-add", &[&["add", "--cluster"]]),
    (
        "cluster-status",
        &[&["cluster", "pin", "status"], &["cluster", "status"]],
    ),
    ("cluster-peers", &[&["cluster", "peers"]]),
];

/// The command lines that `words` may stand for; empty unless its command `name` is an alias.
pub fn expansions(words: &[OsString], name: &str) -> Vec<Vec<OsString>> {
    let Some((_, commands)) = ALIASES.iter().find(|(alias, _)| *alias == name) else {
        return Vec::new();
    };
    let Some(index) = words.iter().position(|word| word == name) else {
        return Vec::new();
    };

    let line = |command: &&[&str]| {
        let before = &words[..index];
        let after = &words[index + 1..];
        before
            .iter()
            .cloned()
            .chain(command.iter().map(OsString::from))
            .chain(after.iter().cloned())
            .collect()
    };
    commands.iter().map(line).collect()
}
