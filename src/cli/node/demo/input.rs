//! The files that the demo works on. It only reads them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::CommandFactory;

use ipfs_kit_datasets::check_name;
use ipfs_kit_ipfs::content::{ContentError, WalkEvent, WalkOptions, Walker};

use crate::cli::args::Cli;

/// A file, or a folder with at least one file.
pub(super) struct Input {
    pub path: PathBuf,
    /// The name for the input's pin, dataset and folder in the files tree.
    pub name: String,
    /// The regular files that `add` takes, in order.
    pub files: Vec<PathBuf>,
}

impl Input {
    /// The files at `path`; `None` if it has none.
    pub(super) fn read(path: &Path) -> Result<Option<Input>, String> {
        let cannot_read = |error| format!("failed to read {}: {error}", path.display());
        let path = path.canonicalize().map_err(cannot_read)?;

        let mut files = find_files(&path).map_err(|error| error.to_string())?;
        files.sort();

        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = check_name(&stem).unwrap_or_else(|_| "files".to_owned());
        Ok((!files.is_empty()).then_some(Input { path, name, files }))
    }

    /// Writes the help of each command into `folder`: real text that every installation has.
    pub(super) fn manual(folder: &Path) -> Result<Input, String> {
        let cannot_write = |error| format!("failed to write {}: {error}", folder.display());
        fs::create_dir_all(folder).map_err(cannot_write)?;

        let mut root = Cli::command().disable_help_subcommand(true);
        root.build();
        for command in root
            .get_subcommands_mut()
            .filter(|command| !command.is_hide_set())
        {
            let file = folder.join(format!("{}.txt", command.get_name()));
            fs::write(file, command.render_long_help().to_string()).map_err(cannot_write)?;
        }
        Input::read(folder)?.ok_or_else(|| format!("{} has no files", folder.display()))
    }

    /// The path of the first file in the folder, or the name of a single file.
    pub(super) fn first_file(&self) -> Result<&str, String> {
        let folder = self
            .path
            .parent()
            .filter(|_| self.path.is_file())
            .unwrap_or(&self.path);
        let first = self
            .files
            .iter()
            .find_map(|file| file.strip_prefix(folder).ok()?.to_str());
        first.ok_or_else(|| format!("no file in {} has a UTF-8 name", self.path.display()))
    }
}

fn find_files(path: &Path) -> Result<Vec<PathBuf>, ContentError> {
    let options = WalkOptions {
        recursive: true,
        ..WalkOptions::default()
    };
    let mut walker = Walker::new(path, b"input", options);

    let mut files = Vec::new();
    while let Some(event) = walker.step()? {
        if let WalkEvent::File(_, _, path, _) = event {
            files.push(path);
        }
    }
    Ok(files)
}
