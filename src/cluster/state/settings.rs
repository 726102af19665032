//! Sans-IO: the settings of the cluster, their changes, and the proposals that masters vote on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{CollectMap, NodeId};

use super::{command::MAX_TEXT_BYTES, group::Copies, rows::Table};

/// The limit of open proposals.
const MAX_PROPOSALS: usize = 8;
/// The age at which an undecided proposal is dropped, in milliseconds.
const PROPOSAL_TTL_MS: u64 = 7 * 24 * 3_600_000;

pub(crate) const MIN_COPIES: &str = "pins.min_copies";
pub(crate) const TARGET_COPIES: &str = "pins.target_copies";
pub(crate) const MAX_COPIES: &str = "pins.max_copies";
/// The default numbers of copies. The state machine compares holds with them, so changing them
/// needs a new feature level.
pub const DEFAULT_COPIES: Copies = Copies {
    min: 1,
    target: 2,
    max: 3,
};

/// Values by the names of their settings; `None` = the default.
pub type Values = BTreeMap<String, Option<u64>>;

/// The [`Document`] without its changes, under the empty key.
pub struct Settings;

impl Table for Settings {
    const NAME: &str = "settings";
    type Row = Document;
}

/// The changes of settings, by [`History::key`].
pub(crate) struct History;

impl Table for History {
    const NAME: &str = "history";
    type Row = Change;
}

impl History {
    pub(crate) fn key(revision: u64) -> String {
        format!("{revision:020}")
    }
}

/// The cluster's settings, with their latest changes and the open proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Document {
    /// Counts the changes.
    pub revision: u64,
    /// The settings that are set: value, and the revision that set it.
    pub values: BTreeMap<String, (u64, u64)>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
    /// Open proposals.
    pub proposals: Vec<Proposal>,
    /// Counts the proposals.
    pub proposed: u64,
}

/// A change of settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision that the change created.
    pub revision: u64,
    /// The time of the change, in milliseconds since 1970.
    pub time_ms: u64,
    /// The master that made it.
    pub by: NodeId,
    /// The values before.
    pub before: Values,
    /// The values after.
    pub after: Values,
}

/// A value that a majority of the masters has to agree to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposal's number.
    pub id: u64,
    /// When it was made, in milliseconds since 1970.
    pub time_ms: u64,
    /// The setting.
    pub key: String,
    /// The proposed value; `None` = the default.
    pub value: Option<u64>,
    /// The masters that have voted, and whether they agree.
    pub votes: BTreeMap<NodeId, bool>,
}

/// The status of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// A majority agrees.
    Accepted,
    /// A majority cannot agree any more.
    Rejected,
    /// Votes are missing.
    Open,
}

impl Proposal {
    /// Counts the votes of `masters`.
    pub fn verdict(&self, masters: &BTreeSet<NodeId>) -> VoteResult {
        let count = |yes| {
            self.votes
                .iter()
                .filter(|(node, vote)| **vote == yes && masters.contains(node))
                .count()
        };

        if count(true) * 2 > masters.len() {
            VoteResult::Accepted
        } else if count(false) * 2 >= masters.len() {
            VoteResult::Rejected
        } else {
            VoteResult::Open
        }
    }
}

/// The master that makes a change, and when.
#[derive(Clone, Copy, Debug)]
pub struct Author {
    /// The master.
    pub node: NodeId,
    /// Its time, in milliseconds since 1970.
    pub time_ms: u64,
}

impl Document {
    /// The numbers of copies of pins that name none.
    pub fn copies(&self) -> Copies {
        let number = |name, default| self.value(name).map_or(default, |value| value as usize);
        Copies {
            min: number(MIN_COPIES, DEFAULT_COPIES.min),
            target: number(TARGET_COPIES, DEFAULT_COPIES.target),
            max: number(MAX_COPIES, DEFAULT_COPIES.max),
        }
    }

    /// Reads the text in the log.
    pub fn read(text: Option<&str>) -> Result<Document, serde_json::Error> {
        text.map_or_else(|| Ok(Document::default()), serde_json::from_str)
    }

    /// The text for the log, which holds the latest changes only.
    pub fn text(&mut self) -> String {
        loop {
            let text = serde_json::to_string(self).expect("plain data becomes JSON");
            if text.len() <= MAX_TEXT_BYTES || self.changes.is_empty() {
                return text;
            }
            self.changes.remove(0);
        }
    }

    /// The value of a setting, if it is set.
    pub fn value(&self, key: &str) -> Option<u64> {
        self.values.get(key).map(|(value, _)| *value)
    }

    /// Changes settings in one revision. Does nothing if they have these values already.
    pub fn set(&mut self, mut after: Values, author: Author) {
        after.retain(|key, value| self.value(key) != *value);
        if after.is_empty() {
            return;
        }

        let before = after
            .keys()
            .map(|key| (key.clone(), self.value(key)))
            .collect_map();
        self.revision += 1;
        for (key, value) in &after {
            match value {
                Some(value) => self.values.insert(key.clone(), (*value, self.revision)),
                None => self.values.remove(key),
            };
        }

        self.changes.push(Change {
            revision: self.revision,
            time_ms: author.time_ms,
            by: author.node,
            before,
            after,
        });
    }

