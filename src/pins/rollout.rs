//! On the leader: whether a new member has made up for the one that it replaces, and whether
//! members can be stopped.

use futures::future::try_join_all;

use ipfs_kit_base::{Cid, Kind, NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    link::{
        Response, RpcResponse,
        pin_messages::{PinStatus, ReplicaState, ReplicaStatus},
        rollout_messages::{MAX_RESULTS, RolloutRequest, RolloutResponse, Settling},
    },
    local::boot_ms,
    membership::voters::MAX_VOTERS,
    model::{Certificate, ClusterError, TaskId, refused, storage},
    settings,
    state::PinId,
};

use super::{
    PinTracker, dependents,
    groups::follower::catch_up,
    needed::departure,
    placement::Fitness,
    roll_call::RollCall,
    status::{Row, of_copied, page, pin_with, under_replicated_groups},
};

/// The maximum number of pins that one response names.
const MAX_NAMED: usize = 5;

/// Handles a request. The caller must have passed a Raft read barrier.
pub async fn answer(tracker: &PinTracker, from: &Certificate, request: RolloutRequest) -> Response {
    let response = match request {
        RolloutRequest::Settle { after } => {
            RolloutResponse::Settle(settling(tracker, from, after).await?)
        }
        RolloutRequest::Stop { members, destroy } => {
            RolloutResponse::Objections(objections(tracker, &members, destroy).await?)
        }
        RolloutRequest::Results(tasks) => {
            RolloutResponse::AreBeingCopied(are_being_copied(tracker, from.peer, &tasks).await?)
        }
    };
    Ok(RpcResponse::Rollout(response))
}

/// Whether a result of these tasks has no copy beside that of its `worker`, and is about to get one.
async fn are_being_copied(
    tracker: &PinTracker,
    worker: PeerId,
    tasks: &[TaskId],
) -> Result<bool, ClusterError> {
    catch_up(&tracker.progress).await;
    let mut rows = Vec::new();
    for task in tasks.iter().take(MAX_RESULTS) {
        let id = PinId(task.0);
        let pin = tracker.raft.state().pin(&id).map_err(storage)?;
        rows.extend(pin.map(|pin| (id, pin)));
    }

    let is_awaited = |pin: &PinStatus| {
        let others = || pin.replicas.iter().filter(|copy| copy.peer != worker);
        let is_copying = |copy: &ReplicaStatus| {
            matches!(copy.state(), ReplicaState::Queued | ReplicaState::Copying)
                || copy.is_unreported()
        };
        // Groups get their holders only with the cluster's first pin.
        pin.replicas.is_empty()
            || others().any(is_copying) && !others().any(|copy| copy.is_pinned())
    };
    Ok(copied_pins(tracker, rows).await?.iter().any(is_awaited))
}

/// Tells a new member whether it still has to wait for voters or for copies. Each call resumes
/// `after` the pins that the last one found complete, because in a busy cluster some new pin always
/// lacks copies.
async fn settling(
    tracker: &PinTracker,
    from: &Certificate,
    mut after: Option<PinId>,
) -> Result<Settling, ClusterError> {
    let present = RollCall::take(tracker).await?;
    if from.role == Role::Master && !has_all_voters(tracker, &present, from.node) {
        return Ok(Settling::Voters);
    }

    let expected = expected_back(tracker, &present)?;
    let possible = present.possible_holders() + expected.len();
    let groups = present.under_replicated_groups(possible)?;
    loop {
        let (rows, next) = page(tracker, &groups, after)?;
        let mut short = copied_pins(tracker, rows.clone()).await?;
        short.retain(|pin| present.copies(pin) < possible.min(pin.target as usize));

        // A pin without a copy is worth waiting for only while it is being fetched from a member.
        let being_fetched = short
            .iter()
            .filter(|pin| present.copies(pin) == 0 && !has_failed(pin, &present));
        let roots = being_fetched.map(|pin| pin.cid).collect();
        let stored = present.stored(roots).await;

        // A holder that is silent for a moment may have the last copy.
        let may_return = |pin: &PinStatus| {
            pin.replicas
                .iter()
                .any(|copy| expected.contains(&copy.node))
        };
        let can_be_copied = |pin: &&PinStatus| {
            present.copies(pin) > 0 || stored.contains(&pin.cid) || may_return(pin)
        };

        if let Some(awaited) = short.iter().find(can_be_copied) {
            let last_whole = rows
                .iter()
                .take_while(|(_, pin)| pin.cid != awaited.cid)
                .last();
            return Ok(Settling::Copies {
                after: last_whole.map(|(id, _)| *id).or(after),
            });
        }

        if next.is_none() {
            return Ok(Settling::Done);
        }
        after = next;
        tokio::task::yield_now().await;
    }
}

