//! `cid`: converts and inspects CIDs, without a node.

use std::io::IsTerminal;

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{
    dag::{
        cids::{BASES, FORMAT_HELP, Rewrite},
        codec::names,
    },
    text_file,
};
use ipfs_kit_server::http::{
    model::dag::{CidFormatted, InspectedBase, InspectedCodec, InspectedHash},
    rpc::cid::{formatted, inspected},
};

use crate::cli::{Context, Failure, json_help, output};

/// Maximum number of bytes to read from standard input.
const MAX_INPUT_BYTES: u64 = 64 * 1024 * 1024;

/// Converts and inspects CIDs.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit cid inspect CID
  ipfs-kit cid base32 CID")]
pub(crate) struct CidArgs {
    #[command(subcommand)]
    pub command: CidCommand,
}

/// The subcommands of `cid`.
#[derive(Subcommand, Debug)]
pub(crate) enum CidCommand {
    /// Convert CIDs to another version, codec, multibase or format
    Format(FormatArgs),
    /// Convert CIDs to version 1 in base32
    Base32(Base32Args),
    /// Show the parts of a CID
    Inspect(InspectArgs),
    /// List the multibases
    Bases(BasesArgs),
    /// List the codecs
    Codecs(CodecsArgs),
    /// List the hash functions
    Hashes(HashesArgs),
}

/// Converts CIDs to another version, codec, multibase or format.
#[derive(Args, Debug)]
#[command(after_help = json_help::<FormatOutput>(&format!("Placeholders in a format string: \
{FORMAT_HELP}

Examples:
  ipfs-kit cid format --cid-version 1 -b base36 CID
  ipfs-kit cid format -f '%h %d' CID
  ipfs-kit refs CID | ipfs-kit cid format -f %P")))]
pub(crate) struct FormatArgs {
    /// CIDs [default: those on standard input, one per line]
    #[arg(value_name = "CID")]
    pub cids: Vec<String>,
    /// Format string
    #[arg(short = 'f', value_name = "TEXT", default_value = "%s")]
    pub template: String,
    /// Convert to this CID version
    #[arg(long = "cid-version", value_name = "0|1", default_value = "")]
    pub version: String,
    /// Convert to this codec
    #[arg(long = "mc", value_name = "CODEC", default_value = "")]
    pub codec: String,
    /// Write in this multibase
    #[arg(short = 'b', value_name = "BASE", default_value = "")]
    pub base: String,
}

/// Converts CIDs to version 1 in base32.
#[derive(Args, Debug)]
#[command(after_help = json_help::<FormatOutput>("Examples:
  ipfs-kit cid base32 CID"))]
pub(crate) struct Base32Args {
    /// CIDs [default: those on standard input, one per line]
    #[arg(value_name = "CID")]
    pub cids: Vec<String>,
}

/// Shows the parts of a CID.
#[derive(Args, Debug)]
#[command(after_help = json_help::<InspectOutput>("Examples:
  ipfs-kit cid inspect CID"))]
pub(crate) struct InspectArgs {
    /// The CID [default: the one on standard input]
    #[arg(value_name = "CID")]
    pub cid: Option<String>,
}

/// Lists the multibases.
#[derive(Args, Debug)]
#[command(after_help = json_help::<BasesOutput>("Examples:
  ipfs-kit cid bases --prefix"))]
pub(crate) struct BasesArgs {
    /// Show the prefix character of each multibase
    #[arg(long)]
    pub prefix: bool,
    /// Show numeric codes
    #[arg(long)]
    pub numeric: bool,
}

/// Lists the codecs that CIDs may name.
#[derive(Args, Debug)]
#[command(after_help = json_help::<CodecsOutput>("Examples:
  ipfs-kit cid codecs --supported"))]
pub(crate) struct CodecsArgs {
    /// Show numeric codes
    #[arg(short, long)]
    pub numeric: bool,
    /// List only codecs that this program can read and write
    #[arg(short, long)]
    pub supported: bool,
}

/// Lists the hash functions.
#[derive(Args, Debug)]
#[command(after_help = json_help::<HashesOutput>("Examples:
  ipfs-kit cid hashes --numeric"))]
