//! Holds the inputs of this node's tasks until the tasks have ended.
//!
//! A hold is stored before its task is submitted, so it outlasts a restart. Its owner names the task
//! and its deadline. It ends when the leader says that the task has ended, or else after the
//! deadline: a task that the leader does not know may still be accepted.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::try_join_all;

use ipfs_kit_base::{Cid, DutyCycle, id_text, spawn_blocking, time};
use ipfs_kit_cluster::{
    link::{Link, ask, worker_messages::MAX_ENDED},
    local::options::DataPlane,
    model::{ClusterError, TaskId, TaskSpec, handlers::PROGRAM, spec::CLOCK_SKEW_MS, storage},
};
use ipfs_kit_store::{
    Repo,
    pins::{Owner, OwnerKind},
};

use super::Submitter;

/// The least pause between two rounds of releases.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The pause is at least this multiple of a round's duration.
const PAUSE_FACTOR: u32 = 10;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of changes of holds that share a sync.
const BATCH: usize = 256;

fn owner(task: TaskId, deadline_ms: u64) -> Owner {
    Owner::new(OwnerKind::TaskInput, format_args!("{task}:{deadline_ms}"))
}

/// The task of a hold on an input, and its deadline in milliseconds since 1970.
pub fn parse_owner(owner: &Owner) -> Option<(TaskId, u64)> {
    let (task, deadline_ms) = owner.name.split_once(':')?;
    Some((task.parse().ok()?, deadline_ms.parse().ok()?))
}

/// The input and the sent program of a task, each with the owner of its hold.
pub fn of(spec: &TaskSpec) -> Vec<(Owner, Cid)> {
    let program = spec.params.get(PROGRAM);
    let program = program.and_then(|cid| id_text::decode(cid).ok());
    let roots = spec.input.into_iter().chain(program);
    Vec::from_iter(roots.map(|root| (owner(spec.id(), spec.not_after_ms), root)))
}

/// Stores holds on those of `inputs` whose roots this node has.
pub async fn hold(
    author: &Submitter,
    data: &dyn DataPlane,
    mut inputs: Vec<(Owner, Cid)>,
) -> Result<(), ClusterError> {
    let repo = &author.link.repo;
    let mut stored = BTreeSet::new();
    for root in BTreeSet::from_iter(inputs.iter().map(|(_, root)| *root)) {
        let is_inline = root.hash().code() == 0;
        if !is_inline && repo.blocks().has(&root).await.map_err(storage)? {
            stored.insert(root);
        }
    }
    inputs.retain(|(_, root)| stored.contains(root));
    if inputs.is_empty() {
        return Ok(());
    }

    // A garbage collection in progress has read the stored holds already.
    let _guards = data.guard(Vec::from_iter(stored)).await?;
    let _wake = WakeOnDrop(author);
    for part in inputs.chunks(BATCH) {
        let holding = part
            .iter()
            .map(|(owner, root)| repo.pins().hold_for(owner, root));
        try_join_all(holding).await.map_err(storage)?;
    }
    Ok(())
}

/// Wakes [`run`], also when a submission fails or is dropped with some of its holds stored.
struct WakeOnDrop<'a>(&'a Submitter);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.inputs_held.notify_one();
    }
}

/// Releases the inputs of ended tasks until the membership ends.
pub(super) async fn run(author: Arc<Submitter>) {
    let mut cycle = DutyCycle::new(PAUSE_FACTOR);
    loop {
        let began = time::now();
        let released = release_ended(&author.link).await;
        let pause = cycle.pause_after(began.elapsed());

        match released {
            Ok(0) => author.inputs_held.notified().await,
            Ok(_) => {}
            Err(error) => debug!(%error, "failed to release the inputs of tasks; will retry"),
        }
        tokio::time::sleep(pause.max(MIN_INTERVAL)).await;
    }
}

/// Releases the inputs of the tasks that have ended. Returns how many tasks still hold theirs.
pub async fn release_ended(link: &Link) -> Result<usize, ClusterError> {
    let now_ms = link.log_ms();
    let mut tasks = Vec::from_iter(owners(&link.repo).await?.iter().filter_map(parse_owner));
    let overdue = tasks.extract_if(.., |(_, deadline_ms)| *deadline_ms + CLOCK_SKEW_MS < now_ms);
    let overdue = Vec::from_iter(overdue.map(|(task, deadline_ms)| owner(task, deadline_ms)));
    release(&link.repo, overdue).await?;

    let mut unfinished = tasks.len();
    for part in tasks.chunks(MAX_ENDED) {
        let call = ask::HaveEnded(part.iter().map(|(task, _)| *task).collect());
        let has_ended = link.ask_leader(call, CALL_TIMEOUT).await?;

        let ended = part.iter().zip(has_ended).filter(|(_, ended)| *ended);
        let ended = Vec::from_iter(ended.map(|(task, _)| owner(task.0, task.1)));
        unfinished -= ended.len();
        release(&link.repo, ended).await?;
    }
    Ok(unfinished)
}

/// Releases all inputs, when this node has left its cluster.
pub async fn release_all(repo: &Repo) -> Result<(), ClusterError> {
    release(repo, owners(repo).await?).await
}

async fn owners(repo: &Repo) -> Result<Vec<Owner>, ClusterError> {
    let pins = repo.pins().clone();
    let holds = spawn_blocking(move || pins.holds_of(OwnerKind::TaskInput))
        .await
        .map_err(|_| ClusterError::Stopped)?
        .map_err(storage)?;

    let mut owners = Vec::from_iter(holds.into_iter().map(|hold| hold.owner));
    owners.dedup();
    Ok(owners)
}

async fn release(repo: &Repo, owners: Vec<Owner>) -> Result<(), ClusterError> {
    for part in owners.chunks(BATCH) {
        let releasing = part.iter().map(|owner| repo.pins().release_for(owner));
        try_join_all(releasing).await.map_err(storage)?;
    }
    Ok(())
}
