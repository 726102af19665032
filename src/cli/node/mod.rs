//! The commands that run, set up and inspect this node.

pub(super) mod auth;
pub(super) mod backend;
pub(super) mod benchmark;
mod cache;
pub(super) mod completions;
pub(super) mod config;
mod config_kubo;
pub(super) mod daemon;
pub(super) mod demo;
pub(super) mod doctor;
pub(super) mod events;
pub(super) mod id;
pub(super) mod init;
pub(super) mod log;
pub(super) mod man;
mod mcp;
pub(super) mod plugin;
pub(super) mod repo;
pub(super) mod status;
mod throw_away;
mod tier;
mod top;
pub(super) mod ui;
pub(super) mod version;

use clap::Subcommand;

use super::output::{Context, Failure};

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Create a repo with a new identity
    Init(init::InitArgs),
    /// Run this node until Ctrl-C or SIGTERM
    Daemon(Box<daemon::DaemonArgs>),
    #[command(flatten)]
    Role(daemon::roles::RoleCommand),
    /// Show the status of the running daemon
    Status(status::StatusArgs),
    /// Open the dashboard in a browser
    Ui(ui::UiArgs),
    /// Stop the daemon
    Shutdown(status::ShutdownArgs),
    /// Show, change and check settings
    Config(config::ConfigArgs),
    /// Create, list and revoke API tokens
    Auth(auth::AuthArgs),
    /// Show the identity and addresses of this node
    Id(id::IdArgs),
    /// Diagnose the daemon's connectivity and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Follow the events of peers, members, pins, tasks and alerts
    Events(events::EventsArgs),
    /// Follow the daemon's log and change its levels
    Log(log::LogArgs),
    /// Watch health, members, tasks and traffic in the terminal
    Top(top::TopArgs),
    /// Serve the node to AI assistants (Model Context Protocol)
    Mcp(mcp::McpArgs),
    /// Measure, check, clean, export and import the repo
    Repo(repo::RepoArgs),
    /// Keep pinned content in S3 buckets
    Tier(tier::TierArgs),
    /// Show the hits of each cache, and empty the disk cache
    Cache(cache::CacheArgs),
    /// Check and restart the daemon's backends
    Backend(backend::BackendArgs),
    /// List, start, stop and call the daemon's plugins
    Plugin(plugin::PluginArgs),
    /// Measure how fast the node hashes, adds, fetches and reads files
    Benchmark(benchmark::BenchmarkArgs),
    /// Show the version
    Version(version::VersionArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages
    Man(man::ManArgs),
    /// Run a demo cluster on this machine
    Demo(demo::DemoArgs),
}

pub(super) async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    match command {
        Command::Init(args) => init::run(args, &context.standalone()).await,
        Command::Daemon(args) if args.status => status::show(context).await,
        Command::Daemon(args) => daemon::run(*args, &context.standalone()).await,
        Command::Role(command) => daemon::roles::run(command, &context.standalone()).await,
        Command::Status(args) => status::run(args, context).await,
        Command::Ui(_) => ui::run(context).await,
        Command::Shutdown(_) => status::shutdown(context).await,
        Command::Config(args) => config::run(args, context).await,
        Command::Auth(args) => auth::run(args, context).await,
        Command::Id(args) => id::run(args, context).await,
        Command::Doctor(args) => doctor::run(args, context).await,
        Command::Events(args) => events::run(args, context).await,
        Command::Log(args) => log::run(args, context).await,
        Command::Top(_) => top::run(context).await,
        Command::Mcp(args) => mcp::run(args, context).await,
        Command::Repo(args) => repo::run(args, context).await,
        Command::Tier(args) => tier::run(args, context).await,
        Command::Cache(args) => cache::run(args, context).await,
        Command::Backend(args) => backend::run(args, context).await,
        Command::Plugin(args) => plugin::run(args, context).await,
        Command::Benchmark(args) => benchmark::run(args, context).await,
        Command::Version(args) => version::run(args, context).await,
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        // `main` handles it, without this runtime.
        Command::Demo(_) => Ok(()),
    }
}
