//! Resolves `/dns`, `/dns4` and `/dns6` for a transport, by the system's current settings.
//!
//! libp2p's DNS transport reads them once, but DHCP may write them after the daemon's start, and
//! again in every other network. So it is replaced when they have changed.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::SystemTime,
};

use libp2p::{
    Transport,
    core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent},
    dns,
};
use parking_lot::Mutex;

use ipfs_kit_base::Multiaddr;

use super::gate::Resolved;
use crate::{address, peers::AddressBook};

/// The time of the last change and the size of each file with the resolver's settings.
type SettingsVersion = [Option<(SystemTime, u64)>; 2];

fn version() -> SettingsVersion {
    ["/etc/resolv.conf", "/etc/hosts"].map(|path| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.modified().ok()?, file.len()))
    })
}

/// A DNS transport that is rebuilt when the system's settings change.
struct Names<O> {
    below: Arc<Mutex<Boxed<O>>>,
    book: Arc<AddressBook>,
    version: SettingsVersion,
    resolving: Boxed<O>,
}

/// Adds DNS resolution to a transport.
pub(super) fn named<O: 'static>(book: &Arc<AddressBook>, below: Boxed<O>) -> Boxed<O> {
    let below = Arc::new(Mutex::new(below));
    let version = version();
    Names {
        resolving: resolving(&below, book),
        below,
        book: book.clone(),
        version,
    }
    .boxed()
}

/// The system's settings, with EDNS. Without it an answer over 512 bytes is asked for again by TCP,
/// where a silent name server takes the whole time of a dial.
pub(super) fn system_settings() -> io::Result<(dns::ResolverConfig, dns::ResolverOpts)> {
    let (config, mut options) =
        hickory_resolver::system_conf::read_system_conf().map_err(io::Error::other)?;
    options.edns0 = true;
    Ok((config, options))
}

/// Wraps `below` in a resolver with the current settings. Without a name server, names in
/// /etc/hosts still resolve.
fn resolving<O: 'static>(below: &Arc<Mutex<Boxed<O>>>, book: &Arc<AddressBook>) -> Boxed<O> {
    let below = || {
        Resolved {
            inner: below.clone(),
            book: book.clone(),
        }
        .boxed()
    };
    match system_settings() {
        Ok((config, options)) => dns::tokio::Transport::custom(below(), config, options).boxed(),
        Err(error) => {
            warn!(%error, "no resolver is configured; only names in /etc/hosts are found");
            without_resolver(below())
        }
    }
}

fn without_resolver<O: 'static>(transport: Boxed<O>) -> Boxed<O> {
    dns::tokio::Transport::custom(
        transport,
        dns::ResolverConfig::default(),
        dns::ResolverOpts::default(),
    )
    .boxed()
}

impl<O: 'static> Transport for Names<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = <Boxed<O> as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.resolving.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.resolving.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        if address::is_named(&address) {
            let current = version();
            if current != self.version {
                self.resolving = resolving(&self.below, &self.book);
                self.version = current;
            }
        }

        self.resolving.dial(address, opts)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.resolving).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::{
        core::{Endpoint, transport::PortUse},
        tcp,
    };

    use super::*;

    #[tokio::test]
    async fn hosts_file_names_resolve_without_a_configured_resolver() {
        let mut transport = without_resolver(tcp::tokio::Transport::default().boxed());
        let dial = DialOpts {
            role: Endpoint::Dialer,
            port_use: PortUse::New,
        };
        let address = "/dns4/localhost/tcp/1".parse().unwrap();

        let error = transport
            .dial(address, dial)
            .unwrap()
            .await
            .map(drop)
            .unwrap_err();

        // The name was resolved from /etc/hosts; the port is closed.
        assert!(
            format!("{error:?} {error}")
                .to_lowercase()
                .contains("refused"),
            "{error:?}"
        );
    }
}
