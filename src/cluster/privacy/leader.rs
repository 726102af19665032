//! The leader's duty: makes the roster from the log and from the leechers that masters have seen.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::{
    HEARTBEAT, REVIEW, RosterFeed,
    roster::{Members, Roster},
};
use crate::base::{PeerId, time};
use crate::cluster::membership::leechers;
use crate::cluster::raft::{Raft, State};
use crate::cluster::settings::privacy::{self, Policy};
use crate::cluster::state::{
    Event, StateError, admission::RemovedLeechers, rows::Table, settings::Settings,
};

/// The pause after a change, for each member and at most: in a large cluster, many changes share
/// one update.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Runs while this master leads.
pub async fn run(feed: &RosterFeed, raft: &Raft) {
    if let Err(error) = privacy::adopt_founders(&feed.link, raft.state()).await {
        tracing::warn!(%error, "this master's privacy was not made the cluster's");
    }

    // Only the former leader may have seen these.
    for (peer, expires_ms) in &feed.roster().unwrap_or_default().members {
        if let Some(expires_ms) = expires_ms {
            feed.link.leechers.note(*peer, *expires_ms);
        }
    }

    let mut events = raft.events();
    let mut leechers = feed.link.leechers.watch();
    loop {
        while raft.read_barrier().await.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        // The state that is read next includes the changes so far.
        events = events.resubscribe();
        leechers.mark_unchanged();
        let outdated = shut_out(feed);
        let roster = match read(feed, raft.state(), &outdated) {
            Ok(roster) => feed
                .roster()
                .filter(|before| **before == roster)
                .unwrap_or_else(|| Arc::new(roster)),
            Err(error) => {
                tracing::error!(%error, "the cluster's members cannot be read");
                tokio::time::sleep(HEARTBEAT).await;
                continue;
            }
        };
        feed.adopt(roster.clone());
        let earliest =
            time::timer_now() + MAX_PAUSE.min(PAUSE_PER_MEMBER * roster.members.len() as u32);

        let confirming = async {
            while shut_out(feed) == outdated {
                tokio::time::sleep(HEARTBEAT).await;
                if raft.read_barrier().await.is_ok() {
                    feed.adopt(roster.clone());
                }
            }
        };
        tokio::select! {
            () = changed(&mut events) => {}
            _ = leechers.changed() => {}
            _ = tokio::time::timeout(REVIEW, confirming) => {}
        }
        tokio::time::sleep_until(earliest).await;
    }
}

/// The peers that would pass a private cluster's content on.
fn shut_out(feed: &RosterFeed) -> Vec<PeerId> {
    if feed.link.net.filter().is_private() {
        feed.link.outdated_peers()
    } else {
        Vec::new()
    }
}

fn read(feed: &RosterFeed, state: &State, outdated: &[PeerId]) -> Result<Roster, StateError> {
    let mut members: Members = state
        .members()?
        .into_iter()
        .map(|member| (member.peer, None))
        .collect();

    for (peer, expires_ms) in feed.seen_leechers() {
        if !state.is_member(&peer) && leechers::removed_at(state, &peer)?.is_none() {
            members.insert(peer, Some(expires_ms));
        }
    }

    for peer in outdated {
        members.remove(peer);
    }
    Ok(Roster::new(Policy::read(state)?, members))
}

/// Waits for an event that may change the roster.
async fn changed(events: &mut Receiver<(u64, Event)>) {
    loop {
        match events.recv().await {
            Ok((
                _,
                Event::MemberChanged { .. } | Event::MemberRemoved { .. } | Event::Reloaded,
            )) => return,
            Ok((_, Event::SettingChanged { key, .. }))
                if key == Settings::NAME || key.starts_with(RemovedLeechers::NAME) =>
            {
                return;
            }
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}
