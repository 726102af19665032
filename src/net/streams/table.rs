//! Sans-IO: assigns stream classes to the connections with a peer.
//!
//! A connection belongs to no class until the first stream of a classed protocol is opened or
//! accepted on it; both sides see the same first stream and so agree. When both open streams of
//! different classes at the same time, the dialling side wins: the other adopts the class of the
//! first inbound stream.

use std::collections::HashMap;

use ipfs_kit_base::PeerId;

use super::Class;

/// One connection.
#[derive(Debug)]
pub(super) struct Entry<K, C> {
    pub(super) id: K,
    class: Option<Class>,
    /// This node opened the connection.
    pub(super) dialled: bool,
    relayed: bool,
    /// An inbound stream with a class has arrived on the connection.
    seen_inbound: bool,
    pub(super) conn: C,
}

/// How to get a connection for a new stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pick<C> {
    /// Use this connection; it has the requested class.
    Use(C),
    /// Dial another connection; when that fails, use this one.
    DialOr(C),
    /// There is no connection: dial.
    Dial,
}

/// All connections, by peer.
#[derive(Debug)]
pub(super) struct ConnectionTable<K, C> {
    peers: HashMap<PeerId, Vec<Entry<K, C>>>,
}

impl<K, C> Default for ConnectionTable<K, C> {
    fn default() -> Self {
        ConnectionTable {
            peers: HashMap::new(),
        }
    }
}

impl<K: Copy + Eq, C: Clone> ConnectionTable<K, C> {
    /// Adds a connection; `dialled` means that this node opened it, `relayed` that it runs through
    /// a relay.
    pub(super) fn insert(&mut self, peer: PeerId, id: K, dialled: bool, relayed: bool, conn: C) {
        let entry = Entry {
            id,
            class: None,
            dialled,
            relayed,
            seen_inbound: false,
            conn,
        };
        self.peers.entry(peer).or_default().push(entry);
    }

    /// Removes a connection.
    pub(super) fn remove(&mut self, peer: &PeerId, id: K) {
        if let Some(entries) = self.peers.get_mut(peer) {
            entries.retain(|entry| entry.id != id);
            if entries.is_empty() {
                self.peers.remove(peer);
            }
        }
    }

    /// Records an inbound stream of `class`.
    pub(super) fn accepted(&mut self, peer: &PeerId, id: K, class: Class) {
        let Some(entry) = self
            .peers
            .get_mut(peer)
            .and_then(|all| all.iter_mut().find(|entry| entry.id == id))
        else {
            return;
        };

        if entry.class.is_none() || (!entry.dialled && !entry.seen_inbound) {
            entry.class = Some(class);
        }
        entry.seen_inbound = true;
    }

    /// Selects the connection for a new stream of `class` and assigns the class to it; `None` takes
    /// any connection and assigns none. Prefers the latest connection: older ones may be dead
    /// without having timed out.
    pub(super) fn pick(&mut self, peer: &PeerId, class: Option<Class>) -> Pick<C> {
        let Some(entries) = self.peers.get_mut(peer) else {
            return Pick::Dial;
        };
        if entries.iter().all(|entry| entry.relayed) {
            // Assign no class: a relay limits the traffic anyway.
            return entries
                .last()
                .map_or(Pick::Dial, |entry| Pick::Use(entry.conn.clone()));
        }

        let direct = |entry: &&Entry<K, C>| !entry.relayed;
        let Some(class) = class else {
            let rank = |entry: &Entry<K, C>| match entry.class {
                Some(Class::Bulk) => 2,
                None => 1,
                Some(Class::Control) => 0,
            };
            return entries
                .iter()
                .filter(direct)
                .max_by_key(|e| rank(e))
                .map_or(Pick::Dial, |entry| Pick::Use(entry.conn.clone()));
        };

        if let Some(entry) = entries
            .iter()
            .rev()
            .filter(direct)
            .find(|entry| entry.class == Some(class))
        {
            return Pick::Use(entry.conn.clone());
        }

        if let Some(entry) = entries
            .iter_mut()
            .rev()
            .find(|entry| !entry.relayed && entry.class.is_none())
        {
            entry.class = Some(class);
            return Pick::Use(entry.conn.clone());
        }

        entries
            .iter()
            .rfind(direct)
            .map_or(Pick::Dial, |entry| Pick::DialOr(entry.conn.clone()))
    }

    /// The latest direct connection that has `class`, which [`ConnectionTable::pick`] selects.
    pub(super) fn latest(&self, peer: &PeerId, class: Class) -> Option<(K, &C)> {
        let entry = self
            .peers
            .get(peer)?
            .iter()
            .rfind(|entry| !entry.relayed && entry.class == Some(class))?;
        Some((entry.id, &entry.conn))
    }

