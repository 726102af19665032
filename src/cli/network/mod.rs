//! The commands about other peers.

pub(super) mod bitswap;
pub(super) mod bootstrap;
pub(super) mod connect;
pub(super) mod peers;
pub(super) mod ping;
pub(super) mod provide;
pub(super) mod pubsub;
pub(super) mod route;
pub(super) mod routing;
pub(super) mod swarm;

use clap::Subcommand;

use super::output::{Context, Failure};

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// List the peers this node is connected to, as `swarm peers` does
    #[command(hide = true)]
    Peers(peers::PeersArgs),
    /// Connect to a peer, as `swarm connect` does
    #[command(hide = true)]
    Connect(connect::ConnectArgs),
    /// Measure the round-trip time to a peer
    Ping(ping::PingArgs),
    /// Show and change this node's connections
    Swarm(swarm::SwarmArgs),
    /// Show and change the list of bootstrap peers
    Bootstrap(bootstrap::BootstrapArgs),
    /// Query the DHT
    Routing(routing::RoutingArgs),
    /// Rank the sources of content
    Route(route::RouteArgs),
    /// Show how the node announces its content
    Provide(provide::ProvideArgs),
    /// Show Bitswap statistics, wantlists and ledgers
    Bitswap(bitswap::BitswapArgs),
    /// Publish and follow messages on topics
    Pubsub(pubsub::PubsubArgs),
}

pub(super) async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    match command {
        Command::Peers(args) => peers::run(args, context).await,
        Command::Connect(args) => connect::run(args, context).await,
        Command::Ping(args) => ping::run(args, context).await,
        Command::Swarm(args) => swarm::run(args, context).await,
        Command::Bootstrap(args) => bootstrap::run(args, context).await,
        Command::Routing(args) => routing::run(args, context).await,
        Command::Route(args) => route::run(args, context).await,
        Command::Provide(args) => provide::run(args, context).await,
        Command::Bitswap(args) => bitswap::run(args, context).await,
        Command::Pubsub(args) => pubsub::run(args, context).await,
    }
}
