//! Reads and writes value records in a DHT (`GET_VALUE`, `PUT_VALUE`).

use std::ops::ControlFlow;

use bytes::Bytes;
use futures::{StreamExt, stream};

use ipfs_kit_base::{PeerId, time};

use super::{
    Dht,
    kademlia::{Kademlia, Remote},
    provide::with_hubs,
    values::{Version, validate},
    wire::{self, MessageType, Record},
};

/// Concurrent `PUT_VALUE` requests.
const MAX_SERVERS: usize = 10;

impl Dht {
    /// The value that this node itself stores for a key. The value was valid when it arrived, and
    /// is not checked again.
    pub fn held_value(&self, key: &[u8]) -> Option<Bytes> {
        self.dhts.first()?.records.values().peek(key)
    }
}

impl<R: Remote> Kademlia<R> {
    /// Returns the newest value of a key, and the number of servers that answered. Also sends that
    /// value to the closest servers that have an older one, or none.
    pub(super) async fn get_value(&self, key: &[u8]) -> (Option<(Version, Bytes)>, usize) {
        let now = time::unix_ms();
        let validated = |value: Bytes| {
            validate(key, &value, now)
                .ok()
                .map(|version| (version, value))
        };
        let mut newest = self.records.values().get(key, now).and_then(validated);
        let local_version = newest.as_ref().map(|(version, _)| *version);

        let mut found: Vec<(PeerId, Option<Version>)> = Vec::new();
        let mut on_answer = |server, answer: &wire::Message| {
            let value = answer
                .record
                .as_ref()
                .and_then(|record| validated(record.value.clone()));
            let version = value.as_ref().map(|(version, _)| *version);
            found.push((server, version));
            if version > newest.as_ref().map(|(version, _)| *version) {
                newest = value;
            }
            ControlFlow::Continue(())
        };

        let request = wire::request(MessageType::GetValue, key);
        let closest = self.lookup(request.clone(), &mut on_answer).await;
        for hub in self.hubs_for_values() {
            if !closest.contains(&hub)
                && let Ok(answer) = self.exchange(hub, vec![request.clone()]).await
            {
                let _ = on_answer(hub, &answer);
            }
        }

        if let Some((version, value)) = &newest {
            if local_version.is_some_and(|local_version| local_version < *version) {
                let _ = self.records.values().put(key, value, now);
            }

            let is_outdated = |server: &PeerId| {
                found
                    .iter()
                    .any(|(peer, known)| peer == server && *known != Some(*version))
            };
            self.put_at(
                closest.into_iter().filter(is_outdated).collect(),
                key,
                value,
            )
            .await;
        }

        (newest, found.len())
    }

    /// Stores a value at the closest servers; returns how many have accepted it.
    pub(super) async fn put_value(&self, key: &[u8], value: &Bytes) -> usize {
        let servers = with_hubs(self.closest(key).await, &self.hubs_for_values());
        self.put_at(servers, key, value).await
    }

    /// The hubs that also store values. Only private nodes need them: lookups that skip the
    /// outsiders in a large DHT may end at different servers.
    fn hubs_for_values(&self) -> Vec<PeerId> {
        if self.is_private() {
            self.remote.hubs()
        } else {
            Vec::new()
        }
    }

    /// Sends a value to `servers`, and returns how many accepted it.
    async fn put_at(&self, servers: Vec<PeerId>, key: &[u8], value: &Bytes) -> usize {
        let mut request = wire::request(MessageType::PutValue, key);
        request.record = Some(Record {
            key: request.key.clone(),
            value: value.clone(),
            ..Record::default()
        });

        let stored = servers
            .into_iter()
            .map(|server| self.exchange(server, vec![request.clone()]));
        let stored = stream::iter(stored).buffer_unordered(MAX_SERVERS);
        stored
            .filter(|stored| std::future::ready(stored.is_ok()))
            .count()
            .await
    }
}
