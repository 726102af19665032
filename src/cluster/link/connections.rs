//! Connections of a member to the masters: dials them, refreshes their addresses and the member's
//! certificate. Masters send heartbeats with their current addresses to the leader.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use ipfs_kit_base::{NodeId, PeerId, backoff::Backoff, random};

use super::{Link, Response, RpcRequest, RpcResponse};
use crate::local::boot_ms;
use crate::model::{ClusterError, MasterInfo};

/// How often connections are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff between dials of one master. Its ceiling is high, because every member keeps dialing
/// a master that may never return.
const REDIAL: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(15),
};
/// The interval of a master's heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// When a slow heartbeat is abandoned: by then its sender counts as lost anyway.
const SLOW_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often other members refresh the masters' addresses and their certificate while all masters
/// are connected.
const REFRESH_INTERVAL_MS: u64 = 600_000;
/// The schedule of refreshes while a master is unreachable: it may have a new address, or never
/// return.
const REFRESH_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(3),
    max: Duration::from_millis(REFRESH_INTERVAL_MS),
};
/// The shortest interval between updates of the masters' addresses from the log.
const UPDATE_COOLDOWN: Duration = Duration::from_millis(100);

/// The state of the dials to one master.
#[derive(Default)]
struct Dial {
    failures: u32,
    next_ms: u64,
    in_flight: bool,
}

/// Dials every master that is not connected.
pub async fn dial_masters(link: Arc<Link>) {
    let dials: Arc<Mutex<HashMap<PeerId, Dial>>> = Arc::default();
    let mut changed = link.watch_masters();
    let mut ticker = tokio::time::interval(CHECK_INTERVAL);

    loop {
        tokio::select! {
            _ = ticker.tick() => {}
            change = changed.changed() => {
                if change.is_err() {
                    return;
                }
                // New addresses are tried at once.
                for dial in dials.lock().values_mut() {
                    dial.failures = 0;
                    dial.next_ms = 0;
                }
            }
        }

        let now = boot_ms();
        let masters = link.masters();
        dials
            .lock()
            .retain(|peer, _| masters.iter().any(|m| m.peer == *peer));

        for MasterInfo { peer, .. } in masters {
            if peer == link.peer || link.net.peers().is_connected(&peer) {
                continue;
            }

            {
                let mut dials = dials.lock();
                let dial = dials.entry(peer).or_default();
                if dial.in_flight || dial.next_ms > now {
                    continue;
                }
                dial.in_flight = true;
            }

            let own = link.clone();
            let dials = dials.clone();
            link.tasks.spawn("dial master", async move {
                let reached = own.net.peers().connect_peer(peer, Vec::new()).await;

                let mut dials = dials.lock();
                let dial = dials.entry(peer).or_default();
                dial.in_flight = false;
                dial.failures = if reached.is_ok() {
                    0
                } else {
                    dial.failures.saturating_add(1)
                };
                let wait = REDIAL.wait(dial.failures, random::fraction());
                dial.next_ms = boot_ms() + wait.as_millis() as u64;
            });
        }
    }
}

/// This member's heartbeat request.
pub fn hello(link: &Link) -> RpcRequest {
    RpcRequest::Hello {
        addrs: link.own_addrs(),
        storage_id: link.repo.storage_id(),
    }
}

/// Schedules the next refresh of the masters' addresses.
#[derive(Debug, Default)]
struct Refresh {
    last_ms: u64,
    next_ms: u64,
    /// The masters that were unreachable at the last check.
    unreachable: Vec<PeerId>,
    /// The number of refreshes since `unreachable` changed.
    refreshes: u32,
}

impl Refresh {
    /// Whether a refresh is due, given the masters that are unreachable now.
    fn due(&mut self, unreachable: Vec<PeerId>, now_ms: u64) -> bool {
        if self.unreachable != unreachable {
            self.unreachable = unreachable;
            self.refreshes = 0;
            if !self.unreachable.is_empty() {
                self.next_ms = self
                    .next_ms
                    .min(self.last_ms + REFRESH_BACKOFF.base.as_millis() as u64);
            }
        }
        now_ms >= self.next_ms
    }

    /// Schedules the next refresh after a successful one.
    fn done(&mut self, now_ms: u64, jitter: f64) {
        self.refreshes = self.refreshes.saturating_add(1);
        let wait = if self.unreachable.is_empty() {
            REFRESH_BACKOFF.max
        } else {
            REFRESH_BACKOFF.wait(self.refreshes, jitter)
        };
        self.last_ms = now_ms;
        self.next_ms = now_ms + wait.as_millis() as u64;
    }
}

