//! Sans-IO: leases on attempts, on the leader's side and on the worker's.
//!
//! A worker owns an attempt until its lease expires. Leases make stale attempts rare; fences make
//! them harmless. The worker counts from when it *sent* the acknowledged heartbeat, the leader from
//! when it received it, and the worker stops 2.5 seconds before the lease ends: always before the
//! leader assigns the task again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::model::{Fence, TaskId};

/// How long a lease runs without renewal.
pub(crate) const LEASE_MS: u64 = 10_000;
/// After this long without an acknowledged heartbeat the worker stops its attempts itself.
pub(crate) const SELF_STOP_MS: u64 = 7_500;
/// The limit of [`extension_ms`], which lengthens both [`LEASE_MS`] and [`SELF_STOP_MS`].
const MAX_EXTENSION_MS: u64 = 10_000;

/// By how much leases are longer with this election timeout. Attempts have to outlast an election,
/// which begins up to two timeouts after the leader has vanished, and may be repeated.
pub(crate) fn extension_ms(election_max_ms: u64) -> u64 {
    election_max_ms
        .saturating_sub(1_000)
        .saturating_mul(4)
        .min(MAX_EXTENSION_MS)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    fence: Fence,
    node: NodeId,
    /// When the lease expires; 0 if the attempt was lost in a crash.
    ends_ms: u64,
    /// When the assignment was last sent.
    sent_ms: u64,
    /// Whether the worker has listed the attempt as running.
    started: bool,
}

/// The leases that the leader granted, and each node's tasks.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    leases: BTreeMap<TaskId, Lease>,
    tasks: BTreeMap<NodeId, BTreeSet<TaskId>>,
    /// Each node's cancelled attempts that may still run, with the time until which that is assumed.
    lingering: BTreeMap<NodeId, BTreeMap<TaskId, u64>>,
    extension_ms: u64,
}

/// The differences between a worker's running attempts and its leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// Attempts that the worker runs without a lease: to be cancelled.
    pub cancel: Vec<(TaskId, Fence)>,
    /// Leased attempts that the worker does not run: to be assigned to it again.
    pub tell: Vec<(TaskId, Fence)>,
}

impl Leases {
    /// An empty set of leases, each of which will be longer by `extension_ms`.
    pub(crate) fn extended(extension_ms: u64) -> Self {
        Leases {
            extension_ms,
            ..Leases::default()
        }
    }

    /// Grants a lease for a new attempt, or for one that a new leader found in the log. A later
    /// fence replaces an earlier.
    pub fn grant(&mut self, task: TaskId, fence: Fence, node: NodeId, now_ms: u64) {
        let ends_ms = now_ms.saturating_add(LEASE_MS + self.extension_ms);
        let lease = Lease {
            fence,
            node,
            ends_ms,
            sent_ms: now_ms,
            started: false,
        };
        if self
            .leases
            .get(&task)
            .is_some_and(|known| known.fence > fence)
        {
            return;
        }

        self.end(&task);
        self.leases.insert(task, lease);
        self.tasks.entry(node).or_default().insert(task);
    }

    /// Renews the leases that a heartbeat of `node` lists as running. An assignment sent less than
    /// `grace_ms` ago may not have arrived yet and is not repeated.
    pub fn reconcile(
        &mut self,
        node: NodeId,
        running: &[(TaskId, Fence)],
        grace_ms: u64,
        renew: bool,
        now_ms: u64,
    ) -> Reconciled {
        let mut differences = Reconciled::default();
        for &(task, fence) in running {
            match self.leases.get_mut(&task) {
                Some(lease) if lease.fence == fence && lease.node == node => {
                    lease.started = true;
                    if renew {
                        lease.ends_ms = now_ms.saturating_add(LEASE_MS + self.extension_ms);
                    }
                }
                _ => differences.cancel.push((task, fence)),
            }
        }

        if let Some(lingering) = self.lingering.get_mut(&node) {
            lingering.values_mut().for_each(|until_ms| *until_ms = 0);
            for (task, _) in running {
                if let Some(until_ms) = lingering.get_mut(task) {
                    *until_ms = now_ms.saturating_add(LEASE_MS);
                }
            }
        }

        let running = BTreeSet::from_iter(running.iter().copied());
        for task in self.tasks.get(&node).into_iter().flatten() {
            let Some(lease) = self.leases.get_mut(task) else {
                continue;
            };
            let runs = running.contains(&(*task, lease.fence));
            if !runs && lease.ends_ms > 0 && now_ms.saturating_sub(lease.sent_ms) >= grace_ms {
                lease.sent_ms = now_ms;
                differences.tell.push((*task, lease.fence));
            }
        }
        differences
    }

    /// Expires the leases of attempts that `node` had started and no longer runs, because it has
    /// crashed. If they were sent again with the same fence they would not count as attempts, and a
    /// task that kills its worker would never end.
    pub(crate) fn expire_lost(&mut self, node: NodeId, running: &[(TaskId, Fence)]) {
        let running = BTreeSet::from_iter(running.iter().copied());
        for task in self.tasks.get(&node).into_iter().flatten() {
            let Some(lease) = self.leases.get_mut(task) else {
                continue;
            };
            if lease.started && !running.contains(&(*task, lease.fence)) {
                lease.ends_ms = 0;
            }
        }
    }

