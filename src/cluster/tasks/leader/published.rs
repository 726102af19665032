//! Accepts or refuses the specs that arrive by pubsub.

use super::{
    leader_core::{Leader, MAX_WORK},
    receipts::Notice,
};
use crate::base::{Kind, PeerId};
use crate::cluster::local::boot_ms;
use crate::cluster::membership::leechers;
use crate::cluster::model::{
    ReceiptBody, SignedSpec, TaskId, batch::is_proof, refusal::RefusalBody, spec::check_author,
    view::Via,
};
use crate::cluster::tasks::topics::Audience;

/// What a refusal takes from its author's bucket: ten a second, 40 at once. All authors together
/// get twenty times that.
const REFUSAL_COST: f64 = 20.0;
/// Longest reason of a refusal, in characters.
const MAX_REASON: usize = 512;

impl Leader {
    fn notify(&self, notice: Notice) {
        if self.bodies.try_send(notice).is_err() {
            tracing::debug!(
                "the receipt queue is full; a receipt is dropped, its submitter repeats the spec"
            );
        }
    }

    pub(super) fn receipt(&self, audience: Audience, body: ReceiptBody) {
        self.notify(Notice::Receipt(audience, Box::new(body)));
    }

    /// Tells an author why its spec is not accepted, unless too many were refused lately.
    pub(super) fn refuse_spec(&mut self, author: PeerId, task: TaskId, kind: Kind, why: &str) {
        tracing::debug!(%task, "a spec is refused: {why}");
        let now = boot_ms();
        let message = why.chars().take(MAX_REASON).collect::<String>();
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
            // A repetition while its proposal is under way.
            Ok(None) if self.audiences.get(&task) == Some(&audience) => {}
            Ok(None) => match self.objection(&signed) {
                Some((kind, why)) => self.refuse_spec(signed.spec.author, task, kind, &why),
                None => {
                    self.note_published(task, audience);
                    self.submit(task, signed.spec, None);
                }
            },
            Err(e) => tracing::error!("a task cannot be read: {e}"),
        }
    }

    fn note_published(&mut self, task: TaskId, audience: Audience) {
        self.submitted_via.insert(task, Via::Gossip);
        self.audiences.insert(task, audience);
    }

    /// Why a new spec is not proposed.
    fn objection(
        &mut self,
        SignedSpec {
            spec, certificate, ..
        }: &SignedSpec,
    ) -> Option<(Kind, String)> {
        if let Err(why) = check_author(certificate.role, &spec.kind) {
            return Some((Kind::Denied, why.into()));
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
                "the leader has too many proposals under way".into(),
            )),
            _ => self.over_quota(&spec.author).map(|why| (Kind::Busy, why)),
        }
    }
}
