//! `completions`: prints completion scripts for shells.

use clap::{Args, CommandFactory, ValueEnum};

use crate::cli::{Failure, args::Cli, output};

/// Prints a shell's completion script for commands and options.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit completions bash > ~/.local/share/bash-completion/completions/ipfs-kit
  ipfs-kit completions zsh > ~/.zfunc/_ipfs-kit      a folder of your fpath
  ipfs-kit completions fish > ~/.config/fish/completions/ipfs-kit.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(value_enum, value_name = "SHELL")]
    pub shell: Shell,
}

/// A shell.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shell {
    /// Bash 4.4 or later, with bash-completion
    Bash,
    /// zsh
    Zsh,
    /// fish
    Fish,
}

pub(crate) fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut command = Cli::command();
    let shell = match args.shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };

    let mut out = Vec::new();
    clap_complete::generate(shell, &mut command, "ipfs-kit", &mut out);
    if args.shell == Shell::Bash {
        // clap_complete 4.6 uses two different function names when the program's name contains a
        // dash.
        let text = String::from_utf8_lossy(&out).replace("ipfs__subcmd__kit", "ipfs__kit");
        out = text.into_bytes();
    }

    output::write(&out)?;
    output::flush()
}
