//! The two settings that keep outsiders from the cluster's topics and content.
//!
//! Only the value `false` opens a closed member. A missing value does not, since a restored backup
//! may be older than the decision to close.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, Role};
use ipfs_kit_net::Privacy;

use crate::link::{Link, REQUEST_TIMEOUT};
use crate::model::{ClusterError, refused, storage};
use crate::raft::State;
use crate::state::{
    StateError,
    settings::{Document, Settings},
};

pub const PRIVATE: &str = "cluster.private";
pub const PRIVATE_TOPICS: &str = "cluster.private_topics";
/// The most members that one error message lists.
const MAX_NAMED: usize = 8;

pub(super) fn read_flag(name: &str, text: &str) -> Result<u64, String> {
    match text {
        "true" | "1" => Ok(1),
        "false" | "0" => Ok(0),
        _ => Err(super::invalid_value(name, text, "true or false")),
    }
}

/// The values of both settings, where they are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub private: Option<bool>,
    pub private_topics: Option<bool>,
}

impl Policy {
    pub fn of(document: &Document) -> Policy {
        let flag = |name| document.value(name).map(|value| value > 0);
        Policy {
            private: flag(PRIVATE),
            private_topics: flag(PRIVATE_TOPICS),
        }
    }

    pub fn read(state: &State) -> Result<Policy, StateError> {
        Ok(Policy::of(&super::read(state)?))
    }

    /// Refuses a rollback to `after` that would open the cluster as a side effect.
    pub fn check_rollback(self, after: &Document) -> Result<(), ClusterError> {
        let before = self.applied_to(Privacy::Open);
        if Policy::of(after).applied_to(Privacy::Open) >= before {
            return Ok(());
        }

        let name = if before == Privacy::Private {
            PRIVATE
        } else {
            PRIVATE_TOPICS
        };
        let why = format!(
            "this rollback would open the cluster to every peer; if that is intended, first set \
             `{name}` to false"
        );
        Err(refused(Kind::Conflict, why))
    }

    /// The privacy level of a member under this policy. Unset values keep its level `before`.
    pub fn applied_to(self, before: Privacy) -> Privacy {
        if self.private.unwrap_or(before == Privacy::Private) {
            Privacy::Private
        } else if self.private_topics.unwrap_or(before == Privacy::Topics) {
            Privacy::Topics
        } else {
            Privacy::Open
        }
    }
}

/// Completes a change of settings, or refuses one that members could not enforce.
pub(super) fn review(
    link: &Link,
    before: Policy,
    document: &mut Document,
) -> Result<(), ClusterError> {
    // New clusters are closed, so a return to the default must not open one.
    for (name, value) in [
        (PRIVATE, before.private),
        (PRIVATE_TOPICS, before.private_topics),
    ] {
        if value == Some(true) && !document.values.contains_key(name) {
            let why = format!(
                "`{name}` has no default to return to; to open the cluster to every peer, run \
                 `ipfs-kit cluster config set {name} false`"
            );
            return Err(refused(Kind::Conflict, why));
        }
        if value == Some(false) {
            let unchanged = (0, document.revision);
            document.values.entry(name.into()).or_insert(unchanged);
        }
    }

    if Policy::of(document).applied_to(Privacy::Open) <= before.applied_to(Privacy::Open) {
        return Ok(());
    }

    let admitted = link.net.filter().admitted();
    let outdated = link
        .outdated_peers()
        .into_iter()
        .filter(|peer| admitted.peers.contains(peer));
    let named = outdated
        .take(MAX_NAMED)
        .map(|peer| peer.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    if !named.is_empty() {
        let why = format!(
            "upgrade or remove these workers or leechers first, because their release serves \
             content to every peer: {named}"
        );
        return Err(refused(Kind::Conflict, why));
    }
    Ok(())
}

/// Makes the only master's privacy level that of a cluster without such a setting: a new or a
/// restored one. This creates no revision, so no rollback reverts it.
pub async fn adopt_founders(link: &Link, state: &State) -> Result<(), ClusterError> {
    let own = link.net.filter().privacy();
    let policy = Policy::read(state).map_err(storage)?;
    let members = state.members().map_err(storage)?;
    let masters = members
        .iter()
        .filter(|member| member.role == Role::Master)
        .count();
    if masters != 1 || policy.applied_to(own) == policy.applied_to(Privacy::Open) {
        return Ok(());
    }

    link.update::<Settings, _>("", REQUEST_TIMEOUT, |row, _| {
        let values = &mut row.get_or_insert_default().values;
        values.entry(PRIVATE_TOPICS.into()).or_insert((1, 0));
        if own == Privacy::Private {
            values.entry(PRIVATE.into()).or_insert((1, 0));
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_value_opens_a_member() {
        for privacy in [Privacy::Open, Privacy::Topics, Privacy::Private] {
            assert_eq!(Policy::default().applied_to(privacy), privacy);
        }

        let older_backup = Policy {
            private: None,
            private_topics: Some(true),
        };
        assert_eq!(older_backup.applied_to(Privacy::Private), Privacy::Private);
        let opened = Policy {
            private: Some(false),
            ..older_backup
        };
        assert_eq!(opened.applied_to(Privacy::Private), Privacy::Topics);
    }
}
