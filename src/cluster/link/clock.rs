//! The cluster's clock: every member compares its own clock with the masters' and uses the time of
//! their majority.
//!
//! Masters serve their time to every peer, without a certificate: a joining node has none yet and
//! may have a wrong clock.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::AsyncWriteExt;
use tokio::sync::mpsc;

use ipfs_kit_base::{Kind, PeerId, Role, frame, spawn_blocking, time};
use ipfs_kit_net::{Class, Inbound, Net, NetError};

use super::{Link, Master, REQUEST_TIMEOUT, ask, rpc};
use crate::local::{boot_ms, peer_limits::PeerLimits, saved_time};
use crate::model::{
    ClusterError,
    alerts::clock_jumped,
    clocks::{MAX_LOG_AHEAD_MS, MAX_SKEW_MS, MasterReading, describe_offset},
    refused,
};
use crate::state::Command;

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
const SKEWED_POLL_INTERVAL_MS: u64 = 10_000;
/// How often a master that does not answer is polled, once a majority of the clocks is known.
const UNANSWERED_POLL_INTERVAL_MS: u64 = 5_000;
/// How often a master saves its confirmed time.
const SAVE_INTERVAL_MS: u64 = 60_000;

/// One sentence for each wrong clock of this node and of the masters.
pub fn warnings(link: &Link) -> Vec<String> {
    let clock = &link.clock;
    let (own, masters) = {
        let (clocks, now) = clock.observed();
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
             ahead earlier; it runs at half speed until the clocks catch up. If it is more than \
             {} ahead, masters set it back",
            time::span(MAX_LOG_AHEAD_MS)
        ));
    }
    warnings
}

/// Requests a master's time. `None` if the peer is no master; a master that is still starting is
/// an error.
pub(crate) async fn request_time(
    net: &Net,
    peer: PeerId,
) -> Result<Option<MasterReading>, ClusterError> {
    let request = async {
        let (protocol, mut stream) = net
            .streams()
            .open(peer, &[PROTOCOL, rpc::CLIENT_PROTOCOL], Class::Control)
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

fn own_reading(link: &Link) -> MasterReading {
    let log_ms = link.log_ms();
    let (clocks, now) = link.clock.observed();
    MasterReading {
        clock_ms: now.unix_ms,
        cluster_ms: clocks.clock_ms(now),
        log_ms,
        is_confirmed: clocks.is_confirmed(),
    }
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
            let reading = own_reading(&own);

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
        // A master that was disconnected may have restarted with another time.
        due.retain(|peer, _| masters.contains(peer) && link.net.peers().is_connected(peer));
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
                    } else if warnings(&link).is_empty() {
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

/// The cluster's time, for an expiry. Workers and leechers ask the leader, which will judge it:
/// the masters' clocks may have been set since the last poll.
pub async fn fresh_time_ms(link: &Link) -> Result<u64, ClusterError> {
    if link.master.is_none()
        && let Some(leader) = link.leader()
        && link.net.peers().is_connected(&leader)
        && let Ok(Some(reading)) = request_time(&link.net, leader).await
    {
        link.clock.record(leader, Some(reading));
        return Ok(reading.cluster_ms);
    }

    learn_time(link).await?;
    Ok(link.clock.now_ms())
}

/// Makes sure that a member which has just started knows the time of a master.
async fn learn_time(link: &Link) -> Result<(), ClusterError> {
    let is_known = || link.clock.clocks().is_known();
    if is_known() {
        return Ok(());
    }

    link.ask_next_leader(ask::Alerts, REQUEST_TIMEOUT).await?;
    for master in link.masters() {
        if !is_known()
            && link.net.peers().is_connected(&master.peer)
            && let Ok(reading) = request_time(&link.net, master.peer).await
        {
            link.clock.record(master.peer, reading);
        }
    }

    let message = "failed to get the cluster's time from a master; try again";
    is_known()
        .then_some(())
        .ok_or_else(|| refused(Kind::Busy, message))
}

/// On a master: saves the confirmed time, logs jumps, and sets back a log that is far ahead.
pub async fn keep_time(link: Arc<Link>) {
    let Some(master) = &link.master else { return };
    let mut save_at_ms = 0;
    let mut logged = None;

    while !link.removed.is_cancelled() {
        if boot_ms() >= save_at_ms
            && let Some(time) = link.clock.saved()
        {
            save_at_ms = boot_ms() + SAVE_INTERVAL_MS;
            let repo = link.repo.dir().to_owned();
            if let Ok(Err(error)) = spawn_blocking(move || saved_time::save(&repo, time)).await {
                debug!(%error, "failed to save the cluster's time");
            }
        }

        let jump = link.clock.jump();
        let current = jump.map(|jump| jump.is_ignored);
        if current != logged {
            match jump {
                Some(jump) => warn!("{}", clock_jumped(jump).message),
                None => info!("the masters' clocks are trusted again, and expiry follows them"),
            }
            logged = current;
        }

        rewind_log(master).await;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// Any entry sets back a log that is far ahead. The leader writes one in case the cluster is idle.
async fn rewind_log(master: &Master) {
    let raft = &master.raft;
    let applied_ms = raft.state().meta().map_or(0, |meta| meta.time_ms);
    let ahead_ms = applied_ms.saturating_sub(raft.now_ms());
    if ahead_ms <= MAX_LOG_AHEAD_MS || !*raft.watch_leads().borrow() {
        return;
    }

    let payload = Vec::new();
    if raft
        .propose_all(vec![Command::Noop { payload }])
        .await
        .is_ok()
    {
        warn!(
            "set the log's time back by {}, because a master's clock was ahead earlier",
            time::span(ahead_ms)
        );
    }
}
