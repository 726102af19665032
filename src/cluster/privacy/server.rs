//! A master's side of `/ipfs-kit/roster/1.0.0`. It refuses by resetting the stream, and is silent
//! without a leader.

use std::sync::Arc;

use futures::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::timeout;

use ipfs_kit_base::{PeerId, Role, frame};
use ipfs_kit_net::{Class, Inbound};

use super::{
    Confirmed, DELAY_PER_MEMBER, HEARTBEAT_INTERVAL, IDLE_TIMEOUT, MAX_FRAME_BYTES, PROTOCOL,
    RosterFeed,
    roster::{Opening, Roster},
};
use crate::local::{
    boot_ms,
    peer_limits::{PeerLimits, Permit},
};
use crate::membership::admission;

const ACCEPT_BACKLOG: usize = 256;
const MAX_OPENING_BYTES: usize = 4096;
const MAX_STREAMS_PER_LEECHER: usize = 4;
const MAX_LEECHER_STREAMS: usize = 20_000;

/// Serves until the membership ends. Streams are accepted before the first poll.
pub fn run(feed: Arc<RosterFeed>) -> impl Future<Output = ()> {
    let mut streams = feed
        .link
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Control, ACCEPT_BACKLOG);
    let unauthenticated = PeerLimits::unauthenticated();
    let followers = PeerLimits::new(MAX_STREAMS_PER_LEECHER, MAX_LEECHER_STREAMS);

    async move {
        while let Some(inbound) = streams.recv().await {
            if let Some(permit) =
                unauthenticated.try_acquire(inbound.peer, feed.link.is_member(&inbound.peer))
            {
                let serving = serve(feed.clone(), inbound, permit, followers.clone());
                feed.link
                    .tasks
                    .spawn("roster stream", futures::FutureExt::map(serving, drop));
            }
        }
    }
}

async fn serve(
    feed: Arc<RosterFeed>,
    inbound: Inbound,
    permit: Permit,
    followers: Arc<PeerLimits>,
) -> Option<()> {
    let Inbound {
        peer, mut stream, ..
    } = inbound;
    let link = &feed.link;

    let opening: Opening = timeout(IDLE_TIMEOUT, frame::read(&mut stream, MAX_OPENING_BYTES))
        .await
        .ok()?
        .ok()??;
    opening
        .certificate
        .verify_shown_by(peer, &link.cluster, link.clock.now_ms())
        .ok()?;
    admission::refuse_removed(link, &opening.certificate)
        .await
        .ok()?;
    let _following = followers.try_acquire(peer, link.is_member(&peer))?;
    drop(permit);

    let (reader, writer) = stream.split();
    tokio::select! {
        ended = send_updates(&feed, &opening, writer) => ended,
        ended = receive_leechers(&feed, &opening, reader) => ended,
    }
}

/// Sends roster updates. Ends when, for [`IDLE_TIMEOUT`], the leader has confirmed no roster that
/// lists the member.
async fn send_updates(
    feed: &RosterFeed,
    opening: &Opening,
    mut writer: impl AsyncWrite + Unpin,
) -> Option<()> {
    let may_be_sent = |Confirmed { roster, at_ms, .. }: &Confirmed| {
        boot_ms() <= at_ms + HEARTBEAT_INTERVAL.as_millis() as u64
            && roster.members.contains_key(&opening.certificate.peer)
    };
    let mut latest = feed.latest.subscribe();
    let mut sent: Option<Arc<Roster>> = None;

    loop {
        let waiting = latest.wait_for(|latest| latest.as_ref().is_some_and(may_be_sent));
        let Confirmed { roster, step, .. } =
            timeout(IDLE_TIMEOUT, waiting).await.ok()?.ok()?.clone()?;

        let known = sent
            .as_deref()
            .or((roster.digest == opening.digest).then_some(&*roster));
        let update = match (step, known) {
            (Some(step), Some(known)) if known.digest == step.from_digest => step.update,
            _ => Arc::new(roster.since(known)),
        };
        timeout(
            frame::transfer_time(MAX_FRAME_BYTES),
            frame::write(&mut writer, &*update),
        )
        .await
        .ok()?
        .ok()?;

        if opening.certificate.role != Role::Master {
            let has_changed = |latest: &Option<Confirmed>| {
                latest
                    .as_ref()
                    .is_none_or(|latest| latest.roster.digest != roster.digest)
            };
            let delay = DELAY_PER_MEMBER * roster.members.len() as u32;
            let _ = timeout(delay, feed.latest.subscribe().wait_for(has_changed)).await;
        }

        sent = Some(roster);
        timeout(IDLE_TIMEOUT, latest.changed()).await.ok()?.ok()?;
    }
}

/// Receives the leechers that another master has seen. Other members send nothing.
async fn receive_leechers(
    feed: &RosterFeed,
    opening: &Opening,
    mut reader: impl AsyncRead + Unpin,
) -> Option<()> {
    let limit = if opening.certificate.role == Role::Master {
        MAX_FRAME_BYTES
    } else {
        0
    };

    loop {
        let leechers: Vec<(PeerId, u64)> = frame::read(&mut reader, limit).await.ok()??;
        admission::refuse_removed(&feed.link, &opening.certificate)
            .await
            .ok()?;
        for (peer, expires_ms) in leechers {
            feed.link.leechers.note(peer, expires_ms);
        }
    }
}
