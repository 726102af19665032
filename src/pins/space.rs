//! Decides which blocks a member may reclaim: the member asks about its roots, and the leader gives
//! a verdict on each. Start with [`verdicts`].

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{Cid, Kind, PeerId, Role};
use ipfs_kit_cluster::{
    link::{
        Link, Response, RpcResponse, ask,
        pin_messages::ReplicaState,
        space_messages::{Collected, MAX_ROOTS, SpaceRequest, SpaceResponse, Verdict, Verdicts},
        unexpected,
    },
    local::boot_ms,
    model::{Certificate, ClusterError, refused, storage},
    settings,
    state::{PinId, StateError, catalog::RequestState},
};
use ipfs_kit_store::pins::Upload;

use super::{
    PinTracker, Replicator, forgotten, needed::sources, parts::survey::survey, status::status_of,
};

/// The timeout for verdicts is short, because writes of blocks may be waiting for space.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);
/// A proposal whose caller got no answer may still reach the log within this time, in milliseconds.
const PROPOSAL_TTL_MS: u64 = 120_000;
/// A root with this many catalog entries or more is copied without a quota.
const MAX_QUOTA_ENTRIES: usize = 1_000;
/// The id of a log that was never restored.
const FIRST_LOG: u64 = 1;

/// Handles a request. `tracker` is `None` unless this member is a master.
pub async fn answer(
    member: &Replicator,
    tracker: Option<&PinTracker>,
    from: &Certificate,
    request: SpaceRequest,
) -> Response {
    let response = match (request, tracker.filter(|tracker| tracker.leads())) {
        (SpaceRequest::Capacity, _) => SpaceResponse::Limit(member.link.repo.blocks().capacity()),
        (SpaceRequest::Collect, _) => {
            from.require(Role::Master)?;
            SpaceResponse::Collected(collect(member).await?)
        }
        (SpaceRequest::Links(cids), _) => {
            from.require(Role::Master)?;
            SpaceResponse::Links(sources::answer_links(&*member.data, cids).await?)
        }
        (SpaceRequest::FetchLinks(cids), _) => {
            from.require(Role::Master)?;
            SpaceResponse::Links(sources::answer_fetch(&*member.data, cids).await)
        }
        (SpaceRequest::Forgotten { after }, _) => {
            from.require(Role::Master)?;
            // This member may not have noticed the new log yet.
            Box::pin(verdicts(&member.link, Vec::new())).await?;
            SpaceResponse::Forgotten(Box::pin(forgotten::page(&member.link, after)).await?)
        }
        (SpaceRequest::ReleaseForgotten(roots), _) => {
            from.require(Role::Master)?;
            let pins = member.link.repo.pins();
            pins.release_forgotten(roots).await.map_err(storage)?;
            SpaceResponse::Released
        }
        (SpaceRequest::Needed(blocks), Some(leader)) => {
            SpaceResponse::Needed(leader.needed(blocks).await?)
        }
        (_, None) => return Ok(member.link.redirect()),
        // Members delete what is unpinned, so the state must have every acknowledged pin.
        (_, Some(leader)) if leader.raft.read_barrier().await.is_err() => {
            return Ok(member.link.redirect());
        }
        (SpaceRequest::Verdicts(roots), Some(leader)) => {
            SpaceResponse::Verdicts(leader.verdicts(from.peer, &roots).await?)
        }
    };
    Ok(RpcResponse::Space(response))
}

impl PinTracker {
    async fn verdicts(&self, caller: PeerId, roots: &[Cid]) -> Result<Verdicts, ClusterError> {
        if roots.len() > MAX_ROOTS {
            return Err(refused(
                Kind::Invalid,
                format!("too many roots in one request: the limit is {MAX_ROOTS}"),
            ));
        }

        let state = self.raft.state();
        let mut each = Vec::new();
        for root in roots {
            each.push(self.verdict(caller, root).await?);
        }

        let mut uncopied = BTreeSet::new();
        for id in self
            .progress
            .open_pins(boot_ms())
            .into_iter()
            .take(MAX_ROOTS)
        {
            if let Some(pin) = state.pin(&id).map_err(storage)?
                && status_of(self, &id, &pin)?.complete() == 0
            {
                uncopied.extend([pin.cid, self.indicator_block(pin.cid)]);
            }
        }

        Ok(Verdicts {
            log: state.log_id().map_err(storage)?,
            each,
            uncopied: uncopied.into_iter().collect(),
        })
    }

