//! `man`: writes the manual pages.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::{Args, Command, CommandFactory};
use clap_mangen::{
    Man,
    roff::{Roff, roman},
};

use crate::cli::{Failure, args::Cli};

/// Writes a manual page for each command, with the text of its --help.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit man ~/.local/share/man/man1")]
pub(crate) struct ManArgs {
    /// The folder for the pages; it is created if needed
    folder: PathBuf,
}

pub(crate) fn run(args: &ManArgs) -> Result<(), Failure> {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();

    let written = fs::create_dir_all(&args.folder).and_then(|()| write_pages(&root, &args.folder));
    written.map_err(|error| {
        Failure::new(format!(
            "failed to write to {}: {error}",
            args.folder.display()
        ))
    })
}

fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    let man = Man::new(command.clone().after_help(None))
        .source(concat!("ipfs-kit ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;

    // clap_mangen would fill the examples and tables into one paragraph.
    if let Some(notes) = command.get_after_help() {
        let mut section = Roff::new();
        section
            .control("SH", ["NOTES"])
            .control("nf", [])
            .text([roman(notes.to_string())])
            .control("fi", []);
        section.to_writer(&mut page)?;
    }
    fs::write(folder.join(man.get_filename()), page)?;

    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
        .try_for_each(|subcommand| write_pages(subcommand, folder))
}
