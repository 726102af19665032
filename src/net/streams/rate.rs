//! Bandwidth limits for bulk streams, for the whole node and for each peer.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Sleep;

use ipfs_kit_base::{PeerId, pace::Pace, time};

/// The maximum size of one read or write under a limit, so that streams share the bandwidth evenly.
const MAX_CHUNK_BYTES: usize = 16 * 1024;
/// How often a waiting stream checks whether the limits have changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Bandwidth limits in bytes per second; 0 means unlimited.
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

/// The paces of upload and download, indexed by [`Direction`].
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
            for (pace, rate) in paces.iter().zip(rates) {
                pace.set_rate(rate);
            }
        };
        set(&self.all, [upload, download]);

        let mut peers = self.peers.lock();
        peers.rates = [peer_upload, peer_download];
        for paces in peers.paces.values().filter_map(Weak::upgrade) {
            set(&paces, peers.rates);
        }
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
pub struct StreamRate {
    all: Arc<Paces>,
    peer: Arc<Paces>,
    waits: [Option<Pin<Box<Sleep>>>; 2],
}

/// The direction of a read or write.
#[derive(Clone, Copy, Debug)]
pub(super) enum Direction {
    Upload,
    Download,
}

impl super::Streams {
    /// The limits for a download outside the swarm, which counts as one from `peer`.
    pub fn download_rate(&self, peer: PeerId) -> Box<StreamRate> {
        self.shared.rates.stream(peer)
    }
}

impl StreamRate {
    /// Waits until some of `bytes` may be downloaded, and counts them; returns how many.
    pub async fn download(&mut self, bytes: usize) -> usize {
        let bytes =
            bytes.min(std::future::poll_fn(|cx| self.poll_ready(Direction::Download, cx)).await);
        self.pass(Direction::Download, bytes);
        bytes
    }

    /// The paces with a limit.
    fn limits(&self, direction: Direction) -> impl Iterator<Item = &Pace> {
        [
            &self.all[direction as usize],
            &self.peer[direction as usize],
        ]
        .into_iter()
        .filter(|pace| pace.is_limited())
    }

    pub(super) fn is_limited(&self, direction: Direction) -> bool {
        self.limits(direction).next().is_some()
    }

    /// Waits until bytes may pass; returns how many at most.
    pub(super) fn poll_ready(&mut self, direction: Direction, cx: &mut Context<'_>) -> Poll<usize> {
        loop {
            if let Some(wait) = &mut self.waits[direction as usize] {
                ready!(wait.as_mut().poll(cx));
                self.waits[direction as usize] = None;
            }

            let Some(free_at) = self.limits(direction).map(Pace::free_at).max() else {
                return Poll::Ready(usize::MAX);
            };
            let now = time::now();
            if free_at <= now {
                return Poll::Ready(MAX_CHUNK_BYTES);
            }

            self.waits[direction as usize] = Some(Box::pin(tokio::time::sleep(
                (free_at - now).min(RECHECK_INTERVAL),
            )));
        }
    }

    /// Counts bytes that have passed.
    pub(super) fn pass(&self, direction: Direction, bytes: usize) {
        self.limits(direction)
            .for_each(|pace| pace.pass(bytes, time::now()));
    }
}
