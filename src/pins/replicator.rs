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

use ipfs_kit_base::{
    Cid, alongside, random,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    link::{
        ask,
        pin_messages::{GroupVersion, HeldGroups, PAGE, ReplicaReport},
    },
    local::{boot_ms, options::CopyError, resources},
    model::ClusterError,
    state::{PinId, group::Group},
};

use super::{Replicator, audit, pacing, probe, replicas::Root, shares, space};
use crate::parts::copying::{self, CopyTask};

/// The number of copies that are dropped concurrently, so that they share their disk syncs.
const PARALLEL_DROPS: usize = 256;
/// With fewer missing pins than this, each finished copy is reported at once.
pub(super) const SMALL_BACKLOG: usize = 8;
/// With a larger backlog, the next report is delayed by this multiple of the time that reading the
/// groups took, up to [`MAX_REPORT_DELAY`]. Otherwise a stream of new pins would keep the member
/// reading, and the leader scanning.
const REPORT_DELAY_FACTOR: u32 = 20;
const MAX_REPORT_DELAY: Duration = Duration::from_secs(2);
/// How long a call waits at the leader for a change of the groups.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a call may take beyond [`LONG_POLL_TIMEOUT`].
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a page of pins. It allows for 150 kB, or twice that with sources, on a slow
/// link.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of groups that are read concurrently. The number starts at one, and doubles
/// while a batch takes less than [`FAST_READ_THRESHOLD`]: far from the leader 256 round trips take
/// a minute, but on a slow link one page needs all the bandwidth.
const MAX_READS: usize = 32;
const FAST_READ_THRESHOLD: Duration = Duration::from_secs(2);
/// The interval at which time slices are checked.
const PREEMPT_INTERVAL: Duration = Duration::from_millis(250);
/// The common prefix of the hold owners of all copies.
const OWNER_PREFIX: &str = ipfs_kit_store::pins::OwnerKind::ClusterCopy.prefix();

/// The owner of the garbage-collection root of a copy. A group's owners have a common prefix.
fn owner(pin: &PinId) -> String {
    format!("{OWNER_PREFIX}{pin}")
}

