//! The connection limit. At the limit a new connection replaces one that waits for its client.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::time;

use super::{
    Acceptor, Remote,
    activity::{Activity, Phase},
};

/// One in this many candidates is closed at once, because choosing them scans the whole table.
const SHED_ONE_IN: usize = 64;
/// A connection without a request for this long is closed before one whose request has stalled.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(1);

/// The open connections of a listener.
pub(super) struct Table {
    limit: usize,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    last_id: u64,
    connections: HashMap<u64, Arc<Activity>>,
}

/// A connection's entry in the table, removed when it is dropped.
pub(super) struct Slot {
    table: Arc<Table>,
    id: u64,
    pub activity: Arc<Activity>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.table.lock().connections.remove(&self.id);
    }
}

impl Table {
    pub(super) fn new(limit: usize) -> Table {
        Table {
            limit,
            open: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock()
    }

    /// Adds a connection. Returns `None` if the table is full and no connection may be closed.
    pub(super) fn admit(self: &Arc<Self>, remote: Remote, acceptor: &Acceptor) -> Option<Slot> {
        let mut open = self.lock();
        if open.connections.len() >= self.limit {
            open.shed(Some(remote));
        }
        if open.connections.len() >= self.limit {
            return None;
        }

        open.last_id += 1;
        let id = open.last_id;
        let activity = Arc::new(Activity::new(remote, acceptor));
        open.connections.insert(id, activity.clone());
        Some(Slot {
            table: self.clone(),
            id,
            activity,
        })
    }

    /// Closes some connections that wait for their clients.
    pub(super) fn shed(&self) {
        self.lock().shed(None);
    }
}

/// Orders connections for shedding, field by field. The greatest is closed first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShedPriority {
    /// The number of connections from the same origin.
    share: usize,
    waits_for_client: bool,
    unused: bool,
    waited: Duration,
}

impl Open {
    /// Closes the longest-waiting connections of the origins with the most connections. A working
    /// connection is closed only if its origin holds over half of the table, and only to admit
    /// another origin.
    fn shed(&mut self, admitting: Option<Remote>) {
        let now = time::now();
        let total = self.connections.len();
        let mut shares: HashMap<Option<IpAddr>, usize> = HashMap::new();
        for activity in self.connections.values() {
            *shares.entry(origin(activity.remote)).or_default() += 1;
        }

        let mut candidates = Vec::new();
        for (&id, activity) in &self.connections {
            if activity.upgraded.load(Relaxed) {
                continue;
            }

            let from = origin(activity.remote);
            let (phase, waited) = activity.phase(now);
            let share = shares[&from];
            let waits_for_client = phase != Phase::Working;
            if waits_for_client
                || (share > total / 2 && admitting.is_some_and(|new| origin(new) != from))
            {
                let unused = matches!(phase, Phase::New | Phase::Idle) && waited >= UNUSED_TIMEOUT;
                let priority = ShedPriority {
                    share,
                    waits_for_client,
                    unused,
                    waited,
                };
                candidates.push((Reverse(priority), id));
            }
        }

        candidates.sort_unstable();
        for (_, id) in candidates
            .iter()
            .take(candidates.len().div_ceil(SHED_ONE_IN))
        {
            if let Some(activity) = self.connections.remove(id) {
                activity.abort.cancel();
            }
        }
    }
}

/// The origin that a connection counts towards: an IPv4 address, or the /64 of an IPv6 host. `None`
/// for a Unix socket.
fn origin(remote: Remote) -> Option<IpAddr> {
    let Remote::Tcp { address, .. } = remote else {
        return None;
    };
    Some(match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip => ip,
    })
}
