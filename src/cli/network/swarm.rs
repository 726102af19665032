//! `swarm`: the node's connections and addresses.

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{
    route::{Json, Route},
    routes,
};
use ipfs_kit_config::duration;
use ipfs_kit_server::http::{
    model::Strings,
    rest::peers::{BanReply, BanRequest, ResourceReply, ResourcesReply},
    rpc::{
        peering::{PeeringLine, PeeringReply},
        swarm::AutonatReply,
    },
};

use super::{
    connect::{self, ConnectArgs, ConnectOutput},
    peers::{self, PeersArgs, PeersOutput},
};
use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Shows and changes the connections of the running daemon.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit swarm peers
  ipfs-kit swarm addrs listen
  ipfs-kit swarm disconnect 12D3Koo...")]
pub(crate) struct SwarmArgs {
    #[command(subcommand)]
    pub command: SwarmCommand,
}

/// The subcommands of `swarm`.
#[derive(Subcommand, Debug)]
pub(crate) enum SwarmCommand {
    /// List the connected peers
    #[command(after_help = json_help::<PeersOutput>("Examples:
  ipfs-kit swarm peers"))]
    #[command(aliases = ["ls", "list"])]
    Peers(PeersArgs),
    /// Connect to a peer
    #[command(after_help = json_help::<ConnectOutput>("Examples:
  ipfs-kit swarm connect /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo..."))]
    Connect(ConnectArgs),
    /// Close all connections to peers
    #[command(after_help = json_help::<DisconnectOutput>("The peers may reconnect at any time.

Examples:
  ipfs-kit swarm disconnect 12D3Koo..."))]
    Disconnect {
        /// Peer IDs, or multiaddresses with /p2p/PEER
        #[arg(value_name = "PEER", required = true)]
        peers: Vec<String>,
    },
    /// Show and change the peers that the daemon stays connected to
    #[command(subcommand)]
    Peering(PeeringCommand),
    /// Show and change the IP ranges whose peers are neither dialled nor accepted
    #[command(
        after_help = "Changes apply at once, and are saved in the repo. The ranges of the setting \
network.filters return at each start.

Examples:
  ipfs-kit swarm filters ls"
    )]
    Filters {
        #[command(subcommand)]
        command: Option<FiltersCommand>,
    },
    /// Ban a peer: it may not connect, and gets no requests
    #[command(after_help = json_help::<BanOutput>("Examples:
  ipfs-kit swarm ban 12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8 --for 1h"))]
    Ban {
        /// Peer ID
        #[arg(value_name = "PEER")]
        peer: String,
        /// Duration of the ban, such as 30m or 24h
        #[arg(long = "for", value_name = "TIME", default_value = "24h")]
        #[arg(value_parser = duration::parse)]
        time: Duration,
    },
    /// Lift the ban of a peer, regardless of its reason
    #[command(after_help = json_help::<BanOutput>("Examples:
  ipfs-kit swarm unban 12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8"))]
    Unban {
        /// Peer ID
        #[arg(value_name = "PEER")]
        peer: String,
    },
    /// Show the number of connections and streams, and their limits
    #[command(after_help = json_help::<ResourcesReply>("The settings swarm.connections and \
swarm.known_peers are the limits. Near the first one, connections that are idle and not needed \
are closed.

Examples:
  ipfs-kit swarm resources"))]
    Resources,
    /// List the known addresses of connected peers, or this node's own
    #[command(after_help = json_help::<AddrsOutput>("Examples:
  ipfs-kit swarm addrs             of the connected peers
  ipfs-kit swarm addrs listen      where this node listens
  ipfs-kit swarm addrs local       what it announces to others"))]
    Addrs {
        /// The addresses to list
        #[arg(value_enum, default_value_t = Whose::Peers)]
        whose: Whose,
        /// End each address with /p2p/PEER
        #[arg(long)]
        id: bool,
    },
}

/// The subcommands of `swarm peering`.
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Changes last until the daemon stops. For permanent ones, use the setting \
discovery.peering.

Examples:
  ipfs-kit swarm peering ls"
)]
pub(crate) enum PeeringCommand {
    /// Stay connected to peers
    #[command(after_help = json_help::<PeeringOutput>("Examples:
  ipfs-kit swarm peering add /ip4/192.168.1.7/tcp/4001/p2p/12D3Koo..."))]
    Add {
        /// Addresses that end in /p2p/PEER
        #[arg(value_name = "ADDR", required = true)]
        peers: Vec<String>,
    },
    /// List the peers that the daemon stays connected to
    #[command(after_help = json_help::<AddrsOutput>("Examples:
  ipfs-kit swarm peering ls"))]
    Ls,
    /// Stop reconnecting to peers; `swarm disconnect` closes their connections
    #[command(after_help = json_help::<PeeringOutput>("Examples:
  ipfs-kit swarm peering rm 12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8"))]
    Rm {
        /// Peer IDs
        #[arg(value_name = "PEER", required = true)]
        peers: Vec<String>,
    },
}

