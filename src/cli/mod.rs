//! The command line: one module for each [`Command`].
//!
//! Invariants: results go to standard output and everything else to standard error; the exit code is 0 only when
//! everything is done; with `--format json` a command prints one object whose keys do not change. The struct that a
//! command gives to [`output::Context::show`] is its JSON, YAML and table, and lists its keys in `--help` ([`schema`]).
//! Commands call a node through `http::client`; without a daemon, those that need no network open the repo in this
//! process ([`reach`]). Start with [`main`].

mod add;
mod args;
mod auth;
mod backend;
mod benchmark;
mod bitswap;
mod block;
mod bootstrap;
mod cat;
mod cid;
mod cluster;
mod cluster_config;
mod cluster_pins;
mod completions;
mod config;
mod config_kubo;
mod connect;
mod daemon;
mod dag;
mod demo;
mod doctor;
mod events;
mod files;
mod flat_names;
mod follow;
mod get;
mod id;
mod init;
mod ipfs;
mod job;
mod key;
mod list_pins;
mod log;
mod ls;
mod members;
mod meta;
mod name;
mod open_files;
mod output;
mod part_file;
mod peers;
mod pin;
mod ping;
mod printable;
mod progress;
mod provide;
mod pubsub;
mod reach;
mod recovery;
mod refs;
mod repo;
mod resolve;
mod route;
mod routing;
mod schema;
mod several;
mod shape;
mod stat;
mod status;
mod swarm;
mod task;
mod throw_away;
mod unpin;
mod version;
mod waiting;

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;

use crate::work;

use args::Cli;
use output::{Context, Failure};

/// The commands. Each has its module, its variant here and its line in [`Command::run`].
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Create a repo with a new identity
    Init(init::InitArgs),
    /// Show, change and check settings
    Config(config::ConfigArgs),
    /// Run this node until Ctrl-C or SIGTERM
    Daemon(Box<daemon::DaemonArgs>),
    /// Show the running daemon
    Status(status::StatusArgs),
    /// Stop the daemon
    Shutdown(status::ShutdownArgs),
    /// Follow the daemon's log and change its levels
    Log(log::LogArgs),
    /// Check and restart the daemon's backends
    Backend(backend::BackendArgs),
    /// Rank the sources of content
    Route(route::RouteArgs),
    /// Measure the node's machine
    Benchmark(benchmark::BenchmarkArgs),
    /// Create, list and revoke the tokens of the API
    Auth(auth::AuthArgs),
    /// Add files and folders and print their CIDs
    Add(Box<add::AddArgs>),
    /// Write the bytes of files to standard output
    Cat(cat::CatArgs),
    /// List the entries of folders
    Ls(ls::LsArgs),
    /// Show the types and sizes of CIDs
    Stat(stat::StatArgs),
    /// Read and change the files tree (MFS), a mutable directory
    Files(files::FilesArgs),
    /// Write files and folders to disk
    Get(get::GetArgs),
    /// Read, store and measure DAGs; export and import archives
    Dag(dag::DagArgs),
    /// Read, store and remove single blocks
    Block(block::BlockArgs),
    /// Convert and inspect CIDs
    Cid(cid::CidArgs),
    /// List the links of blocks
    Refs(refs::RefsArgs),
    /// Measure, check, clean, export and import the repo
    Repo(repo::RepoArgs),
    /// Resolve a path to a CID
    Resolve(resolve::ResolveArgs),
    /// Publish and resolve names whose content can change
    Name(name::NameArgs),
    /// Make and manage the keys that sign names
    Key(key::KeyArgs),
    /// Show the identity and addresses of this node
    Id(id::IdArgs),
    /// List the peers this node is connected to
    Peers(peers::PeersArgs),
    /// Connect to a peer
    Connect(connect::ConnectArgs),
    /// Measure round trips to a peer
    Ping(ping::PingArgs),
    /// Show and change this node's connections
    Swarm(swarm::SwarmArgs),
    /// Show and change the peers at which the node begins to look for others
    Bootstrap(bootstrap::BootstrapArgs),
    /// Say how well the daemon is connected, and what to change
    Doctor(doctor::DoctorArgs),
    /// Show what the node exchanges with others
    Bitswap(bitswap::BitswapArgs),
    /// Show how the node announces its content
    Provide(provide::ProvideArgs),
    /// Add, list and check pins
    Pin(pin::PinArgs),
    /// Remove pins
    Unpin(unpin::UnpinArgs),
    /// List pins
    ListPins(list_pins::ListPinsArgs),
    /// Query the DHT
    Routing(routing::RoutingArgs),
    /// Write and search metadata about CIDs
    Meta(meta::MetaArgs),
    /// Create a cluster, show its state and make join tokens
    Cluster(cluster::ClusterArgs),
    /// Submit tasks and read their results
    Task(task::TaskArgs),
    /// Run a kind of task over many inputs
    Job(job::JobArgs),
    /// Follow the events of peers, members, pins, tasks and alerts
    Events(events::EventsArgs),
    /// Publish and follow messages on topics
    Pubsub(pubsub::PubsubArgs),
    /// Show the version
    Version(version::VersionArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Run add, get or pin with comma-separated arguments
    Ipfs(ipfs::IpfsArgs),
    /// Run a demo cluster on this machine
    Demo(demo::DemoArgs),
}

