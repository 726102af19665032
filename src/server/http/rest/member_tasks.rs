//! The tasks of one member. Masters list tasks only by state and oldest first, so this searches the
//! end of each list.

use ipfs_kit_base::{OrderBy, PeerId};
use ipfs_kit_cluster::{ClusterError, TaskId, TaskRecord, TaskState};
use ipfs_kit_member::Cluster;

/// The maximum number of tasks in a reply.
const MAX_TASKS: usize = 100;
/// The search of a state ends after this many tasks of all members.
const MAX_SEARCHED: usize = 2_000;
/// Each part of the log that is searched is this many times as long as the one after it.
const GROWTH: u64 = 8;

/// The member's unfinished tasks, then its latest ended ones.
pub(super) async fn of(cluster: &Cluster, member: PeerId) -> Result<Vec<TaskRecord>, ClusterError> {
    let last_index = cluster.status().await?.applied;

    let mut tasks = Vec::new();
    for state in TaskState::ALL {
        if state != TaskState::Pending {
            tasks.extend(latest(cluster, state, last_index, member).await?);
        }
    }

    // A task that ends during the search is found in two states.
    tasks.order_by_key(|task| (task.id, std::cmp::Reverse(task.changed_index)));
    tasks.dedup_by_key(|task| task.id);
    tasks.order_by_key(|task| (task.state.is_final(), std::cmp::Reverse(task.changed_index)));
    tasks.truncate(MAX_TASKS);
    Ok(tasks)
}

/// The member's tasks among the latest ones in `state`. Reads parts of the log, from its end.
async fn latest(
    cluster: &Cluster,
    state: TaskState,
    last_index: u64,
    member: PeerId,
) -> Result<Vec<TaskRecord>, ClusterError> {
    let Some(oldest) = cluster.tasks(state, None).await?.into_iter().next() else {
        return Ok(Vec::new());
    };

    let mut found = Vec::new();
    let mut searched = 0;
    let mut end = u64::MAX;
    let mut length = 1;
    while end > oldest.accepted_index && found.len() < MAX_TASKS && searched < MAX_SEARCHED {
        length = GROWTH.saturating_mul(length);
        let start = last_index.saturating_sub(length);

        let mut after = (start, TaskId([0; 32]));
        while searched < MAX_SEARCHED {
            let mut page = cluster.tasks(state, Some(after)).await?;
            page.retain(|task| task.accepted_index < end);
            let Some(last) = page.last() else { break };

            after = (last.accepted_index, last.id);
            searched += page.len();
            found.extend(page.into_iter().filter(|task| task.worker == Some(member)));
        }
        end = start;
    }
    Ok(found)
}
