//! The member's side: copies the pins of its groups and reports what is missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};

use crate::{
    base::{Cid, PeerId, alongside, random, time},
    cluster::{
        ClusterError,
        ctx::Ctx,
        resources,
        rpc::{RpcRequest, RpcResponse, unexpected},
        state::PinId,
    },
};

use super::{
    audit,
    group::Group,
    wire::{GroupVersion, HeldGroups, MAX_FAILED, MAX_LISTED, MAX_REASON_BYTES, ReplicaReport},
};

/// Pins that are copied at once, so that small ones share their syncs.
const PARALLEL: usize = 64;
/// Copies that are dropped at once, for the same reason.
const PARALLEL_DROPS: usize = 256;
/// With fewer missing pins each copy is reported at once.
const FEW: usize = 8;
/// With more, a member copies for this many times as long as reading its groups took, up to [`MAX_REST`], before it reads
/// again. Otherwise a stream of new pins keeps it reading, and the leader scanning.
const REST_FACTOR: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(2);
/// How long a call waits at the leader for a change of the groups.
const WAIT: Duration = Duration::from_secs(10);
/// Time limit of a call beyond its wait.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for a page of pins, about 150 kB and twice that with sources, also on a slow link.
const PAGE_LIMIT: Duration = Duration::from_secs(10);
/// The most groups that are read at once. It begins with one and doubles while the reading takes less than [`QUICK`]:
/// far from the leader the round trips of 256 groups take a minute, but on a slow link a page needs all the bandwidth.
const MAX_READS: usize = 32;
const QUICK: Duration = Duration::from_secs(2);
/// Pause after a failed call.
const PAUSE: Duration = Duration::from_secs(1);
/// Shortest and longest pause before a failed copy is tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// The start of the owners of all copies.
const OWNERS: &str = "pin:";

/// The owner of the garbage-collection root of a copy. A group's owners have a common prefix.
fn owner(pin: &PinId) -> String {
    format!("{OWNERS}{pin}")
}

fn group_prefix(group: Group) -> String {
    format!("{OWNERS}{}", data_encoding::HEXLOWER.encode(&group.prefix()))
}

/// The pins of a group that this member has copies of.
async fn kept(ctx: &Ctx, group: Group) -> BTreeSet<PinId> {
    let owners = ctx.data.kept(group_prefix(group)).await;
    owners.iter().filter_map(|owner| pin_of(owner)).filter(|pin| Group::of(pin) == group).collect()
}

fn pin_of(owner: &str) -> Option<PinId> {
    let bytes = data_encoding::HEXLOWER.decode(owner.strip_prefix(OWNERS)?.as_bytes()).ok()?;
    Some(PinId(bytes.try_into().ok()?))
}

/// The content of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Root {
    cid: Cid,
    /// The member to ask first. The DHT knows neither the results of jobs nor the files inside a folder.
    source: Option<PeerId>,
}

/// A pin that is not copied yet.
#[derive(Debug)]
struct Missing {
    root: Root,
    failures: u32,
    reason: Option<String>,
    /// When it may be tried, in milliseconds since boot.
    next_ms: u64,
    running: bool,
    /// It was unpinned while it was being copied: the copy is dropped when it is complete.
    unpinned: bool,
}

/// The member's copies: what it has read of its groups, and what is missing.
#[derive(Default)]
struct Replicas {
    groups: BTreeMap<Group, u64>,
    missing: BTreeMap<PinId, Missing>,
    /// The missing pins that are not being copied, by [`Missing::next_ms`].
    queue: BTreeSet<(u64, PinId)>,
    retries: u64,
    /// See [`ReplicaReport::orphans`]. After a switch of roles they may be the only copies.
    orphans: BTreeSet<Group>,
}

impl Replicas {
    fn add(&mut self, pin: PinId, root: Root) {
        let new = Missing { root, failures: 0, reason: None, next_ms: 0, running: false, unpinned: false };
        if !self.missing.contains_key(&pin) {
            self.queue.insert((new.next_ms, pin));
        }
        self.missing.entry(pin).or_insert(new).unpinned = false;
    }

