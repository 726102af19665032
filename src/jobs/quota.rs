//! Counts the bytes that jobs keep for submitters who may not pin: leechers, and tokens without the
//! scope `write`.
//!
//! The leader counts the blocks that it fetches, so the sizes that a DAG declares do not matter.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;
use ipfs_kit_config::value::size;

use super::Error;

/// The submitter whose jobs share one quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Account {
    /// A leecher together with its tokens, of which it could create any number.
    Leecher(PeerId),
    /// The tokens of this name on all masters and workers.
    Token(String),
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Account::Leecher(peer) => write!(f, "the leecher {peer}"),
            Account::Token(name) => write!(f, "the token `{name}`"),
        }
    }
}

/// The sum of an account's charges.
#[derive(Clone, Default)]
pub(crate) struct Total(Arc<AtomicU64>);

impl Total {
    pub(crate) fn charge(&self, bytes: u64) -> Charge {
        let charge = Charge {
            total: self.clone(),
            bytes: AtomicU64::new(0),
        };
        charge.set(bytes);
        charge
    }
}

/// Bytes that count towards a [`Total`] until this is dropped.
pub(crate) struct Charge {
    total: Total,
    bytes: AtomicU64,
}

impl Charge {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn set(&self, bytes: u64) {
        let before = self.bytes.swap(bytes, Relaxed);
        // The addition wraps, and so also subtracts.
        self.total.0.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    /// Takes over another charge of the same total.
    pub(crate) fn absorb(&self, other: Charge) {
        self.bytes.fetch_add(other.bytes.swap(0, Relaxed), Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The bytes that one job counts towards its quota.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Usage<T> {
    pub inputs: T,
    /// The results of the job's tasks, or the merged result once the job has completed.
    pub results: T,
    pub journal: T,
}

impl Usage<Charge> {
    pub(crate) fn new(total: &Total, bytes: Usage<u64>) -> Self {
        Usage {
            inputs: total.charge(bytes.inputs),
            results: total.charge(bytes.results),
            journal: total.charge(bytes.journal),
        }
    }

    pub(crate) fn bytes(&self) -> Usage<u64> {
        Usage {
            inputs: self.inputs.bytes(),
            results: self.results.bytes(),
            journal: self.journal.bytes(),
        }
    }

    pub(crate) fn clear(&self) {
        self.inputs.set(0);
        self.results.set(0);
        self.journal.set(0);
    }
}

/// An account with the limit of its total.
pub(crate) struct Quota {
    pub account: Account,
    pub total: Total,
    pub max_bytes: u64,
}

impl Quota {
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.total.0.load(Relaxed) <= self.max_bytes {
            return Ok(());
        }

        Err(Error::OverQuota(format!(
            "the jobs of {} exceed their quota of {}; remove some with `ipfs-kit job rm`, or raise \
             the cluster setting `jobs.quota`",
            self.account,
            size(self.max_bytes)
        )))
    }
}