/// Refreshes the masters' addresses and the member's certificate, on workers and leechers.
pub async fn refresh(link: Arc<Link>) {
    let mut ticker = tokio::time::interval(CHECK_INTERVAL);
    let mut refresh = Refresh::default();

    loop {
        ticker.tick().await;
        let masters = link.masters().into_iter().map(|m| m.peer);
        let unreachable = masters
            .filter(|peer| !link.net.peers().is_connected(peer))
            .collect();
        if !refresh.due(unreachable, boot_ms()) {
            continue;
        }

        // Connected masters only: `dial_masters` dials the others.
        for peer in link
            .candidates(None)
            .into_iter()
            .filter(|p| link.net.peers().is_connected(p))
        {
            match link.call(peer, hello(&link), HEARTBEAT_TIMEOUT).await {
                Ok(RpcResponse::Hello {
                    leader,
                    masters,
                    certificate,
                }) => {
                    link.learn_masters(peer, masters);
                    link.set_leader(leader);
                    if let Some(certificate) = certificate
                        && let Err(e) = link.renew(*certificate)
                    {
                        warn!("failed to install the renewed certificate: {e}");
                    }
                    refresh.done(boot_ms(), random::fraction());
                    break;
                }
                Ok(_) => {}
                Err(e) => debug!(%peer, "a heartbeat failed: {e}"),
            }
        }
    }
}

/// Sends a heartbeat to all known masters, and returns when one accepts it. A refusal may end the
/// membership, see [`Link::note_removal`].
pub async fn call_all_masters(link: &Link) {
    let calls = link
        .candidates(None)
        .into_iter()
        .map(|peer| link.call(peer, hello(link), HEARTBEAT_TIMEOUT));
    calls
        .collect::<FuturesUnordered<_>>()
        .any(|response| std::future::ready(response.is_ok()))
        .await;
}

/// Unreachable masters: consecutive failures, and when the next heartbeat may be sent.
#[derive(Debug, Default)]
struct Unreachable {
    peers: HashMap<PeerId, (u32, u64)>,
}

impl Unreachable {
    fn may_try(&self, peer: &PeerId, now_ms: u64) -> bool {
        self.peers
            .get(peer)
            .is_none_or(|(_, next_ms)| *next_ms <= now_ms)
    }

    fn record_attempt(&mut self, peer: PeerId, reached: bool, now_ms: u64, jitter: f64) {
        if reached {
            self.peers.remove(&peer);
            return;
        }
        let (failures, next_ms) = self.peers.entry(peer).or_default();
        *failures = failures.saturating_add(1);
        *next_ms = now_ms + REDIAL.wait(*failures, jitter).as_millis() as u64;
    }

    /// Sends a heartbeat to a master, unless it is backing off after a failure. A heartbeat that
    /// times out continues in the background: behind bulk data on a slow link, every call takes
    /// seconds.
    async fn send_heartbeat(&mut self, link: &Arc<Link>, peer: PeerId) -> Option<Response> {
        // A new connection ends the backoff.
        if !link.net.peers().is_connected(&peer) && !self.may_try(&peer, boot_ms()) {
            return None;
        }

        let own = link.clone();
        let (respond, response) = oneshot::channel();
        link.tasks.spawn("heartbeat", async move {
            let _ = respond.send(own.call(peer, hello(&own), SLOW_HEARTBEAT_TIMEOUT).await);
        });
        let limit = link.timeout_for(peer, HEARTBEAT_TIMEOUT);
        let answer = match tokio::time::timeout(limit, response).await {
            Ok(answer) => answer.ok()?,
            Err(_) => Err(ClusterError::Timeout {
                what: format!("a response from {peer}"),
                limit,
            }),
        };

        let reached = !matches!(
            answer,
            Err(ClusterError::Net(_) | ClusterError::Timeout { .. })
        );
        self.record_attempt(peer, reached, boot_ms(), random::fraction());
        Some(answer)
    }
}