    fn remove(&mut self, pin: &PinId) {
        match self.missing.get_mut(pin) {
            Some(missing) if missing.running => missing.unpinned = true,
            Some(missing) => {
                self.queue.remove(&(missing.next_ms, *pin));
                self.missing.remove(pin);
            }
            None => {}
        }
    }

    fn retry_now(&mut self) {
        self.missing.values_mut().for_each(|missing| missing.next_ms = 0);
        self.queue = self.queue.iter().map(|(_, pin)| (0, *pin)).collect();
    }

    /// The pins that are missing in a group.
    fn missing_in(&self, of: Group) -> BTreeSet<PinId> {
        let (before, last) = of.bounds();
        let missing = self.missing.range(before..=last).filter(|(_, missing)| !missing.unpinned);
        missing.map(|(pin, _)| *pin).collect()
    }

    fn report(&self) -> ReplicaReport {
        let groups = self.groups.iter().map(|(group, version)| GroupVersion { group: *group, version: *version });
        let (failed, missing): (Vec<_>, Vec<_>) = self
            .missing
            .iter()
            .filter(|(_, missing)| !missing.unpinned)
            .partition(|(_, missing)| missing.reason.is_some());
        let open = (failed.len() + missing.len()) as u64;
        let reason = |missing: &Missing| missing.reason.clone().unwrap_or_default();
        let failed: Vec<_> =
            failed.into_iter().take(MAX_FAILED).map(|(pin, missing)| (*pin, reason(missing))).collect();
        let rest = MAX_LISTED - failed.len();
        ReplicaReport {
            groups: groups.collect(),
            missing: missing.into_iter().take(rest).map(|(pin, _)| *pin).collect(),
            failed,
            open,
            orphans: self.orphans.clone(),
            retries: self.retries,
            ..ReplicaReport::default()
        }
    }

    /// The next copies to make, while `running` are being made.
    fn due(&mut self, running: usize, now_ms: u64) -> Vec<(PinId, Root)> {
        let due = self.queue.extract_if(..=(now_ms, PinId([u8::MAX; 32])), |_| true);
        let mut out = Vec::new();
        for (_, pin) in due.take(PARALLEL.saturating_sub(running)) {
            let Some(missing) = self.missing.get_mut(&pin) else { continue };
            missing.running = true;
            out.push((pin, missing.root));
        }
        out
    }

    /// The time until a copy can be tried again.
    fn next_try(&self, now_ms: u64) -> Duration {
        self.queue.first().map_or(WAIT, |(next, _)| Duration::from_millis(next.saturating_sub(now_ms)))
    }

    /// Takes the result of a copy; returns whether the copy is to be dropped.
    fn done(&mut self, pin: &PinId, result: Result<(), String>, now_ms: u64, jitter: f64) -> bool {
        let unpinned = self.missing.get(pin).is_some_and(|missing| missing.unpinned);
        match result {
            _ if unpinned => drop(self.missing.remove(pin)),
            Ok(()) => drop(self.missing.remove(pin)),
            Err(reason) => {
                let Some(missing) = self.missing.get_mut(pin) else { return false };
                missing.failures += 1;
                missing.running = false;
                missing.reason = Some(shortened(reason));
                let pause = RETRY.0 * 2u32.saturating_pow(missing.failures.min(10) - 1);
                missing.next_ms = now_ms + pause.min(RETRY.1).mul_f64(1.0 + jitter / 4.0).as_millis() as u64;
                self.queue.insert((missing.next_ms, *pin));
            }
        }
        unpinned
    }
}

fn now_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

/// The copies that are being made.
#[derive(Default)]
struct Copies {
    running: FuturesUnordered<BoxFuture<'static, (PinId, Result<(), String>)>>,
    /// Their pins count as missing until [`Copies::advance`].
    ended: Vec<(PinId, Result<(), String>)>,
}

