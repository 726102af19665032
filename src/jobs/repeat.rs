//! Sans-IO: the shell command that runs the input of a failed task again, on one node alone.

use std::fmt::Write;

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::model::{bundle::Manifest, needs::NEEDS};

use super::{spec::Plan, tree::MAX_ENTRIES};

/// A longer command is not offered, because every status of the job would carry it.
const MAX_COMMAND_BYTES: usize = 16 * 1024;

/// The content that a stage has read.
pub(crate) struct StageContent {
    pub over: Cid,
    pub program: Option<Cid>,
    /// How the program is started, if it is a bundle.
    pub manifest: Option<Manifest>,
    pub with: Vec<(String, Cid)>,
}

/// The command for the task that has `entry`. It ends with the program and its options, so that a
/// client can put the program's local path there.
pub(crate) fn command(plan: &Plan, content: &StageContent, entry: &str) -> Option<String> {
    let mut words = vec![option("over", &content.over.to_string())];

    if plan.reduce {
        words.push(option("chunk", &MAX_ENTRIES.to_string()));
    } else {
        words.push(option("only", entry));
    }
    if plan.each {
        words.push("--each".into());
    } else if let Some(chunk) = plan.chunk.filter(|_| !plan.reduce) {
        words.push(option("chunk", &chunk.to_string()));
    }
    words.extend(plan.patterns.iter().map(|glob| option("glob", glob)));

    for (name, cid) in &content.with {
        words.push(option("with", &format!("{name}={cid}")));
    }
    for (key, value) in plan.params.iter().filter(|(key, _)| *key != NEEDS) {
        words.push(option("param", &format!("{key}={value}")));
    }

    words.push("--parallel 0".into());
    words.push(match content.program {
        Some(program) => option("program", &program.to_string()),
        None => shell_word(&plan.kind),
    });

    // A bundle has these already, but a script that the user puts in its place needs them.
    if let Some(manifest) = &content.manifest {
        words.extend(manifest.args.iter().map(|arg| option("arg", arg)));
        for (key, value) in &manifest.env {
            words.push(option("env", &format!("{key}={value}")));
        }
    }

    let command = format!("ipfs-kit job run {}", words.join(" "));
    (command.len() <= MAX_COMMAND_BYTES).then_some(command)
}

/// An option with its value, which must not be read as another option.
pub fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", shell_word(value))
}

/// Quotes a word for a POSIX shell. The result has no control characters.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,=@%".contains(c);
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.into();
    }
    if !word.contains(char::is_control) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }

    let mut escaped = String::new();
    for c in word.chars() {
        if c.is_control() || "'\\!".contains(c) {
            for byte in c.to_string().bytes() {
                let _ = write!(escaped, "\\{byte:03o}");
            }
        } else {
            escaped.push(c);
        }
    }
    format!("$'{escaped}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_word_back() {
        for word in [
            "",
            "a.txt",
            "it's $(here) `now` \\ ! *",
            "~",
            "two\nlines\x1b[0m'\\7\u{9b}é",
        ] {
            let quoted = shell_word(word);
            assert!(!quoted.contains(char::is_control), "{quoted:?}");

            let mut shell = std::process::Command::new("bash");
            let printed = shell.args(["-c", &format!("printf '[%s]' {quoted}")]);
            let printed = printed.output().unwrap().stdout;
            assert_eq!(String::from_utf8(printed).unwrap(), format!("[{word}]"));
        }
    }
}