/// The members that do not answer, and that are not lost for longer than `pins.repair_delay`.
fn expected_back(
    tracker: &PinTracker,
    present: &RollCall<'_>,
) -> Result<Vec<NodeId>, ClusterError> {
    let (_, mut members) = tracker.fitness_of_members(boot_ms()).map_err(storage)?;
    members.retain(|node, fitness| {
        !present.has(*node) && matches!(fitness, Fitness::Fit | Fitness::Away)
    });
    Ok(members.into_keys().collect())
}

/// Whether all voters answer, and a new master votes unless it is a spare one.
fn has_all_voters(tracker: &PinTracker, present: &RollCall<'_>, master: Option<NodeId>) -> bool {
    let raft = tracker.raft.status();
    let votes = raft.voters.iter().any(|(node, _)| Some(*node) == master);

    // Voters are added up to an odd number.
    let has_partner = present.masters() >= raft.voters.len() + 2;
    let is_needed =
        raft.voters.len() < MAX_VOTERS && (raft.voters.len().is_multiple_of(2) || has_partner);

    raft.voters.iter().all(|(node, _)| present.has(*node)) && (votes || !is_needed)
}

/// Whether all present holders have tried to copy a pin, and failed.
fn has_failed(pin: &PinStatus, present: &RollCall<'_>) -> bool {
    let mut copies = pin
        .replicas
        .iter()
        .filter(|copy| present.has(copy.node))
        .peekable();
    copies.peek().is_some() && copies.all(|copy| copy.is_failed())
}

/// The status of these records, without the outputs of jobs unless the cluster copies them.
async fn copied_pins(
    tracker: &PinTracker,
    mut rows: Vec<Row>,
) -> Result<Vec<PinStatus>, ClusterError> {
    let copies_results = settings::copy_results(tracker.raft.state()).map_err(storage)?;
    rows.retain(|(_, pin)| tracker.raft.state().is_copied(pin, copies_results));
    Ok(of_copied(tracker, rows)
        .await?
        .into_iter()
        .map(|(_, status)| status)
        .collect())
}

/// Refuses if a pin without any copy is being copied from this member: it has the root without
/// being a holder, or is alone in having some block.
pub async fn check_not_only_source(tracker: &PinTracker, node: NodeId) -> Result<(), ClusterError> {
    let Some(member) = tracker.raft.state().member(node).map_err(storage)? else {
        return Ok(());
    };
    catch_up(&tracker.progress).await;
    let groups = under_replicated_groups(tracker, None)?;
    let mut after = None;

    loop {
        let (rows, next) = page(tracker, &groups, after)?;
        let mut uncopied = copied_pins(tracker, rows).await?;
        uncopied
            .retain(|pin| pin.complete() == 0 && pin.replicas.iter().all(|copy| copy.node != node));

        if !uncopied.is_empty() {
            let roots = uncopied.iter().map(|pin| pin.cid).collect();
            let stored = RollCall::among(tracker, vec![member.clone()])
                .await
                .stored(roots)
                .await;
            if let Some(pin) = uncopied.iter().find(|pin| stored.contains(&pin.cid)) {
                return Err(only_source(tracker, member.peer, pin)?);
            }
        }

        if next.is_none() {
            break;
        }
        after = next;
        tokio::task::yield_now().await;
    }

    match departure::objection(tracker, &[member.peer]).await? {
        Some(objection) => Err(refused(
            Kind::Conflict,
            format!("{objection}, or pass `--force` to accept the loss"),
        )),
        None => Ok(()),
    }
}