impl Copies {
    /// Records the copies that have ended, and starts those that are due.
    async fn advance(&mut self, ctx: &Ctx, replicas: &mut Replicas) {
        let mut unwanted = Vec::new();
        for (pin, result) in self.ended.drain(..) {
            if let Err(reason) = &result {
                tracing::debug!(%pin, reason, "a pin could not be copied yet");
            }
            if replicas.done(&pin, result, now_ms(), random::fraction()) {
                unwanted.push(pin);
            }
        }
        drop_copies(ctx, &mut unwanted).await;
        for (pin, Root { cid, source }) in replicas.due(self.running.len(), now_ms()) {
            if let Some(source) = source {
                ctx.data.hint(cid, source);
            }
            self.running.push(Box::pin(ctx.data.keep(owner(&pin), cid).map(move |result| (pin, result))));
        }
    }

    /// Awaits `work` while the running copies go on.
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
pub async fn run(ctx: Arc<Ctx>) {
    let orphans = ctx
        .data
        .kept(OWNERS.into())
        .await
        .iter()
        .filter_map(|owner| pin_of(owner))
        .map(|pin| Group::of(&pin))
        .collect();
    let mut replicas = Replicas { orphans, ..Replicas::default() };
    let mut copies = Copies::default();
    let mut asking = ask(&ctx, replicas.report());
    // Blocks may have been lost while the daemon was stopped.
    let mut auditing = audit::now(&ctx, OWNERS);
    loop {
        copies.advance(&ctx, &mut replicas).await;
        tokio::select! {
            answer = &mut asking => {
                let (began, retries) = (time::now(), replicas.retries);
                let followed = match answer {
                    Ok(held) => follow(&ctx, &mut replicas, &mut copies, held).await,
                    Err(e) => Err(e),
                };
                if let Err(e) = followed {
                    tracing::debug!("the pins to copy cannot be read: {e}");
                    copies.during(tokio::time::sleep(PAUSE)).await;
                    copies.advance(&ctx, &mut replicas).await;
                }
                // After `cluster pin recover`.
                if replicas.retries != retries {
                    auditing = audit::now(&ctx, OWNERS);
                }
                asking = ask(&ctx, replicas.report());
                if replicas.missing.len() >= FEW {
                    let rest = tokio::time::sleep(MAX_REST.min(began.elapsed() * REST_FACTOR));
                    asking = rest.then(|()| asking).boxed();
                }
            }
            Some(ended) = copies.running.next() => {
                copies.ended.push(ended);
                copies.advance(&ctx, &mut replicas).await;
                // The leader and `cluster pin add --wait` learn of complete copies at once, and of others in batches.
                if replicas.missing.len() < FEW {
                    asking = ask(&ctx, replicas.report());
                }
            }
            incomplete = &mut auditing => {
                auditing = audit::after_damage(&ctx, OWNERS);
                if copy_again(&ctx, &mut replicas, incomplete).await {
                    asking = ask(&ctx, replicas.report());
                }
            }
            () = tokio::time::sleep(replicas.next_try(now_ms())), if copies.running.len() < PARALLEL => {}
        }
    }
}

/// Counts incomplete copies as missing; false if there is none.
async fn copy_again(ctx: &Ctx, replicas: &mut Replicas, incomplete: Vec<(String, Cid)>) -> bool {
    let mut copies = 0;
    for (owner, cid) in incomplete {
        // It may have been unpinned since the audit.
        if let Some(pin) = pin_of(&owner)
            && !ctx.data.kept(owner).await.is_empty()
        {
            replicas.add(pin, Root { cid, source: None });
            copies += 1;
        }
    }
    if copies > 0 {
        tracing::warn!(
            copies,
            "copies of the cluster's pins have lost blocks, which are fetched again; check the disk"
        );
    }
    copies > 0
}

/// The end of a long reason, where its remedy is.
fn shortened(reason: String) -> String {
    const CUT: &str = "… ";
    if reason.len() <= MAX_REASON_BYTES {
        return reason;
    }
    let end = &reason[reason.ceil_char_boundary(reason.len() - (MAX_REASON_BYTES - CUT.len()))..];
    format!("{CUT}{}", end.split_once(' ').map_or(end, |(_, words)| words))
}

/// Reports to the leader and asks for this member's groups; the answer waits for a change.
fn ask(ctx: &Arc<Ctx>, report: ReplicaReport) -> BoxFuture<'static, Result<HeldGroups, ClusterError>> {
    let ctx = ctx.clone();
    Box::pin(async move {
        let resources = resources::measure(ctx.repo.dir(), ctx.metrics.attempts());
        let mut unreached = ctx.candidates(None);
        unreached.retain(|master| !ctx.net.peers().is_connected(master));
        let report = ReplicaReport { resources, unreached, ..report };
        let request = RpcRequest::Replicas { report: Box::new(report), wait_ms: WAIT.as_millis() as u32 };
        match ctx.call_leader(request, WAIT + CALL_LIMIT).await? {
            RpcResponse::Replicas(held) => Ok(held),
            _ => Err(unexpected(ctx.peer)),
        }
    })
}

