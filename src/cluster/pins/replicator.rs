//! The member's side: copies the pins of its groups and reports what is missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, BoxFuture, Fuse, FusedFuture, abortable, join_all},
    stream::FuturesUnordered,
};

use super::{Replicator, audit, probe, replicas::Root, shares, space};
use crate::base::{Cid, alongside, random, time};
use crate::cluster::link::{
    RpcRequest, RpcResponse,
    pin_messages::{GroupVersion, HeldGroups, PAGE, ReplicaReport},
    unexpected,
};
use crate::cluster::local::{boot_ms, options::CopyError, resources};
use crate::cluster::model::ClusterError;
use crate::cluster::pins::parts::copying::{self, Wanted};
use crate::cluster::state::{PinId, group::Group};

/// Copies that are dropped at once, so that they share their syncs.
const PARALLEL_DROPS: usize = 256;
/// With fewer missing pins each copy is reported at once.
pub(super) const FEW: usize = 8;
/// With more, a member copies for this many times as long as reading its groups took, up to
/// [`MAX_REST`], before it reads again. Otherwise a stream of new pins keeps it reading, and the
/// leader scanning.
const REST_FACTOR: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(2);
/// How long a call waits at the leader for a change of the groups.
const WAIT: Duration = Duration::from_secs(10);
/// Time limit of a call beyond its wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a page of pins, about 150 kB and twice that with sources, also on a slow link.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most groups that are read at once. It begins with one and doubles while the reading takes
/// less than [`QUICK`]: far from the leader the round trips of 256 groups take a minute, but on a
/// slow link a page needs all the bandwidth.
const MAX_READS: usize = 32;
const QUICK: Duration = Duration::from_secs(2);
/// The interval at which time slices are checked.
const TICK: Duration = Duration::from_millis(250);
/// Pause after a failed call.
const PAUSE: Duration = Duration::from_secs(1);
/// The start of the owners of all copies.
const OWNERS: &str = crate::store::pins::OwnerKind::ClusterCopy.prefix();

/// The owner of the garbage-collection root of a copy. A group's owners have a common prefix.
fn owner(pin: &PinId) -> String {
    format!("{OWNERS}{pin}")
}

fn group_prefix(group: Group) -> String {
    format!(
        "{OWNERS}{}",
        data_encoding::HEXLOWER.encode(&group.prefix())
    )
}

/// The pins of a group that this member has copies of.
async fn kept(member: &Replicator, group: Group) -> BTreeSet<PinId> {
    let owners = member.data.kept(group_prefix(group)).await;
    owners
        .iter()
        .filter_map(|owner| pin_of(owner))
        .filter(|pin| Group::of(pin) == group)
        .collect()
}

/// The groups that this member has copies in.
async fn kept_groups(member: &Replicator) -> BTreeSet<Group> {
    member
        .data
        .kept(OWNERS.into())
        .await
        .iter()
        .filter_map(|owner| pin_of(owner))
        .map(|pin| Group::of(&pin))
        .collect()
}

fn pin_of(owner: &str) -> Option<PinId> {
    let bytes = data_encoding::HEXLOWER
        .decode(owner.strip_prefix(OWNERS)?.as_bytes())
        .ok()?;
    Some(PinId(bytes.try_into().ok()?))
}

/// A pin, and the result of its copy unless that was aborted.
type EndedCopy = (PinId, Option<Result<(), CopyError>>);

/// The copies that are being made.
#[derive(Default)]
struct Copies {
    running: FuturesUnordered<BoxFuture<'static, EndedCopy>>,
    aborts: BTreeMap<PinId, AbortHandle>,
    /// Their pins count as missing until [`Copies::advance`].
    ended: Vec<EndedCopy>,
}

impl Copies {
    /// Records the copies that have ended, aborts the needless ones, and starts those that are due.
    async fn advance(&mut self, member: &Replicator) {
        let mut unwanted = Vec::new();
        for (pin, result) in self.ended.drain(..) {
            self.aborts.remove(&pin);
            if let Some(Err(CopyError { reason, .. })) = &result {
                tracing::debug!(%pin, reason, "a pin could not be copied yet");
            }
            if member
                .replicas
                .lock()
                .done(&pin, result, boot_ms(), random::fraction())
            {
                unwanted.push(pin);
            }
        }
        drop_copies(member, &mut unwanted).await;
        let mut replicas = member.replicas.lock();
        self.aborts
            .iter()
            .filter(|(pin, _)| replicas.is_needless(pin))
            .for_each(|(_, copy)| copy.abort());
        for (pin, Root { cid, source }) in replicas.due(boot_ms()) {
            let link = member.link.clone();
            let wanted = Wanted {
                link,
                data: member.data.clone(),
                pin,
                owner: owner(&pin),
                root: cid,
                source,
            };
            let (copy, abort) = abortable(copying::copy(wanted));
            self.aborts.insert(pin, abort);
            self.running
                .push(Box::pin(copy.map(move |result| (pin, result.ok()))));
        }
    }