impl Command {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Command::Init(args) => init::run(args, context).await,
            Command::Auth(args) => auth::run(args, context).await,
            Command::Config(args) => config::run(args, context).await,
            Command::Daemon(args) => daemon::run(*args, context).await,
            Command::Status(_) => status::show(context).await,
            Command::Shutdown(_) => status::shutdown(context).await,
            Command::Log(args) => log::run(args, context).await,
            Command::Backend(args) => backend::run(args, context).await,
            Command::Route(args) => route::run(args, context).await,
            Command::Benchmark(args) => benchmark::run(args, context).await,
            Command::Add(args) => add::run(*args, context).await,
            Command::Cat(args) => cat::run(args, context).await,
            Command::Dag(args) => dag::run(args, context).await,
            Command::Files(args) => files::run(args, context).await,
            Command::Block(args) => block::run(args, context).await,
            Command::Cid(args) => cid::run(args, context),
            Command::Refs(args) => refs::run(args, context).await,
            Command::Repo(args) => repo::run(args, context).await,
            Command::Resolve(args) => resolve::run(args, context).await,
            Command::Name(args) => name::run(args, context).await,
            Command::Key(args) => key::run(args, context).await,
            Command::Ls(args) => ls::run(args, context).await,
            Command::Stat(args) => stat::run(args, context).await,
            Command::Get(args) => get::run(args, context).await,
            Command::Id(args) => id::run(args, context).await,
            Command::Peers(args) => peers::run(args, context).await,
            Command::Connect(args) => connect::run(args, context).await,
            Command::Ping(args) => ping::run(args, context).await,
            Command::Swarm(args) => swarm::run(args, context).await,
            Command::Bootstrap(args) => bootstrap::run(args, context).await,
            Command::Doctor(args) => doctor::run(args, context).await,
            Command::Bitswap(args) => bitswap::run(args, context).await,
            Command::Provide(args) => provide::run(args, context).await,
            Command::Pin(args) => pin::run(args, context).await,
            Command::Unpin(args) => unpin::run(args, context).await,
            Command::ListPins(args) => list_pins::run(args, context).await,
            Command::Routing(args) => routing::run(args, context).await,
            Command::Meta(args) => meta::run(args, context).await,
            Command::Cluster(args) => cluster::run(args, context).await,
            Command::Task(args) => task::run(args, context).await,
            Command::Job(args) => job::run(args, context).await,
            Command::Events(args) => events::run(args, context).await,
            Command::Pubsub(args) => pubsub::run(args, context).await,
            Command::Version(args) => version::run(args, context).await,
            Command::Completions(args) => completions::run(&args),
            Command::Ipfs(_) => Err(Failure::new("write 'ipfs' only once, before add, get or pin")),
            // `main` handles it, without this runtime.
            Command::Demo(_) => Ok(()),
        }
    }
}

/// Time limit for an interrupted command to remove incomplete files.
const CLEANUP_LIMIT: Duration = Duration::from_secs(30);

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    if let Some(code) = work::run_supervisor() {
        return code;
    }
    let words: Vec<_> = std::env::args_os().collect();
    let mut cli = Cli::read(&words);
    if let Command::Ipfs(args) = &cli.command {
        cli = Cli::read(&ipfs::split_commas(words, &args.rest));
    }
    if let Command::Demo(demo) = cli.command {
        return demo::run(demo, &cli.common);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::write_stderr(&format!("error: cannot start the async runtime: {error}\n"));
            return ExitCode::FAILURE;
        }
    };
    let context = Context::new(cli.common);
    start_log(&cli.command, &context);
    let outcome = runtime.block_on(cli.command.run(&context));
    match &outcome {
        Err(Failure::Stopped) => runtime.shutdown_timeout(CLEANUP_LIMIT),
        _ => runtime.shutdown_background(),
    }
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(text) = failure.text() {
                output::write_stderr(&format!("error: {text}\n"));
            }
            failure.code()
        }
    }
}

/// Sends warnings to standard error, with `--verbose` debug messages too. The daemon has settings for its log.
fn start_log(command: &Command, context: &Context) {
    if matches!(command, Command::Daemon(_)) {
        return;
    }
    let filter = if context.common.verbose { "warn,ipfs_kit=debug" } else { "warn" };
    output::log(filter);
}
