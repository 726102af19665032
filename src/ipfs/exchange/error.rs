//! Errors of fetching blocks.

use std::time::Duration;

use ipfs_kit_base::{Cid, HasKind, Kind, MAX_BLOCK_BYTES, units::plural};

/// Errors of fetching.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ExchangeError {
    /// No peer delivered the block in time. Kubo's clients recognise a timeout by the last words of
    /// the message.
    #[error("{}", self.describe_search(true))]
    NotFound {
        /// The wanted block.
        cid: Box<Cid>,
        /// Peers that got a request for it.
        asked: usize,
        /// Peers that replied DONT_HAVE.
        refused: usize,
        /// Providers that routing found for the session.
        providers: usize,
        /// How long the fetch waited.
        waited: Duration,
    },
    /// The block is larger than the limit.
    #[error("block {cid} is too large: {bytes} bytes exceed the limit of {MAX_BLOCK_BYTES} bytes")]
    TooLarge {
        /// The wanted block.
        cid: Box<Cid>,
        /// The size of the block, or of the message that contained it.
        bytes: u64,
    },
    /// The CID is malformed or its hash function is not allowed.
    #[error("this CID cannot be fetched: {0}")]
    Cid(#[from] ipfs_kit_base::CidError),
    /// The block store failed.
    #[error("the block store failed: {0}")]
    Store(String),
    /// The node is stopping.
    #[error("the node is stopping; start it again to fetch")]
    Stopping,
    /// Too many blocks are wanted at once.
    #[error("more than {limit} blocks are wanted at once; try again when some have arrived")]
    Busy {
        /// The limit.
        limit: usize,
    },
    /// Neither a peer nor a gateway or HTTP provider delivered the block in time.
    #[error("{}; also asked {}", at_peers.describe_search(false), sources.join(", "))]
    #[non_exhaustive]
    NotFoundOverHttp {
        /// The [`ExchangeError::NotFound`] of the peers.
        at_peers: Box<ExchangeError>,
        /// The URL of each source, with its last answer.
        sources: Vec<String>,
    },
    /// A deny list names the block.
    #[error("{cid} is blocked and cannot be provided: it is on a deny list of this node")]
    #[non_exhaustive]
    Blocked {
        /// The wanted block.
        cid: Box<Cid>,
    },
    /// No member delivered the block in time, and the node asks no other peer.
    #[error(
        "{}; this node asks only known cluster members, because it is private or the content is \
         its cluster's own. If the cluster has this content, its holders may be down: check \
         `ipfs-kit cluster pin status CID` and `ipfs-kit doctor`. For public content, run \
         `ipfs-kit pin add --outside CID`",
        at_members.describe_search(false)
    )]
    #[non_exhaustive]
    NotFoundAtMembers {
        /// The [`ExchangeError::NotFound`] of the members.
        at_members: Box<ExchangeError>,
    },
}

impl ExchangeError {
    /// What to do about a fetch that has no peer to ask.
    pub const NO_PEER_ADVICE: &str = "run `ipfs-kit swarm connect ADDR`; the public IPFS network \
        needs `ipfs-kit daemon --profile public`";

    /// The message of [`ExchangeError::NotFound`]. Errors that wrap it leave out its advice, which
    /// does not fit a private node or one with HTTP sources.
    fn describe_search(&self, with_advice: bool) -> String {
        let ExchangeError::NotFound {
            cid,
            asked,
            refused,
            providers,
            waited,
        } = self
        else {
            return self.to_string();
        };

        let advice = if with_advice && *asked == 0 && *providers == 0 {
            format!("; {}", Self::NO_PEER_ADVICE)
        } else {
            String::new()
        };
        format!(
            "{cid} was not found locally; asked {} ({refused} said they do not have it) and found \
             {} within {} s{advice} (context deadline exceeded)",
            plural(asked, "connected peer"),
            plural(providers, "provider"),
            waited.as_secs_f64().round()
        )
    }
}

impl HasKind for ExchangeError {
    fn kind(&self) -> Kind {
        match self {
            ExchangeError::NotFound { .. }
            | ExchangeError::NotFoundOverHttp { .. }
            | ExchangeError::NotFoundAtMembers { .. } => Kind::NotFound,
            ExchangeError::Blocked { .. } => Kind::Denied,
            ExchangeError::Cid(_) | ExchangeError::TooLarge { .. } => Kind::Invalid,
            ExchangeError::Store(_) => Kind::Bug,
            ExchangeError::Stopping => Kind::Offline,
            ExchangeError::Busy { .. } => Kind::Busy,
        }
    }
}
