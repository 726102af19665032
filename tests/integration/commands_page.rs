//! Writes `docs/reference/commands.md` from the table of commands, and keeps it current.

use std::{collections::HashMap, fs, path::Path};

use clap::{Arg, Command};

use crate::common::all_commands;

/// The test writes everything below this line of the page.
const MARK: &str =
    "<!-- UPDATE_DOCS=1 cargo test --test integration commands_page writes what follows -->\n";
/// A table of this many lines is written only for the first command that has it.
const LONG_TABLE_LINES: usize = 8;

/// Text from the help as Markdown for one line or cell.
fn markdown(text: &str) -> String {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let parts = text.split('`').enumerate().map(|(number, part)| {
        let is_code = number % 2 == 1;
        if is_code {
            part.to_owned()
        } else {
            part.replace('<', "&lt;").replace('*', "\\*")
        }
    });
    Vec::from_iter(parts).join("`").replace('|', "\\|")
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about()).unwrap();
    markdown(about.to_string().trim_end_matches('.'))
}

fn link(words: &str) -> String {
    format!("[`{words}`](#{})", words.replace(' ', "-"))
}

fn row(argument: &Arg) -> String {
    let short = argument
        .get_short()
        .filter(|_| argument.get_long().is_some());
    let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
    let name = format!("{short}{argument}").replace('|', "\\|");
    let mut text = argument.get_help().unwrap().to_string();

    let is_switch = !argument.get_action().takes_values();
    let values = argument.get_possible_values();
    let values = Vec::from_iter(values.iter().map(|value| value.get_name()));
    if !is_switch && !values.is_empty() && values != ["true", "false"] {
        text += &format!(" [values: {}]", values.join(", "));
    }
    if let Some(default) = argument.get_default_values().first().filter(|_| !is_switch) {
        text += &format!(" [default: {}]", default.to_string_lossy());
    }
    format!("| `{name}` | {} |\n", markdown(&text))
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let shown = arguments.filter(|argument| {
        !argument.is_hide_set() && !["help", "version"].contains(&argument.get_id().as_str())
    });
    let rows = String::from_iter(shown.map(row));
    if rows.is_empty() {
        return rows;
    }
    format!("\n| argument | meaning |\n|---|---|\n{rows}")
}

/// The notes and examples of a command, without its JSON keys. Indented lines keep their layout.
fn notes(command: &Command) -> String {
    let text = command.get_after_help().unwrap().to_string();
    let text = text.split("\n\nJSON keys:").next().unwrap();
    let lines = Vec::from_iter(text.lines().filter(|line| *line != "Examples:"));

    let kind = |line: &str| (line.is_empty(), line.starts_with("  "));
    let blocks = lines.chunk_by(|one, next| kind(one) == kind(next));
    String::from_iter(blocks.map(|block| match kind(block[0]) {
        (true, _) => String::new(),
        (_, true) => {
            let lines = Vec::from_iter(block.iter().map(|line| &line[2..]));
            format!("\n```text\n{}\n```\n", lines.join("\n"))
        }
        _ => format!("\n{}\n", markdown(&block.join(" "))),
    }))
}

fn generate() -> String {
    let mut root = ipfs_kit::cli::commands();
    root.build();
    let is_global = |argument: &Arg| {
        let mut globals = root.get_arguments();
        globals.any(|it| it.get_id() == argument.get_id() && it.get_help() == argument.get_help())
    };

    let mut commands = all_commands();
    commands.sort_by_key(|(words, _)| words.split(' ').next().map(str::to_owned));
    let (hidden, shown): (Vec<_>, Vec<_>) = commands
        .into_iter()
        .partition(|(_, command)| command.is_hide_set());

    let mut page = "\n| command | purpose |\n|---|---|\n".to_owned();
    for (words, command) in shown.iter().filter(|(words, _)| !words.contains(' ')) {
        page += &format!("| {} | {} |\n", link(words), command.get_about().unwrap());
    }

    page += "\nThese commands also work, but the help does not list them:\n\n";
    for (words, command) in &hidden {
        page += &format!("- `{words}`: {}.\n", about(command));
    }
    page += &format!("\n## Global options\n{}", table(root.get_arguments()));

    let mut first_with = HashMap::new();
    for (words, mut command) in shown {
        let level = if words.contains(' ') { "###" } else { "##" };
        let usage = command.render_usage().to_string();
        let usage = Vec::from_iter(usage.trim_start_matches("Usage:").lines().map(str::trim));
        page += &format!("\n{level} `{words}`\n\n{}.\n", about(&command));
        page += &format!("\n```text\n{}\n```\n", usage.join("\n"));

        let own = table(command.get_arguments().filter(|it| !is_global(it)));
        match first_with.get(&own) {
            Some(first) if own.lines().count() >= LONG_TABLE_LINES => {
                page += &format!("\nIt takes the same arguments as {first}.\n");
            }
            _ => page += &own,
        }
        first_with.entry(own).or_insert(link(&words));
        page += &notes(&command);
    }
    page
}

#[test]
fn the_reference_has_the_help_of_every_command() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/commands.md");
    let page = fs::read_to_string(&path).unwrap();
    let (head, written) = page.split_once(MARK).expect("the mark is on the page");

    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(&path, format!("{head}{MARK}{}", generate())).unwrap();
    }
    assert!(
        written == generate(),
        "docs/reference/commands.md is outdated; run this test with UPDATE_DOCS=1"
    );
}