    /// Lengthens all leases by a time in which the leader may have missed their renewals.
    pub(crate) fn postpone(&mut self, delay_ms: u64) {
        for lease in self.leases.values_mut().filter(|lease| lease.ends_ms > 0) {
            lease.ends_ms = lease.ends_ms.saturating_add(delay_ms);
        }
    }

    /// Removes the lease of a task whose attempt has ended.
    pub fn end(&mut self, task: &TaskId) {
        let Some(lease) = self.leases.remove(task) else {
            return;
        };
        if let Some(tasks) = self.tasks.get_mut(&lease.node)
            && tasks.remove(task)
            && tasks.is_empty()
        {
            self.tasks.remove(&lease.node);
        }
    }

    /// Counts the attempt of a task that has ended as running, while the heartbeats of `node` list
    /// it.
    pub(crate) fn linger(&mut self, task: TaskId, node: NodeId, now_ms: u64) {
        let until_ms = now_ms.saturating_add(LEASE_MS);
        self.lingering
            .entry(node)
            .or_default()
            .insert(task, until_ms);
    }

    pub(crate) fn is_lingering(&self, task: &TaskId, node: NodeId) -> bool {
        let lingering = self.lingering.get(&node);
        lingering.is_some_and(|tasks| tasks.contains_key(task))
    }

    /// Removes and returns the tasks of [`Leases::linger`] whose attempts have ended.
    pub(crate) fn take_lingered(&mut self, now_ms: u64) -> Vec<TaskId> {
        let mut ended = Vec::new();
        self.lingering.retain(|_, tasks| {
            let due = tasks.extract_if(.., |_, until_ms| *until_ms <= now_ms);
            ended.extend(due.map(|(task, _)| task));
            !tasks.is_empty()
        });
        ended
    }

    /// Attempts whose lease has expired. They stay until [`Leases::end`] or a new
    /// [`Leases::grant`].
    pub fn expired(&self, now_ms: u64) -> Vec<(TaskId, Fence)> {
        self.leases
            .iter()
            .filter(|(_, lease)| lease.ends_ms <= now_ms)
            .map(|(task, lease)| (*task, lease.fence))
            .collect()
    }

    /// The attempts of `node`.
    pub fn of(&self, node: NodeId) -> Vec<(TaskId, Fence)> {
        let own = self.tasks.get(&node).into_iter().flatten();
        own.filter_map(|task| Some((*task, self.leases.get(task)?.fence)))
            .collect()
    }

    /// How many attempts `node` has.
    pub fn load(&self, node: NodeId) -> u32 {
        self.tasks.get(&node).map_or(0, |tasks| tasks.len() as u32)
    }

    /// The attempt that is current for a task.
    pub fn current(&self, task: &TaskId) -> Option<(Fence, NodeId)> {
        self.leases.get(task).map(|lease| (lease.fence, lease.node))
    }

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }
}

/// The worker's side: whether its leases are still valid.
#[derive(Clone, Debug)]
pub struct LeaseGuard {
    /// The sequence number and the time of each unacknowledged heartbeat.
    sent: VecDeque<(u64, u64)>,
    renewed_ms: u64,
    extension_ms: u64,
}

/// The maximum number of unacknowledged heartbeats that are remembered; older ones could not renew
/// a lease any more.
const MAX_SENT: usize = 32;

impl LeaseGuard {
    /// A guard whose leases were renewed at `now_ms`.
    pub fn new(now_ms: u64) -> Self {
        LeaseGuard {
            sent: VecDeque::new(),
            renewed_ms: now_ms,
            extension_ms: 0,
        }
    }

    /// Sets by how much the leader's leases are longer.
    pub fn extend(&mut self, extension_ms: u64) {
        self.extension_ms = extension_ms.min(MAX_EXTENSION_MS);
    }

    /// Heartbeat `seq` is sent at `now_ms`. The numbers begin again in each session.
    pub fn sent(&mut self, seq: u64, now_ms: u64) {
        self.sent.retain(|(before, _)| *before < seq);
        if self.sent.len() == MAX_SENT {
            self.sent.pop_front();
        }
        self.sent.push_back((seq, now_ms));
    }

    /// The leader acknowledged heartbeat `seq`: the leases are renewed from the time it was sent.
    pub fn acknowledged(&mut self, seq: u64) {
        while let Some(&(sent_seq, sent_ms)) = self.sent.front() {
            if sent_seq > seq {
                break;
            }
            self.sent.pop_front();
            if sent_seq == seq {
                self.renewed_ms = self.renewed_ms.max(sent_ms);
            }
        }
    }

    /// An attempt was assigned while none ran: the assignment itself counts as an acknowledgement.
    pub fn assigned(&mut self, now_ms: u64) {
        self.renewed_ms = self.renewed_ms.max(now_ms);
    }