pub(crate) struct HashesArgs {
    /// Show numeric codes
    #[arg(short, long)]
    pub numeric: bool,
}

#[derive(Serialize, JsonSchema)]
struct FormatOutput {
    cids: Vec<FormattedCid>,
}

#[derive(Serialize, JsonSchema)]
struct FormattedCid {
    /// CID as it was given
    given: String,
    /// Converted CID; null when it cannot be converted
    formatted: Option<String>,
    /// Why the CID cannot be converted
    error: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct InspectOutput {
    /// CID as it was given
    cid: String,
    /// CID version, 0 or 1
    version: u8,
    multibase: InspectedBase,
    multicodec: InspectedCodec,
    multihash: InspectedHash,
    /// The same CID as version 0; null when there is none
    cid_v0: Option<String>,
    /// The same CID as version 1
    cid_v1: String,
}

#[derive(Serialize, JsonSchema)]
struct BasesOutput {
    bases: Vec<Base>,
}

#[derive(Serialize, JsonSchema)]
struct Base {
    /// Name of a multibase
    name: &'static str,
    /// Character that text in this multibase begins with
    prefix: char,
    /// Unicode code point of the prefix
    code: u32,
}

#[derive(Serialize, JsonSchema)]
struct CodecsOutput {
    codecs: Vec<Code>,
}

#[derive(Serialize, JsonSchema)]
struct HashesOutput {
    hashes: Vec<Code>,
}

#[derive(Serialize, JsonSchema)]
struct Code {
    /// Name in the multicodec table
    name: String,
    /// Number in the multicodec table
    code: u64,
}

pub(crate) fn run(args: CidArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        CidCommand::Format(args) => {
            let rewrite = Rewrite::parse(&args.version, &args.codec, &args.base)?;
            if !args.template.contains('%') {
                return Err(Failure::new(format!(
                    "invalid format string `{}`: expected a `%` placeholder; see `--help`",
                    args.template
                )));
            }
            convert(args.cids, &rewrite, &args.template, context)
        }
        CidCommand::Base32(args) => convert(
            args.cids,
            &Rewrite::parse("1", "", "base32")?,
            "%s",
            context,
        ),
        CidCommand::Inspect(args) => {
            match cids_or_stdin(args.cid.into_iter().collect())?.as_slice() {
                [cid] => inspect(cid, context),
                several => Err(Failure::new(format!(
                    "`cid inspect` takes one CID, not {}",
                    several.len()
                ))),
            }
        }
        CidCommand::Bases(args) => bases(&args, context),
        CidCommand::Codecs(args) => {
            let wanted = names::CODECS
                .iter()
                .filter(|(code, _)| !args.supported || names::is_known((*code).into()));
            let codecs = wanted
                .map(|(code, name)| Code {
                    name: (*name).to_owned(),
                    code: *code,
                })
                .collect();
            let output = CodecsOutput { codecs };
            context.show(&output, || lines(&output.codecs, args.numeric))
        }
        CidCommand::Hashes(args) => {
            let hashes = names::hashes()
                .into_iter()
                .map(|(code, name)| Code { name, code })
                .collect();
            let output = HashesOutput { hashes };
            context.show(&output, || lines(&output.hashes, args.numeric))
        }
    }
}

/// The CID arguments or, without any, the lines of standard input. They are not validated.
fn cids_or_stdin(cids: Vec<String>) -> Result<Vec<String>, Failure> {
    if !cids.is_empty() {
        return Ok(cids);
    }
    if std::io::stdin().is_terminal() {
        return Err(Failure::new(
            "no CID given; pass at least one CID as an argument, or one per line on standard input",
        ));
    }

    let text = text_file::read(std::io::stdin(), MAX_INPUT_BYTES)
        .map_err(|e| Failure::new(format!("standard input: {e}")))?;
    Ok(text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect())
}

