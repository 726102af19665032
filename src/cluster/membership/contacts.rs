//! Records which leechers hold certificates, so that operators can list them, and their links
//! work while they are off.
//!
//! Leechers join without a leader, so each master records those that it has seen in the background.
//! A row is written again only on another day or for a new certificate, which keeps heartbeats out
//! of the log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ipfs_kit_base::{PeerId, Role, id_text};

use super::facts;
use crate::link::upgrade;
use crate::link::{LOG_TIMEOUT, Link, REQUEST_TIMEOUT};
use crate::local::seen_leechers::MAX_LEECHERS;
use crate::model::{ClusterError, storage};
use crate::raft::State;
use crate::state::{
    Command,
    admission::{LeecherContact, LeecherContacts, RemovedLeechers},
    rows::Table,
};

const DAY_MS: u64 = 24 * 3_600_000;
/// How often the rows are checked while no new leecher appears.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a write, so that leechers which arrive together share a log entry.
const PAUSE: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ROWS_PER_ENTRY: usize = 100;

/// A leecher that has not been removed.
#[derive(Default)]
pub struct Leecher {
    /// `None` for a client that is no daemon, and some days after a daemon has stopped.
    pub name: Option<String>,
    /// `None` if only masters of an earlier release have seen it.
    pub contact: Option<LeecherContact>,
}

/// The leechers that this master has seen in the last minutes; none on other members.
fn recent(link: &Link) -> Vec<(PeerId, LeecherContact)> {
    let seen_ms = link.clock.now_ms();
    link.leechers
        .current(seen_ms, |peer| link.net.peers().is_connected(peer))
        .into_iter()
        .filter(|(peer, _)| !link.is_member(peer))
        .map(|(peer, expires_ms)| {
            (
                peer,
                LeecherContact {
                    seen_ms,
                    expires_ms,
                    follows_role: false,
                },
            )
        })
        .collect()
}

/// Runs on every master.
pub async fn run(link: Arc<Link>) {
    let mut added = link.leechers.watch();
    loop {
        let is_current = record(&link).await.unwrap_or_else(|error| {
            debug!(%error, "failed to record the leechers");
            false
        });

        if is_current {
            let _ = tokio::time::timeout(CHECK_INTERVAL, added.changed()).await;
        } else {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Writes rows that are missing or outdated. Returns whether there was nothing to do.
async fn record(link: &Link) -> Result<bool, ClusterError> {
    let raft = &link.master("record leechers")?.raft;
    let state = raft.state();
    let recent = recent(link);
    if recent.is_empty() || !upgrade::is_converted(raft) {
        return Ok(recent.is_empty());
    }

    let now_ms = link.clock.now_ms();
    let rows = state.rows(&LeecherContacts::path(""), "", 2 * MAX_LEECHERS);
    let mut known = rows
        .and_then(|rows| LeecherContacts::decode(&rows))
        .map_err(storage)?;
    known.retain(|_, row| now_ms < row.expires_ms);

    let mut writes = Vec::new();
    for (peer, seen) in recent {
        let key = peer.to_string();
        let row = match known.get(&key) {
            Some(row) => *row,
            None if known.len() < MAX_LEECHERS => LeecherContact::default(),
            None => continue,
        };

        let is_outdated = row.seen_ms / DAY_MS < seen.seen_ms / DAY_MS
            || row.expires_ms < seen.expires_ms
            || !row.follows_role;
        if is_outdated {
            let row = LeecherContact {
                seen_ms: seen.seen_ms,
                expires_ms: row.expires_ms.max(seen.expires_ms),
                follows_role: true,
            };
            writes.push(LeecherContacts::write(&key, Some(&row)));
        }
    }
    if writes.is_empty() {
        return Ok(true);
    }

    writes.truncate(MAX_ROWS_PER_ENTRY);
    let now_ms = link.clock.confirmed_ms();
    link.propose_one(Command::Write { writes, now_ms }, LOG_TIMEOUT)
        .await?;
    Ok(false)
}

/// Deletes the row of a leecher that has become a worker or master. It would outlast that member's
/// removal.
pub(super) async fn forget(link: &Link, state: &State, peer: PeerId) -> Result<(), ClusterError> {
    let key = peer.to_string();
    if state
        .row::<LeecherContacts>(&key)
        .map_err(storage)?
        .is_none()
    {
        return Ok(());
    }

    let command = Command::Write {
        writes: vec![LeecherContacts::write(&key, None)],
        now_ms: link.clock.confirmed_ms(),
    };
    link.propose_one(command, LOG_TIMEOUT).await.map(drop)
}

/// Asks the leader whether `peer` is a leecher that has not been removed, although it may be off.
pub async fn is_recorded(link: &Link, peer: PeerId) -> Result<bool, ClusterError> {
    let key = peer.to_string();
    let Some(contact) = link.row::<LeecherContacts>(&key, LOOKUP_TIMEOUT).await? else {
        return Ok(false);
    };

    let removal = link.row::<RemovedLeechers>(&key, LOOKUP_TIMEOUT).await?;
    Ok(removal.is_none() && contact.is_author(link.clock.now_ms()))
}

/// The current leechers, and whether the table is full, so that some may be missing.
pub async fn list(link: &Link) -> Result<(BTreeMap<PeerId, Leecher>, bool), ClusterError> {
    let (mut recorded, removed, facts) = tokio::try_join!(
        link.rows::<LeecherContacts>(REQUEST_TIMEOUT),
        link.rows::<RemovedLeechers>(REQUEST_TIMEOUT),
        facts::list(link),
    )?;
    recorded.retain(|_, row| link.clock.now_ms() < row.expires_ms);
    let is_full = recorded.len() >= MAX_LEECHERS;

    // A leecher that has just joined at this master has no row yet.
    let mut leechers = BTreeMap::<PeerId, Leecher>::new();
    let recorded = recorded
        .into_iter()
        .filter_map(|(key, row)| Some((id_text::decode::<PeerId>(&key).ok()?, row)));
    for (peer, contact) in recent(link).into_iter().chain(recorded) {
        leechers.entry(peer).or_default().contact = Some(contact);
    }

    for (peer, facts) in facts {
        if facts.role == Some(Role::Leecher) {
            leechers.entry(peer).or_default().name = Some(facts.name);
        } else {
            leechers.remove(&peer);
        }
    }

    leechers.retain(|peer, _| !link.is_member(peer) && !removed.contains_key(&peer.to_string()));
    Ok((leechers, is_full))
}
