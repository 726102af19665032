//! Answers the specs that arrive by pubsub, with receipts and refusals.

use ipfs_kit_base::{Kind, PeerId};
use ipfs_kit_cluster::{
    local::boot_ms,
    membership::leechers,
    model::{Certificate, ReceiptBody, TaskId, TaskSpec, refusal::RefusalBody, spec::check_author},
    state::{
        Reply, StateError,
        tasks::{Audience, Positions, Run},
    },
};

use super::{
    leader_core::Leader,
    receipts::Notice,
    submission::{Acceptance, Verdicts},
};

/// The rate-limit tokens that a refusal costs: an author gets ten refusals a second, in bursts of
/// up to 40. All authors together get twenty times that.
const REFUSAL_COST: f64 = 20.0;
/// The maximum length of a refusal's reason.
const MAX_REASON_CHARS: usize = 512;

/// The refusal of a new spec that has passed the checks of its topic.
pub(super) fn refusal(author: &Certificate, spec: &TaskSpec, now_ms: u64) -> Option<Reply> {
    if let Err(reason) = check_author(author.role, &spec.kind) {
        return Some(Reply::refused(Kind::Denied, reason));
    }
    let is_late = spec.not_after_ms <= now_ms;
    is_late.then(|| Reply::refused(Kind::Timeout, "its deadline has passed"))
}

impl Leader {
    pub(super) fn is_removed(&self, author: &Certificate) -> Result<bool, StateError> {
        let state = self.raft.state();
        match author.node {
            Some(node) => state.was_removed(&author.peer, node),
            None => Ok(leechers::removed_at(state, &author.peer)?.is_some()),
        }
    }

    fn notify(&self, notice: Notice) {
        if self.notices.try_send(notice).is_err() {
            debug!("dropped receipts: the queue is full; their submitter will republish");
        }
    }

    /// Queues receipts to be signed and published.
    fn send_receipts(
        &self,
        author: PeerId,
        audience: Audience,
        bodies: impl IntoIterator<Item = ReceiptBody>,
    ) {
        if audience != Audience::Nobody
            && let bodies = Vec::from_iter(bodies)
            && !bodies.is_empty()
        {
            self.notify(Notice::Receipts(author, audience, bodies));
        }
    }

    /// Sends the receipts of tasks that have just ended.
    pub(super) fn send_outcomes(&mut self, run: &Run) {
        let author = run.batch.author();
        let mut others = run.positions;
        for at in run.positions.iter() {
            if let Some(audience) = self.audiences.remove(&run.batch.ids[at]) {
                let alone = run.part(Positions::one(at));
                self.send_receipts(author, audience, alone.outcomes());
                others = others - alone.positions;
            }
        }
        self.send_receipts(author, run.batch.audience, run.part(others).outcomes());
    }

    pub(super) fn answer_published(
        &mut self,
        author: PeerId,
        audience: Audience,
        tasks: &[TaskId],
        verdicts: &Verdicts,
    ) {
        let mut accepted = Vec::with_capacity(tasks.len());
        let mut known = Vec::new();
        for &task in tasks {
            match verdicts.of(&task) {
                Ok(Acceptance { is_new: false, .. }) => known.push(task),
                Ok(Acceptance { index, .. }) => accepted.push(ReceiptBody::Accepted {
                    task,
                    log_index: index,
                }),
                Err((kind, reason)) => self.refuse_spec(author, task, kind, reason),
            }
        }
        self.send_receipts(author, audience, accepted);

        match self.known_runs(&known) {
            Ok(runs) => runs
                .iter()
                .for_each(|run| self.repeat_receipts(run, audience)),
            Err(e) => error!("failed to read tasks: {e}"),
        }
    }

    /// Answers specs that were published again, perhaps on another topic.
    fn repeat_receipts(&mut self, run: &Run, audience: Audience) {
        let author = run.batch.author();
        if run.status.state.is_final() {
            return self.send_receipts(author, audience, run.acceptances().chain(run.outcomes()));
        }

        self.send_receipts(author, audience, run.acceptances());
        for task in run.ids() {
            if audience == run.batch.audience {
                self.audiences.remove(&task);
            } else {
                self.audiences.insert(task, audience);
            }
        }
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
}
