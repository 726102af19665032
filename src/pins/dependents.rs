//! On the leader: the tasks that depend on a member, and the content and keys that it alone keeps.

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{Cid, PeerId, units::plural};
use ipfs_kit_cluster::{
    link::ask,
    model::{
        ClusterError, TaskId, TaskState,
        reports::{Dependents, DependentsQuery, MAX_DEPENDENT_ROOTS, RootUse},
        storage,
    },
    raft::State,
    state::catalog::{Entry, Owner},
};

use super::PinTracker;

/// The maximum number of tasks, roots or keys that are named for one member.
const MAX_NAMED: usize = 5;
const PAGE: usize = 1_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The tasks that are assigned to any of `peers`.
pub(super) async fn assigned(
    tracker: &PinTracker,
    peers: &[PeerId],
) -> Result<Vec<(PeerId, TaskId)>, ClusterError> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let state = tracker.raft.state();
        let page = state.tasks_in(TaskState::Assigned, after, PAGE);
        let page = page.map_err(storage)?;
        let Some(last) = page.last() else {
            return Ok(found);
        };
        after = Some((last.accepted_index, last.id));

        for record in page {
            let worker = record.worker.filter(|worker| peers.contains(worker));
            found.extend(worker.map(|worker| (worker, record.id)));
        }
        tokio::task::yield_now().await;
    }
}

/// The reasons not to stop a running member, or not to destroy its disk. `tasks` are those that the
/// log has assigned to it.
pub(super) async fn objections(
    tracker: &PinTracker,
    peer: PeerId,
    mut tasks: BTreeSet<TaskId>,
    destroy: bool,
) -> Result<Vec<String>, ClusterError> {
    let mut query = DependentsQuery {
        with_disk: destroy,
        skip: 0,
    };
    let mut objections = Vec::new();

    loop {
        let dependents = match ask(tracker, peer, query).await {
            Ok(dependents) => dependents,
            // A rolling upgrade has to stop such members.
            Err(ClusterError::Outdated { .. }) if !destroy => Dependents::default(),
            Err(error) => {
                objections.push(format!("failed to ask {peer} what depends on it: {error}"));
                Dependents::default()
            }
        };

        if query.skip == 0 {
            objections.extend(about_keys(peer, &dependents));
        }
        // The program of a cancelled task has no assignment any more.
        tasks.extend(dependents.programs);

        for (root, usage) in &dependents.roots {
            if objections.len() >= MAX_NAMED {
                break;
            }
            objections.extend(about_root(tracker, peer, *root, *usage)?);
        }
        if dependents.roots.len() < MAX_DEPENDENT_ROOTS || objections.len() >= MAX_NAMED {
            break;
        }
        query.skip += dependents.roots.len();
    }

    if !tasks.is_empty() {
        objections.push(format!(
            "{peer} runs {} ({}); run `ipfs-kit cluster drain {peer}`, and then \
             `ipfs-kit cluster ok-to-stop {peer} --wait`",
            plural(tasks.len(), "task"),
            first_of(tasks)
        ));
    }
    Ok(objections)
}

/// The reason not to destroy the disk of a member that does not answer.
pub(super) fn unchecked(peer: PeerId) -> String {
    format!(
        "{peer} does not answer, so its own pins, files and keys cannot be checked; start it, or \
         run `ipfs-kit cluster rm {peer}` if its disk is lost already"
    )
}

async fn ask(
    tracker: &PinTracker,
    peer: PeerId,
    query: DependentsQuery,
) -> Result<Dependents, ClusterError> {
    let call = ask::DependentsOf(query);
    tracker.link.ask_member(peer, call, CALL_TIMEOUT).await
}

/// Whether a pinned root stays until a user removes it, and not only until an expiry or for a job.
fn is_lasting(state: &State, root: &Cid) -> Result<bool, ClusterError> {
    let entries = state.catalog().keeping_jobs_last(root, PAGE);
    let entries = entries.map_err(storage)?;
    let lasts = |entry: &Entry| {
        let owner = Owner::parse(&entry.id.owner);
        entry.expires_ms.is_none() && !owner.is_job() && owner.whole().is_none()
    };
    // A root without entries is a plain pin.
    Ok(entries.is_empty() || entries.iter().any(lasts))
}

/// The objection for a root of `peer`, unless the cluster has a pin of it that lasts long enough.
/// The copies of that pin are checked with all others.
fn about_root(
    tracker: &PinTracker,
    peer: PeerId,
    root: Cid,
    usage: RootUse,
) -> Result<Option<String>, ClusterError> {
    let state = tracker.raft.state();
    let is_pinned = !state.records_of(&root).map_err(storage)?.is_empty();
    if is_pinned && (matches!(usage, RootUse::Input(_)) || is_lasting(state, &root)?) {
        return Ok(None);
    }

    let pin_it = format!("run `ipfs-kit cluster pin add {root} --wait`");
    Ok(Some(match usage {
        RootUse::Pin => format!(
            "{peer} has a local pin of {root}, which the cluster does not keep for good; {pin_it}, or \
             `ipfs-kit pin rm {root}` on that member"
        ),
        RootUse::Files => format!(
            "{peer} has a files tree, which the cluster does not keep for good; {pin_it}, and then \
             `ipfs-kit files cp /ipfs/{root} /moved` on another member"
        ),
        RootUse::Other => format!(
            "{peer} holds {root}, which the cluster does not keep for good; {pin_it}, or see \
             `ipfs-kit why {root}` on that member"
        ),
        RootUse::Input(task) => {
            let record = state.task(&task).map_err(storage)?;
            let is_result = !state.pin_ids_of(&root).map_err(storage)?.is_empty();
            if is_result || record.is_none_or(|record| record.state.is_final()) {
                return Ok(None);
            }
            format!(
                "{peer} has the input of the unfinished task {task}; wait for its end, or \
                 {pin_it}"
            )
        }
    }))
}

fn about_keys(peer: PeerId, dependents: &Dependents) -> Vec<String> {
    let mut objections = Vec::new();
    if let Some(key) = dependents.keys.first() {
        objections.push(format!(
            "{peer} has {} ({}); move each with `ipfs-kit key export {key}` there and \
             `ipfs-kit key import` on another member, publish its name there, and then run \
             `ipfs-kit key rm {key}`",
            plural(dependents.keys.len(), "key"),
            first_of(&dependents.keys)
        ));
    }
    if dependents.has_name {
        objections.push(format!(
            "{peer} publishes the name of its own key, which no other member can renew; give its \
             readers another name, and then run `ipfs-kit name publish /ipfs/bafkqaaa` there"
        ));
    }
    objections
}

/// Lists the first few items.
fn first_of(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter().map(|item| item.to_string());
    let mut named = Vec::from_iter(items.by_ref().take(MAX_NAMED));
    named.extend(items.next().map(|_| "…".to_owned()));
    named.join(", ")
}
