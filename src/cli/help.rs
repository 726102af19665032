//! The first page of `--help`. clap lists all commands under one heading; here each subject has its
//! own.

use clap::{Command, Subcommand};

use super::{content, names, network, node, tasks};

/// A heading, and whether it has the command of a name.
type Section = (&'static str, fn(&str) -> bool);

const SECTIONS: [Section; 6] = [
    ("Node", node::Command::has_subcommand),
    ("Content", content::Command::has_subcommand),
    ("Name", names::Command::has_subcommand),
    ("Network", network::Command::has_subcommand),
    ("Cluster", |name| name == "cluster"),
    ("Task", tasks::Command::has_subcommand),
];

pub fn by_subject(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = root
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or(0);
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, has) in SECTIONS {
        page += &format!("\n{header}{title} Commands:{header:#}\n");
        for command in root
            .get_subcommands()
            .filter(|command| has(command.get_name()) && !command.is_hide_set())
        {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            page += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    page += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(page)
}
