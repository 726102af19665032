//! A quota of unfinished tasks for each author (`tasks.per_author`), so that one author cannot fill
//! the cluster.

use std::collections::HashMap;

use super::leader_core::{Completion, Leader};
use crate::base::PeerId;
use crate::cluster::{model::TaskState, raft::State, settings, state::StateError};

/// The interval between counts, in milliseconds.
const COUNT_MS: u64 = 2_000;
/// Records read at once.
const PAGE: usize = 1_000;

/// The unfinished tasks of each author. Every admission and end changes the numbers, so a batch
/// cannot pass the limit. They are corrected from the state only while all together are as many as
/// one may have.
#[derive(Debug, Default)]
pub(super) struct Quota {
    live: HashMap<PeerId, u64>,
    /// `None` until the setting has been read.
    limit: Option<u64>,
    /// Whether they are being counted.
    counting: bool,
    counted_ms: u64,
}

impl Quota {
    /// A task of this author has ended.
    pub fn ended(&mut self, author: &PeerId) {
        if let Some(live) = self.live.get_mut(author) {
            *live = live.saturating_sub(1);
        }
    }
}

fn count(state: &State) -> Result<HashMap<PeerId, u64>, StateError> {
    let mut live = HashMap::new();
    for of in [TaskState::Pending, TaskState::Assigned] {
        let mut after = None;
        loop {
            let page = state.tasks(Some(of), after.as_ref(), PAGE)?;
            page.iter()
                .for_each(|record| *live.entry(record.spec.author).or_default() += 1);
            match page.last() {
                Some(last) if page.len() == PAGE => after = Some(last.id),
                _ => break,
            }
        }
    }
    Ok(live)
}

impl Leader {
    /// Counts the tasks again when it is time.
    pub(super) fn count_tasks(&mut self, now: u64) {
        if self.quota.counting || now.saturating_sub(self.quota.counted_ms) < COUNT_MS {
            return;
        }
        self.quota.counted_ms = now;
        let state = self.raft.state().clone();
        let (limit, live) = match settings::tasks_per_author(&state)
            .and_then(|limit| Ok((limit, state.meta()?.live_tasks)))
        {
            Ok(read) => read,
            Err(e) => return tracing::error!("the tasks cannot be counted: {e}"),
        };
        self.quota.limit = Some(limit);
        if live < limit {
            // Proposals that have failed were counted too.
            let most = live + self.work() as u64;
            self.quota
                .live
                .values_mut()
                .for_each(|own| *own = most.min(*own));
            return self.quota.live.retain(|_, own| *own > 0);
        }
        self.quota.counting = true;
        self.start(async move {
            let counted = crate::base::spawn_blocking(move || count(&state)).await;
            Completion::Counted(counted.ok().and_then(Result::ok).unwrap_or_default())
        });
    }

    /// Takes the result of a count.
    pub(super) fn counted(&mut self, live: HashMap<PeerId, u64>) {
        (self.quota.counting, self.quota.live) = (false, live);
    }

    /// Why another task of this author is refused, if it is.
    pub(super) fn over_quota(&mut self, author: &PeerId) -> Option<String> {
        if let Some(why) = self.retention.refusal(author) {
            return Some(why);
        }

        let limit = self.quota.limit.unwrap_or(u64::MAX);
        let live = self.quota.live.entry(*author).or_default();
        if *live < limit {
            *live += 1;
            return None;
        }
        Some(format!(
            "{author} has {live} unfinished tasks, and the setting tasks.per_author of the cluster allows {limit}; try again later"
        ))
    }
}
