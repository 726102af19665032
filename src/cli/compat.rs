//! Deprecated names of earlier releases. Each is re-exported at its original path.
#![allow(deprecated)]

use super::{cluster, content, network, node, tasks};

/// The commands of an earlier release. Callers may match on it exhaustively, so it gets no new
/// variants.
#[doc(hidden)]
#[deprecated(note = "it lacks the newer commands; call `cli::main`")]
#[derive(clap::Subcommand, Debug)]
#[allow(clippy::large_enum_variant)]
pub enum Command {
    Init(node::init::InitArgs),
    Config(node::config::ConfigArgs),
    Daemon(node::daemon::DaemonArgs),
    Add(Box<content::add::AddArgs>),
    Cat(content::cat::CatArgs),
    Ls(content::ls::LsArgs),
    Stat(content::stat::StatArgs),
    Files(content::files::FilesArgs),
    Get(content::get::GetArgs),
    Dag(content::dag::DagArgs),
    Block(content::block::BlockArgs),
    Cid(content::cid::CidArgs),
    Refs(content::refs::RefsArgs),
    Repo(node::repo::RepoArgs),
    Resolve(content::resolve::ResolveArgs),
    Id(node::id::IdArgs),
    Peers(network::peers::PeersArgs),
    Connect(network::connect::ConnectArgs),
    Ping(network::ping::PingArgs),
    Swarm(network::swarm::SwarmArgs),
    Bootstrap(network::bootstrap::BootstrapArgs),
    Doctor(node::doctor::DoctorArgs),
    Bitswap(network::bitswap::BitswapArgs),
    Provide(network::provide::ProvideArgs),
    Pin(content::pin::PinArgs),
    Unpin(content::unpin::UnpinArgs),
    ListPins(content::list_pins::ListPinsArgs),
    Routing(network::routing::RoutingArgs),
    Meta(content::meta::MetaArgs),
    Cluster(cluster::ClusterArgs),
    Task(tasks::task::TaskArgs),
    Job(tasks::job::JobArgs),
    Version(node::version::VersionArgs),
    Completions(node::completions::CompletionsArgs),
    Ipfs(content::ipfs::IpfsArgs),
    Demo(node::demo::DemoArgs),
}
