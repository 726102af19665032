//! Sans-IO: errors of ids, certificates, join tokens, specs and receipts.

use crate::base::{HasKind, Kind, PeerId, Role, time::utc};

use super::ClusterId;

/// A string is not a cluster or task id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not {what}: expected 'b' and 52 lower-case base32 characters")]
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
    /// It was issued by another cluster.
    #[error("the certificate belongs to cluster {found}, not to {expected}")]
    Foreign {
        /// The expected cluster.
        expected: ClusterId,
        /// The cluster that issued it.
        found: ClusterId,
    },
    /// A signature or key does not match.
    #[error("the certificate of {peer} is forged: {why}")]
    Forged {
        /// The peer that it certifies.
        peer: PeerId,
        /// The mismatch.
        why: &'static str,
    },
    /// It has expired.
    #[error("the certificate of {peer} expired at {}; join again with a new token", utc(*.expires_ms))]
    Expired {
        /// The peer that it certifies.
        peer: PeerId,
        /// When it expired.
        expires_ms: u64,
    },
    /// It is genuine, but another peer presented it.
    #[error("{shown_by} shows the certificate of {peer}")]
    WrongPeer {
        /// The peer that it certifies.
        peer: PeerId,
        /// The peer that presented it.
        shown_by: Box<PeerId>,
    },
    /// It is genuine, but its role lacks the permission.
    #[error("{peer} is a {role} and this needs a {needed}")]
    WrongRole {
        /// The peer that it certifies.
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
    #[error("not a join token ({why}); make one on a master with `ipfs-kit cluster token create`")]
    Malformed {
        /// The reason.
        why: &'static str,
    },
    /// It has expired.
    #[error(
        "the join token expired at {}; make a new one with `ipfs-kit cluster token create`", utc(*.expires_ms)
    )]
    Expired {
        /// When it expired.
        expires_ms: u64,
    },
    /// It belongs to another cluster.
    #[error("the join token is for cluster {token}, not for {cluster}")]
    Foreign {
        /// The token's cluster.
        token: ClusterId,
        /// The cluster that was to be joined.
        cluster: ClusterId,
    },
    /// It was not made by a master of this cluster, or its proof is wrong.
    #[error(
        "the join token was not made by this cluster, or was altered; copy it whole from the master"
    )]
    Forged,
    /// It does not admit the requested role.
    #[error(
        "the join token admits a {ceiling} at most, not a {wanted}; make one with `--role {wanted}`"
    )]
    Role {
        /// The highest role it admits.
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
    /// It is meant for another cluster.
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
    #[error("the signature is not by {signer}, or something was altered")]
    Forged {
        /// The certified peer.
        signer: PeerId,
    },
    /// It has expired.
    #[error(
        "the task spec was valid until {} and by the cluster's clock it is {}; submit it anew, and if the author's clock \
         says otherwise set it, for example by NTP",
        utc(*.not_after_ms), utc(*.now_ms)
    )]
    Expired {
        /// The author's deadline.
        not_after_ms: u64,
        /// The receiver's time.
        now_ms: u64,
    },
    /// Its deadline is more than 24 hours ahead.
    #[error(
        "the task spec is valid until {}, more than 24 hours ahead; shorten that, and if the author's clock is ahead set \
         it, for example by NTP",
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
