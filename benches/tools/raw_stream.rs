//! Measures the throughput of one raw stream of `net` between two nodes: the upper limit of any
//! fetch on this machine.
//!
//! `raw_stream serve` prints its addresses, TCP first, and sends the requested bytes;
//! `raw_stream pull ADDRESS BYTES` reads that many bytes in pieces of 256 KiB and prints bytes per
//! second. Two processes, as two nodes are. Driven by `benches/fetch.sh`.

use std::{sync::Arc, time::Instant};

use futures::{AsyncReadExt, AsyncWriteExt};

use ipfs_kit_base::{Keypair, Multiaddr, Tasks};
use ipfs_kit_net::{Class, MemoryDhtStore, Net, NetOptions};

use crate::Fail;

const PROTOCOL: &str = "/ipfs-kit/bench-raw/1.0.0";
const PIECE_BYTES: usize = 256 * 1024;

#[tokio::main]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let tasks = Tasks::new();
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.listen.push("/ip4/127.0.0.1/udp/0/quic-v1".parse()?);
    let net = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks).await?;

    match arguments {
        ["serve"] => serve(net).await,
        ["pull", address, bytes] => {
            // Spawned, as the services of a node are: the main thread is no runtime worker, so
            // waking it costs more.
            tokio::spawn(pull(net, address.parse()?, bytes.parse()?)).await?
        }
        _ => Err("usage: raw_stream serve | raw_stream pull ADDRESS BYTES".into()),
    }
}

async fn serve(net: Net) -> Result<(), Fail> {
    let mut requests = net.streams().accept(&[PROTOCOL], Class::Bulk, 16);

    let mut addresses: Vec<String> = net
        .peers()
        .listen_addrs()
        .iter()
        .map(ToString::to_string)
        .collect();
    addresses.sort_by_key(|address| !address.contains("/tcp/"));
    for address in addresses {
        println!("{address}/p2p/{}", net.local_peer());
    }

    while let Some(mut inbound) = requests.recv().await {
        tokio::spawn(async move {
            let mut length = [0; 8];
            if inbound.stream.read_exact(&mut length).await.is_err() {
                return;
            }

            let piece = vec![7; PIECE_BYTES];
            let mut remaining = usize::try_from(u64::from_be_bytes(length)).unwrap_or(0);
            while remaining > 0 {
                let part = remaining.min(PIECE_BYTES);
                if inbound.stream.write_all(&piece[..part]).await.is_err() {
                    return;
                }
                remaining -= part;
            }
            let _ = inbound.stream.close().await;
        });
    }
    Ok(())
}

async fn pull(net: Net, address: Multiaddr, bytes: u64) -> Result<(), Fail> {
    let peer = net.peers().connect(address).await?;

    // One warm-up, then the measured run.
    for measured in [false, true] {
        let (_, mut stream) = net.streams().open(peer, &[PROTOCOL], Class::Bulk).await?;
        let wanted = if measured { bytes } else { bytes / 8 };
        let begin = Instant::now();
        stream.write_all(&wanted.to_be_bytes()).await?;
        stream.flush().await?;

        let mut piece = vec![0; PIECE_BYTES];
        let mut remaining = usize::try_from(wanted)?;
        while remaining > 0 {
            let part = remaining.min(PIECE_BYTES);
            stream.read_exact(&mut piece[..part]).await?;
            remaining -= part;
        }

        if measured {
            println!("{:.0}", wanted as f64 / begin.elapsed().as_secs_f64());
        }
    }
    Ok(())
}
