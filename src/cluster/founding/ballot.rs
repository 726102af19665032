//! Sans-IO: how candidates agree on the one that founds the cluster.
//!
//! A candidate reads the others' votes, decides, and saves its own vote before any other can read
//! it. It founds when a quorum votes for its ballot. Any two quorums share a candidate, and a vote
//! stays until its founder has withdrawn the ballot for good. So at most one ballot founds, however
//! late the answers are.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;

/// A candidate's offer to found the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    pub founder: PeerId,
    /// The founder's place, which identifies its successor if its disk is wiped.
    pub place: u64,
    /// Random, so that votes for a withdrawn ballot do not count for the next.
    pub id: u64,
}

/// A master that knows of no cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub peer: PeerId,
    pub place: u64,
    pub vote: Option<Ballot>,
    /// Whether the join list leads to this candidate.
    pub listed: bool,
}

impl Candidate {
    /// The ballot in which this candidate offers itself as the founder, if any.
    fn open_ballot(&self) -> Option<&Ballot> {
        self.vote.as_ref().filter(|vote| vote.founder == self.peer)
    }
}

/// The state that a candidate has read from the others since its last decision.
#[derive(Clone, Debug)]
pub struct View {
    /// The setting `cluster.expect`.
    pub expect: usize,
    pub own: Candidate,
    pub others: Vec<Candidate>,
    /// The nodes of the join list that have not answered as candidates.
    pub silent: usize,
}

/// A candidate's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Found the cluster.
    Found,
    /// Save this vote.
    Vote(Option<Ballot>),
}

impl View {
    fn all(&self) -> impl Iterator<Item = &Candidate> {
        self.others.iter().chain([&self.own])
    }

    fn size(&self) -> usize {
        self.all().count() + self.silent
    }

    /// Whether two sets of `expect` candidates could be disjoint.
    fn is_crowded(&self) -> bool {
        self.size() >= 2 * self.expect
    }

    /// Whether the candidates that agree are a quorum: at least `expect`, including a majority of
    /// the join list. The majority keeps unlisted candidates from forming a second quorum.
    fn is_quorum(&self, agrees: impl Fn(&Candidate) -> bool) -> bool {
        let listed = self.all().filter(|candidate| candidate.listed).count() + self.silent;
        let has_majority = listed == 0
            || 2 * self
                .all()
                .filter(|candidate| candidate.listed && agrees(candidate))
                .count()
                > listed;
        !self.is_crowded()
            && has_majority
            && self.all().filter(|candidate| agrees(candidate)).count() >= self.expect
    }

    /// Whether another candidate's ballot can no longer win.
    fn is_void(&self, ballot: &Ballot) -> bool {
        match self
            .others
            .iter()
            .find(|other| other.peer == ballot.founder)
        {
            Some(founder) => founder.vote.as_ref() != Some(ballot),
            // The founder's disk may have been wiped before any other master had joined it.
            None => {
                let successors = self
                    .others
                    .iter()
                    .filter(|other| other.listed && other.place == ballot.place);
                self.silent == 0 && self.own.place != ballot.place && successors.count() == 1
            }
        }
    }

    /// Decides the next step; `id` must be random. Among competing ballots, the one with the lowest
    /// peer ID wins.
    pub fn decide(&self, id: u64) -> Decision {
        let Candidate {
            peer, place, vote, ..
        } = &self.own;
        let own = self.own.open_ballot();
        if own.is_some() && self.is_quorum(|candidate| candidate.vote == *vote) {
            return Decision::Found;
        }

        // A vote for another candidate is binding until that ballot is void.
        if own.is_none() && vote.as_ref().is_some_and(|vote| !self.is_void(vote)) {
            return Decision::Vote(vote.clone());
        }

        let can_win = self.is_quorum(|candidate| {
            candidate.peer == *peer || candidate.vote.as_ref().is_none_or(|v| v.founder >= *peer)
        });
        let open = self
            .others
            .iter()
            .filter_map(Candidate::open_ballot)
            .chain(own.filter(|_| can_win));
        let lowest = open
            .min_by_key(|ballot| ballot.founder)
            .filter(|_| !self.is_crowded());

        let next_vote = match lowest {
            Some(ballot) => Some(ballot.clone()),
            None if can_win => Some(Ballot {
                founder: *peer,
                place: *place,
                id,
            }),
            None => None,
        };
        Decision::Vote(next_vote)
    }

    /// Why there is no cluster yet, for the operator.
    pub fn obstacle(&self) -> String {
        let expect = self.expect;
        let size = self.size();
        let present = self.all().count();

        match &self.own.vote {
            _ if self.is_crowded() => format!(
                "{size} masters could found two clusters of {expect}; set `cluster.expect` to at \
                 least {}",
                size / 2 + 1
            ),
            Some(vote) if self.all().all(|candidate| candidate.peer != vote.founder) => {
                format!(
                    "this master has voted for {}, which may have founded the cluster; restart \
                     that master",
                    vote.founder
                )
            }
            _ if present < expect => {
                format!(
                    "only {present} of {expect} masters needed to found the cluster are reachable"
                )
            }
            _ if !self.is_quorum(|_| true) => {
                "a majority of `cluster.join` must be reachable to found the cluster".into()
            }
            _ => "the masters are choosing the founder".into(),
        }
    }
}