fn group_prefix(group: Group) -> String {
    format!(
        "{OWNER_PREFIX}{}",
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
        .kept(OWNER_PREFIX.into())
        .await
        .iter()
        .filter_map(|owner| pin_of(owner))
        .map(|pin| Group::of(&pin))
        .collect()
}

/// The inverse of [`owner`].
fn pin_of(owner: &str) -> Option<PinId> {
    let bytes = data_encoding::HEXLOWER
        .decode(owner.strip_prefix(OWNER_PREFIX)?.as_bytes())
        .ok()?;
    Some(PinId(bytes.try_into().ok()?))
}

/// A pin, and the result of its copy unless that was aborted.
type EndedCopy = (PinId, Option<Result<(), CopyError>>);

/// The copies that are being made.
#[derive(Default)]
struct RunningCopies {
    running: FuturesUnordered<BoxFuture<'static, EndedCopy>>,
    aborts: BTreeMap<PinId, AbortHandle>,
    /// Copies that have ended. Their pins count as missing until [`RunningCopies::advance`].
    ended: Vec<EndedCopy>,
}

impl RunningCopies {
    /// Records the copies that have ended, aborts the needless ones, and starts those that are due.
    async fn advance(&mut self, member: &Replicator) {
        let mut unwanted = Vec::new();
        for (pin, result) in self.ended.drain(..) {
            self.aborts.remove(&pin);
            if let Some(Err(CopyError { reason, .. })) = &result {
                debug!(%pin, reason, "failed to copy a pin; will retry");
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
        for (pin, copy) in &self.aborts {
            if replicas.is_needless(pin) {
                copy.abort();
            }
        }

        for (pin, Root { cid, source }) in replicas.due(boot_ms()) {
            let task = CopyTask {
                link: member.link.clone(),
                data: member.data.clone(),
                pin,
                owner: owner(&pin),
                root: cid,
                source,
            };
            let (copy, abort) = abortable(copying::copy(task));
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
        for (pin, is_stored) in pins.into_iter().zip(stored) {
            if is_stored {
                queue.found(pin);
            }
        }
        for pin in queue.preempt(boot_ms()) {
            if let Some(copy) = self.aborts.get(&pin) {
                copy.abort();
            }
        }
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
    let mut copies = RunningCopies::default();
    let mut probing = FuturesUnordered::new();

    // Blocks may have been lost while the daemon was stopped.
    let has_copies = !replicas().orphans.is_empty();
    if has_copies && member.link.repo.blocks().may_lack_blocks().await {
        replicas().mark_suspect();
    }
    let mut auditing = audit::now(&member.data, OWNER_PREFIX).fuse();
    let mut is_audit_outdated = false;
    let mut damage = member.data.damaged();
    let mut restoring = Fuse::<BoxFuture<'_, Vec<PinId>>>::terminated();

    let mut polling = poll_leader(&member);
    let mut retry = Retry::new(retry::SERVICE);
    let mut tick = tokio::time::interval(PREEMPT_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        copies.advance(&member).await;
        let unprobed = replicas()
            .queue
            .take_unprobed(if probing.is_empty() { PAGE } else { 0 });
        if !unprobed.is_empty() {
            probing.push(probe::find(member.link.clone(), replicas().roots(unprobed)));
        }

        let next_retry_delay = replicas().next_retry_delay(boot_ms());
        tokio::select! {
            answer = &mut polling => {
                let started = time::now();
                let retries = replicas().retries;
                let applied = match answer {
                    Ok(held) => apply_assignment(&member, &mut copies, held).await,
                    Err(e) => Err(e),
                };
                match applied {
                    Ok(()) => retry.reset(),
                    Err(e) => {
                        debug!("failed to read the pins to copy: {e}");
                        copies.during(retry.wait()).await;
                        copies.advance(&member).await;
                    }
                }

                // `cluster pin recover` raises the counter, and also asks for an audit.
                if replicas().retries != retries {
                    auditing = audit::now(&member.data, OWNER_PREFIX).fuse();
                }

                polling = poll_leader(&member);
                if replicas().len() >= SMALL_BACKLOG {
                    let delay = MAX_REPORT_DELAY.min(started.elapsed() * REPORT_DELAY_FACTOR);
                    polling = tokio::time::sleep(delay).then(|()| polling).boxed();
                }
            }
            Some(ended) = copies.running.next() => {
                copies.ended.push(ended);
                copies.advance(&member).await;
                // The leader learns of the last copies at once, and of others in batches.
                if replicas().len() < SMALL_BACKLOG {
                    polling = poll_leader(&member);
                }
            }
            () = &mut damage => {
                damage = member.data.damaged();
                // A running audit is not restarted, or repeated losses would keep it from ending.
                is_audit_outdated = !auditing.is_terminated();
                if !is_audit_outdated {
                    auditing = audit::after_damage(&member.data, OWNER_PREFIX).fuse();
                }
                if replicas().mark_suspect() {
                    polling = poll_leader(&member);
                }
            }
            incomplete = &mut auditing => {
                let mut report_changed = copy_again(&member, incomplete).await;
                if std::mem::take(&mut is_audit_outdated) {
                    auditing = audit::now(&member.data, OWNER_PREFIX).fuse();
                } else {
                    report_changed |= replicas().clear_suspect();
                }
                if report_changed {
                    restoring = audit::restored(&member, owner).boxed().fuse();
                    polling = poll_leader(&member);
                }
            }
            restored = &mut restoring => {
                if !restored.is_empty() {
                    for pin in &restored {
                        replicas().restore(pin);
                    }
                    restoring = audit::restored(&member, owner).boxed().fuse();
                    polling = poll_leader(&member);
                }
            }
            Some(found) = probing.next() => {
                for (pin, peer) in found {
                    replicas().found(pin, (peer != member.link.peer).then_some(peer));
                }
            }
            _ = tick.tick(), if !copies.aborts.is_empty() => copies.preempt(&member).await,
            () = tokio::time::sleep(next_retry_delay) => {}
        }
    }
}

/// Queues incomplete copies to be fetched again. Returns whether there were any.
async fn copy_again(member: &Replicator, incomplete: Vec<(String, Cid)>) -> bool {
    let mut copies = 0;
    for (owner, cid) in incomplete {
        // The pin may have been removed since the audit.
        if let Some(pin) = pin_of(&owner)
            && !member.data.kept(owner).await.is_empty()
        {
            member.replicas.lock().add_damaged(pin, cid);
            copies += 1;
        }
    }

    if copies > 0 {
        warn!(
            copies,
            "copies of the cluster's pins have lost blocks; fetching them again. Check the disk \
             and the tiers"
        );
    }
    copies > 0
}

/// Reports to the leader and asks for this member's groups; the answer waits for a change.
fn poll_leader(member: &Arc<Replicator>) -> BoxFuture<'static, Result<HeldGroups, ClusterError>> {
    let member = member.clone();
    let report = member.replicas.lock().report();

    Box::pin(async move {
        let resources = resources::usable(&member.link.repo, member.link.metrics.attempts());
        let mut unreached = member.link.candidates(None);
        unreached.retain(|master| !member.link.net.peers().is_connected(master));
        let report = ReplicaReport {
            resources,
            unreached,
            ..report
        };

        let call = ask::Replicas(Box::new(report), LONG_POLL_TIMEOUT.as_millis() as u32);
        member
            .link
            .ask_leader(call, LONG_POLL_TIMEOUT + CALL_TIMEOUT)
            .await
    })
}

/// Applies the leader's list of the groups that this member has to hold. Far from the leader that
/// takes seconds, so the running copies continue meanwhile.
async fn apply_assignment(
    member: &Arc<Replicator>,
    copies: &mut RunningCopies,
    held: HeldGroups,
) -> Result<(), ClusterError> {
    copies
        .during(space::adopt_log(&member.link, held.log))
        .await?;
    pacing::update_limit(member, |limit| limit.setting = held.copy_rate);

    let previous_retries = std::mem::replace(&mut member.replicas.lock().retries, held.retries);
    if previous_retries != held.retries {
        member.replicas.lock().queue.retry_now();
    }

    release_groups(member, &held).await;
    read_changed_groups(member, copies, held.groups).await
}

/// Forgets the groups that are no longer assigned to this member, and drops their copies.
/// Orphaned copies stay until the leader confirms that their groups are complete elsewhere.
async fn release_groups(member: &Replicator, held: &HeldGroups) {
    let replicas = || member.replicas.lock();
    let wanted: BTreeSet<Group> = held.groups.iter().map(|held| held.group).collect();

    let previous_log = std::mem::replace(&mut replicas().log, held.log);
    if previous_log != 0 && previous_log != held.log {
        // The cluster was restored from a backup, whose placement may name members that have long
        // passed their copies on to this one.
        let groups = std::mem::take(&mut replicas().groups);
        for group in groups.into_keys().filter(|group| !wanted.contains(group)) {
            replicas().release(group);
        }
        replicas().orphans = kept_groups(member).await;
    }

    let previous: BTreeSet<Group> = replicas()
        .groups
        .keys()
        .chain(&held.covered)
        .copied()
        .collect();
    let mut unwanted = Vec::new();
    for group in previous.difference(&wanted) {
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
}

/// Reads the groups that have a new version or orphaned copies, starts to copy their new pins,
/// and drops the removed ones.
async fn read_changed_groups(
    member: &Arc<Replicator>,
    copies: &mut RunningCopies,
    mut groups: Vec<GroupVersion>,
) -> Result<(), ClusterError> {
    groups.retain(|held| {
        let replicas = member.replicas.lock();
        replicas.groups.get(&held.group) != Some(&held.version)
            || replicas.orphans.contains(&held.group)
    });

    let mut unread = groups.into_iter();
    let mut batch_size = 1;
    while unread.len() > 0 {
        let started = time::now();
        let reads = unread
            .by_ref()
            .take(batch_size)
            .map(|GroupVersion { group, version }| read_group(member, group, version));
        // A read looks for each pin among the stored copies and then the missing ones, so no pin
        // may leave the missing set meanwhile: `advance` has to wait.
        let results = copies.during(join_all(reads)).await;
        batch_size = if started.elapsed() < FAST_READ_THRESHOLD {
            MAX_READS.min(2 * batch_size)
        } else {
            batch_size.div_ceil(2)
        };

        // The removals before a failed read are carried out too.
        let mut unwanted = Vec::new();
        let applied = results.into_iter().try_for_each(|changes| {
            unwanted.extend(changes?.apply(member));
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
    group: Group,
    /// The version at which the group was read.
    version: u64,
    added: BTreeMap<PinId, Root>,
    /// The pins that were logged since the last read, known ones too.
    changed: Vec<PinId>,
    removed: Vec<PinId>,
    /// Whether this member keeps copies from other members' shares of the group, until those are
    /// complete.
    has_orphans: bool,
}

impl GroupChanges {
    /// Updates the member's missing pins. Returns the pins whose copies the caller must drop.
    fn apply(self, member: &Replicator) -> Vec<PinId> {
        let mut replicas = member.replicas.lock();
        for pin in &self.removed {
            replicas.remove(pin);
        }
        for (pin, root) in self.added {
            replicas.add(pin, root);
        }

        replicas.mark_read(self.group, self.version, &self.changed);
        if self.has_orphans {
            replicas.orphans.insert(self.group);
        }
        self.removed
    }
}

/// Compares a group's pins at `version` or later with this member's copies. Only pins that changed
/// since the last time are read, unless some were removed.
async fn read_group(
    member: &Arc<Replicator>,
    group: Group,
    version: u64,
) -> Result<GroupChanges, ClusterError> {
    let kept = kept(member, group).await;
    let since = member
        .replicas
        .lock()
        .groups
        .get(&group)
        .copied()
        .unwrap_or(0);
    let (mut pins, scanned) = read_pins(member, group, since, version).await?;
    let known: BTreeSet<PinId> = kept
        .union(&member.replicas.lock().missing_in(group))
        .copied()
        .collect();
    let new = pins.keys().filter(|pin| !known.contains(pin)).count();
    let changed = pins.keys().copied().collect();

    // If the counts differ, pins were removed. Only the full list shows which.
    let mut removed = Vec::new();
    if known.len() + new != scanned {
        if since > 0 {
            pins = read_pins(member, group, 0, version).await?.0;
        }
        removed.extend(known.iter().filter(|pin| !pins.contains_key(pin)));
    }
    pins.retain(|pin, _| !known.contains(pin));

    let may_have_orphans = member.replicas.lock().orphans.contains(&group);
    let needed = if may_have_orphans {
        shares::needed(&member.link, &removed).await?
    } else {
        BTreeSet::new()
    };
    removed.retain(|pin| !needed.contains(pin) || !kept.contains(pin));

    Ok(GroupChanges {
        group,
        version,
        added: pins,
        changed,
        removed,
        has_orphans: !needed.is_empty(),
    })
}

/// Reads the pins of a group that changed after `since`, and the group's total number of pins, from
/// a master that has applied `version`.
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
        let call = ask::Pins(Some(group), since, after);
        let page = member.link.ask_leader(call, PAGE_TIMEOUT).await?;
        if page.applied < version {
            return Err(ClusterError::Busy {
                what: "the leader has not applied the newest pins yet",
            });
        }

        let sources = BTreeMap::from_iter(page.sources);
        for (pin, cid) in page.pins {
            let source = sources.get(&pin).copied();
            pins.insert(pin, Root { cid, source });
        }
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
