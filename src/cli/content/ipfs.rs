//! `ipfs add|get|pin`: the same commands with commas between several arguments, as `ipfs_kit_py`
//! has them.

use std::{ffi::OsString, path::Path};

use clap::Args;

use ipfs_kit_ipfs::names::ContentPath;

/// Runs add, get or pin with comma-separated arguments: `ipfs add A,B` is `add A B`.
#[derive(Args, Debug)]
#[command(
    after_help = "Arguments are processed in parallel, with or without --parallel.
--pin-action add|rm|ls selects the pin command.

Examples:
  ipfs-kit ipfs add notes.txt,report.txt --parallel
  ipfs-kit ipfs get CID,CID2 --parallel --output-dir downloads
  ipfs-kit ipfs pin CID,CID2 --parallel --pin-action add"
)]
pub(crate) struct IpfsArgs {
    /// The command and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub rest: Vec<OsString>,
}

/// Rewrites the command line `all`, which ends in `rest` after the word `ipfs`, without that word
/// and the commas.
pub(crate) fn split_commas(mut all: Vec<OsString>, rest: &[OsString]) -> Vec<OsString> {
    all.truncate(all.len().saturating_sub(rest.len()));
    // There may be options between that word and the command.
    all.pop_if(|last| last == "--");
    if let Some(at) = all.iter().rposition(|word| word == "ipfs") {
        all.remove(at);
    }

    let mut rest = rest.iter();
    let command = rest.next().cloned().unwrap_or_default();
    let mut action = None;
    let mut words = Vec::new();
    while let Some(word) = rest.next() {
        match word.to_str() {
            Some("--parallel") => {}
            Some("--pin-action") if command == "pin" => action = rest.next().cloned(),
            Some(text) if command == "pin" && text.starts_with("--pin-action=") => {
                action = text.split_once('=').map(|(_, action)| action.into());
            }
            Some(text) if text.contains(',') => words.extend(parts(text, command == "add")),
            _ => words.push(word.clone()),
        }
    }

    all.push(command);
    all.extend(action);
    all.extend(words);
    all
}

/// Splits an argument at its commas if every part is valid: an existing file if `are_files`, else a
/// content path.
fn parts(text: &str, are_files: bool) -> Vec<OsString> {
    let is_valid = |part: &str| {
        if are_files {
            Path::new(part).exists()
        } else {
            ContentPath::parse(part).is_ok()
        }
    };

    let is_one_file = are_files && is_valid(text);
    if !is_one_file && text.split(',').all(is_valid) {
        text.split(',').map(OsString::from).collect()
    } else {
        vec![text.into()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    fn read(line: &str) -> String {
        let all: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let commands = ["add", "get", "pin", "cat"];
        let at = all
            .iter()
            .position(|word| commands.iter().any(|command| word == command))
            .unwrap();
        let words = split_commas(all.clone(), &all[at..]);
        words
            .iter()
            .map(|word| word.to_str().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn only_lists_of_valid_arguments_are_split() {
        let two = format!("{CID},{CID}/a");
        assert_eq!(
            read(&format!("x ipfs get {two} --parallel -o d")),
            format!("x get {CID} {CID}/a -o d")
        );
        assert_eq!(
            read(&format!("x --repo r ipfs pin {two} --pin-action rm")),
            format!("x --repo r pin rm {CID} {CID}/a")
        );
        assert_eq!(
            read(&format!("x ipfs pin --pin-action=add {two}")),
            format!("x pin add {CID} {CID}/a")
        );
        assert_eq!(read("x ipfs --quiet add a"), "x --quiet add a");
        assert_eq!(read("x ipfs -- add a"), "x add a");

        // A name may have a comma in it.
        assert_eq!(
            read(&format!("x ipfs get {CID}/a,b")),
            format!("x get {CID}/a,b")
        );
        assert_eq!(read("x ipfs add src,tests,docs"), "x add src tests docs");
        assert_eq!(read("x ipfs add src,missing"), "x add src,missing");
        assert_eq!(read("x ipfs cat --parallel"), "x cat");
    }
}
