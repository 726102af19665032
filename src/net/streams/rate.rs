//! Limits of the bytes that bulk streams carry in a second, for the node and for each peer.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Sleep;

use crate::base::{PeerId, pace::Pace, time};

/// The most bytes of one read or write under a limit, so that streams share it evenly.
const PIECE: usize = 16 * 1024;
/// The longest wait before the limits are looked at again, which may have changed.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Limits in bytes a second; 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    /// Sent to all peers.
    pub upload: u64,
    /// Received from all peers.
    pub download: u64,
    /// Sent to one peer.
    pub peer_upload: u64,
    /// Received from one peer.
    pub peer_download: u64,
}

/// Upload and download.
type Paces = [Pace; 2];

/// The limits of a node.
#[derive(Debug)]
pub(super) struct Rates {
    all: Arc<Paces>,
    peers: Mutex<PeerPaces>,
}

/// The paces of peers that have streams, and the rates of new ones.
#[derive(Debug)]
struct PeerPaces {
    rates: [u64; 2],
    paces: HashMap<PeerId, Weak<Paces>>,
}

impl Rates {
    pub(super) fn new(
        RateLimits {
            upload,
            download,
            peer_upload,
            peer_download,
        }: RateLimits,
    ) -> Self {
        let peers = PeerPaces {
            rates: [peer_upload, peer_download],
            paces: HashMap::new(),
        };
        Rates {
            all: Arc::new([upload, download].map(Pace::new)),
            peers: Mutex::new(peers),
        }
    }

    /// Changes the limits, also of streams that are open.
    pub(super) fn set(
        &self,
        RateLimits {
            upload,
            download,
            peer_upload,
            peer_download,
        }: RateLimits,
    ) {
        let set = |paces: &Paces, rates: [u64; 2]| {
            paces
                .iter()
                .zip(rates)
                .for_each(|(pace, rate)| pace.set_rate(rate))
        };
        set(&self.all, [upload, download]);
        let mut peers = self.peers.lock();
        peers.rates = [peer_upload, peer_download];
        peers
            .paces
            .values()
            .filter_map(Weak::upgrade)
            .for_each(|paces| set(&paces, peers.rates));
    }

    /// The limits for a new stream of a peer.
    pub(super) fn stream(&self, peer: PeerId) -> Box<StreamRate> {
        let mut peers = self.peers.lock();
        let paces = peers
            .paces
            .get(&peer)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                peers.paces.retain(|_, paces| paces.strong_count() > 0);
                let paces = Arc::new(peers.rates.map(Pace::new));
                peers.paces.insert(peer, Arc::downgrade(&paces));
                paces
            });
        Box::new(StreamRate {
            all: self.all.clone(),
            peer: paces,
            waits: [None, None],
        })
    }
}

/// The limits of one stream.
#[derive(Debug)]
pub(crate) struct StreamRate {
    all: Arc<Paces>,
    peer: Arc<Paces>,
    waits: [Option<Pin<Box<Sleep>>>; 2],
}

/// The direction of a read or write.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    Upload,
    Download,
}

impl super::Streams {
    /// The limits for a download outside the swarm, which counts as one from `peer`.
    pub(crate) fn download_rate(&self, peer: PeerId) -> Box<StreamRate> {
        self.shared.rates.stream(peer)
    }
}

impl StreamRate {
    /// Waits until some of `bytes` may be downloaded, and counts them; returns how many.
    pub(crate) async fn download(&mut self, bytes: usize) -> usize {
        let bytes = bytes.min(std::future::poll_fn(|cx| self.poll_ready(Way::Download, cx)).await);
        self.pass(Way::Download, bytes);
        bytes
    }

    /// The paces with a limit.
    fn limits(&self, way: Way) -> impl Iterator<Item = &Pace> {
        [&self.all[way as usize], &self.peer[way as usize]]
            .into_iter()
            .filter(|pace| pace.is_limited())
    }

    pub(super) fn is_limited(&self, way: Way) -> bool {
        self.limits(way).next().is_some()
    }

    /// Waits until bytes may pass; returns how many at most.
    pub(super) fn poll_ready(&mut self, way: Way, cx: &mut Context<'_>) -> Poll<usize> {
        loop {
            if let Some(wait) = &mut self.waits[way as usize] {
                ready!(wait.as_mut().poll(cx));
                self.waits[way as usize] = None;
            }
            let Some(free_at) = self.limits(way).map(Pace::free_at).max() else {
                return Poll::Ready(usize::MAX);
            };
            let now = time::now();
            if free_at <= now {
                return Poll::Ready(PIECE);
            }
            self.waits[way as usize] = Some(Box::pin(tokio::time::sleep(
                (free_at - now).min(LONGEST_WAIT),
            )));
        }
    }

    /// Counts bytes that have passed.
    pub(super) fn pass(&self, way: Way, bytes: usize) {
        self.limits(way)
            .for_each(|pace| pace.pass(bytes, time::now()));
    }
}