/// Takes in the groups that this member has to hold. Far from the leader that takes seconds, so the copies go on.
async fn follow(
    ctx: &Arc<Ctx>,
    replicas: &mut Replicas,
    copies: &mut Copies,
    held: HeldGroups,
) -> Result<(), ClusterError> {
    ctx.data.set_copy_rate(held.copy_rate);
    if replicas.retries != held.retries {
        replicas.retries = held.retries;
        replicas.retry_now();
    }
    let wanted: BTreeSet<Group> = held.groups.iter().map(|held| held.group).collect();
    let had: BTreeSet<Group> = replicas.groups.keys().chain(&held.covered).copied().collect();
    let mut unwanted = Vec::new();
    for group in had.difference(&wanted) {
        replicas.groups.remove(group);
        replicas.orphans.remove(group);
        replicas.missing_in(*group).iter().for_each(|pin| replicas.remove(pin));
        unwanted.extend(kept(ctx, *group).await);
        if unwanted.len() >= PARALLEL_DROPS {
            drop_copies(ctx, &mut unwanted).await;
        }
    }
    drop_copies(ctx, &mut unwanted).await;
    let changed = |held: &GroupVersion| replicas.groups.get(&held.group) != Some(&held.version);
    let (mut unread, mut at_once) = (held.groups.into_iter().filter(changed).collect::<Vec<_>>().into_iter(), 1);
    while unread.len() > 0 {
        let (began, known) = (time::now(), &*replicas);
        let reads = unread.by_ref().take(at_once).map(|GroupVersion { group, version }| async move {
            read_group(ctx, known, group, version).await.map(|changes| (group, version, changes))
        });
        // A read takes a pin from the stored copies or the missing ones: none may leave the latter meanwhile.
        let read = copies.during(join_all(reads)).await;
        at_once = if began.elapsed() < QUICK { MAX_READS.min(2 * at_once) } else { at_once.div_ceil(2) };
        let applied = read.into_iter().try_for_each(|read| {
            let (group, version, GroupChanges { added, removed }) = read?;
            removed.iter().for_each(|pin| replicas.remove(pin));
            unwanted.extend(removed);
            added.into_iter().for_each(|(pin, root)| replicas.add(pin, root));
            replicas.groups.insert(group, version);
            replicas.orphans.remove(&group);
            Ok::<_, ClusterError>(())
        });
        drop_copies(ctx, &mut unwanted).await;
        applied?;
        copies.advance(ctx, replicas).await;
    }
    Ok(())
}

/// Drops the copies of these pins, and empties the list.
async fn drop_copies(ctx: &Ctx, pins: &mut Vec<PinId>) {
    for part in std::mem::take(pins).chunks(PARALLEL_DROPS) {
        join_all(part.iter().map(|pin| ctx.data.drop_copy(owner(pin)))).await;
    }
}

/// How the pins of a group differ from this member's copies, complete or missing.
struct GroupChanges {
    added: BTreeMap<PinId, Root>,
    removed: Vec<PinId>,
}