    async fn verdict(&self, caller: PeerId, root: &Cid) -> Result<Verdict, ClusterError> {
        let state = self.raft.state();
        let mut record = state.records_of(root).map_err(storage)?.pop();

        // A root without a pin may still be the result of a task.
        if record.is_none()
            && let Some(id) = state.pin_ids_of(root).map_err(storage)?.pop()
        {
            record = state.pin(&id).map_err(storage)?.map(|pin| (id, pin));
        }
        let Some((id, pin)) = record else {
            return Ok(Verdict::Unpinned);
        };

        if pin.task.is_some()
            && !state.is_copied(&pin, settings::copy_results(state).map_err(storage)?)
        {
            let is_held = pin
                .holders
                .iter()
                .any(|worker| !self.members.is_silent(*worker));
            return Ok(if is_held {
                Verdict::Copied
            } else {
                Verdict::Lacking
            });
        }

        let mut status = status_of(self, &id, &pin)?;
        let is_whole = pin.task.is_some() || Box::pin(survey(self, &mut status)).await?.is_none();
        let is_holder = is_whole
            && status
                .replicas
                .iter()
                .any(|copy| copy.peer == caller && copy.is_pinned());
        let is_copying = status.replicas.is_empty()
            || status
                .replicas
                .iter()
                .any(|copy| copy.state() == ReplicaState::Copying);

        if is_holder || status.complete() >= status.target.max(1) as usize {
            Ok(Verdict::Copied)
        } else if is_copying {
            Ok(Verdict::Copying)
        } else {
            Ok(Verdict::Lacking)
        }
    }

    /// The largest allowance of the requests that wait for a pin; `None` if anything else keeps it.
    pub(super) fn quota(&self, id: &PinId) -> Result<Option<u64>, StateError> {
        let state = self.raft.state();
        // The request may have failed already, because another holder found it over its quota.
        let Some(pin) = state.pin(id)? else {
            return Ok(Some(0));
        };

        let entries = state.catalog().keeping(&pin.cid, MAX_QUOTA_ENTRIES)?;
        if pin.task.is_some() || entries.len() == MAX_QUOTA_ENTRIES {
            return Ok(None);
        }

        let mut largest = None;
        for entry in entries {
            if entry.cid != pin.cid || !entry.is_request_in(RequestState::Pinning) {
                return Ok(None);
            }
            largest = largest.max(Some(state.catalog().allowance(&entry)?));
        }
        Ok(largest)
    }
}

/// Records the id of the Raft log that this member follows. Call it before acting on the absence of
/// a pin. Leaders of the first releases send no id, which reads as 0.
pub(super) async fn adopt_log(link: &Link, log: u64) -> Result<(), ClusterError> {
    if log == 0 {
        return Ok(());
    }

    let history = format!("{}/{log}", link.first_id());
    link.repo
        .pins()
        .adopt_history(Some(history), log != FIRST_LOG)
        .await
        .map_err(storage)
}

/// Asks the leader about any number of roots.
pub async fn verdicts(link: &Link, roots: Vec<Cid>) -> Result<Verdicts, ClusterError> {
    let mut all = Verdicts::default();

    loop {
        let rest = &roots[all.each.len()..];
        let batch = &rest[..rest.len().min(MAX_ROOTS)];
        let call = ask::VerdictsOn(batch.to_vec());
        let page = link.ask_next_leader(call, VERDICT_TIMEOUT).await?;
        if page.each.len() != batch.len() {
            return Err(unexpected(link.peer));
        }

        adopt_log(link, page.log).await?;
        all.each.extend(page.each);
        if all.each.len() == roots.len() {
            return Ok(Verdicts {
                each: all.each,
                ..page
            });
        }
    }
}

/// Ends the holds of the uploads whose pins are copied or removed. Returns whether others are being
/// copied.
pub async fn settle_uploads(link: &Link, uploads: Vec<Upload>) -> Result<bool, ClusterError> {
    if uploads.is_empty() {
        return Ok(false);
    }

    let verdicts = verdicts(link, uploads.iter().map(Upload::root).collect())
        .await?
        .each;
    let is_copying = verdicts.contains(&Verdict::Copying);

    let mut logged = Vec::new();
    let mut ended = Vec::new();
    for (upload, verdict) in uploads.into_iter().zip(verdicts) {
        let is_proposed = !upload.is_confirmed();
        if is_proposed && upload.age_ms() < PROPOSAL_TTL_MS {
            continue;
        }

        if is_proposed && verdict != Verdict::Unpinned {
            logged.push(upload);
        } else if verdict.is_dispensable() {
            ended.push(upload);
        }
    }

    let pins = link.repo.pins();
    pins.confirm_uploads(&logged).await.map_err(storage)?;
    pins.release_uploads(&ended).await.map_err(storage)?;
    Ok(is_copying)
}

/// Runs garbage collection on this member.
async fn collect(member: &Replicator) -> Result<Collected, ClusterError> {
    let uploads = member.link.repo.pins().uploads().await.map_err(storage)?;
    if let Err(error) = settle_uploads(&member.link, uploads).await {
        debug!(%error, "failed to release uploads; this collection keeps them");
    }

    let blocks = member.link.repo.blocks();
    let before = blocks.stat().disk_bytes;
    let removed_blocks = member.data.collect_garbage().await?;

    let used_bytes = blocks.stat().disk_bytes;
    Ok(Collected {
        removed_blocks,
        freed_bytes: before.saturating_sub(used_bytes),
        used_bytes,
    })
}