    /// Aborts the copies that have to make way for others.
    async fn preempt(&mut self, member: &Replicator) {
        let (pins, roots): (Vec<_>, Vec<_>) = {
            let replicas = member.replicas.lock();
            replicas
                .roots(replicas.queue.searching())
                .into_iter()
                .map(|(pin, root)| (pin, root.cid))
                .unzip()
        };
        let stored = self.during(probe::stored(&member.link.repo, &roots)).await;
        let queue = &mut member.replicas.lock().queue;
        pins.into_iter()
            .zip(stored)
            .filter(|(_, stored)| *stored)
            .for_each(|(pin, _)| queue.found(pin));
        queue
            .preempt(boot_ms())
            .iter()
            .filter_map(|pin| self.aborts.get(pin))
            .for_each(AbortHandle::abort);
    }

    /// Awaits `work` while the running copies continue.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let copying = async {
            while let Some(ended) = self.running.next().await {
                self.ended.push(ended);
            }
        };
        alongside(work, Some(copying)).await
    }
}

/// Copies pins until the membership ends.
pub async fn run(member: Arc<Replicator>) {
    let replicas = || member.replicas.lock();
    replicas().orphans = kept_groups(&member).await;
    let mut copies = Copies::default();
    let mut probing = FuturesUnordered::new();

    // Blocks may have been lost while the daemon was stopped.
    let has_copies = !replicas().orphans.is_empty();
    if has_copies && member.link.repo.blocks().may_lack_blocks().await {
        replicas().doubt();
    }
    let mut auditing = audit::now(&member.data, OWNERS).fuse();
    let mut is_audit_outdated = false;
    let mut damage = member.data.damaged();
    let mut restoring = Fuse::<BoxFuture<'_, Vec<PinId>>>::terminated();

    let mut asking = ask(&member);
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        copies.advance(&member).await;
        let unprobed = replicas()
            .queue
            .take_unprobed(if probing.is_empty() { PAGE } else { 0 });
        if !unprobed.is_empty() {
            probing.push(probe::find(member.link.clone(), replicas().roots(unprobed)));
        }
        let next_try = replicas().next_try(boot_ms());
        tokio::select! {
            answer = &mut asking => {
                let (began, retries) = (time::now(), replicas().retries);
                let followed = match answer {
                    Ok(held) => follow(&member, &mut copies, held).await,
                    Err(e) => Err(e),
                };
                if let Err(e) = followed {
                    tracing::debug!("the pins to copy cannot be read: {e}");
                    copies.during(tokio::time::sleep(PAUSE)).await;
                    copies.advance(&member).await;
                }
                // After `cluster pin recover`.
                if replicas().retries != retries {
                    auditing = audit::now(&member.data, OWNERS).fuse();
                }
                asking = ask(&member);
                if replicas().len() >= FEW {
                    let rest = tokio::time::sleep(MAX_REST.min(began.elapsed() * REST_FACTOR));
                    asking = rest.then(|()| asking).boxed();
                }
            }
            Some(ended) = copies.running.next() => {
                copies.ended.push(ended);
                copies.advance(&member).await;
                // The leader learns of the last copies at once, and of others in batches.
                if replicas().len() < FEW {
                    asking = ask(&member);
                }
            }
            () = &mut damage => {
                damage = member.data.damaged();
                // A running audit goes on, or a series of losses would keep any from ending.
                is_audit_outdated = !auditing.is_terminated();
                if !is_audit_outdated {
                    auditing = audit::after_damage(&member.data, OWNERS).fuse();
                }
                if replicas().doubt() {
                    asking = ask(&member);
                }
            }
            incomplete = &mut auditing => {
                let mut has_news = copy_again(&member, incomplete).await;
                if std::mem::take(&mut is_audit_outdated) {
                    auditing = audit::now(&member.data, OWNERS).fuse();
                } else {
                    has_news |= replicas().end_doubt();
                }
                if has_news {
                    restoring = audit::restored(&member, owner).boxed().fuse();
                    asking = ask(&member);
                }
            }
            whole = &mut restoring => {
                if !whole.is_empty() {
                    whole.iter().for_each(|pin| replicas().restore(pin));
                    restoring = audit::restored(&member, owner).boxed().fuse();
                    asking = ask(&member);
                }
            }
            Some(found) = probing.next() => {
                found.into_iter().for_each(|(pin, peer)| replicas().found(pin, (peer != member.link.peer).then_some(peer)));
            }
            _ = tick.tick(), if !copies.aborts.is_empty() => copies.preempt(&member).await,
            () = tokio::time::sleep(next_try) => {}
        }
    }
}