/// The subcommands of `swarm filters`.
#[derive(Subcommand, Debug)]
pub(crate) enum FiltersCommand {
    /// Add filters
    #[command(after_help = json_help::<FiltersOutput>("Examples:
  ipfs-kit swarm filters add /ip4/10.0.0.0/ipcidr/8"))]
    Add {
        /// IP ranges
        #[arg(value_name = "RANGE", required = true)]
        ranges: Vec<String>,
    },
    /// List the filters
    #[command(after_help = json_help::<FiltersOutput>("Examples:
  ipfs-kit swarm filters ls"))]
    Ls,
    /// Remove filters
    #[command(after_help = json_help::<FiltersOutput>("Examples:
  ipfs-kit swarm filters rm /ip4/10.0.0.0/ipcidr/8
  ipfs-kit swarm filters rm all"))]
    Rm {
        /// IP ranges, or `all`
        #[arg(value_name = "RANGE", required = true)]
        ranges: Vec<String>,
    },
}

/// The addresses that `swarm addrs` lists.
#[derive(clap::ValueEnum, Debug, Clone, Copy)]
pub(crate) enum Whose {
    /// Known addresses of the connected peers.
    Peers,
    /// Addresses on which this node listens.
    Listen,
    /// Addresses that this node announces.
    Local,
    /// Addresses at which other peers have reached this node.
    Autonat,
}