    /// The values to set to return to a revision; `None` when the changes since then are not all
    /// known.
    pub fn values_at(&self, revision: u64) -> Option<Values> {
        let since: Vec<&Change> = self
            .changes
            .iter()
            .filter(|change| change.revision > revision)
            .collect();
        if revision > self.revision || since.len() as u64 != self.revision - revision {
            return None;
        }

        // Newest first, so that the oldest change of each setting wins.
        Some(
            since
                .iter()
                .rev()
                .flat_map(|change| change.before.clone())
                .collect(),
        )
    }

    /// Drops the proposals that were not decided in time.
    pub(crate) fn expire_proposals(&mut self, now_ms: u64) {
        self.proposals
            .retain(|proposal| now_ms.saturating_sub(proposal.time_ms) < PROPOSAL_TTL_MS);
    }

    /// Proposes a value, with its author's vote; returns the number. `None` when there are too many
    /// proposals.
    pub fn propose(&mut self, key: &str, value: Option<u64>, author: Author) -> Option<u64> {
        let same = |proposal: &&mut Proposal| proposal.key == key && proposal.value == value;
        if let Some(known) = self.proposals.iter_mut().find(same) {
            known.votes.insert(author.node, true);
            return Some(known.id);
        }
        if self.proposals.len() >= MAX_PROPOSALS {
            return None;
        }

        self.proposed += 1;
        let id = self.proposed;
        let votes = BTreeMap::from([(author.node, true)]);
        self.proposals.push(Proposal {
            id,
            time_ms: author.time_ms,
            key: key.into(),
            value,
            votes,
        });
        Some(id)
    }

    /// Applies or drops a proposal once the votes of `masters` decide it; returns its new status.
    pub fn settle(
        &mut self,
        id: u64,
        masters: &BTreeSet<NodeId>,
        author: Author,
    ) -> Option<(Proposal, VoteResult)> {
        let at = self
            .proposals
            .iter()
            .position(|proposal| proposal.id == id)?;
        let verdict = self.proposals[at].verdict(masters);
        let proposal = match verdict {
            VoteResult::Open => self.proposals[at].clone(),
            VoteResult::Accepted | VoteResult::Rejected => self.proposals.remove(at),
        };

        if verdict == VoteResult::Accepted {
            self.set([(proposal.key.clone(), proposal.value)].into(), author);
        }
        Some((proposal, verdict))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by(node: u64) -> Author {
        Author {
            node: NodeId(node),
            time_ms: 1_766_000_000_000 + node,
        }
    }

    fn one(key: &str, value: u64) -> Values {
        [(key.to_owned(), Some(value))].into()
    }

    #[test]
    fn every_revision_that_is_known_can_be_restored() {
        let mut document = Document::default();
        let mut known = vec![document.clone()];
        for n in 0..200 {
            document.set(
                one(["pins.min_copies", "pins.max_copies"][n % 2], n as u64),
                by(1 << 48),
            );
            let text = document.text();
            assert!(text.len() <= MAX_TEXT_BYTES);
            assert_eq!(Document::read(Some(&text)).unwrap(), document);
            known.push(document.clone());
        }

        document.set(one("pins.max_copies", 199), by(1));
        assert_eq!(
            document.revision, 200,
            "setting the same value again is no change"
        );

        let restored = (0..=200).filter(|revision| {
            let Some(values) = document.values_at(*revision) else {
                return false;
            };
            let mut back = document.clone();
            back.set(values, by(1));
            let plain = |of: &Document| {
                of.values
                    .iter()
                    .map(|(key, (value, _))| (key.clone(), *value))
                    .collect::<Vec<_>>()
            };
            assert_eq!(
                plain(&back),
                plain(&known[*revision as usize]),
                "{revision}"
            );
            true
        });
        let restored: Vec<u64> = restored.collect();
        assert!(
            restored.len() > 20 && restored.last() == Some(&200),
            "{restored:?}"
        );
        assert_eq!(document.values_at(201), None);
    }

    #[test]
    fn a_majority_of_the_masters_decides() {
        let masters = |n: u64| (1..=n).map(NodeId).collect::<BTreeSet<_>>();
        let mut document = Document::default();
        let id = document.propose("k", Some(7), by(1)).unwrap();
        assert_eq!(
            document.settle(id, &masters(3), by(1)).unwrap().1,
            VoteResult::Open
        );

        // A second proposal of the same is a vote, and one of a node that is no master does not
        // count.
        assert_eq!(document.propose("k", Some(7), by(9)), Some(id));
        assert_eq!(
            document.settle(id, &masters(3), by(9)).unwrap().1,
            VoteResult::Open
        );
        assert_eq!((document.value("k"), document.revision), (None, 0));

        assert_eq!(document.propose("k", Some(7), by(2)), Some(id));
        assert_eq!(
            document.settle(id, &masters(3), by(2)).unwrap().1,
            VoteResult::Accepted
        );
        assert_eq!(
            (document.value("k"), document.proposals.len()),
            (Some(7), 0)
        );

        let id = document.propose("k", Some(8), by(1)).unwrap();
        for (node, verdict) in [(2, VoteResult::Open), (3, VoteResult::Rejected)] {
            document.proposals[0].votes.insert(NodeId(node), false);
            assert_eq!(
                document.settle(id, &masters(3), by(node)).unwrap().1,
                verdict
            );
        }
        assert_eq!(
            (document.value("k"), document.proposals.len()),
            (Some(7), 0)
        );

        let many = (0..20)
            .filter_map(|n| document.propose("k", Some(10 + n), by(1)))
            .count();
        assert_eq!(many, MAX_PROPOSALS);
        document.text();
    }
}
