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
const ACCEPT_BACKLOG: usize = 64;
const MAX_FRAME_BYTES: usize = 128;
/// The timeout of one exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between rounds of [`compare`].
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between rounds until a majority of the clocks is known, for at most
/// [`EAGER_ROUNDS`].
const EAGER_ROUND_INTERVAL: Duration = Duration::from_millis(100);
const EAGER_ROUNDS: u64 = 50;

/// How often a master polls each other master.
const MASTER_POLL_INTERVAL_MS: u64 = 10_000;
/// How often a worker or leecher polls each master.
const MEMBER_POLL_INTERVAL_MS: u64 = 600_000;
/// How often a worker or leecher polls each master while a clock is wrong.
const SKEWED_POLL_INTERVAL_MS: u64 = 60_000;
/// How often a master that does not answer is polled, once a majority of the clocks is known.
const UNANSWERED_POLL_INTERVAL_MS: u64 = 5_000;

/// One sentence for each wrong clock of this node and of the masters.
pub fn warnings(link: &Link) -> Vec<String> {
    let clock = &link.clock;
    let now = link.clock.now();
    let (own, masters) = {
        let clocks = clock.clocks();
        (clocks.ahead_ms(now), clocks.masters_ahead_ms(now))
    };
    let is_skewed = |ms: &i64| ms.unsigned_abs() > MAX_SKEW_MS;

    let mut warnings = Vec::new();
    if is_skewed(&own) {
        warnings.push(format!(
            "this node's clock is {} the cluster's; set it, for example with NTP",
            describe_offset(own)
        ));
    }
    for (peer, ahead) in masters.iter().filter(|(_, ms)| is_skewed(ms)) {
        warnings.push(format!(
            "the clock of master {peer} is {} the cluster's; set it, for example with NTP",
            describe_offset(*ahead)
        ));
    }

    let log_ahead_ms = link.log_ms().saturating_sub(clock.now_ms());
    if log_ahead_ms > MAX_SKEW_MS {
        let span = time::span(log_ahead_ms);
        warnings.push(format!(
            "the log's time is {span} ahead of the masters' clocks, because a master's clock was \
             ahead earlier; it runs at half speed until the clocks catch up, and tasks are still \
             accepted"
        ));
    }
    warnings
}

/// Requests a master's time. `None` if the peer is no master or its version does not serve the
/// time; a master that is still starting is an error.
pub(crate) async fn request_time(
    net: &Net,
    peer: PeerId,
) -> Result<Option<ClockReading>, ClusterError> {
    let request = async {
        let (protocol, mut stream) = net
            .streams()
            .open(peer, &[PROTOCOL, rpc::PROTOCOL], Class::Control)
            .await?;
        if protocol != PROTOCOL {
            return Ok(None);
        }
        let reading = frame::read(&mut stream, MAX_FRAME_BYTES).await?;
        reading
            .map(Some)
            .ok_or_else(|| NetError::Closed { peer }.into())
    };

    let timed_out = |_| ClusterError::Timeout {
        what: format!("the time from {peer}"),
        limit: EXCHANGE_TIMEOUT,
    };
    tokio::time::timeout(EXCHANGE_TIMEOUT, request)
        .await
        .map_err(timed_out)?
}

/// Accepts requests for the time, before any other service of this master starts: other members
/// wait for the response.
pub fn accept(net: &Net) -> mpsc::Receiver<Inbound> {
    net.streams()
        .accept(&[PROTOCOL], Class::Control, ACCEPT_BACKLOG)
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

            let sending = async {
                frame::write(&mut stream, &reading).await?;
                stream.close().await.map_err(frame::FrameError::Io)
            };
            if !matches!(
                tokio::time::timeout(EXCHANGE_TIMEOUT, sending).await,
                Ok(Ok(()))
            ) {
                debug!(%peer, "the peer did not read the time it had requested");
            }
        });
    }
}

/// Compares this node's clock with the masters' and logs a warning when one of them is wrong.
pub async fn compare(link: Arc<Link>) {
    let is_master = link.role == Role::Master;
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
        link.clock
            .clocks()
            .watch(is_master, masters.iter().copied());

        let now = boot_ms();
        // `connections` dials masters that are not connected.
        let net = &link.net;
        let ready = |peer: &PeerId| {
            due.get(peer).is_none_or(|at| *at <= now) && net.peers().is_connected(peer)
        };
        let requests = masters
            .into_iter()
            .filter(ready)
            .map(|peer| async move { (peer, request_time(net, peer).await) });
        let answers = futures::future::join_all(requests).await;

        for (peer, answer) in answers {
            let delay_ms = match answer {
                Ok(reading) => {
                    link.clock.record(peer, reading);
                    if is_master {
                        MASTER_POLL_INTERVAL_MS
                    } else if reported.is_empty() {
                        MEMBER_POLL_INTERVAL_MS
                    } else {
                        SKEWED_POLL_INTERVAL_MS
                    }
                }
                Err(e) => {
                    debug!(%peer, "failed to get a master's time: {e}");
                    if link.clock.clocks().settled() {
                        UNANSWERED_POLL_INTERVAL_MS
                    } else {
                        0
                    }
                }
            };
            due.insert(peer, boot_ms() + delay_ms);
        }

        let current = warnings(&link);
        // Logged when the number of wrong clocks changes, not with every second by which they
        // differ.
        if reported.len() != current.len() {
            for warning in &current {
                warn!("{warning}");
            }
            if current.is_empty() {
                info!("the clocks of this node and of the masters agree again");
            }
            reported = current;
        }

        rounds += 1;
        let wait = if rounds > EAGER_ROUNDS || link.clock.clocks().settled() {
            ROUND_INTERVAL
        } else {
            EAGER_ROUND_INTERVAL
        };
        tokio::time::sleep(wait).await;
    }
}
