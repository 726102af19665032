//! The commands that add, read and keep content.

pub(super) mod add;
pub(super) mod block;
pub(super) mod cat;
pub(super) mod cid;
pub(super) mod dag;
pub(super) mod files;
mod folder_status;
pub(super) mod get;
mod import;
pub(super) mod ipfs;
pub(super) mod list_pins;
pub(super) mod ls;
pub(super) mod meta;
pub(super) mod mount;
pub(super) mod pin;
mod pin_remote;
pub(super) mod pull;
mod push;
pub(super) mod refs;
pub(super) mod registry;
pub(super) mod resolve;
mod restore;
pub(super) mod share;
pub(super) mod stat;
pub(super) mod unpin;
pub(super) mod why;

use clap::Subcommand;

use ipfs_kit_datasets::Collection;

use super::output::{Context, Failure};

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Add files and folders and print their CIDs
    Add(Box<add::AddArgs>),
    /// Write the bytes of files to standard output
    Cat(cat::CatArgs),
    /// List the entries of folders
    Ls(ls::LsArgs),
    /// Show the types and sizes of CIDs
    Stat(stat::StatArgs),
    /// Write files and folders to disk
    Get(get::GetArgs),
    /// Mount a CID, a name or a dataset as a read-only folder
    Mount(mount::MountArgs),
    /// Print a link to content at the gateway
    Share(share::ShareArgs),
    /// Add, list and check pins
    Pin(pin::PinArgs),
    /// Remove pins, as `pin rm` does
    #[command(hide = true)]
    Unpin(unpin::UnpinArgs),
    /// List pins, as `pin ls --type roots --long` does
    #[command(hide = true)]
    ListPins(list_pins::ListPinsArgs),
    /// Show why a CID is stored, until when, and where its copies are
    Why(why::WhyArgs),
    /// Read and change the files tree (MFS), a mutable directory
    Files(files::FilesArgs),
    /// Write and search metadata about CIDs
    Meta(meta::MetaArgs),
    /// Push, pull and tag versions of datasets
    Dataset(registry::RegistryArgs),
    /// Push, pull and tag versions of models
    Model(registry::RegistryArgs),
    /// Resolve a path to a CID
    Resolve(resolve::ResolveArgs),
    /// Read, store and measure DAGs; export and import archives
    Dag(dag::DagArgs),
    /// Read, store and remove single blocks
    Block(block::BlockArgs),
    /// List the links of blocks
    Refs(refs::RefsArgs),
    /// Convert and inspect CIDs
    Cid(cid::CidArgs),
    /// Run add, get or pin with comma-separated arguments
    #[command(hide = true)]
    Ipfs(ipfs::IpfsArgs),
}

pub(super) async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    match command {
        Command::Add(args) => add::run(*args, context).await,
        Command::Cat(args) => cat::run(args, context).await,
        Command::Ls(args) => ls::run(args, context).await,
        Command::Stat(args) => stat::run(args, context).await,
        Command::Get(args) => get::run(args, context).await,
        Command::Mount(args) => mount::run(args, context).await,
        Command::Share(args) => share::run(args, context).await,
        Command::Pin(args) => pin::run(args, context).await,
        Command::Unpin(args) => unpin::run(args, context).await,
        Command::ListPins(args) => list_pins::run(args, context).await,
        Command::Why(args) => why::run(args, context).await,
        Command::Files(args) => files::run(args, context).await,
        Command::Meta(args) => meta::run(args, context).await,
        Command::Dataset(args) => registry::run(Collection::Dataset, args, context).await,
        Command::Model(args) => registry::run(Collection::Model, args, context).await,
        Command::Resolve(args) => resolve::run(args, context).await,
        Command::Dag(args) => dag::run(args, context).await,
        Command::Block(args) => block::run(args, context).await,
        Command::Refs(args) => refs::run(args, context).await,
        Command::Cid(args) => cid::run(args, context),
        Command::Ipfs(_) => Err(Failure::new(
            "`ipfs` must be followed by `add`, `get` or `pin`, and may appear only once",
        )),
    }
}