fn convert(
    cids: Vec<String>,
    rewrite: &Rewrite,
    template: &str,
    context: &Context,
) -> Result<(), Failure> {
    let cids = cids_or_stdin(cids)?;
    let converted = |text: &String| {
        let CidFormatted {
            cid_str: given,
            formatted,
            error_msg,
        } = formatted(text, rewrite, template);
        let error = Some(error_msg).filter(|text| !text.is_empty());
        FormattedCid {
            given,
            formatted: error.is_none().then_some(formatted),
            error,
        }
    };

    let output = FormatOutput {
        cids: cids.iter().map(converted).collect(),
    };
    context.show(&output, || {
        output
            .cids
            .iter()
            .filter_map(|cid| cid.formatted.as_deref())
            .collect::<Vec<_>>()
            .join("\n")
    })?;

    let failed: Vec<_> = output
        .cids
        .iter()
        .filter_map(|cid| Some((&cid.given, cid.error.as_ref()?)))
        .collect();
    for (given, error) in &failed {
        context.note(&format!("{given}: {error}"));
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(Failure::Silent)
    }
}

fn inspect(text: &str, context: &Context) -> Result<(), Failure> {
    let parts = inspected(text);
    if !parts.error_msg.is_empty() {
        return Err(Failure::new(parts.error_msg));
    }

    let output = InspectOutput {
        cid: parts.cid,
        version: parts.version,
        multibase: parts.multibase,
        multicodec: parts.multicodec,
        multihash: parts.multihash,
        cid_v0: Some(parts.cid_v0).filter(|text| !text.is_empty()),
        cid_v1: parts.cid_v1,
    };
    context.show(&output, || output.text())
}

impl InspectOutput {
    fn text(&self) -> String {
        let implied = self.version == 0;
        let codec = &self.multicodec;
        let hash = &self.multihash;
        let base = if implied {
            "implicit"
        } else {
            &self.multibase.prefix
        };
        let mark = if implied { ", implicit" } else { "" };

        let v0 = match &self.cid_v0 {
            Some(text) => text.clone(),
            None if codec.name != "dag-pb" => {
                format!(
                    "not possible, requires dag-pb (0x70), got {} (0x{:x})",
                    codec.name, codec.code
                )
            }
            None if hash.name != "sha2-256" => {
                format!(
                    "not possible, requires sha2-256 (0x12), got {} (0x{:x})",
                    hash.name, hash.code
                )
            }
            None => format!("not possible, requires 32-byte digest, got {}", hash.length),
        };

        format!(
            "CID:        {}\n\
             Version:    {}\n\
             Multibase:  {} ({base})\n\
             Multicodec: {} (0x{:x}{mark})\n\
             Multihash:  {} (0x{:x}{mark})\n  Length:   {} bytes\n  Digest:   {}\n\
             CIDv0:      {v0}\n\
             CIDv1:      {}",
            self.cid,
            self.version,
            self.multibase.name,
            codec.name,
            codec.code,
            hash.name,
            hash.code,
            hash.length,
            hash.digest,
            self.cid_v1
        )
    }
}

fn bases(args: &BasesArgs, context: &Context) -> Result<(), Failure> {
    let base = |(name, base): &(&'static str, multibase::Base)| Base {
        name,
        prefix: base.code(),
        code: base.code().into(),
    };
    let output = BasesOutput {
        bases: BASES.iter().map(base).collect(),
    };

    context.show(&output, || {
        output::lines(&output.bases, |base| base.text(args))
    })
}

impl Base {
    fn text(&self, args: &BasesArgs) -> String {
        let Base { name, prefix, code } = self;
        let prefix = if prefix.is_control() { ' ' } else { *prefix };
        match (args.prefix, args.numeric) {
            (true, true) => format!("{prefix} {code:7}  {name}"),
            (true, false) => format!("{prefix}  {name}"),
            (false, true) => format!("{code:7}  {name}"),
            (false, false) => (*name).to_owned(),
        }
    }
}

fn lines(codes: &[Code], numeric: bool) -> String {
    let line = |Code { name, code }: &Code| {
        if numeric {
            format!("{code:5}  {name}")
        } else {
            name.clone()
        }
    };
    codes.iter().map(line).collect::<Vec<_>>().join("\n")
}
