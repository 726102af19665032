//! Sans-IO: the tables that decide who is admitted: join tokens, removed leechers and members that
//! may return.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{NodeId, Role};

use super::rows::Table;
use crate::model::cert::CERTIFICATE_MS;

/// A join token as its masters know it, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The token's id, in hexadecimal.
    pub id: String,
    /// The highest role that the token grants.
    pub role: Role,
    /// When the token was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// When the token expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The master that created the token.
    pub by: NodeId,
    /// Whether the token has been revoked.
    pub revoked: bool,
}

/// Join tokens by their ids.
pub struct Tokens;

impl Table for Tokens {
    const NAME: &str = "tokens";
    type Row = TokenRecord;

    fn expires_ms(token: &TokenRecord) -> Option<u64> {
        Some(token.expires_ms)
    }
}

/// The join tokens that existed when an operator removed a member, and that no longer admit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpentTokens {
    /// When the newest of them was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// When the last of them expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

/// The members that an operator has removed, by peer id.
pub(crate) struct Dismissals;

impl Table for Dismissals {
    const NAME: &str = "dismissed";
    type Row = SpentTokens;

    fn expires_ms(tokens: &SpentTokens) -> Option<u64> {
        Some(tokens.expires_ms)
    }
}

/// The time of a leecher's removal, in milliseconds since 1970, by its peer id.
pub struct RemovedLeechers;

impl Table for RemovedLeechers {
    const NAME: &str = "removed";
    type Row = u64;

    /// The row outlives two certificates, because a lagging master may renew one after the removal.
    fn expires_ms(at_ms: &u64) -> Option<u64> {
        Some(at_ms.saturating_add(2 * CERTIFICATE_MS))
    }
}

/// What the masters last saw of a leecher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeecherContact {
    /// When a master saw the leecher, in milliseconds since 1970.
    pub seen_ms: u64,
    /// When its certificate expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// Whether the row is deleted when the leecher gets another role. Version 0.2.0 kept it, also
    /// beyond that member's removal.
    #[serde(default)]
    pub follows_role: bool,
}

impl LeecherContact {
    /// Whether the leecher's links work at this time, unless it is removed.
    pub fn is_author(&self, now_ms: u64) -> bool {
        self.follows_role && now_ms < self.author_until_ms()
    }

    /// Until when the leecher counts as the author of links, although it is off: as long as a
    /// certificate from its last contact would last. `seen_ms` may be a day older than that contact.
    fn author_until_ms(&self) -> u64 {
        const DAY_MS: u64 = 24 * 3_600_000;
        let renewed_ms = self.seen_ms.saturating_add(DAY_MS + CERTIFICATE_MS);
        renewed_ms.max(self.expires_ms)
    }
}

/// The leechers with a certificate, by peer id. The table is for operators and for checking the
/// authors of links, and admits no peer.
pub(crate) struct LeecherContacts;

impl Table for LeecherContacts {
    const NAME: &str = "leechers";
    type Row = LeecherContact;

    fn expires_ms(contact: &LeecherContact) -> Option<u64> {
        Some(contact.author_until_ms())
    }
}

/// Why the leader evicted a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Replaced,
    Expired,
}

impl Cause {
    /// The reason, for the member's log.
    pub fn explanation(self) -> &'static str {
        match self {
            Cause::Replaced => {
                "it was unresponsive when another node joined with the same `node.name`"
            }
            Cause::Expired => "it was lost for longer than `members.forget_after`",
        }
    }
}

/// A removal that the leader decided without an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Eviction {
    pub node: NodeId,
    pub cause: Cause,
    pub at_ms: u64,
}

/// The former members that may return, by peer id.
pub(crate) struct Evictions;

impl Table for Evictions {
    const NAME: &str = "evicted";
    type Row = Eviction;

    fn expires_ms(eviction: &Eviction) -> Option<u64> {
        Some(eviction.at_ms.saturating_add(CERTIFICATE_MS))
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::cbor;

    use super::*;

    #[test]
    fn a_leechers_row_of_an_earlier_release_opens_no_link() {
        let released = serde_json::json!({"seen_ms": 1_000, "expires_ms": 9_000});
        let row = cbor::to_vec(&released);
        let released: LeecherContact = cbor::from_slice(&row, row.len()).unwrap();
        let current = LeecherContact {
            follows_role: true,
            ..released
        };

        assert!(!released.is_author(2_000));
        assert!(current.is_author(2_000));
    }
}
