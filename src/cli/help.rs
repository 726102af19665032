//! The two forms of help, as uv has them. `COMMAND --help` fits on a screen: the command's main
//! options, then its examples. `ipfs-kit help COMMAND` adds its rare options, which are marked with
//! `hide_short_help`, the global options and the JSON keys.

use clap::{Arg, ArgAction, Command, Subcommand};

use super::{content, names, network, node, schema, tasks};

/// The commands that most people need, roughly in the order in which they first use them.
const COMMON: [&str; 12] = [
    "demo", "daemon", "status", "add", "get", "cat", "ls", "pin", "cluster", "dataset", "task",
    "job",
];

/// A title, and a predicate for the names of the commands below it.
type Section = (&'static str, fn(&str) -> bool);

/// The sections after the common commands. A command is listed in the first one that accepts it.
const SECTIONS: [Section; 6] = [
    ("Content", content::Command::has_subcommand),
    ("Role", node::daemon::roles::RoleCommand::has_subcommand),
    ("Task", tasks::Command::has_subcommand),
    ("Node", node::Command::has_subcommand),
    ("Name", names::Command::has_subcommand),
    ("Network", network::Command::has_subcommand),
];

/// How many names of commands share a line of the top-level `--help`.
const NAMES_PER_LINE: usize = 8;

/// Arranges the help of all commands. Completions and man pages use the commands without this.
pub(super) fn arrange(root: Command) -> Command {
    let help = Arg::new("help")
        .short('h')
        .long("help")
        .help("Print a summary of the command")
        .action(ArgAction::HelpShort)
        .global(true);

    let root = root
        .mut_args(|global| global.hide_short_help(true).help_heading("Global Options"))
        .disable_help_flag(true)
        .arg(help);
    by_subject(with_endings(root, "ipfs-kit help"))
}

/// Sets the text below the options of a command and of all below it. `full_help` is the command
/// line that prints its long form.
fn with_endings(command: Command, full_help: &str) -> Command {
    let text = command.get_after_help().map(ToString::to_string);
    let text = text.unwrap_or_default();
    let (text, keys) = match text.split_once(schema::HEADING) {
        Some((text, keys)) => (examples_first(text), Some(keys)),
        None => (examples_first(&text), None),
    };

    let (long, topics) = match keys {
        Some(keys) => (
            format!("{text}{}{keys}", schema::HEADING),
            "All options, global ones such as --repo, and JSON keys",
        ),
        None => (text.clone(), "All options, and global ones such as --repo"),
    };
    command
        .after_help(format!("{text}\n\n{topics}: {full_help}"))
        .after_long_help(long)
        .mut_subcommands(|below| {
            let full_help = format!("{full_help} {}", below.get_name());
            with_endings(below, &full_help)
        })
}

/// Moves the notes that precede the examples behind them.
fn examples_first(text: &str) -> String {
    match text.split_once("\nExamples:\n") {
        Some((notes, examples)) => format!("Examples:\n{examples}\n\n{}", notes.trim_end()),
        None => text.to_owned(),
    }
}

/// clap lists all commands under one heading. This leads with the common ones and groups the rest
/// by subject, in the short form only by their names.
fn by_subject(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or(0);

    let described = |(title, commands): &(&str, Vec<&Command>)| {
        let mut text = format!("{header}{title} Commands:{header:#}");
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            text += &format!("\n  {literal}{name:width$}{literal:#}  {about}");
        }
        text
    };
    let sections = sections(&root);
    let long = Vec::from_iter(sections.iter().map(described)).join("\n\n");

    let mut short = described(&sections[0]);
    short += &format!("\n\n{header}Other Commands:{header:#}");
    for (title, commands) in &sections[1..] {
        for (row, commands) in commands.chunks(NAMES_PER_LINE).enumerate() {
            let title = if row == 0 { *title } else { "" };
            let names = Vec::from_iter(commands.iter().map(|command| command.get_name()));
            short += &format!(
                "\n  {title:width$}  {literal}{}{literal:#}",
                names.join(" ")
            );
        }
    }

    root.before_help(short)
        .before_long_help(long)
        .help_template(format!(
            "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
             {{before-help}}{header}Options:{header:#}\n{{options}}{{after-help}}"
        ))
}

/// The title and the commands of each section that has any.
fn sections(root: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let common = COMMON
        .into_iter()
        .filter_map(|name| root.find_subcommand(name))
        .collect();
    let mut sections = vec![("Common", common)];

    let mut remaining: Vec<&Command> = root
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && !COMMON.contains(&command.get_name()))
        .collect();
    for (title, accepts) in SECTIONS {
        let commands: Vec<&Command> = remaining
            .extract_if(.., |command| accepts(command.get_name()))
            .collect();
        if !commands.is_empty() {
            sections.push((title, commands));
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn the_help_lists_every_command_once_and_the_common_ones_first() {
        let root = Cli::command();
        let mut expected: Vec<&str> = root
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(Command::get_name)
            .collect();

        let help = arrange(root.clone()).render_long_help().to_string();
        let mut listed: Vec<&str> = help
            .split("Commands:\n")
            .skip(1)
            .flat_map(|section| {
                section
                    .lines()
                    .map_while(|line| line.split_whitespace().next())
            })
            .collect();

        assert_eq!(listed[..COMMON.len()], COMMON);
        listed.sort_unstable();
        expected.sort_unstable();
        assert_eq!(listed, expected);
    }
}
