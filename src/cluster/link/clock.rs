//! The cluster's clock: every member compares its own clock with the masters' and uses the time of
//! their majority.
//!
//! Masters serve their time to every peer, without a certificate: a joining node has none yet and
//! may have a wrong clock.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::AsyncWriteExt;
use tokio::sync::mpsc;

use super::{Link, rpc};
use crate::base::{PeerId, Role, frame, time};
use crate::cluster::local::{boot_ms, peer_limits::PeerLimits};
use crate::cluster::model::{
    ClusterError,
    clocks::{ClockReading, MAX_SKEW_MS, describe_offset},
};
use crate::net::{Class, Inbound, Net, NetError};

/// The protocol that serves a master's time: one frame, sent by the side that accepts the stream.
pub const PROTOCOL: &str = "/ipfs-kit/clock/1.0.0";

/// Inbound streams that may wait to be served.
const BOUND: usize = 64;
const MAX_BYTES: usize = 128;
/// Time limit for one exchange.
const LIMIT: Duration = Duration::from_secs(2);
/// The interval of [`compare`] until most clocks are known, for [`EAGER_ROUNDS`] at most, and
/// afterwards.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
const EAGER_ROUNDS: u64 = 50;
/// Milliseconds between requests to one master: by masters, by other members, by those while a
/// clock is wrong, and after a failure.
const REPEAT_MS: (u64, u64, u64, u64) = (10_000, 600_000, 60_000, 5_000);

/// One sentence for each wrong clock of this node and of the masters.
pub fn warnings(link: &Link) -> Vec<String> {
    let clock = &link.clock;
    let now = link.clock.now();
    let (own, masters) = {
        let clocks = clock.clocks();
        (clocks.ahead_ms(now), clocks.masters_ahead_ms(now))
    };
    let wrong = |ms: &i64| ms.unsigned_abs() > MAX_SKEW_MS;
    let mut out = Vec::new();
    if wrong(&own) {
        out.push(format!(
            "this node's clock is {} the cluster's; set it, for example by NTP",
            describe_offset(own)
        ));
    }
    for (peer, ahead) in masters.iter().filter(|(_, ms)| wrong(ms)) {
        out.push(format!(
            "the clock of master {peer} is {} the cluster's; set it, for example by NTP",
            describe_offset(*ahead)
        ));
    }
    let log = link.log_ms().saturating_sub(clock.now_ms());
    if log > MAX_SKEW_MS {
        let span = time::span(log);
        out.push(format!(
            "the log's time is {span} ahead of the masters' clocks, because one of them was; it runs at half speed until \
             they have caught up, and tasks are accepted all the same"
        ));
    }
    out
}

/// Requests a master's time. `None` if the peer is no master or its version does not serve the
/// time; a master that is still starting is an error.
pub(crate) async fn request_time(
    net: &Net,
    peer: PeerId,
) -> Result<Option<ClockReading>, ClusterError> {
    let asked = async {
        let (protocol, mut stream) = net
            .streams()
            .open(peer, &[PROTOCOL, rpc::PROTOCOL], Class::Control)
            .await?;
        if protocol != PROTOCOL {
            return Ok(None);
        }
        let reading = frame::read(&mut stream, MAX_BYTES).await?;
        reading
            .map(Some)
            .ok_or_else(|| NetError::Closed { peer }.into())
    };
    let late = |_| ClusterError::Timeout {
        what: format!("the time by the clock of {peer}"),
        limit: LIMIT,
    };
    tokio::time::timeout(LIMIT, asked).await.map_err(late)?
}

/// Accepts requests for the time, before any other service of this master starts: other members
/// wait for the response.
pub fn accept(net: &Net) -> mpsc::Receiver<Inbound> {
    net.streams().accept(&[PROTOCOL], Class::Control, BOUND)
}

/// Serves this master's time.
pub async fn serve(link: Arc<Link>, mut inbound: mpsc::Receiver<Inbound>) {
    let limits = PeerLimits::unauthenticated();
    while let Some(Inbound {
        peer, mut stream, ..
    }) = inbound.recv().await
    {
        // Dropping the stream resets it.
        let Some(permit) = limits.try_acquire(peer, link.is_member(&peer)) else {
            continue;
        };
        let own = link.clone();
        link.tasks.spawn("clock", async move {
            let _permit = permit;
            let clock = &own.clock;
            let reading = ClockReading {
                clock_ms: clock.own_ms(),
                cluster_ms: clock.now_ms(),
                log_ms: own.log_ms(),
            };
            let telling = async {
                frame::write(&mut stream, &reading).await?;
                stream.close().await.map_err(frame::FrameError::Io)
            };
            if !matches!(tokio::time::timeout(LIMIT, telling).await, Ok(Ok(()))) {
                tracing::debug!(%peer, "the peer did not read the time it had requested");
            }
        });
    }
}

/// Compares this node's clock with the masters' and logs a warning when one of them is wrong.
pub async fn compare(link: Arc<Link>) {
    let own = link.role == Role::Master;
    let mut due: HashMap<PeerId, u64> = HashMap::new();
    let mut reported = Vec::new();
    let mut rounds = 0u64;
    loop {
        let masters: Vec<PeerId> = link
            .masters()
            .iter()
            .map(|m| m.peer)
            .filter(|peer| *peer != link.peer)
            .collect();
        due.retain(|peer, _| masters.contains(peer));
        link.clock.clocks().watch(own, masters.iter().copied());
        let now = boot_ms();
        // `connections` dials masters that are not connected.
        let net = &link.net;
        let ready = |peer: &PeerId| {
            due.get(peer).is_none_or(|at| *at <= now) && net.peers().is_connected(peer)
        };
        let asked = masters
            .into_iter()
            .filter(ready)
            .map(|peer| async move { (peer, request_time(net, peer).await) });
        let answers = futures::future::join_all(asked).await;
        for (peer, answer) in answers {
            let again = match answer {
                Ok(reading) => {
                    link.clock.record(peer, reading);
                    match (own, reported.is_empty()) {
                        (true, _) => REPEAT_MS.0,
                        (false, true) => REPEAT_MS.1,
                        (false, false) => REPEAT_MS.2,
                    }
                }
                Err(e) => {
                    tracing::debug!(%peer, "a master did not send its time: {e}");
                    if link.clock.clocks().settled() {
                        REPEAT_MS.3
                    } else {
                        0
                    }
                }
            };
            due.insert(peer, boot_ms() + again);
        }
        let wrong = warnings(&link);
        // Logged when the number of wrong clocks changes, not with every second by which they
        // differ.
        if reported.len() != wrong.len() {
            wrong.iter().for_each(|warning| tracing::warn!("{warning}"));
            if wrong.is_empty() {
                tracing::info!("the clocks of this node and of the masters agree again");
            }
            reported = wrong;
        }
        rounds += 1;
        let wait = if rounds > EAGER_ROUNDS || link.clock.clocks().settled() {
            INTERVALS.1
        } else {
            INTERVALS.0
        };
        tokio::time::sleep(wait).await;
    }
}
