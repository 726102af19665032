//! Aliases that stand for other words, such as `cluster-pin`. They are expanded outside clap,
//! whose shell completions for `cluster-pin` and `cluster pin` would be one function.

use std::ffi::OsString;

/// Each alias and the commands that it may stand for. The first command that accepts the arguments
/// is used.
const ALIASES: [(&str, &[&[&str]]); 5] = [
    ("cluster-pin", &[&["cluster", "pin", "add"]]),
    ("cluster-add", &[&["add", "--cluster"]]),
    ("cluster add", &[&["add", "--cluster"]]),
    (
        "cluster-status",
        &[&["cluster", "pin", "status"], &["cluster", "status"]],
    ),
    ("cluster-peers", &[&["cluster", "peers"]]),
];

/// The command lines that `words` may stand for; empty unless its unknown command `name` ends an
/// alias.
pub(super) fn expansions(words: &[OsString], name: &str) -> Vec<Vec<OsString>> {
    let found = ALIASES.iter().find_map(|(alias, commands)| {
        let alias = Vec::from_iter(alias.split(' '));
        let index = words.windows(alias.len()).position(|part| part == alias)?;
        (alias.last() == Some(&name)).then_some((index, alias.len(), commands))
    });
    let Some((index, length, commands)) = found else {
        return Vec::new();
    };

    let line = |command: &&[&str]| {
        let before = &words[..index];
        let after = &words[index + length..];
        before
            .iter()
            .cloned()
            .chain(command.iter().map(OsString::from))
            .chain(after.iter().cloned())
            .collect()
    };
    commands.iter().map(line).collect()
}
