//! The table of commands, for tests that cover all of them.

use clap::Command;

/// Every command with its words, each before those below it. Hidden ones are included.
pub fn all_commands() -> Vec<(String, Command)> {
    fn collect(command: &Command, words: &str, all: &mut Vec<(String, Command)>) {
        for below in command.get_subcommands() {
            let words = format!("{words} {}", below.get_name());
            all.push((words.trim_start().to_owned(), below.clone()));
            collect(below, &words, all);
        }
    }

    let mut root = ipfs_kit::cli::commands().disable_help_subcommand(true);
    root.build();

    let mut all = Vec::new();
    collect(&root, "", &mut all);
    assert!(all.len() > 200, "the table has {} commands", all.len());
    all
}

/// The words that the help shows for a command, which may be given by its synonyms.
pub fn shown_name(words: &str) -> String {
    static ROOT: std::sync::LazyLock<Command> = std::sync::LazyLock::new(ipfs_kit::cli::commands);

    let mut command = Some(&*ROOT);
    let names = words.split(' ').map(|word| {
        command = command.and_then(|command| command.find_subcommand(word));
        command.map_or(word, Command::get_name)
    });
    Vec::from_iter(names).join(" ")
}
