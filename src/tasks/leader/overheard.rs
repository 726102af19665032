//! Sans-IO: the published specs that a follower keeps, in case it becomes the leader.

use std::collections::VecDeque;

use super::{Source, Submission};

/// How long a submission is kept, in milliseconds.
const KEPT_MS: u64 = 30_000;
/// The maximum number of specs that are kept. The oldest go first; their authors repeat them.
const MAX_SPECS: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Overheard {
    /// Each with its time of arrival, the oldest first.
    submissions: VecDeque<(u64, Submission)>,
    specs: usize,
}

impl Overheard {
    /// Keeps a published submission. That of a call is dropped, so its caller looks for the leader.
    pub(super) fn remember(&mut self, submission: Submission, now_ms: u64) {
        if matches!(submission.source, Source::Published(..)) {
            self.specs += submission.specs.len();
            self.submissions.push_back((now_ms, submission));
            self.forget_old(now_ms);
        }
    }

    /// The submissions that a new leader should propose.
    pub(super) fn take(&mut self, now_ms: u64) -> impl Iterator<Item = Submission> + use<> {
        self.forget_old(now_ms);
        let all = std::mem::take(self).submissions;
        all.into_iter().map(|(_, submission)| submission)
    }

    fn forget_old(&mut self, now_ms: u64) {
        while let Some((_, oldest)) = self.submissions.pop_front_if(|(at_ms, _)| {
            self.specs > MAX_SPECS || now_ms.saturating_sub(*at_ms) >= KEPT_MS
        }) {
            self.specs -= oldest.specs.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Keypair, Role};
    use ipfs_kit_cluster::{
        model::{ClusterKey, Subject, TaskId, TaskSpec},
        state::tasks::Audience,
    };

    use super::*;

    fn published(count: usize) -> Submission {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap().public();
        let cluster = ClusterKey::from_seed([9; 32]);
        let spec = TaskSpec {
            cluster: cluster.id(),
            author: key.to_peer_id(),
            nonce: [0; 16],
            kind: "noop".into(),
            input: None,
            params: [].into(),
            not_after_ms: 9,
            priority: 0,
        };
        let subject = Subject {
            peer_key: key,
            node: None,
            role: Role::Leecher,
            epoch: 1,
        };
        Submission {
            specs: vec![(TaskId([0; 32]), spec); count],
            source: Source::Published(Audience::Author, Box::new(cluster.certify(subject, 0))),
        }
    }

    #[test]
    fn the_latest_specs_are_kept_for_half_a_minute() {
        let left_at = |now_ms, counts: &[usize]| {
            let mut overheard = Overheard::default();
            for (at_ms, count) in (0..).step_by(10_000).zip(counts) {
                overheard.remember(published(*count), at_ms);
            }
            Vec::from_iter(overheard.take(now_ms).map(|it| it.specs.len()))
        };

        assert_eq!(left_at(29_999, &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(left_at(40_000, &[1, 2, 3]), [3]);
        assert_eq!(left_at(20_000, &[1, 2, MAX_SPECS - 2]), [2, MAX_SPECS - 2]);
    }
}
