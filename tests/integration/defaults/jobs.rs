//! The results of jobs, and imports of metadata.

mod folders;
mod metadata;
mod results;
mod tokens;

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
};

use crate::common::binary;

/// A working folder. Its commands use the repo `repo` in it, with or without a daemon.
struct Folder(tempfile::TempDir);

impl Folder {
    fn with(files: &[(&str, &str)]) -> Folder {
        let folder = Folder(tempfile::tempdir().unwrap());
        for (name, text) in files {
            folder.write(name, text);
        }
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The sorted paths of the files below a subfolder.
    fn files(&self, name: &str) -> Vec<String> {
        let root = self.path(name);
        let mut files = Vec::new();
        let mut pending = vec![root.clone()];
        while let Some(path) = pending.pop() {
            match fs::read_dir(&path) {
                Ok(entries) => pending.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) => files.push(path.strip_prefix(&root).unwrap().display().to_string()),
            }
        }

        files.sort();
        files
    }

    /// Gives the arguments of `line` to `command`, which runs the binary.
    fn prepare(&self, mut command: Command, line: &str) -> Command {
        command
            .current_dir(self.path(""))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .args(["--repo", "repo"])
            .args(line.split(' '));
        command
    }

    /// Runs a command that has to end with `code`, and returns all that it prints.
    fn ends_with(&self, code: i32, line: &str) -> String {
        let output = self.prepare(binary(), line).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        let Output { stdout, stderr, .. } = output;
        String::from_utf8([stdout, stderr].concat()).unwrap()
    }

    fn ok(&self, line: &str) -> String {
        self.ends_with(0, line)
    }

    fn json(&self, line: &str) -> serde_json::Value {
        let line = format!("{line} --format json");
        let output = self.prepare(binary(), &line).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
    }
}