/// The error for removing `member` while it is the only source of `pin`.
fn only_source(
    tracker: &PinTracker,
    member: PeerId,
    pin: &PinStatus,
) -> Result<ClusterError, ClusterError> {
    // The caller asks again, because a result is copied soon after its task has ended.
    if let Some(task) = task_of(tracker, pin.cid)? {
        let message = format!(
            "{member} has the only copy of the result of task {task}. Run `ipfs-kit cluster \
             ok-to-stop {member} --wait`, or pass `--force` to accept the loss"
        );
        return Ok(refused(Kind::Offline, message));
    }

    let cid = pin_with(tracker, pin.cid)?;
    let message = format!(
        "{member} has the only copy of {cid}, or of a part of it: no holder has copied it yet. \
         Wait until `ipfs-kit cluster pin status {cid}` shows a copy, or pass `--force` to accept \
         the loss"
    );

    // The caller asks again while a new leader waits for the holders' reports.
    let is_unreported = pin.replicas.iter().any(|copy| copy.is_unreported());
    let kind = if is_unreported {
        Kind::Offline
    } else {
        Kind::Conflict
    };
    Ok(refused(kind, message))
}

/// The reasons not to stop `peers`. With `destroy`, their disks are assumed to be lost too.
async fn objections(
    tracker: &PinTracker,
    peers: &[PeerId],
    destroy: bool,
) -> Result<Vec<String>, ClusterError> {
    if let Some(unknown) = peers.iter().find(|peer| !tracker.link.is_member(peer)) {
        return Err(refused(
            Kind::NotFound,
            format!("{unknown} is not a master or worker of this cluster"),
        ));
    }

    let mut staying = RollCall::take(tracker).await?;
    let stopping = staying.split_off(peers);
    let mut stop = Stop {
        tracker,
        peers,
        staying,
        stopping,
        destroy,
    };

    // Tasks come first: one that ends meanwhile then has its result among the pins.
    let mut objections = Vec::from_iter(stop.lost_majority());
    objections.extend(stop.dependents().await?);
    catch_up(&tracker.progress).await;

    // The disks of drained members are about to go too.
    if destroy {
        stop.staying.leave_out_drained();
    }

    let endangered = stop.endangered_pins().await?;
    for pin in endangered.iter().take(MAX_NAMED) {
        let mut objection = format!(
            "{} would have {} of {} copies",
            name_of(tracker, pin.cid)?,
            stop.staying.copies(pin),
            pin.target
        );
        if pin.complete() == 0 && task_of(tracker, pin.cid)?.is_none() {
            objection
                .push_str("; it has none now (to remove the pin, run `ipfs-kit cluster pin rm`)");
        }
        // Several parts of one pin can give the same message.
        if !objections.contains(&objection) {
            objections.push(objection);
        }
    }

    if endangered.len() > MAX_NAMED {
        objections.push(format!(
            "at least {} more would lack copies",
            endangered.len() - MAX_NAMED
        ));
    }

    if destroy && objections.is_empty() {
        objections.extend(departure::objection(tracker, peers).await?);
    }
    Ok(objections)
}

/// A task whose result is `root`, unless a pin keeps that too.
fn task_of(tracker: &PinTracker, root: Cid) -> Result<Option<TaskId>, ClusterError> {
    let state = tracker.raft.state();
    if !state.records_of(&root).map_err(storage)?.is_empty() {
        return Ok(None);
    }
    let first = state.pins_of(&root, 1).map_err(storage)?.pop();
    Ok(first.and_then(|(_, pin)| pin.task))
}

