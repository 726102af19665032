//! A master's side of `/ipfs-kit/roster/1.0.0`. It refuses by resetting the stream, and is silent
//! without a leader.

use std::sync::Arc;

use futures::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::timeout;

use super::{
    Confirmed, DELAY_PER_MEMBER, HEARTBEAT, MAX_FRAME_BYTES, PROTOCOL, RosterFeed, SILENCE,
    roster::{Opening, Roster},
};
use crate::base::{PeerId, Role, frame};
use crate::cluster::local::{
    boot_ms,
    peer_limits::{PeerLimits, Permit},
};
use crate::cluster::membership::admission;
use crate::net::{Class, Inbound};

const QUEUE: usize = 256;
const MAX_OPENING_BYTES: usize = 4096;
const MAX_STREAMS_OF_LEECHER: usize = 4;
const MAX_STREAMS_OF_LEECHERS: usize = 20_000;

/// Serves until the membership ends. Streams are accepted before the first poll.
pub fn run(feed: Arc<RosterFeed>) -> impl Future<Output = ()> {
    let mut streams = feed
        .link
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Control, QUEUE);
    let unauthenticated = PeerLimits::unauthenticated();
    let followers = PeerLimits::new(MAX_STREAMS_OF_LEECHER, MAX_STREAMS_OF_LEECHERS);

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

    let opening: Opening = timeout(SILENCE, frame::read(&mut stream, MAX_OPENING_BYTES))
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

/// Ends when the member or the leader has been missing for a while.
async fn send_updates(
    feed: &RosterFeed,
    opening: &Opening,
    mut writer: impl AsyncWrite + Unpin,
) -> Option<()> {
    let may_be_sent = |Confirmed { roster, at_ms, .. }: &Confirmed| {
        boot_ms() <= at_ms + HEARTBEAT.as_millis() as u64
            && roster.members.contains_key(&opening.certificate.peer)
    };
    let mut latest = feed.latest.subscribe();
    let mut sent: Option<Arc<Roster>> = None;

    loop {
        let waiting = latest.wait_for(|latest| latest.as_ref().is_some_and(may_be_sent));
        let Confirmed { roster, step, .. } = timeout(SILENCE, waiting).await.ok()?.ok()?.clone()?;

        let known = sent
            .as_deref()
            .or((roster.digest == opening.digest).then_some(&*roster));
        let step = step.filter(|step| known.is_some_and(|known| known.digest == step.from_digest));
        let update = step.map_or_else(|| Arc::new(roster.since(known)), |step| step.update);
        timeout(
            frame::transfer_time(MAX_FRAME_BYTES),
            frame::write(&mut writer, &*update),
        )
        .await
        .ok()?
        .ok()?;

        if opening.certificate.role != Role::Master {
            let is_news = |latest: &Option<Confirmed>| {
                latest
                    .as_ref()
                    .is_none_or(|latest| latest.roster.digest != roster.digest)
            };
            let delay = DELAY_PER_MEMBER * roster.members.len() as u32;
            let _ = timeout(delay, feed.latest.subscribe().wait_for(is_news)).await;
        }
        sent = Some(roster);
        timeout(SILENCE, latest.changed()).await.ok()?.ok()?;
    }
}

/// Takes the leechers that another master has seen. Other members send nothing.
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