/// Compares a group's pins at `version` or later with this member's copies. Only pins that changed since the last time are
/// read, unless some were removed.
async fn read_group(
    ctx: &Arc<Ctx>,
    replicas: &Replicas,
    of: Group,
    version: u64,
) -> Result<GroupChanges, ClusterError> {
    let kept = kept(ctx, of).await;
    let since = replicas.groups.get(&of).copied().unwrap_or(0);
    let (mut pins, scanned) = read_pins(ctx, of, since, version).await?;
    let known: BTreeSet<PinId> = kept.union(&replicas.missing_in(of)).copied().collect();
    let new = pins.keys().filter(|pin| !known.contains(pin)).count();
    let mut removed = Vec::new();
    if known.len() + new != scanned {
        if since > 0 {
            pins = read_pins(ctx, of, 0, version).await?.0;
        }
        removed.extend(known.iter().filter(|pin| !pins.contains_key(pin)));
    }
    pins.retain(|pin, _| !known.contains(pin));
    Ok(GroupChanges { added: pins, removed })
}

/// The pins of a group that changed after `since`, and the number of all, from a master that has applied `version`.
async fn read_pins(
    ctx: &Arc<Ctx>,
    group: Group,
    since: u64,
    version: u64,
) -> Result<(BTreeMap<PinId, Root>, usize), ClusterError> {
    let (mut pins, mut scanned, mut after) = (BTreeMap::new(), 0, None);
    loop {
        let request = RpcRequest::Pins { group: Some(group), since, after };
        let RpcResponse::Pins(page) = ctx.call_leader(request, PAGE_LIMIT).await? else {
            return Err(unexpected(ctx.peer));
        };
        if page.applied < version {
            return Err(ClusterError::Busy { what: "a master that has yet to apply the newest pins" });
        }
        let sources = BTreeMap::from_iter(page.sources);
        pins.extend(page.pins.into_iter().map(|(pin, cid)| (pin, Root { cid, source: sources.get(&pin).copied() })));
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

    fn root() -> Root {
        Root { cid: Cid::new_v1(0x55, crate::base::cid::Hash::Sha2_256.digest(b"x").unwrap()), source: None }
    }

    #[test]
    fn failed_copies_are_tried_again_ever_later() {
        let (pin, mut replicas) = (PinId([7; 32]), Replicas::default());
        assert_eq!(pin_of(&owner(&pin)), Some(pin));
        assert!(owner(&pin).starts_with(&group_prefix(Group::of(&pin))));
        replicas.add(pin, root());
        let mut now = 0;
        for (nth, pause) in [5_000, 10_000, 20_000].into_iter().enumerate() {
            assert_eq!(replicas.due(0, now), [(pin, root())]);
            assert!(replicas.due(0, now).is_empty(), "it is running");
            replicas.done(&pin, Err("no provider".into()), now, 0.0);
            assert_eq!(replicas.next_try(now), Duration::from_millis(pause), "failure {nth}");
            let report = replicas.report();
            assert_eq!((report.open, report.missing.len(), &report.failed[0].1[..]), (1, 0, "no provider"));
            now += pause;
        }
        assert!(replicas.due(PARALLEL, now).is_empty());
        assert!(!replicas.done(&pin, Ok(()), now, 0.0));
        assert_eq!(replicas.report(), ReplicaReport::default());
    }

    #[test]
    fn a_long_reason_keeps_its_remedy() {
        let reason = shortened(format!("{}; raise storage.max", "voll ä ".repeat(40)));
        assert!(reason.len() <= MAX_REASON_BYTES && reason.ends_with("; raise storage.max"), "{reason}");
        assert!(shortened("ä".repeat(200)).len() <= MAX_REASON_BYTES);
    }

    #[test]
    fn a_pin_that_is_removed_and_added_while_it_is_copied_keeps_its_copy() {
        let (pin, mut replicas) = (PinId([7; 32]), Replicas::default());
        for (again, dropped) in [(false, true), (true, false)] {
            replicas.add(pin, root());
            assert_eq!(replicas.due(0, 0).len(), 1);
            replicas.remove(&pin);
            assert_eq!((replicas.report(), replicas.missing_in(Group::of(&pin)).len()), (ReplicaReport::default(), 0));
            if again {
                replicas.add(pin, root());
            }
            assert!(replicas.due(0, 0).is_empty(), "one copy at a time");
            assert_eq!(replicas.done(&pin, Ok(()), 0, 0.0), dropped);
            assert!(replicas.missing.is_empty());
        }
    }
}