/// Names a record for users: by its CID, as a task's result, or as a part of one of their pins.
fn name_of(tracker: &PinTracker, root: Cid) -> Result<String, ClusterError> {
    if let Some(task) = task_of(tracker, root)? {
        return Ok(format!("{root}, the result of task {task},"));
    }

    let pin = pin_with(tracker, root)?;
    Ok(if pin == root {
        root.to_string()
    } else {
        format!("a part of {pin}")
    })
}

/// The cluster as it would be without some members.
struct Stop<'a> {
    tracker: &'a PinTracker,
    peers: &'a [PeerId],
    staying: RollCall<'a>,
    /// The members among `peers` that are still running.
    stopping: RollCall<'a>,
    /// Whether the disks of `peers` are lost too.
    destroy: bool,
}

impl Stop<'_> {
    /// The objection if the remaining voters are no majority.
    fn lost_majority(&self) -> Option<String> {
        let voters = self.tracker.raft.status().voters;
        let staying = voters
            .iter()
            .filter(|(node, _)| self.staying.has(*node))
            .count();
        let is_lost = staying * 2 <= voters.len();
        is_lost.then(|| {
            format!(
                "{staying} of {} voting masters would run, which is not a majority",
                voters.len()
            )
        })
    }

    /// The objections about the members' tasks, and about what they alone keep.
    async fn dependents(&self) -> Result<Vec<String>, ClusterError> {
        let assigned = dependents::assigned(self.tracker, self.peers).await?;
        let of_member = async |peer: PeerId| {
            if !self.stopping.has_peer(peer) {
                return Ok(Vec::from_iter(
                    self.destroy.then(|| dependents::unchecked(peer)),
                ));
            }
            let tasks = assigned.iter().filter(|(worker, _)| *worker == peer);
            let tasks = tasks.map(|(_, task)| *task).collect();
            dependents::objections(self.tracker, peer, tasks, self.destroy).await
        };

        let mut checks = Vec::new();
        for peer in self.peers {
            checks.push(of_member(*peer));
        }
        Ok(try_join_all(checks).await?.concat())
    }

    /// The pins that depend on the stopping members. The search ends once it has found more than
    /// [`MAX_NAMED`].
    async fn endangered_pins(&self) -> Result<Vec<PinStatus>, ClusterError> {
        let enough = if self.destroy { usize::MAX } else { 1 };
        let groups = self.staying.under_replicated_groups(enough)?;
        let mut endangered = Vec::new();
        let mut after = None;

        loop {
            let (rows, next) = page(self.tracker, &groups, after)?;
            let mut short = copied_pins(self.tracker, rows).await?;
            short.retain(|pin| self.staying.copies(pin) < enough.min(pin.target as usize));

            // A restart does not harm a pin that has no copy and that every holder has failed to
            // fetch.
            short.retain(|pin| {
                self.destroy || pin.complete() > 0 || !has_failed(pin, &self.staying)
            });

            // A member also has content without being its holder: an upload, or a copy from before
            // a restore.
            let roots = short
                .iter()
                .filter(|pin| self.staying.copies(pin) == 0)
                .map(|pin| pin.cid)
                .collect();
            let stored = self.stopping.stored(roots).await;
            short.retain(|pin| {
                stored.contains(&pin.cid) || pin.replicas.iter().any(|copy| self.loses_copy(copy))
            });
            endangered.extend(short);

            if next.is_none() || endangered.len() > MAX_NAMED {
                return Ok(endangered);
            }
            after = next;
            tokio::task::yield_now().await;
        }
    }

    /// Whether the stop would remove this copy. The disk of a member that is already down may have
    /// any copy that was placed there, whatever it last reported.
    fn loses_copy(&self, copy: &ReplicaStatus) -> bool {
        if !self.stopping.has(copy.node) {
            self.destroy && self.peers.contains(&copy.peer)
        } else if self.destroy {
            !copy.state().has_nothing_to_lose(copy.reason.as_deref())
        } else {
            copy.is_pinned()
        }
    }
}
