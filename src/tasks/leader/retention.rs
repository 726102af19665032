//! Retention of task records: beyond [`MAX_TASKS`], prunes the transient tasks of the authors that
//! have many records. When that is not enough it refuses these authors, so that the reserve beyond
//! that limit is left to the others.

use std::collections::HashMap;

use ipfs_kit_base::{OrderBy, PeerId, random, spawn_blocking};
use ipfs_kit_cluster::{
    model::{
        ClusterError, TaskId,
        alerts::{Alert, tasks_full},
        storage,
    },
    raft::{Raft, State},
    state::{Command, MAX_TASKS, RESERVED_TASKS, Request, StateError},
};

use super::leader_core::{Completion, Leader};

/// The interval between checks, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 2_000;
/// The number of records from which the authors' shares are estimated.
const SAMPLE_SIZE: usize = 1_000;
/// An author with at least this many records in the sample counts as having many records.
const TOP_AUTHOR_THRESHOLD: usize = SAMPLE_SIZE / 100;
/// The maximum number of prune commands after one estimate.
const MAX_COMMANDS: usize = 100;

/// The state of the periodic check of the number of task records.
#[derive(Debug, Default)]
pub(super) struct Retention {
    checking: bool,
    checked_ms: u64,
    /// While the state is full: the authors with many records.
    refused: Option<Vec<PeerId>>,
}

impl Retention {
    /// Applies the result of a check.
    pub(super) fn checked(&mut self, refused: Option<Vec<PeerId>>) {
        self.checking = false;
        self.refused = refused;
    }

    /// Why another task of this author is refused, if it is.
    pub(super) fn refusal(&self, author: &PeerId) -> Option<String> {
        self.refused
            .as_ref()?
            .contains(author)
            .then(|| tasks_full(Some(*author)).message)
    }

    /// The alert of a full state.
    pub(super) fn problem(&self) -> Option<Alert> {
        self.refused
            .as_ref()
            .map(|authors| tasks_full(authors.first().copied()))
    }
}

/// The authors with many records, the one with the most first. Ids are hashes, so neighbours are a
/// random sample.
fn top_authors(state: &State) -> Result<Vec<PeerId>, StateError> {
    let start = TaskId(random::bytes());
    let mut sample = state.tasks(None, Some(&start), SAMPLE_SIZE)?;
    sample.extend(
        state
            .tasks(None, None, SAMPLE_SIZE - sample.len())?
            .into_iter()
            .filter(|record| record.id <= start),
    );

    let mut counts = HashMap::<PeerId, usize>::new();
    for record in &sample {
        *counts.entry(record.spec.author).or_default() += 1;
    }

    let mut authors: Vec<PeerId> = counts
        .keys()
        .copied()
        .filter(|author| counts[author] >= TOP_AUTHOR_THRESHOLD)
        .collect();
    authors.order_by_key(|author| std::cmp::Reverse(counts[author]));
    Ok(authors)
}

/// Prunes due records while there are more than `max_records`, so only where a task would otherwise
/// be refused. If pruning cannot keep their number there, returns the authors to refuse.
async fn prune_to_limit(
    raft: &Raft,
    max_records: u64,
) -> Result<Option<Vec<PeerId>>, ClusterError> {
    let records = || raft.state().meta().map(|meta| meta.tasks).map_err(storage);
    // The time is read once; otherwise every few tasks that become due would cost a command.
    let now_ms = raft.now_ms();
    let is_due = || {
        Ok::<_, ClusterError>(
            records()? > max_records && raft.state().can_prune(now_ms).map_err(storage)?,
        )
    };
    if records()? < max_records && !is_due()? {
        return Ok(None);
    }

    let state = raft.state().clone();
    let authors = spawn_blocking(move || top_authors(&state))
        .await
        .map_err(|_| ClusterError::Stopped)?
        .map_err(storage)?;

    for _ in 0..MAX_COMMANDS {
        // A result's copies go with its record, so that a fast flow cannot fill the cluster.
        let request = Request::once(Command::Prune {
            authors: authors.clone(),
            results: true,
        });
        // The next check repeats a failed proposal.
        if !is_due()? || raft.propose(vec![request]).await.is_err() {
            break;
        }
    }

    // Under a steady flow the number stays near the limit, and new tasks take it above at once.
    let left = raft.state().limited_tasks().map_err(storage)?;
    let keeps_up = left < max_records + RESERVED_TASKS / 2
        && raft.state().can_prune(now_ms).map_err(storage)?;
    Ok((left >= max_records && !keeps_up).then_some(authors))
}

