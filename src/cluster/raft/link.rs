//! The transport between masters: [`Link`] opens and accepts byte streams, [`NetLink`] does it over
//! libp2p.

use std::time::Duration;

use futures::{AsyncRead, AsyncWrite, future::BoxFuture};
use tokio::sync::mpsc;

use ipfs_kit_base::{PeerId, Tasks};
use ipfs_kit_net::{Class, Peers, Streams};

use crate::model::MasterInfo;

/// The protocol of votes, appends and leader transfer.
pub const RAFT_PROTOCOL: &str = "/ipfs-kit/raft/1.0.0";
/// The protocol of snapshots that are always sent from the start.
pub const SNAPSHOT_PROTOCOL: &str = "/ipfs-kit/raft-snapshot/1.0.0";
/// The protocol of snapshots whose transfer resumes after a broken connection.
pub const RESUMABLE_SNAPSHOT_PROTOCOL: &str = "/ipfs-kit/raft-snapshot/1.1.0";

/// Inbound streams that may wait to be served, for each protocol.
const INBOUND_CAPACITY: usize = 64;
/// How long [`Link::is_dead`] waits for a machine to refuse the connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// A duplex byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A boxed [`Duplex`] stream.
pub type BoxDuplex = Box<dyn Duplex>;

/// A stream that another master has opened.
pub struct InboundStream {
    /// The other master, authenticated by the connection.
    pub peer: PeerId,
    /// The stream.
    pub stream: BoxDuplex,
}

/// The purpose of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// [`RAFT_PROTOCOL`].
    Raft,
    /// [`SNAPSHOT_PROTOCOL`].
    Snapshot,
}

/// Opens and accepts streams between masters.
pub trait Link: Send + Sync + 'static {
    /// Opens a stream to a master; the error is a message for the log.
    fn open(
        &self,
        to: MasterInfo,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<BoxDuplex, String>>;
    /// Accepts streams from other masters; they are refused while the queue is full.
    fn accept(&self, kind: StreamKind) -> mpsc::Receiver<InboundStream>;

    /// Whether the master's process has ended; false when that is not certain. By default, whether
    /// no stream can be opened.
    fn is_dead(&self, master: MasterInfo) -> BoxFuture<'static, bool> {
        let opening = self.open(master, StreamKind::Raft);
        Box::pin(async move { opening.await.is_err() })
    }

    /// Opens a stream for a snapshot with the newest protocol that both masters support; true when
    /// that is [`RESUMABLE_SNAPSHOT_PROTOCOL`]. The default supports the older one only.
    fn open_snapshot(
        &self,
        to: MasterInfo,
    ) -> BoxFuture<'static, Result<(BoxDuplex, bool), String>> {
        let opening = self.open(to, StreamKind::Snapshot);
        Box::pin(async move { Ok((opening.await?, false)) })
    }

    /// Accepts streams of [`RESUMABLE_SNAPSHOT_PROTOCOL`]; the default accepts none.
    fn accept_resumable(&self) -> mpsc::Receiver<InboundStream> {
        mpsc::channel(1).1
    }
}

/// [`Link`] over the node's libp2p swarm.
#[derive(Clone)]
pub struct NetLink {
    streams: Streams,
    peers: Peers,
    tasks: Tasks,
}

impl NetLink {
    /// Creates a link over these handles; its background tasks stop with `tasks`.
    pub fn new(streams: Streams, peers: Peers, tasks: &Tasks) -> Self {
        NetLink {
            streams,
            peers,
            tasks: tasks.clone(),
        }
    }
}

impl NetLink {
    fn open_any(
        &self,
        to: MasterInfo,
        protocols: &'static [&'static str],
        class: Class,
    ) -> BoxFuture<'static, Result<(&'static str, BoxDuplex), String>> {
        let this = self.clone();
        Box::pin(async move {
            // The addresses in the membership are newer than those in the address book.
            this.peers.add_address(to.peer, to.addrs);
            let (protocol, stream) = this
                .streams
                .open(to.peer, protocols, class)
                .await
                .map_err(|e| e.to_string())?;
            Ok((protocol, Box::new(stream) as BoxDuplex))
        })
    }

    fn accept_from(&self, protocol: &'static str, class: Class) -> mpsc::Receiver<InboundStream> {
        let mut inbound = self.streams.accept(&[protocol], class, INBOUND_CAPACITY);
        let (sender, receiver) = mpsc::channel(1);

        self.tasks.spawn("raft inbound", async move {
            while let Some(stream) = inbound.recv().await {
                let link = InboundStream {
                    peer: stream.peer,
                    stream: Box::new(stream.stream),
                };
                if sender.send(link).await.is_err() {
                    return;
                }
            }
        });
        receiver
    }
}

impl Link for NetLink {
    fn open(
        &self,
        to: MasterInfo,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<BoxDuplex, String>> {
        let opening = match kind {
            StreamKind::Raft => self.open_any(to, &[RAFT_PROTOCOL], Class::Control),
            StreamKind::Snapshot => self.open_any(to, &[SNAPSHOT_PROTOCOL], Class::Bulk),
        };
        Box::pin(async move { Ok(opening.await?.1) })
    }

    fn accept(&self, kind: StreamKind) -> mpsc::Receiver<InboundStream> {
        match kind {
            StreamKind::Raft => self.accept_from(RAFT_PROTOCOL, Class::Control),
            StreamKind::Snapshot => self.accept_from(SNAPSHOT_PROTOCOL, Class::Bulk),
        }
    }

    fn is_dead(&self, master: MasterInfo) -> BoxFuture<'static, bool> {
        let peers = self.peers.clone();
        Box::pin(async move {
            peers.add_address(master.peer, master.addrs);
            peers.refuses(&master.peer, REFUSAL_TIMEOUT).await
        })
    }

    fn open_snapshot(
        &self,
        to: MasterInfo,
    ) -> BoxFuture<'static, Result<(BoxDuplex, bool), String>> {
        let opening = self.open_any(
            to,
            &[RESUMABLE_SNAPSHOT_PROTOCOL, SNAPSHOT_PROTOCOL],
            Class::Bulk,
        );
        Box::pin(async move {
            let (protocol, stream) = opening.await?;
            Ok((stream, protocol == RESUMABLE_SNAPSHOT_PROTOCOL))
        })
    }

    fn accept_resumable(&self) -> mpsc::Receiver<InboundStream> {
        self.accept_from(RESUMABLE_SNAPSHOT_PROTOCOL, Class::Bulk)
    }
}
