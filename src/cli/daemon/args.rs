//! The flags of `daemon`, and the configuration that they give.

use clap::{Args, builder::PossibleValuesParser};

use super::ready::ReadyOutput;
use crate::{
    cli::{
        output::{Context, Failure},
        schema::json_help,
    },
    config::{Config, DEFAULT_API, address},
    net::Profile,
};

/// Runs this node until Ctrl-C or SIGTERM; makes the repo when it is missing.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ReadyOutput>("When the daemon is ready, it has printed these lines:
  Swarm listening on MULTIADDR
  API server listening on MULTIADDR
  Gateway server listening on URL
  Daemon is ready
A cluster member needs --join only the first time. It waits for its master and token file until --timeout; with the
setting cluster.join instead, for ever.

With the profile 'public' the node takes part in the public IPFS network, also behind a home router; 'server' is for machines with
a public address, 'lowpower' for small ones. With 'local' it stays in the local network.

Examples:
  ipfs-kit daemon
  ipfs-kit --repo /data/ipfs daemon --api 127.0.0.1:0 --swarm /ip4/0.0.0.0/tcp/0
  ipfs-kit daemon --join 192.168.1.7:4001 --token ipk1_... --role worker
Other settings come from the environment and a settings file: see 'ipfs-kit config --help'."))]
pub struct DaemonArgs {
    /// Listen address of the API, HOST:PORT or a multiaddress; port 0 = any free port
    #[arg(long, value_name = "ADDR", help = format!("Listen address of the API, HOST:PORT or a multiaddress; port 0 = any free port [default: {DEFAULT_API}]"))]
    pub api: Option<String>,
    /// Listen address of the gateway, as for --api, or 'off' [default: 127.0.0.1:8080, if that port is free]
    #[arg(long, value_name = "ADDR")]
    pub gateway: Option<String>,
    /// Listen address of the swarm; may be repeated [default: port 4001 over TCP and QUIC]
    #[arg(long, value_name = "MULTIADDR")]
    pub swarm: Vec<String>,
    /// The networks that the node takes part in [default: local, or the setting network.profile]
    #[arg(long, value_name = "PROFILE", value_parser = PossibleValuesParser::new(Profile::NAMES))]
    pub profile: Option<String>,
    /// Use a separate DHT with this name
    #[arg(long, value_name = "NAME")]
    pub dht_namespace: Option<String>,
    /// Join a cluster through this member, a multiaddress or HOST:PORT; may be repeated
    #[arg(long, value_name = "ADDR")]
    pub join: Vec<String>,
    /// The join token, made by 'ipfs-kit cluster token create'; without --join, masters are searched by mDNS and the DHT
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Collect garbage when the blocks get near their size limit: see storage.max and storage.gc_watermark
    #[arg(long)]
    pub enable_gc: bool,
    /// Exit with the process of this ID, and remove the repo if it is a demo's
    #[arg(long, hide = true, value_name = "PID")]
    pub throw_away: Option<u32>,
}

impl DaemonArgs {
    pub(super) fn config(&self, context: &Context) -> Result<Config, Failure> {
        let mut config = context.config()?;
        if let Some(api) = &self.api {
            config.api = address::api_listen(api)?;
        }
        if !self.swarm.is_empty() {
            config.swarm = Some(self.swarm.iter().map(|text| address::swarm(text)).collect::<Result<_, _>>()?);
        }
        config.dht_namespace = self.dht_namespace.clone().or(config.dht_namespace);
        config.kad_protocol()?;
        config.storage.collect |= self.enable_gc;
        if !self.join.is_empty() {
            config.join_addresses = self.join.iter().map(|text| address::peer(text)).collect::<Result<_, _>>()?;
        }
        Ok(config)
    }
}