impl Leader {
    /// Starts a check of the number of task records if one is due.
    pub(super) fn check_records(&mut self, now: u64) {
        if self.retention.checking
            || now.saturating_sub(self.retention.checked_ms) < CHECK_INTERVAL_MS
        {
            return;
        }
        self.retention.checking = true;
        self.retention.checked_ms = now;

        let raft = self.raft.clone();
        self.start(async move {
            match prune_to_limit(&raft, MAX_TASKS).await {
                Ok(refused) => Completion::Pruned(refused),
                Err(e) => {
                    error!("failed to prune task records: {e}");
                    Completion::Pruned(None)
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ipfs_kit_base::{HasKind, Kind, Role};
    use ipfs_kit_cluster::{Via, state::OLDEST_LEVEL};
    use ipfs_kit_member::batches::{BatchOptions, NewTask};

    use test_support::poll;

    use super::*;
    use crate::test_member::Node;

    const LIMIT: Duration = Duration::from_secs(60);
    const MAX_RECORDS: u64 = 20;

    async fn run(node: &Node) -> TaskId {
        node.cluster
            .submit_and_wait(0, "noop", None, [].into(), LIMIT, LIMIT)
            .await
            .unwrap()
            .id
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_author_with_many_records_loses_its_transient_ones_and_is_refused_first() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let leecher = Node::joined(&master, Role::Leecher).await;
        let raft = master.cluster.raft().unwrap();
        let level = Command::Prune {
            authors: Vec::new(),
            results: true,
        }
        .level();
        poll("the feature level", async || {
            (raft.state().level().unwrap() >= level).then_some(())
        })
        .await;

        let plain = master
            .cluster
            .submit("noop", None, [].into(), Via::Direct, LIMIT)
            .await
            .unwrap()
            .id;
        let of_another = run(&leecher).await;
        // One by one, since the records of a batch would be allowed beside the limit.
        let mut many = Vec::new();
        for _ in 0..MAX_RECORDS {
            many.push(run(&master).await);
        }

        let mut leader = Leader::new(&master.task_server(), tokio::sync::mpsc::channel(1).0);
        leader
            .retention
            .checked(prune_to_limit(&raft, MAX_RECORDS).await.unwrap());
        let author = leader.link.peer;
        assert!(leader.over_quota(&author).unwrap().contains("records"));
        assert_eq!(
            leader.over_quota(&leecher.cluster.link().unwrap().peer),
            None
        );
        assert!(
            leader
                .retention
                .problem()
                .unwrap()
                .message
                .contains(&author.to_string())
        );

        master.cluster.set_time_skipped(180_000);
        poll("the records are pruned", async || {
            prune_to_limit(&raft, MAX_RECORDS).await.unwrap();
            (raft.state().meta().unwrap().tasks == 2).then_some(())
        })
        .await;
        assert_eq!(
            master.cluster.task(many[0]).await.unwrap_err().kind(),
            Kind::NotFound
        );
        for kept in [plain, of_another] {
            master.cluster.task(kept).await.unwrap();
        }

        leader
            .retention
            .checked(prune_to_limit(&raft, MAX_RECORDS).await.unwrap());
        assert_eq!(
            (leader.over_quota(&author), leader.retention.problem()),
            (None, None)
        );

        drop(leader);
        leecher.stop().await;
        master.stop().await;
    }

    /// Publishes tasks, and returns their ids when they have ended.
    async fn publish(node: &Node, count: u64, is_transient: bool) -> Vec<TaskId> {
        let noop = |_| NewTask {
            kind: "noop".into(),
            input: None,
            params: [].into(),
            priority: 0,
        };
        let options = BatchOptions {
            via: Via::Gossip,
            timeout: LIMIT,
            wait: None,
            needs_receipts: true,
            is_transient,
        };

        let tasks = (0..count).map(noop).collect();
        let mut ids = Vec::new();
        for (id, accepted) in node.cluster.submit_batch(tasks, options).await.unwrap() {
            accepted.map(drop).unwrap();
            node.cluster.wait_outcome(id, LIMIT).await.unwrap();
            ids.push(id);
        }
        ids
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_flow_of_transient_tasks_is_not_refused_and_displaces_no_other_record() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let leecher = Node::joined(&master, Role::Leecher).await;
        let raft = master.cluster.raft().unwrap();
        poll("the feature level", async || {
            (raft.state().level().unwrap() >= OLDEST_LEVEL).then_some(())
        })
        .await;

        // At the limit no task is refused and nothing is deleted, before and after records are due.
        let kept = publish(&leecher, 2, false).await;
        let transient = publish(&leecher, MAX_RECORDS - 2, true).await;
        assert_eq!(prune_to_limit(&raft, MAX_RECORDS).await.unwrap(), None);
        master.cluster.set_time_skipped(180_000);
        poll("the records are due", async || {
            raft.state().can_prune(raft.now_ms()).unwrap().then_some(())
        })
        .await;
        assert_eq!(prune_to_limit(&raft, MAX_RECORDS).await.unwrap(), None);
        assert_eq!(raft.state().meta().unwrap().tasks, MAX_RECORDS);

        let last = publish(&master, 1, true).await;
        poll("the oldest records are pruned", async || {
            prune_to_limit(&raft, MAX_RECORDS).await.unwrap();
            let record = raft.state().task(&transient[0]).unwrap();
            record.is_none().then_some(())
        })
        .await;
        for id in kept.into_iter().chain(last) {
            leecher.cluster.task(id).await.unwrap();
        }

        leecher.stop().await;
        master.stop().await;
    }
}