    /// A connection, unless it has a class.
    pub(super) fn without_class(&self, id: K) -> Option<&C> {
        self.peers
            .values()
            .flatten()
            .find(|entry| entry.id == id && entry.class.is_none())
            .map(|entry| &entry.conn)
    }

    /// The connections to a peer.
    pub(super) fn of(&self, peer: &PeerId) -> impl Iterator<Item = &C> {
        self.peers
            .get(peer)
            .into_iter()
            .flatten()
            .map(|entry| &entry.conn)
    }

    /// All connections, with their peers.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&PeerId, &Entry<K, C>)> {
        self.peers
            .iter()
            .flat_map(|(peer, entries)| entries.iter().map(move |entry| (peer, entry)))
    }

    /// All connections.
    pub(super) fn all(&self) -> impl Iterator<Item = &C> {
        self.peers.values().flatten().map(|entry| &entry.conn)
    }

    /// The classes of the connections to a peer, oldest first.
    pub(super) fn classes(&self, peer: &PeerId) -> Vec<Option<Class>> {
        self.peers
            .get(peer)
            .into_iter()
            .flatten()
            .map(|entry| entry.class)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> PeerId {
        PeerId::random()
    }

    #[test]
    fn the_latest_connection_is_the_one_that_new_streams_use() {
        let mut table = ConnectionTable::default();
        let peer = peer();
        for (id, relayed) in [(1, false), (2, false), (3, true)] {
            table.insert(peer, id, false, relayed, id);
            table.accepted(&peer, id, Class::Bulk);
        }

        assert_eq!(table.pick(&peer, Some(Class::Bulk)), Pick::Use(2));
        assert_eq!(table.latest(&peer, Class::Bulk), Some((2, &2)));
    }

    #[test]
    fn a_second_class_dials_a_second_connection() {
        let mut table = ConnectionTable::default();
        let p = peer();
        assert_eq!(table.pick(&p, Some(Class::Bulk)), Pick::Dial);

        table.insert(p, 1, true, false, 1);
        assert_eq!(table.pick(&p, Some(Class::Bulk)), Pick::Use(1));
        assert_eq!(table.pick(&p, Some(Class::Control)), Pick::DialOr(1));

        table.insert(p, 2, true, false, 2);
        assert_eq!(table.pick(&p, Some(Class::Control)), Pick::Use(2));
        assert_eq!(table.pick(&p, Some(Class::Bulk)), Pick::Use(1));

        table.remove(&p, 1);
        assert_eq!(table.pick(&p, Some(Class::Bulk)), Pick::DialOr(2));
        table.remove(&p, 2);
        assert_eq!(table.pick(&p, None), Pick::Dial);
    }

    #[test]
    fn a_relayed_connection_is_used_only_without_a_direct_one() {
        let mut table = ConnectionTable::default();
        let p = peer();
        table.insert(p, 1, true, true, 1);
        assert_eq!(
            (table.pick(&p, Some(Class::Control)), table.pick(&p, None)),
            (Pick::Use(1), Pick::Use(1))
        );

        table.insert(p, 2, false, false, 2);
        table.insert(p, 3, true, true, 3);
        assert_eq!(
            (table.pick(&p, Some(Class::Bulk)), table.pick(&p, None)),
            (Pick::Use(2), Pick::Use(2))
        );
        assert_eq!(table.pick(&p, Some(Class::Control)), Pick::DialOr(2));
    }

    #[test]
    fn a_stream_without_class_assigns_none_and_avoids_control() {
        let mut table = ConnectionTable::default();
        let p = peer();
        table.insert(p, 1, true, false, 1);
        assert_eq!(table.pick(&p, None), Pick::Use(1));
        assert_eq!(table.classes(&p), vec![None]);

        table.accepted(&p, 1, Class::Control);
        table.insert(p, 2, false, false, 2);
        assert_eq!(table.pick(&p, None), Pick::Use(2));
    }

    #[test]
    fn both_sides_agree_when_opening_different_classes_concurrently() {
        let mut dialer = ConnectionTable::default();
        let mut listener = ConnectionTable::default();
        let p = peer();
        dialer.insert(p, 1, true, false, 1);
        listener.insert(p, 1, false, false, 1);

        assert_eq!(dialer.pick(&p, Some(Class::Control)), Pick::Use(1));
        assert_eq!(listener.pick(&p, Some(Class::Bulk)), Pick::Use(1));

        dialer.accepted(&p, 1, Class::Bulk);
        listener.accepted(&p, 1, Class::Control);
        assert_eq!(dialer.classes(&p), listener.classes(&p));
        assert_eq!(dialer.classes(&p), vec![Some(Class::Control)]);

        // A later stream of another class, sharing the connection, does not change its class.
        listener.accepted(&p, 1, Class::Bulk);
        assert_eq!(listener.classes(&p), vec![Some(Class::Control)]);
    }
}
