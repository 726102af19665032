//! Sans-IO: the entries of the list that a member sends when it opens a session.
//!
//! In the first release the list held only task kinds. To keep that wire format, suspended kinds
//! and features are further entries, each with a prefix that no kind has.

use std::fmt;

use ipfs_kit_cluster::{local::options::SUSPENDED, model::needs::FEATURE};

/// The feature of a member that is about to stop: it finishes its attempts, and starts no other.
pub(super) const STOPPING: &str = "ipfs-kit.stopping";

/// One entry of a member's list. [`Offer::parse`] reads the wire form, and `Display` writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer<'a> {
    /// A task kind that the member runs.
    Kind(&'a str),
    /// A task kind that the member does not run for now, because its last attempts failed.
    Suspended(&'a str),
    /// A label, a resource or a capability, such as `gpu` or `cores=8`.
    Feature(&'a str),
}

impl<'a> Offer<'a> {
    pub(crate) fn parse(entry: &'a str) -> Self {
        if let Some(feature) = entry.strip_prefix(FEATURE) {
            Offer::Feature(feature)
        } else if let Some(kind) = entry.strip_prefix(SUSPENDED) {
            Offer::Suspended(kind)
        } else {
            Offer::Kind(entry)
        }
    }

    pub(crate) fn parse_all(entries: &'a [String]) -> impl Iterator<Item = Self> {
        entries.iter().map(|entry| Offer::parse(entry))
    }
}

impl fmt::Display for Offer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Offer::Kind(kind) => f.write_str(kind),
            Offer::Suspended(kind) => write!(f, "{SUSPENDED}{kind}"),
            Offer::Feature(feature) => write!(f, "{FEATURE}{feature}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_keep_the_wire_form_of_earlier_releases() {
        for (entry, offer) in [
            ("noop", Offer::Kind("noop")),
            ("!noop", Offer::Suspended("noop")),
            ("#cores=8", Offer::Feature("cores=8")),
        ] {
            assert_eq!(Offer::parse(entry), offer);
            assert_eq!(offer.to_string(), entry);
        }
    }
}
