//! Commits the outcomes of a session. Those that arrive together share a proposal.

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};

use ipfs_kit_base::{
    Kind, NodeId,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    link::session::{MAX_RUNNING, Verdict},
    model::{ClusterError, Fence, Outcome, TaskId, TaskValue, batch},
    raft::{ProposeError, Raft},
    state::{Command, Reply, TaskCommand},
};

/// An upper bound of the size of a command, without a value or the message of a failure.
const COMMAND_BYTES: usize = 400;

/// An outcome as a worker has sent it.
pub(super) struct Report {
    pub seq: u64,
    pub task: TaskId,
    pub fence: Fence,
    pub outcome: Outcome,
}

impl Report {
    fn max_bytes(&self) -> usize {
        match &self.outcome {
            Outcome::Success { value, .. } => COMMAND_BYTES + TaskValue::bytes_of(value),
            Outcome::Failure { message, .. } => COMMAND_BYTES + message.len(),
        }
    }

    /// Whether one command can report both.
    fn is_like(&self, other: &Report) -> bool {
        self.fence == other.fence && self.outcome == other.outcome
    }
}

fn command(node: NodeId, alike: &[Report]) -> Command {
    Command::from(TaskCommand::Report {
        tasks: alike.iter().map(|report| report.task).collect(),
        node,
        fence: alike[0].fence,
        outcome: alike[0].outcome.clone(),
    })
}

/// The sequence numbers of outcomes, with their verdicts.
type Verdicts = Vec<(u64, Verdict)>;
/// The verdicts of a proposal, and its outcomes that still lack one.
type Progress = Result<(Verdicts, Vec<Report>), ClusterError>;

/// The outcomes of one member that are being committed.
pub(super) struct Commits {
    raft: Raft,
    node: NodeId,
    proposals: FuturesUnordered<BoxFuture<'static, Progress>>,
    outcomes: usize,
}

impl Commits {
    pub(super) fn new(raft: Raft, node: NodeId) -> Self {
        Commits {
            raft,
            node,
            proposals: FuturesUnordered::new(),
            outcomes: 0,
        }
    }

    /// Whether the member has to wait with further outcomes.
    pub(super) fn is_full(&self) -> bool {
        self.outcomes >= MAX_RUNNING
    }

    pub(super) fn start(&mut self, reports: Vec<Report>) {
        self.outcomes += reports.len();
        for group in batch::divide(reports, Report::max_bytes) {
            let proposal = commit(self.raft.clone(), self.node, group);
            self.proposals.push(proposal.boxed());
        }
    }

    /// The next verdicts; `None` if there are no outcomes. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<Verdicts, ClusterError>> {
        let progress = self.proposals.next().await?;
        Some(progress.map(|(verdicts, undecided)| {
            self.outcomes -= verdicts.len() + undecided.len();
            self.start(undecided);
            verdicts
        }))
    }
}

/// Proposes outcomes until any has a verdict: one for which the log is busy must not delay the
/// others.
async fn commit(raft: Raft, node: NodeId, mut reports: Vec<Report>) -> Progress {
    let mut verdicts = Vec::with_capacity(reports.len());
    let mut retry = Retry::new(retry::CONNECT);

    loop {
        let runs = || reports.chunk_by(Report::is_like);
        let commands = runs().map(|run| command(node, run)).collect();
        match raft.propose_all(commands).await {
            Ok(replies) => {
                let each = runs().zip(&replies).flat_map(|(run, reply)| {
                    run.iter().map(|report| verdict_of(reply, &report.task))
                });
                let mut each = Vec::from_iter(each).into_iter();
                reports.retain(|report| {
                    let verdict = each.next().flatten();
                    verdicts.extend(verdict.map(|verdict| (report.seq, verdict)));
                    verdict.is_none()
                });
            }
            Err(ProposeError::Busy | ProposeError::Timeout) => {}
            // A leader that briefly misses its majority need not redirect the worker.
            Err(ProposeError::NotLeader { .. }) if raft.watch().borrow().is_leader => {}
            Err(e) => {
                return Err(ClusterError::NoLeader {
                    reason: e.to_string(),
                });
            }
        }

        if !verdicts.is_empty() {
            return Ok((verdicts, reports));
        }
        retry.wait().await;
    }
}

/// `None` if the outcome has to be proposed again.
fn verdict_of(reply: &Reply, task: &TaskId) -> Option<Verdict> {
    match reply {
        Reply::Tasks { exceptions, .. } => match exceptions.iter().find(|(id, _)| id == task) {
            Some((_, reply)) => verdict_of(reply, task),
            None => Some(Verdict::Accepted),
        },
        Reply::Refused {
            kind: Kind::Busy, ..
        } => None,
        // An old attempt, or a deleted task.
        _ => Some(Verdict::Stale),
    }
}