/// Sends heartbeats with this master's addresses to the leader.
pub async fn heartbeats(link: Arc<Link>) {
    let Some(master) = &link.master else { return };
    let status = master.raft.watch();
    let mut beat = tokio::time::interval(HEARTBEAT_INTERVAL);
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut leader_hint: Option<PeerId> = None;
    let mut unreachable = Unreachable::default();

    loop {
        beat.tick().await;
        for info in link.masters() {
            link.learn_own_addr(&info.peer);
        }

        // A master whose Raft has stopped must not count as alive.
        if status.borrow().is_leader || status.borrow().stopped.is_some() {
            continue;
        }

        let candidates = link.candidates(None);
        // Removed masters need no backoff.
        unreachable
            .peers
            .retain(|peer, _| candidates.contains(peer));
        let mut next = leader_hint
            .take()
            .into_iter()
            .chain(candidates)
            .collect::<Vec<_>>();
        next.dedup();

        for peer in next {
            let Some(answer) = unreachable.send_heartbeat(&link, peer).await else {
                continue;
            };
            match answer {
                Ok(RpcResponse::Hello { .. }) => {
                    leader_hint = Some(peer);
                    break;
                }
                // A redirect to the leader, which is the first candidate of the next round.
                Ok(RpcResponse::Elsewhere {
                    leader: Some(leader),
                    masters,
                }) if leader != link.peer => {
                    // This node's log may not have the leader's address yet.
                    if let Some(info) = masters.into_iter().find(|m| m.peer == leader) {
                        link.net.peers().add_address(leader, info.addrs);
                    }
                    if let Some(Ok(RpcResponse::Hello { .. })) =
                        unreachable.send_heartbeat(&link, leader).await
                    {
                        leader_hint = Some(leader);
                        break;
                    }
                }
                Ok(_) => {}
                Err(e) => debug!(%peer, "a heartbeat failed: {e}"),
            }
        }
    }
}

/// Copies the masters' addresses from the log into the membership file, on masters.
pub async fn save_addresses(link: Arc<Link>) {
    let Some(master) = &link.master else { return };
    let mut status = master.raft.watch();
    let mut has_joined = false;

    loop {
        let group: Vec<(NodeId, MasterInfo)> = {
            let status = status.borrow_and_update();
            status
                .voters
                .iter()
                .chain(&status.learners)
                .cloned()
                .collect()
        };
        // A removed master may stay in the Raft membership for a while.
        let removed = |node: &NodeId| master.raft.state().is_removed(*node).unwrap_or(false);

        // A Raft membership that does not include this master yet is older than the list that came
        // with its admission.
        has_joined |= group.iter().any(|(node, _)| Some(*node) == link.node);
        if has_joined {
            link.update_masters(
                group
                    .into_iter()
                    .filter(|(node, _)| !removed(node))
                    .map(|(_, info)| info)
                    .collect(),
            );
        }

        // The status changes with every entry.
        tokio::time::sleep(UPDATE_COOLDOWN).await;
        if status.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// How often `ask` returns true when it is called every second of the hour `hour`.
    fn in_hour(hour: u64, mut ask: impl FnMut(u64) -> bool) -> usize {
        (0..HOUR_MS)
            .step_by(1_000)
            .filter(|now| ask(hour * HOUR_MS + now))
            .count()
    }

    #[test]
    fn refreshes_for_an_unreachable_master_become_rare() {
        let mut refresh = Refresh::default();
        let gone = PeerId::random();
        let other = PeerId::random();
        let mut refreshes = |hour: u64, away: &[PeerId]| {
            in_hour(hour, |now| {
                let due = refresh.due(away.to_vec(), now);
                if due {
                    refresh.done(now, 0.0);
                }
                due
            })
        };

        assert_eq!(refreshes(1, &[]), 6);
        let while_gone = refreshes(2, &[gone]);
        assert!(
            (8..=16).contains(&while_gone),
            "{while_gone} times in an hour"
        );
        assert!(refreshes(3, &[gone]) <= 7);

        // Another unreachable master resets the backoff; without any, the interval is the normal
        // one.
        assert!(refreshes(4, &[gone, other]) > 8);
        assert!(refreshes(5, &[]) <= 7);
    }

    #[test]
    fn heartbeats_to_an_unreachable_master_back_off() {
        let mut unreachable = Unreachable::default();
        let peer = PeerId::random();

        let sent = in_hour(0, |now| {
            let may = unreachable.may_try(&peer, now);
            if may {
                unreachable.record_attempt(peer, false, now, 0.0);
            }
            may
        });
        assert!((200..=250).contains(&sent), "{sent} times in an hour");

        unreachable.record_attempt(peer, true, 0, 0.0);
        assert!(unreachable.may_try(&peer, 0));
    }
}
