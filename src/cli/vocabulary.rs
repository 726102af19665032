//! One spelling for each idea. The help shows that spelling, and its synonyms are accepted wherever
//! it is. `tests/integration/vocabulary.rs` checks all commands against these rules.

use clap::{Arg, ArgAction, Command};

/// Each verb that the help shows, and the hidden synonyms that a subcommand of this name gets.
const VERBS: [(&str, &[&str]); 4] = [
    ("ls", &["list"]),
    ("rm", &["remove"]),
    ("revoke", &["rm", "remove"]),
    ("stat", &["stats"]),
];

/// Adds the synonyms to a top-level command and to all below it.
pub(super) fn with_synonyms(command: Command) -> Command {
    with_both_wait_flags(command).mut_subcommands(|below| {
        let synonyms = VERBS
            .iter()
            .filter(|(verb, _)| *verb == below.get_name())
            .flat_map(|(_, synonyms)| synonyms.iter().copied());
        let synonyms = Vec::from_iter(synonyms);
        with_synonyms(below.aliases(synonyms))
    })
}

/// A command shows the one of `--wait` and `--no-wait` that changes its default. This adds the
/// other, so that a script can state what it wants without knowing the default.
fn with_both_wait_flags(command: Command) -> Command {
    let id_of = |flag: &str| {
        let mut arguments = command.get_arguments();
        let found = arguments.find(|argument| {
            let aliases = argument.get_all_aliases().unwrap_or_default();
            argument.get_long() == Some(flag) || aliases.contains(&flag)
        });
        found.map(|argument| argument.get_id().clone())
    };
    let (missing, opposite) = match (id_of("wait"), id_of("no-wait")) {
        (Some(wait), None) => ("no-wait", wait),
        (None, Some(no_wait)) => ("wait", no_wait),
        _ => return command,
    };

    // Unlike a switch, a counter refuses `=false`, which no command would read.
    let default = Arg::new(missing).long(missing).action(ArgAction::Count);
    command.arg(default.hide(true).conflicts_with(opposite))
}

/// Advice for a flag of the vocabulary that a command does not have.
pub(super) fn tip(flag: &str) -> Option<&'static str> {
    match flag {
        "--copies" | "--min-copies" | "--max-copies" => Some(
            "the cluster's pins have their own numbers of copies: run `ipfs-kit cluster pin add \
             CID --copies N`, where CID can also be a version such as dataset:NAME@3",
        ),
        _ => None,
    }
}