/// Counts incomplete copies as missing; false if there is none.
async fn copy_again(member: &Replicator, incomplete: Vec<(String, Cid)>) -> bool {
    let mut copies = 0;
    for (owner, cid) in incomplete {
        // It may have been unpinned since the audit.
        if let Some(pin) = pin_of(&owner)
            && !member.data.kept(owner).await.is_empty()
        {
            member.replicas.lock().add_damaged(pin, cid);
            copies += 1;
        }
    }
    if copies > 0 {
        tracing::warn!(
            copies,
            "copies of the cluster's pins have lost blocks, which are fetched again; check the disk and the tiers"
        );
    }
    copies > 0
}

/// Reports to the leader and asks for this member's groups; the answer waits for a change.
fn ask(member: &Arc<Replicator>) -> BoxFuture<'static, Result<HeldGroups, ClusterError>> {
    let (member, report) = (member.clone(), member.replicas.lock().report());
    Box::pin(async move {
        let resources = resources::usable(&member.link.repo, member.link.metrics.attempts());
        let mut unreached = member.link.candidates(None);
        unreached.retain(|master| !member.link.net.peers().is_connected(master));
        let report = ReplicaReport {
            resources,
            unreached,
            ..report
        };
        let request = RpcRequest::Replicas {
            report: Box::new(report),
            wait_ms: WAIT.as_millis() as u32,
        };
        match member
            .link
            .call_leader(request, WAIT + CALL_TIMEOUT)
            .await?
        {
            RpcResponse::Replicas(held) => Ok(held),
            _ => Err(unexpected(member.link.peer)),
        }
    })
}

/// Takes in the groups that this member has to hold. Far from the leader that takes seconds, so the
/// copies continue.
async fn follow(
    member: &Arc<Replicator>,
    copies: &mut Copies,
    held: HeldGroups,
) -> Result<(), ClusterError> {
    copies
        .during(space::adopt_log(&member.link, held.log))
        .await?;
    member.data.set_copy_rate(held.copy_rate);
    let replicas = || member.replicas.lock();
    if std::mem::replace(&mut replicas().retries, held.retries) != held.retries {
        replicas().queue.retry_now();
    }
    let wanted: BTreeSet<Group> = held.groups.iter().map(|held| held.group).collect();
    if ![0, held.log].contains(&std::mem::replace(&mut replicas().log, held.log)) {
        // The placement of a backup may name members that have long passed their copies on to this
        // one.
        let groups = std::mem::take(&mut replicas().groups);
        groups
            .into_keys()
            .filter(|group| !wanted.contains(group))
            .for_each(|group| replicas().release(group));
        replicas().orphans = kept_groups(member).await;
    }
    let had: BTreeSet<Group> = replicas()
        .groups
        .keys()
        .chain(&held.covered)
        .copied()
        .collect();
    let mut unwanted = Vec::new();
    for group in had.difference(&wanted) {
        replicas().release(*group);
        if replicas().orphans.contains(group) && !held.covered.contains(group) {
            continue;
        }
        replicas().orphans.remove(group);
        unwanted.extend(kept(member, *group).await);
        if unwanted.len() >= PARALLEL_DROPS {
            drop_copies(member, &mut unwanted).await;
        }
    }
    drop_copies(member, &mut unwanted).await;
    let changed = |held: &GroupVersion| {
        let replicas = replicas();
        replicas.groups.get(&held.group) != Some(&held.version)
            || replicas.orphans.contains(&held.group)
    };
    let mut unread = held
        .groups
        .into_iter()
        .filter(changed)
        .collect::<Vec<_>>()
        .into_iter();
    let mut at_once = 1;
    while unread.len() > 0 {
        let began = time::now();
        let reads =
            unread
                .by_ref()
                .take(at_once)
                .map(|GroupVersion { group, version }| async move {
                    read_group(member, group, version)
                        .await
                        .map(|changes| (group, version, changes))
                });
        // A read takes a pin from the stored copies or the missing ones: none may leave the latter
        // meanwhile.
        let read = copies.during(join_all(reads)).await;
        at_once = if began.elapsed() < QUICK {
            MAX_READS.min(2 * at_once)
        } else {
            at_once.div_ceil(2)
        };
        let applied = read.into_iter().try_for_each(|read| {
            let (
                group,
                version,
                GroupChanges {
                    added,
                    changed,
                    removed,
                    has_orphans,
                },
            ) = read?;
            let mut replicas = replicas();
            removed.iter().for_each(|pin| replicas.remove(pin));
            unwanted.extend(removed);
            added
                .into_iter()
                .for_each(|(pin, root)| replicas.add(pin, root));
            replicas.mark_read(group, version, &changed);
            replicas.orphans.extend(has_orphans.then_some(group));
            Ok::<_, ClusterError>(())
        });
        drop_copies(member, &mut unwanted).await;
        applied?;
        copies.advance(member).await;
    }
    Ok(())
}

