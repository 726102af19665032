//! The top-level `--help`. clap lists all commands under one heading; this page leads with the
//! common ones and groups the rest by subject.

use clap::{Command, Subcommand};

use super::{content, names, network, node, tasks};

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
    (
        "Cluster Role",
        node::daemon::roles::RoleCommand::has_subcommand,
    ),
    ("Task", tasks::Command::has_subcommand),
    ("Node", node::Command::has_subcommand),
    ("Name", names::Command::has_subcommand),
    ("Network", network::Command::has_subcommand),
];

/// Replaces the help template of `root`. No command is hidden, so completions and man pages are
/// unaffected.
pub fn by_subject(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = root
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or(0);

    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, commands) in sections(&root) {
        page += &format!("\n{header}{title} Commands:{header:#}\n");
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            page += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    page += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");

    root.help_template(page)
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

        let help = by_subject(root.clone()).render_help().to_string();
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
