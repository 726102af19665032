//! Sans-IO: errors of ids, certificates, join tokens, specs and receipts.

use ipfs_kit_base::{HasKind, Kind, PeerId, Role, time::utc};

use super::ClusterId;

/// A string is not a cluster or task id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {what}: expected `b` followed by 52 lower-case base32 characters")]
pub struct IdError {
    /// The string, shortened.
    pub text: String,
    /// The expected type of id.
    pub what: &'static str,
}

impl HasKind for IdError {
    fn kind(&self) -> Kind {
        Kind::Invalid
    }
}

/// Why a certificate is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CertError {
    /// The certificate was issued by another cluster.
    #[error("the certificate belongs to cluster {found}, not to {expected}")]
    Foreign {
        /// The expected cluster.
        expected: ClusterId,
        /// The issuing cluster.
        found: ClusterId,
    },
    /// A signature or key does not match.
    #[error("the certificate of {peer} is forged: {why}")]
    Forged {
        /// The certified peer.
        peer: PeerId,
        /// The mismatch.
        why: &'static str,
    },
    /// The certificate has expired.
    #[error(
        "the certificate of {peer} expired at {}; join again with a new token, or set the \
         masters' clocks if that time has not come yet",
        utc(*.expires_ms)
    )]
    Expired {
        /// The certified peer.
        peer: PeerId,
        /// The expiry, in milliseconds since 1970.
        expires_ms: u64,
    },
    /// The certificate is genuine, but another peer presented it.
    #[error("{shown_by} presented the certificate of {peer}")]
    WrongPeer {
        /// The certified peer.
        peer: PeerId,
        /// The peer that presented the certificate.
        shown_by: Box<PeerId>,
    },
    /// The certificate is genuine, but its role lacks the permission.
    #[error("{peer} is a {role}, but this operation needs a {needed}")]
    WrongRole {
        /// The certified peer.
        peer: PeerId,
        /// The certified role.
        role: Role,
        /// The required role.
        needed: Role,
    },
}

impl HasKind for CertError {
    fn kind(&self) -> Kind {
        Kind::Denied
    }
}

/// Why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The string is not a token.
    #[error("not a join token ({why}); run `ipfs-kit cluster token create` on a master to get one")]
    Malformed {
        /// The reason.
        why: &'static str,
    },
    /// The token has expired.
    #[error(
        "the join token expired at {}; create a new one with `ipfs-kit cluster token create`",
        utc(*.expires_ms)
    )]
    Expired {
        /// The expiry, in milliseconds since 1970.
        expires_ms: u64,
    },
    /// The token belongs to another cluster.
    #[error(
        "the join token is for cluster {token}, not for {cluster}; a token also ends when its \
         cluster gets a new key"
    )]
    Foreign {
        /// The token's cluster.
        token: ClusterId,
        /// The cluster that was to be joined.
        cluster: ClusterId,
    },
    /// The token was not issued by a master of this cluster, or its proof is wrong.
    #[error(
        "the join token was not issued by this cluster, or was altered; copy the whole token from \
         the master"
    )]
    Forged,
    /// The token does not admit the requested role.
    #[error(
        "the join token admits a {ceiling} at most, not a {wanted}; create one with \
         `--role {wanted}`"
    )]
    Role {
        /// The highest role that the token admits.
        ceiling: Role,
        /// The requested role.
        wanted: Role,
    },
}

impl HasKind for TokenError {
    fn kind(&self) -> Kind {
        match self {
            TokenError::Malformed { .. } => Kind::Invalid,
            _ => Kind::Denied,
        }
    }
}

/// Why a task spec or a receipt is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpecError {
    /// The bytes are not a spec, or break a limit.
    #[error("malformed task spec: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
    /// The spec is meant for another cluster.
    #[error("the task spec is for cluster {found}, not for {expected}")]
    Foreign {
        /// This cluster.
        expected: ClusterId,
        /// The spec's cluster.
        found: ClusterId,
    },
    /// The author's or master's certificate is not valid.
    #[error(transparent)]
    Certificate(#[from] CertError),
    /// The signature is not by the certified peer, or the content was altered.
    #[error("invalid signature: the content was not signed by {signer}, or was altered")]
    Forged {
        /// The certified peer.
        signer: PeerId,
    },
    /// The spec's deadline has passed.
    #[error(
        "the task spec was valid until {}, but the cluster's time is {}; submit it again, and if \
         the author's clock is wrong, set it, for example with NTP",
        utc(*.not_after_ms), utc(*.now_ms)
    )]
    Expired {
        /// The author's deadline.
        not_after_ms: u64,
        /// The receiver's time.
        now_ms: u64,
    },
    /// The spec's deadline is more than 24 hours ahead.
    #[error(
        "the task spec is valid until {}, more than 24 hours ahead; choose an earlier deadline, \
         and if the author's clock is wrong, set it, for example with NTP",
        utc(*.not_after_ms)
    )]
    TooLong {
        /// The author's deadline.
        not_after_ms: u64,
    },
}

impl HasKind for SpecError {
    fn kind(&self) -> Kind {
        match self {
            SpecError::Malformed { .. } | SpecError::TooLong { .. } => Kind::Invalid,
            SpecError::Expired { .. } => Kind::Timeout,
            SpecError::Foreign { .. } | SpecError::Certificate(_) | SpecError::Forged { .. } => {
                Kind::Denied
            }
        }
    }
}