/// Drops the copies of these pins, and empties the list.
async fn drop_copies(member: &Replicator, pins: &mut Vec<PinId>) {
    for part in std::mem::take(pins).chunks(PARALLEL_DROPS) {
        join_all(part.iter().map(|pin| member.data.drop_copy(owner(pin)))).await;
        member.replicas.lock().retry_full();
    }
}

/// How the pins of a group differ from this member's copies, complete or missing.
struct GroupChanges {
    added: BTreeMap<PinId, Root>,
    /// The pins that were logged since the last read, known ones too.
    changed: Vec<PinId>,
    removed: Vec<PinId>,
    /// Whether it keeps copies from other members' shares of the group, until those are complete.
    has_orphans: bool,
}

/// Compares a group's pins at `version` or later with this member's copies. Only pins that changed
/// since the last time are read, unless some were removed.
async fn read_group(
    member: &Arc<Replicator>,
    of: Group,
    version: u64,
) -> Result<GroupChanges, ClusterError> {
    let kept = kept(member, of).await;
    let since = member.replicas.lock().groups.get(&of).copied().unwrap_or(0);
    let (mut pins, scanned) = read_pins(member, of, since, version).await?;
    let known: BTreeSet<PinId> = kept
        .union(&member.replicas.lock().missing_in(of))
        .copied()
        .collect();
    let new = pins.keys().filter(|pin| !known.contains(pin)).count();
    let changed = pins.keys().copied().collect();
    let mut removed = Vec::new();
    if known.len() + new != scanned {
        if since > 0 {
            pins = read_pins(member, of, 0, version).await?.0;
        }
        removed.extend(known.iter().filter(|pin| !pins.contains_key(pin)));
    }
    pins.retain(|pin, _| !known.contains(pin));

    let may_have_orphans = member.replicas.lock().orphans.contains(&of);
    let needed = if may_have_orphans {
        shares::needed(&member.link, &removed).await?
    } else {
        BTreeSet::new()
    };
    removed.retain(|pin| !needed.contains(pin) || !kept.contains(pin));
    Ok(GroupChanges {
        added: pins,
        changed,
        removed,
        has_orphans: !needed.is_empty(),
    })
}

/// The pins of a group that changed after `since`, and the number of all, from a master that has
/// applied `version`.
async fn read_pins(
    member: &Arc<Replicator>,
    group: Group,
    since: u64,
    version: u64,
) -> Result<(BTreeMap<PinId, Root>, usize), ClusterError> {
    let mut pins = BTreeMap::new();
    let mut scanned = 0;
    let mut after = None;
    loop {
        let request = RpcRequest::Pins {
            group: Some(group),
            since,
            after,
        };
        let RpcResponse::Pins(page) = member.link.call_leader(request, PAGE_TIMEOUT).await? else {
            return Err(unexpected(member.link.peer));
        };
        if page.applied < version {
            return Err(ClusterError::Busy {
                what: "a master that has yet to apply the newest pins",
            });
        }
        let sources = BTreeMap::from_iter(page.sources);
        pins.extend(page.pins.into_iter().map(|(pin, cid)| {
            (
                pin,
                Root {
                    cid,
                    source: sources.get(&pin).copied(),
                },
            )
        }));
        scanned += page.scanned as usize;
        after = page.next;
        if after.is_none() {
            return Ok((pins, scanned));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_names_its_pin_and_begins_with_its_group() {
        let pin = PinId([7; 32]);
        assert_eq!(pin_of(&owner(&pin)), Some(pin));
        assert!(owner(&pin).starts_with(&group_prefix(Group::of(&pin))));
    }
}
