//! The command line of the program: the global options, and how flags are read.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgAction, Args, CommandFactory, FromArgMatches, Parser, ValueEnum,
    error::{ContextKind, ContextValue, ErrorKind},
};

use ipfs_kit_base::dag::cids::CidText;
use ipfs_kit_config::{RoleChoice, duration, settings::FILE_VARIABLE};

use super::{Subject, flat_names, help, schema, vocabulary};

/// The environment variable for `--format`.
const FORMAT_VARIABLE: &str = "IPFS_KIT_FORMAT";

/// An IPFS peer and a member of a Raft-coordinated cluster in one program.
///
/// Results go to standard output, everything else to standard error. The exit code is 0 when
/// everything succeeded, 1 when something failed, and 2 when the command line is invalid.
#[derive(Parser, Debug)]
#[command(
    name = "ipfs-kit",
    version,
    propagate_version = false,
    max_term_width = 110,
    mut_subcommands = vocabulary::with_synonyms
)]
#[command(after_help = "Examples:
  ipfs-kit demo                      a whole cluster on this machine, explained step by step
  ipfs-kit daemon                    run a peer; creates ~/.ipfs_kit if it is missing
  ipfs-kit add -r photos             add a folder; prints its CID
  ipfs-kit get CID -o photos-copy    fetch it on another machine
  ipfs-kit ls CID                    list its entries
  ipfs-kit cluster init              make the running daemon a cluster's first master
  ipfs-kit task submit word-count CID --wait

Help for a command, with examples: ipfs-kit COMMAND --help

Environment variables:
  IPFS_KIT_PATH, IPFS_KIT_CONFIG, IPFS_KIT_FORMAT, IPFS_KIT_TIMEOUT and IPFS_KIT_ROLE
  IPFS_KIT_API_URL, IPFS_KIT_API_TOKEN, IPFS_KIT_API_TOKEN_FILE and IPFS_KIT_API_CA_FILE
  one for every setting, which `ipfs-kit config show` lists")]
pub(super) struct Cli {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub(super) command: Subject,
}

impl Cli {
    /// Reads a command line, or prints the error and exits. Every flag accepts `=true` and
    /// `=false`, which `--help` does not mention.
    pub(super) fn read(words: &[OsString]) -> Cli {
        if let Ok(cli) = schema::without_help(|| Cli::try_parse_from(words)) {
            return cli;
        }

        // Parse again with the help texts, because the error may be a request for help.
        let matches = help::arrange(Cli::command()).try_get_matches_from(words);
        let mut strict_error = match matches.and_then(|found| Cli::from_arg_matches(&found)) {
            Ok(cli) => return cli,
            Err(error) => error,
        };

        if let Some(ContextValue::String(name)) = strict_error.get(ContextKind::InvalidSubcommand)
            && let lines = flat_names::expansions(words, name)
            && let Some(last) = lines.last()
        {
            return lines
                .iter()
                .find_map(|line| Cli::try_parse_from(line).ok())
                .unwrap_or_else(|| Cli::read(last));
        }

        if let Some(ContextValue::String(name)) = strict_error.get(ContextKind::InvalidSubcommand)
            && name == "join"
        {
            let advice = "a node joins when it starts: `ipfs-kit daemon --join ADDR --token TOKEN`";
            Cli::command()
                .error(ErrorKind::InvalidSubcommand, advice)
                .exit()
        }

        if !matches!(
            strict_error.kind(),
            ErrorKind::TooManyValues | ErrorKind::UnknownArgument
        ) {
            strict_error.exit()
        }

        if let Some(ContextValue::String(flag)) = strict_error.get(ContextKind::InvalidArg)
            && let Some(tip) = vocabulary::tip(flag)
        {
            let tips = ContextValue::StyledStrs(vec![tip.into()]);
            strict_error.insert(ContextKind::Suggested, tips);
        }

        let again = with_flag_values(help::arrange(Cli::command())).try_get_matches_from(words);
        match again.and_then(|found| Cli::from_arg_matches(&found)) {
            Ok(cli) => cli,
            Err(error) if error.kind() != strict_error.kind() => error.exit(),
            Err(_) => strict_error.exit(),
        }
    }
}

