//! Accepts or refuses the specs that arrive by pubsub.

use ipfs_kit_base::{Kind, PeerId};
use ipfs_kit_cluster::{
    local::boot_ms,
    membership::leechers,
    model::{
        ReceiptBody, SignedSpec, TaskId, batch::is_proof, refusal::RefusalBody, spec::check_author,
        view::Via,
    },
};

use super::{
    leader_core::{Leader, MAX_WORK},
    receipts::Notice,
};
use crate::topics::Audience;

/// The rate-limit tokens that a refusal costs: an author gets ten refusals a second, in bursts of
/// up to 40. All authors together get twenty times that.
const REFUSAL_COST: f64 = 20.0;
/// The maximum length of a refusal's reason.
const MAX_REASON_CHARS: usize = 512;

impl Leader {
    fn notify(&self, notice: Notice) {
        if self.notices.try_send(notice).is_err() {
            debug!("dropped a receipt: the queue is full; its submitter will republish");
        }
    }

    /// Queues a receipt to be signed and published.
    pub(super) fn receipt(&self, audience: Audience, body: ReceiptBody) {
        self.notify(Notice::Receipt(audience, Box::new(body)));
    }

    /// Tells an author why its spec is not accepted, unless too many were refused lately.
    pub(super) fn refuse_spec(&mut self, author: PeerId, task: TaskId, kind: Kind, reason: &str) {
        debug!(%task, "refused a spec: {reason}");
        let now = boot_ms();
        let message = reason.chars().take(MAX_REASON_CHARS).collect::<String>();
        self.refused_specs.put(task, message.clone());

        if self.refusals.take(author, REFUSAL_COST, now)
            && self.refusals.take(self.link.peer, 1.0, now)
        {
            self.notify(Notice::Refusal(
                author,
                RefusalBody {
                    task,
                    kind,
                    message,
                },
            ));
        }
    }

    /// A verified spec: a known task is answered with its receipts, a new one is proposed.
    pub(super) fn submit_gossiped(&mut self, task: TaskId, signed: SignedSpec, audience: Audience) {
        let audience = if is_proof(&signed.signature) {
            Audience::BatchAuthor(signed.spec.author)
        } else {
            audience
        };

        match self.raft.state().task(&task) {
            Ok(Some(record)) => {
                self.receipt(audience, ReceiptBody::accepted(&record));
                if record.state.is_final() {
                    self.receipt(audience, ReceiptBody::of(&record));
                } else {
                    self.note_published(task, audience);
                }
            }
            // The spec was republished while its proposal is in progress.
            Ok(None) if self.audiences.get(&task) == Some(&audience) => {}
            Ok(None) => match self.refusal_reason(&signed) {
                Some((kind, reason)) => self.refuse_spec(signed.spec.author, task, kind, &reason),
                None => {
                    self.note_published(task, audience);
                    self.submit(task, signed.spec, None);
                }
            },
            Err(e) => error!("failed to read a task: {e}"),
        }
    }

    fn note_published(&mut self, task: TaskId, audience: Audience) {
        self.submitted_via.insert(task, Via::Gossip);
        self.audiences.insert(task, audience);
    }

    /// Why a new spec is refused, if it is. Otherwise counts the task toward its author's quota.
    fn refusal_reason(&mut self, signed: &SignedSpec) -> Option<(Kind, String)> {
        let SignedSpec {
            spec, certificate, ..
        } = signed;
        if let Err(reason) = check_author(certificate.role, &spec.kind) {
            return Some((Kind::Denied, reason.into()));
        }

        let removed = match certificate.node {
            Some(node) => self.raft.state().was_removed(&spec.author, node),
            None => leechers::removed_at(self.raft.state(), &spec.author).map(|at| at.is_some()),
        };
        match removed {
            Ok(true) => Some((
                Kind::Denied,
                "its author was removed from the cluster".into(),
            )),
            Err(e) => Some((Kind::Busy, e.to_string())),
            _ if spec.not_after_ms <= self.link.log_ms() => {
                Some((Kind::Timeout, "its deadline has passed".into()))
            }
            _ if self.work() >= MAX_WORK => Some((
                Kind::Busy,
                "the leader has too many proposals in progress".into(),
            )),
            _ => self
                .over_quota(&spec.author)
                .map(|reason| (Kind::Busy, reason)),
        }
    }
}
