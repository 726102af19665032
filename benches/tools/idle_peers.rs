//! Connects many peers to a daemon, and keeps them connected:
//! `idle_peers ADDRESS COUNT noise|tls|quic`.
//!
//! They answer identify and ping, and ask nothing else. Driven by `benches/idle.sh`.

#![expect(
    unreachable_code,
    reason = "libp2p's derive passes on the events of protocols that have none"
)]

use std::time::Duration;

use futures::StreamExt;
use libp2p::{
    Multiaddr, PeerId, Swarm, Transport,
    core::{muxing::StreamMuxerBox, transport::Boxed, upgrade::Version},
    identify,
    identity::Keypair,
    noise, ping, quic,
    swarm::{self, NetworkBehaviour, SwarmEvent},
    tcp, tls, yamux,
};

use crate::Fail;

const USAGE: &str = "usage: idle_peers ADDRESS COUNT noise|tls|quic";
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(NetworkBehaviour)]
struct Idle {
    identify: identify::Behaviour,
    ping: ping::Behaviour,
}

fn transport(name: &str, key: &Keypair) -> Result<Boxed<(PeerId, StreamMuxerBox)>, Fail> {
    let tcp = tcp::tokio::Transport::default().upgrade(Version::V1Lazy);
    let yamux = yamux::Config::default();

    match name {
        "noise" => Ok(tcp
            .authenticate(noise::Config::new(key)?)
            .multiplex(yamux)
            .boxed()),
        "tls" => Ok(tcp
            .authenticate(tls::Config::new(key)?)
            .multiplex(yamux)
            .boxed()),
        "quic" => {
            let mut config = quic::Config::new(key);
            // As in go-libp2p, which most peers run.
            config.max_idle_timeout = 30_000;
            config.keep_alive_interval = Duration::from_secs(15);
            Ok(quic::tokio::Transport::new(config)
                .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)))
                .boxed())
        }
        _ => Err(USAGE.into()),
    }
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [address, count, name] = *arguments else {
        return Err(USAGE.into());
    };

    for _ in 0..count.parse::<usize>()? {
        let key = Keypair::generate_ed25519();
        let behaviour = Idle {
            identify: identify::Behaviour::new(identify::Config::new(
                "ipfs/0.1.0".into(),
                key.public(),
            )),
            ping: ping::Behaviour::new(ping::Config::new().with_interval(HOUR)),
        };
        let config = swarm::Config::with_tokio_executor().with_idle_connection_timeout(HOUR);
        let mut swarm = Swarm::new(
            transport(name, &key)?,
            behaviour,
            key.public().to_peer_id(),
            config,
        );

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
