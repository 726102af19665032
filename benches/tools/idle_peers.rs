//! Connects many peers to a daemon, and keeps them connected: `idle_peers ADDRESS COUNT`. Driven by `benches/idle.sh`.
//!
//! They answer identify and ping, and ask nothing else.

use std::time::Duration;

use futures::StreamExt;
use libp2p::{
    Multiaddr, SwarmBuilder, identify, noise, ping,
    swarm::{NetworkBehaviour, SwarmEvent},
    tcp, yamux,
};

use crate::Fail;

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(NetworkBehaviour)]
struct Idle {
    identify: identify::Behaviour,
    ping: ping::Behaviour,
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [address, count] = *arguments else { return Err("usage: idle_peers ADDRESS COUNT".into()) };
    for _ in 0..count.parse::<usize>()? {
        let mut swarm = SwarmBuilder::with_new_identity()
            .with_tokio()
            .with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default)?
            .with_behaviour(|key| Idle {
                identify: identify::Behaviour::new(identify::Config::new("ipfs/0.1.0".into(), key.public())),
                ping: ping::Behaviour::new(ping::Config::new().with_interval(HOUR)),
            })?
            .with_swarm_config(|config| config.with_idle_connection_timeout(HOUR))
            .build();
        swarm.dial(address.parse::<Multiaddr>()?)?;
        loop {
            match swarm.select_next_some().await {
                SwarmEvent::ConnectionEstablished { .. } => break,
                SwarmEvent::OutgoingConnectionError { error, .. } => return Err(error.into()),
                _ => {}
            }
        }
        tokio::spawn(swarm.count());
    }
    println!("connected");
    Ok(tokio::signal::ctrl_c().await?)
}
