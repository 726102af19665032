//! A quota of unfinished tasks for each author (`tasks.per_author`), so that one author cannot fill
//! the cluster.

use std::collections::HashMap;

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::{model::TaskState, raft::State, settings, state::StateError};

use super::leader_core::{Completion, Leader};

/// The interval between counts, in milliseconds.
const COUNT_INTERVAL_MS: u64 = 2_000;
/// Records read at once.
const PAGE_SIZE: usize = 1_000;

/// The number of unfinished tasks of each author. Every accepted and every ended task updates it,
/// so a batch cannot exceed the limit. The tasks are recounted from the state only while the
/// cluster's total reaches the limit for one author.
#[derive(Debug, Default)]
pub(super) struct Quota {
    live: HashMap<PeerId, u64>,
    /// `None` until the setting has been read.
    limit: Option<u64>,
    /// Whether a recount is in progress.
    counting: bool,
    counted_ms: u64,
}

impl Quota {
    /// A task of this author has ended.
    pub(super) fn ended(&mut self, author: &PeerId) {
        if let Some(live) = self.live.get_mut(author) {
            *live = live.saturating_sub(1);
        }
    }
}

/// Counts the unfinished tasks of each author. Blocks the thread.
fn count(state: &State) -> Result<HashMap<PeerId, u64>, StateError> {
    let mut live = HashMap::new();
    for task_state in [TaskState::Pending, TaskState::Assigned] {
        let mut after = None;
        loop {
            let page = state.tasks(Some(task_state), after.as_ref(), PAGE_SIZE)?;
            for record in &page {
                *live.entry(record.spec.author).or_default() += 1;
            }
            match page.last() {
                Some(last) if page.len() == PAGE_SIZE => after = Some(last.id),
                _ => break,
            }
        }
    }
    Ok(live)
}

impl Leader {
    /// Starts a recount if one is due.
    pub(super) fn count_tasks(&mut self, now: u64) {
        if self.quota.counting || now.saturating_sub(self.quota.counted_ms) < COUNT_INTERVAL_MS {
            return;
        }
        self.quota.counted_ms = now;

        let state = self.raft.state().clone();
        let (limit, live) = match settings::tasks_per_author(&state)
            .and_then(|limit| Ok((limit, state.meta()?.live_tasks)))
        {
            Ok(read) => read,
            Err(e) => return error!("failed to count the tasks: {e}"),
        };
        self.quota.limit = Some(limit);

        if live < limit {
            // Failed proposals were counted too, but no author has more tasks than the cluster.
            let total = live + self.work() as u64;
            for count in self.quota.live.values_mut() {
                *count = total.min(*count);
            }
            self.quota.live.retain(|_, count| *count > 0);
            return;
        }

        self.quota.counting = true;
        self.start(async move {
            let counted = ipfs_kit_base::spawn_blocking(move || count(&state)).await;
            Completion::Counted(counted.ok().and_then(Result::ok).unwrap_or_default())
        });
    }

    /// Applies the result of a recount.
    pub(super) fn counted(&mut self, live: HashMap<PeerId, u64>) {
        self.quota.counting = false;
        self.quota.live = live;
    }

    /// Why another task of this author is refused, if it is. Otherwise counts the task.
    pub(super) fn over_quota(&mut self, author: &PeerId) -> Option<String> {
        if let Some(reason) = self.retention.refusal(author) {
            return Some(reason);
        }

        let limit = self.quota.limit.unwrap_or(u64::MAX);
        let live = self.quota.live.entry(*author).or_default();
        if *live < limit {
            *live += 1;
            return None;
        }

        Some(format!(
            "{author} has {live} unfinished tasks, and the cluster setting `tasks.per_author` \
             allows {limit}; try again later"
        ))
    }
}
