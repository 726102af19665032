//! Dials `/dnsaddr/NAME`, which stands for the addresses in the TXT records of `_dnsaddr.NAME`.
//!
//! libp2p's DNS transport resolves these too, but it is layered below WebSocket, and it dials one
//! address after another: one that a firewall drops takes the whole time of the dial.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use hickory_resolver::{TokioResolver, proto::rr::RData};
use libp2p::{
    Transport,
    core::{
        muxing::StreamMuxerBox,
        transport::{DialOpts, ListenerId, TransportError, TransportEvent},
    },
    multiaddr::Protocol,
};
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Multiaddr, PeerId, id_text};

use super::{Connections, names::system_settings};

/// The maximum number of DNS lookups for one address. Records may refer to other records, even in a
/// cycle.
const MAX_LOOKUPS: usize = 16;
/// The maximum number of addresses that are taken from one lookup, and that are dialled in total.
const MAX_ADDRESSES: usize = 16;
/// The head start of each address before the next is dialled too.
const HEAD_START: Duration = Duration::from_millis(250);

/// A transport that resolves `/dnsaddr` addresses, and passes all others through.
#[derive(Clone)]
pub(super) struct Dnsaddr(Arc<Mutex<Connections>>);

impl Dnsaddr {
    pub(super) fn new(inner: Connections) -> Self {
        Dnsaddr(Arc::new(Mutex::new(inner)))
    }

    fn inner(&self) -> MutexGuard<'_, Connections> {
        self.0.lock()
    }

    async fn dial_resolved(
        &self,
        address: Multiaddr,
        opts: DialOpts,
    ) -> Result<(PeerId, StreamMuxerBox), String> {
        let dial = self.inner().dial(address.clone(), opts);
        match dial {
            Ok(dial) => dial.await.map_err(|error| format!("{address}: {error}")),
            Err(TransportError::Other(error)) => Err(format!("{address}: {error}")),
            Err(TransportError::MultiaddrNotSupported(_)) => {
                Err(format!("{address}: unsupported transport"))
            }
        }
    }

    /// The first connection to any of the addresses behind a name.
    async fn dial_any(
        self,
        address: Multiaddr,
        opts: DialOpts,
    ) -> io::Result<(PeerId, StreamMuxerBox)> {
        let mut waiting = resolve(address).await?.into_iter();
        let mut running = FuturesUnordered::new();
        let mut errors = Vec::new();
        loop {
            if let Some(address) = waiting.next() {
                running.push(self.dial_resolved(address, opts));
            }

            match tokio::time::timeout(HEAD_START, running.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => return Err(io::Error::other(errors.join("; "))),
                Err(_) => {}
            }
        }
    }
}

/// Resolves a name to at least one address. The suffix after the name, usually a peer id, selects
/// among the records.
async fn resolve(address: Multiaddr) -> io::Result<Vec<Multiaddr>> {
    let (config, options) = system_settings().map_err(|error| {
        io::Error::other(format!(
            "no name server is configured in /etc/resolv.conf: {error}"
        ))
    })?;
    let builder = TokioResolver::builder_with_config(config, Default::default());
    let resolver = builder
        .with_options(options)
        .build()
        .map_err(io::Error::other)?;

    let mut waiting = VecDeque::from([address]);
    let mut found = Vec::new();
    let mut lookups = 0;
    let mut failure = None;
    while found.len() < MAX_ADDRESSES
        && let Some(address) = waiting.pop_front()
    {
        let mut parts = address.iter();
        let Some(Protocol::Dnsaddr(name)) = parts.next() else {
            found.push(address);
            continue;
        };
        lookups += 1;
        if lookups > MAX_LOOKUPS {
            continue;
        }

        let name = format!("_dnsaddr.{name}");
        let suffix = parts.collect();
        match resolver.txt_lookup(name.as_str()).await {
            Ok(lookup) => {
                let addresses = lookup
                    .answers()
                    .iter()
                    .filter_map(|record| address_in(&record.data));
                waiting.extend(
                    addresses
                        .filter(|address| address.ends_with(&suffix))
                        .take(MAX_ADDRESSES),
                );
            }
            Err(error) => {
                failure = Some(format!("failed to read the TXT records of {name}: {error}"))
            }
        }
    }

    if found.is_empty() {
        return Err(io::Error::other(
            failure
                .as_deref()
                .unwrap_or("its TXT records lead to no address of this peer"),
        ));
    }
    Ok(found)
}

fn address_in(record: &RData) -> Option<Multiaddr> {
    let RData::TXT(text) = record else {
        return None;
    };

    // A record of more than 255 bytes comes in parts.
    let bytes = text.txt_data.concat();
    let address = str::from_utf8(&bytes).ok()?.strip_prefix("dnsaddr=")?;
    id_text::decode(address).ok()
}

impl Transport for Dnsaddr {
    type Output = (PeerId, StreamMuxerBox);
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = <Connections as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        if matches!(address.iter().next(), Some(Protocol::Dnsaddr(_))) {
            return Ok(Box::pin(self.clone().dial_any(address, opts)));
        }
        self.inner().dial(address, opts)
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner()).poll(cx)
    }
}