#[derive(Serialize, JsonSchema)]
struct DisconnectOutput {
    /// ID of a peer that was disconnected
    disconnected: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct FiltersOutput {
    /// IP range: of all filters, or of those that were added or removed
    filters: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct PeeringOutput {
    /// ID of a peer whose entry was changed
    changed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct BanOutput {
    /// Peer ID
    id: String,
    /// Whether the peer is now banned
    banned: bool,
}

#[derive(Serialize, JsonSchema)]
struct AddrsOutput {
    peers: Vec<PeerAddrs>,
}

#[derive(Serialize, JsonSchema)]
struct PeerAddrs {
    /// Peer ID; that of this node with `listen`, `local` and `autonat`
    id: String,
    /// Multiaddress without the peer ID
    addresses: Vec<String>,
}

pub(crate) async fn run(args: SwarmArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        SwarmCommand::Peers(args) => peers::run(args, context).await,
        SwarmCommand::Connect(args) => connect::run(args, context).await,
        SwarmCommand::Disconnect { peers } => disconnect(&peers, context).await,
        SwarmCommand::Addrs { whose, id } => addrs(whose, id, context).await,
        SwarmCommand::Resources => resources(context).await,
        SwarmCommand::Peering(command) => peering(command, context).await,
        SwarmCommand::Filters { command } => {
            filters(command.unwrap_or(FiltersCommand::Ls), context).await
        }
        SwarmCommand::Ban { peer, time } => ban(routes::PEERS_BAN, peer, Some(time), context).await,
        SwarmCommand::Unban { peer } => ban(routes::PEERS_UNBAN, peer, None, context).await,
    }
}

async fn resources(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let output: ResourcesReply = node.client().call(routes::SWARM_RESOURCES, &[]).await?;

    let line = |resource: &ResourceReply| {
        let name = resource.name.replace('-', " ");
        match resource.limit {
            Some(limit) => format!("{name} {} of {limit}", resource.used),
            None => format!("{name} {}", resource.used),
        }
    };
    context.show(&output, || output::lines(&output.resources, line))
}

async fn filters(command: FiltersCommand, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let (route, ranges) = match command {
        FiltersCommand::Ls => (routes::SWARM_FILTERS, Vec::new()),
        FiltersCommand::Add { ranges } => (routes::SWARM_FILTERS_ADD, ranges),
        FiltersCommand::Rm { ranges } => (routes::SWARM_FILTERS_RM, ranges),
    };
    let query: Vec<_> = ranges.iter().map(|range| ("arg", range.as_str())).collect();
    let reply: Strings = node.client().call(route, &query).await?;

    let output = FiltersOutput {
        filters: reply.strings,
    };
    context.show(&output, || output.filters.join("\n"))
}

async fn ban(
    route: Route<Json<BanRequest>, Json<BanReply>>,
    peer: String,
    time: Option<Duration>,
    context: &Context,
) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let request = BanRequest {
        peer,
        seconds: time.map(|time| time.as_secs().max(1)),
    };
    let BanReply { id, banned } = node.client().post(route, &request).await?;

    let output = BanOutput { id, banned };
    context.show(&output, || {
        format!(
            "{} is {}",
            output.id,
            if banned { "banned" } else { "not banned" }
        )
    })
}

async fn peering(command: PeeringCommand, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let (route, peers) = match command {
        PeeringCommand::Ls => {
            let reply: PeeringReply = node.client().call(routes::SWARM_PEERING_LS, &[]).await?;
            let peers = reply
                .peers
                .into_iter()
                .map(|peer| PeerAddrs {
                    id: peer.id,
                    addresses: peer.addrs,
                })
                .collect();
            let output = AddrsOutput { peers };
            return context.show(&output, || output.text(true, false));
        }
        PeeringCommand::Add { peers } => (routes::SWARM_PEERING_ADD, peers),
        PeeringCommand::Rm { peers } => (routes::SWARM_PEERING_RM, peers),
    };

    let query: Vec<_> = peers.iter().map(|peer| ("arg", peer.as_str())).collect();
    let mut lines = node.client().call(route, &query).await?;
    let mut changed = Vec::new();
    while let Some(PeeringLine { id, .. }) = lines.next().await? {
        changed.push(id);
    }

    let output = PeeringOutput { changed };
    context.show(&output, || output.changed.join("\n"))
}

async fn disconnect(peers: &[String], context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let query: Vec<_> = peers.iter().map(|peer| ("arg", peer.as_str())).collect();
    let reply: Strings = node.client().call(routes::SWARM_DISCONNECT, &query).await?;

    // The lines have Kubo's form: "disconnect PEER success" or "disconnect PEER failure: REASON".
    let (succeeded, failed): (Vec<_>, Vec<_>) = reply
        .strings
        .into_iter()
        .partition(|line| line.ends_with(" success"));
    let disconnected = succeeded
        .iter()
        .filter_map(|line| Some(line.split(' ').nth(1)?.to_owned()))
        .collect();

    if !succeeded.is_empty() {
        context.show(&DisconnectOutput { disconnected }, || succeeded.join("\n"))?;
    }
    if failed.is_empty() {
        return Ok(());
    }

    let reasons: Vec<_> = failed.iter().map(|line| disconnect_error(line)).collect();
    Err(Failure::new(reasons.join("\n")))
}

/// Turns the daemon's line "disconnect PEER failure: REASON" into an error message.
fn disconnect_error(line: &str) -> String {
    let parts = line
        .strip_prefix("disconnect ")
        .and_then(|rest| rest.split_once(" failure: "));
    match parts {
        Some((peer, reason)) => format!("failed to disconnect from {peer}: {reason}"),
        None => line.to_owned(),
    }
}

async fn addrs(whose: Whose, with_id: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();
    let addrs = match whose {
        Whose::Peers => client.call(routes::SWARM_ADDRS, &[]).await?.addrs,
        Whose::Autonat => {
            let reply: AutonatReply = client.call(routes::SWARM_ADDRS_AUTONAT, &[]).await?;
            BTreeMap::from([(client.id().await?.id, reply.reachable)])
        }
        Whose::Listen | Whose::Local => {
            let listen = matches!(whose, Whose::Listen);
            let route = if listen {
                routes::SWARM_ADDRS_LISTEN
            } else {
                routes::SWARM_ADDRS_LOCAL
            };
            let own: Strings = client.call(route, &[]).await?;
            BTreeMap::from([(client.id().await?.id, own.strings)])
        }
    };

    let peers = addrs
        .into_iter()
        .map(|(id, addresses)| PeerAddrs { id, addresses })
        .collect();
    let output = AddrsOutput { peers };
    context.show(&output, || {
        output.text(matches!(whose, Whose::Peers), with_id)
    })
}

impl AddrsOutput {
    /// One address per line, below the peer's ID if `group_by_peer` is set.
    fn text(&self, group_by_peer: bool, with_id: bool) -> String {
        let mut lines = Vec::new();
        for PeerAddrs { id, addresses } in &self.peers {
            if group_by_peer {
                lines.push(format!("{id} ({})", addresses.len()));
            }

            let indent = if group_by_peer { "  " } else { "" };
            let suffix = if with_id {
                format!("/p2p/{id}")
            } else {
                String::new()
            };
            lines.extend(
                addresses
                    .iter()
                    .map(|address| format!("{indent}{address}{suffix}")),
            );
        }
        lines.join("\n")
    }
}