/// Lets every flag of the command and of its subcommands accept `=true` and `=false`.
fn with_flag_values(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_action() {
        ArgAction::SetTrue => {
            let arg = arg
                .action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true);
            arg.default_missing_value("true").default_value("false")
        }
        _ => arg,
    });
    command.mut_subcommands(with_flag_values)
}

/// The global options.
#[derive(Args, Debug, Clone)]
pub(super) struct Common {
    /// The repo's folder [default: $IPFS_KIT_PATH, else ~/.ipfs_kit]
    #[arg(long, global = true, value_name = "DIR", display_order = 900)]
    pub repo: Option<PathBuf>,
    /// Read only this settings file; /dev/null for none [default: the first one found]
    #[arg(long, global = true, value_name = "FILE")]
    #[arg(env = FILE_VARIABLE, hide_env = true, display_order = 899)]
    pub config: Option<PathBuf>,
    /// API address of the daemon: HOST:PORT, https://HOST:PORT, unix:PATH or a multiaddress
    /// [default: $IPFS_KIT_API_URL unless --repo is given, else the repo's daemon]
    #[arg(long, global = true, value_name = "ADDR", display_order = 901)]
    pub api_url: Option<String>,
    /// File with an API token [default for --api-url: $IPFS_KIT_API_TOKEN, else the file
    /// $IPFS_KIT_API_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE", display_order = 901)]
    pub api_token_file: Option<PathBuf>,
    /// PEM file with additional certificates to trust for --api-url [default:
    /// $IPFS_KIT_API_CA_FILE]
    #[arg(long, global = true, value_name = "FILE", display_order = 901)]
    pub api_ca_file: Option<PathBuf>,
    /// Output format
    #[arg(long, global = true, value_enum, default_value_t = Format::Text)]
    #[arg(env = FORMAT_VARIABLE, hide_env = true, display_order = 902)]
    pub format: Format,
    /// The multibase of CIDs in results: base32, base36, base58btc, … [default: unchanged]
    #[arg(long, global = true, value_name = "BASE", value_parser = cid_base, display_order = 906)]
    pub cid_base: Option<String>,
    /// Use only blocks in the repo, never the network
    #[arg(long, global = true, display_order = 907)]
    pub offline: bool,
    /// How long to wait for a reply, or for more of its data: 500ms, 10s, 2m; 0 for no limit
    /// [default: 60s]
    #[arg(long, global = true, value_name = "TIME", value_parser = timeout, display_order = 903)]
    pub timeout: Option<Duration>,
    /// Role to request when joining a cluster, or of the members to list: master, worker, leecher,
    /// gateway, observer or auto [default: the token's role]
    #[arg(long, global = true, value_name = "ROLE", display_order = 908)]
    pub role: Option<RoleChoice>,
    /// Hide progress and notes; commands that list CIDs print only the CIDs
    #[arg(
        short,
        long,
        global = true,
        conflicts_with = "verbose",
        display_order = 904
    )]
    pub quiet: bool,
    /// Print more details, and debug messages on standard error
    #[arg(short, long, global = true, display_order = 905)]
    pub verbose: bool,
}

fn cid_base(text: &str) -> Result<String, String> {
    CidText::named(text)
        .map(|_| text.to_owned())
        .map_err(|e| e.to_string())
}

fn timeout(text: &str) -> Result<Duration, String> {
    duration::parse(text).map_err(|e| e.to_string())
}

/// The output formats.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Plain text
    Text,
    /// One JSON object
    Json,
    /// YAML with the same keys
    Yaml,
    /// Table with the same keys
    Table,
}