    /// The time since the leases were last renewed.
    pub(crate) fn unrenewed_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.renewed_ms)
    }

    /// Whether all attempts must stop now.
    pub(crate) fn must_stop(&self, now_ms: u64) -> bool {
        self.unrenewed_ms(now_ms) >= SELF_STOP_MS + self.extension_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: TaskId = TaskId([1; 32]);
    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn fence(index: u64) -> Fence {
        Fence { epoch: 1, index }
    }

    #[test]
    fn a_lease_lasts_as_long_as_it_is_renewed() {
        let mut leases = Leases::default();
        leases.grant(T, fence(5), A, 0);
        assert!(leases.expired(9_999).is_empty());

        assert_eq!(
            leases.reconcile(A, &[(T, fence(5))], 3_000, true, 9_000),
            Reconciled::default()
        );
        assert!(leases.expired(18_999).is_empty());
        assert_eq!(leases.expired(19_000), vec![(T, fence(5))]);

        // A heartbeat renews nothing while no majority confirms the leader.
        leases.reconcile(A, &[(T, fence(5))], 3_000, false, 18_000);
        assert_eq!(leases.expired(19_000), vec![(T, fence(5))]);

        leases.end(&T);
        assert!(leases.is_empty());
    }

    #[test]
    fn the_leaders_delay_lengthens_leases_but_revives_no_lost_attempt() {
        let crashed = (TaskId([2; 32]), fence(6));
        let mut leases = Leases::default();
        leases.grant(T, fence(5), A, 0);
        leases.grant(crashed.0, crashed.1, B, 0);
        leases.reconcile(B, &[crashed], 3_000, true, 0);
        leases.expire_lost(B, &[]);

        leases.postpone(4_000);
        assert_eq!(leases.expired(1), [crashed]);
        assert_eq!(leases.expired(13_999), [crashed]);
        assert_eq!(leases.expired(14_000), [(T, fence(5)), crashed]);
    }

    #[test]
    fn another_workers_attempt_is_cancelled_and_renews_nothing() {
        let mut leases = Leases::default();
        leases.grant(T, fence(5), A, 0);
        leases.grant(T, fence(9), B, 11_000);
        leases.grant(T, fence(5), A, 11_500);
        assert_eq!(
            leases.current(&T),
            Some((fence(9), B)),
            "a fence never goes back"
        );

        let late = leases.reconcile(A, &[(T, fence(5))], 3_000, true, 12_000);
        assert_eq!(late.cancel, vec![(T, fence(5))]);
        assert_eq!((leases.load(A), leases.load(B)), (0, 1));

        leases.grant(TaskId([2; 32]), fence(10), B, 11_600);
        assert_eq!(leases.load(B), 2);
        leases.end(&TaskId([2; 32]));
        leases.end(&TaskId([2; 32]));
        assert_eq!(leases.load(B), 1);
        assert_eq!(leases.expired(21_000), vec![(T, fence(9))]);

        let impostor = leases.reconcile(A, &[(T, fence(9))], 3_000, true, 20_000);
        assert_eq!(impostor.cancel, vec![(T, fence(9))]);
        assert_eq!(leases.expired(21_000), vec![(T, fence(9))]);
    }

    #[test]
    fn an_assignment_that_the_worker_does_not_list_is_sent_again() {
        let mut leases = Leases::default();
        leases.grant(T, fence(5), A, 0);

        assert!(leases.reconcile(A, &[], 3_000, true, 2_000).tell.is_empty());
        assert_eq!(
            leases.reconcile(A, &[], 3_000, true, 3_000).tell,
            vec![(T, fence(5))]
        );
        assert!(leases.reconcile(A, &[], 3_000, true, 4_000).tell.is_empty());
        assert!(leases.reconcile(B, &[], 0, true, 9_000).tell.is_empty());
        assert_eq!(
            leases.expired(10_000),
            vec![(T, fence(5))],
            "sending it again does not renew the lease"
        );
    }

    #[test]
    fn the_worker_counts_from_when_it_sent() {
        let mut guard = LeaseGuard::new(0);
        guard.sent(1, 1_000);
        guard.sent(2, 2_000);
        assert!(!guard.must_stop(7_499));
        assert!(guard.must_stop(7_500));

        guard.acknowledged(2);
        assert!(!guard.must_stop(9_499));
        assert!(guard.must_stop(9_500));

        guard.acknowledged(1);
        guard.acknowledged(77);
        assert!(
            guard.must_stop(9_500),
            "old and unknown acknowledgements renew nothing"
        );

        for seq in 3..100 {
            guard.sent(seq, 20_000);
        }
        guard.acknowledged(99);
        assert!(!guard.must_stop(27_499));

        // The worker stops before the lease expires at the leader, whatever the network delay.
        const { assert!(SELF_STOP_MS + 2_000 < LEASE_MS) };
    }

    #[test]
    fn a_new_session_renews_leases_although_its_numbers_begin_again() {
        let mut guard = LeaseGuard::new(0);
        guard.sent(100, 1_000);
        guard.sent(1, 2_000);
        guard.acknowledged(1);

        assert!(!guard.must_stop(9_499));
        assert!(guard.must_stop(9_500));
    }
}
