//! Builds the roster on the leader, from the log and from the leechers that masters have seen.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::{Receiver, error::RecvError};

use ipfs_kit_base::{
    CollectMap, PeerId,
    retry::{self, Retry},
    time,
};

use super::{
    HEARTBEAT_INTERVAL, REVIEW_INTERVAL, RosterFeed,
    roster::{Members, Roster},
};
use crate::membership::leechers;
use crate::raft::{Raft, State};
use crate::settings::privacy::{self, Policy};
use crate::state::{
    Event, StateError, admission::RemovedLeechers, rows::Table, settings::Settings,
};

/// The pause after a change grows by this for each member, so that in a large cluster many changes
/// share one update.
const COOLDOWN_PER_MEMBER: Duration = Duration::from_millis(1);
const MAX_COOLDOWN: Duration = Duration::from_secs(1);

/// Maintains the roster while this master leads.
pub async fn run(feed: &RosterFeed, raft: &Raft) {
    if let Err(error) = privacy::adopt_founders(&feed.link, raft.state()).await {
        warn!(%error, "failed to apply this master's privacy level to the cluster");
    }

    // Keep the leechers of the last roster, which only the former leader may have seen.
    for (peer, expires_ms) in &feed.roster().unwrap_or_default().members {
        if let Some(expires_ms) = expires_ms {
            feed.link.leechers.note(*peer, *expires_ms);
        }
    }

    let mut events = raft.events();
    let mut leechers = feed.link.leechers.watch();
    let mut read_retry = Retry::new(retry::SERVICE);
    loop {
        let mut barrier_retry = Retry::new(retry::REQUEST);
        while raft.read_barrier().await.is_err() {
            barrier_retry.wait().await;
        }

        // The state that is read next includes the changes so far.
        events = events.resubscribe();
        leechers.mark_unchanged();
        let outdated = excluded_peers(feed);
        let roster = match read(feed, raft.state(), &outdated) {
            Ok(roster) => feed
                .roster()
                .filter(|before| **before == roster)
                .unwrap_or_else(|| Arc::new(roster)),
            Err(error) => {
                error!(%error, "failed to read the members for the roster");
                read_retry.wait().await;
                continue;
            }
        };
        read_retry.reset();

        feed.adopt(roster.clone());
        let earliest =
            time::timer_now() + MAX_COOLDOWN.min(COOLDOWN_PER_MEMBER * roster.members.len() as u32);

        let confirming = async {
            while excluded_peers(feed) == outdated {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                if raft.read_barrier().await.is_ok() {
                    feed.adopt(roster.clone());
                }
            }
        };
        tokio::select! {
            () = changed(&mut events) => {}
            _ = leechers.changed() => {}
            _ = tokio::time::timeout(REVIEW_INTERVAL, confirming) => {}
        }

        tokio::time::sleep_until(earliest).await;
    }
}

/// The peers that a private cluster leaves out of the roster, because their release would serve its
/// content to anyone.
fn excluded_peers(feed: &RosterFeed) -> Vec<PeerId> {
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
        .collect_map();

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
