//! Follows the roster: masters get it from the leader, other members from any master.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{timeout, timeout_at};

use ipfs_kit_base::{PeerId, backoff::Backoff, cbor, frame, retry::Retry, time};
use ipfs_kit_net::{Class, NetError};

use super::{
    DELAY_PER_MEMBER, IDLE_TIMEOUT, MAX_FRAME_BYTES, PROTOCOL, REVIEW_INTERVAL, RosterFeed,
    roster::{Opening, Roster},
};
use crate::link::Link;

/// The first retries are quick, since a starting member of a private cluster exchanges content only
/// with masters until it has a roster.
const RECONNECT: Backoff = Backoff {
    base: Duration::from_millis(20),
    max: Duration::from_secs(1),
};

/// Follows the roster until the membership ends.
pub async fn run(feed: Arc<RosterFeed>) {
    let mut retry = Retry::new(RECONNECT);
    loop {
        let mut elections = feed.link.elections();
        let started = time::now();
        let round = async {
            for master in sources(&feed.link) {
                follow(&feed, master).await;
            }

            // A round that lasted this long most likely had a working stream.
            if started.elapsed() > IDLE_TIMEOUT {
                retry.reset();
            }
            retry.wait().await;
        };

        tokio::select! {
            biased;
            Ok(()) = elections.0.changed() => {}
            () = round => {}
        }
    }
}

/// The connected masters from which this member may get the roster.
fn sources(link: &Link) -> Vec<PeerId> {
    let mut masters = if link.master.is_some() {
        Vec::from_iter(link.leader())
    } else {
        link.candidates(None)
    };
    masters.retain(|master| link.net.peers().is_connected(master));
    masters
}

/// Follows one master, until it refuses or falls silent.
async fn follow(feed: &RosterFeed, master: PeerId) -> Option<()> {
    let opened = timeout(
        IDLE_TIMEOUT,
        feed.link
            .net
            .streams()
            .open(master, &[PROTOCOL], Class::Control),
    )
    .await
    .ok()?;
    if matches!(opened, Err(NetError::Unsupported { .. })) {
        feed.link.net.filter().set_awaits_mode(false);
        feed.is_answered.send_replace(true);
    }
    let (_, mut stream) = opened.ok()?;

    let known = feed.roster().unwrap_or_default();
    let opening = Opening {
        certificate: feed.link.certificate(),
        digest: known.digest,
    };
    timeout(IDLE_TIMEOUT, frame::write(&mut stream, &opening))
        .await
        .ok()?
        .ok()?;

    let (reader, writer) = stream.split();
    tokio::select! {
        ended = receive_updates(feed, known, reader) => ended,
        ended = report_leechers(feed, writer), if feed.link.master.is_some() => ended,
    }
}

async fn receive_updates(
    feed: &RosterFeed,
    mut roster: Arc<Roster>,
    mut reader: impl AsyncRead + Unpin,
) -> Option<()> {
    loop {
        let delayed_for = if feed.link.master.is_some() {
            0
        } else {
            roster.members.len() as u32
        };
        let idle_timeout = IDLE_TIMEOUT + DELAY_PER_MEMBER * delayed_for;
        let length = timeout(
            idle_timeout,
            frame::read_length(&mut reader, MAX_FRAME_BYTES),
        )
        .await
        .ok()?
        .ok()??;

        let limit = IDLE_TIMEOUT + frame::transfer_time(length);
        let body = timeout(limit, frame::read_body(&mut reader, length))
            .await
            .ok()?
            .ok()?;

        if let Some(changed) = roster.updated(cbor::from_slice(&body, MAX_FRAME_BYTES).ok()?) {
            roster = Arc::new(changed);
        }
        feed.adopt(roster.clone());
    }
}

/// Tells the leader of each new leecher at once, and of all again before it would forget them.
async fn report_leechers(feed: &RosterFeed, mut writer: impl AsyncWrite + Unpin) -> Option<()> {
    let mut added = feed.link.leechers.watch();
    loop {
        let mut reported = HashSet::new();
        let next_review = time::timer_now() + REVIEW_INTERVAL;

        while time::timer_now() < next_review {
            let mut leechers = feed.seen_leechers();
            leechers.retain(|(peer, _)| reported.insert(*peer));
            frame::write(&mut writer, &leechers).await.ok()?;
            let _ = timeout_at(next_review, added.changed()).await;
        }
    }
}
