//! The connection limit. At the limit a new connection replaces one that waits for its client.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    Acceptor, Remote,
    activity::{Activity, Phase},
};
use crate::base::time;

/// One connection in this many is closed at a time, because choosing reads the whole table.
const SHED_ONE_IN: usize = 64;
/// A connection without a request for this long is closed before one whose request has stalled.
const UNUSED: Duration = Duration::from_secs(1);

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

    /// `None` if the table is full and no connection may be closed.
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

impl Open {
    /// Closes the longest waiting connections of the origins that have most. Working ones come
    /// last, and only those of an origin with over half of all, in favour of another origin.
    fn shed(&mut self, admitting: Option<Remote>) {
        let now = time::now();
        let total = self.connections.len();
        let mut shares: HashMap<Option<IpAddr>, usize> = HashMap::new();
        for activity in self.connections.values() {
            *shares.entry(origin(activity.remote)).or_default() += 1;
        }
        let mut candidates = Vec::new();
        for (&id, activity) in self
            .connections
            .iter()
            .filter(|(_, activity)| !activity.upgraded.load(Relaxed))
        {
            let from = origin(activity.remote);
            let (phase, waited) = activity.phase(now);
            let share = shares[&from];
            let waits = phase != Phase::Working;
            if waits || (share > total / 2 && admitting.is_some_and(|new| origin(new) != from)) {
                let unused = matches!(phase, Phase::New | Phase::Idle) && waited >= UNUSED;
                candidates.push((Reverse((share, waits, unused, waited)), id));
            }
        }
        candidates.sort_unstable();
        for (_, id) in candidates
            .iter()
            .take(candidates.len().div_ceil(SHED_ONE_IN))
        {
            if let Some(activity) = self.connections.remove(id) {
                activity.cut.cancel();
            }
        }
    }
}

/// An IPv4 address, or the /64 that one IPv6 host has.
fn origin(remote: Remote) -> Option<IpAddr> {
    let Remote::Tcp(address) = remote else {
        return None;
    };
    Some(match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip => ip,
    })
}
