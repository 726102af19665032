//! Announces a new leader to the members, so that they stop waiting for the former one.
//!
//! A machine that vanishes closes no stream, and over QUIC neither does a killed process, so calls
//! and dials to it last until their timeout. A member that may have missed the announcement asks
//! the other masters.

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    stream::{self, FuturesUnordered},
};
use tokio::sync::watch;

use ipfs_kit_base::{PeerId, backoff::Backoff};

use super::{Link, RpcRequest, RpcResponse, connections::hello, rpc::PROTOCOL};

/// The number of members that are notified at once.
const MAX_CONCURRENT_CALLS: usize = 256;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A master's answer is overdue after this time.
const OVERDUE_TIMEOUT: Duration = Duration::from_millis(400);
/// The pauses between reports of one overdue call. They need no ceiling: the call times out.
const REPORT_BACKOFF: Backoff = Backoff {
    base: OVERDUE_TIMEOUT,
    max: Duration::MAX,
};

/// A subscription to the results of elections.
pub struct Elections(pub watch::Receiver<Option<PeerId>>);

impl Elections {
    /// Whether there was an election that this subscription has not seen.
    pub fn any(&self) -> bool {
        self.0.has_changed().unwrap_or(false)
    }

    /// Waits until a master other than `former` is elected. Cancel-safe.
    pub async fn successor(&mut self, former: PeerId) -> PeerId {
        while self.0.changed().await.is_ok() {
            if let Some(leader) = self
                .0
                .borrow_and_update()
                .filter(|leader| *leader != former)
            {
                return leader;
            }
        }
        std::future::pending().await
    }
}

/// Reports to [`inquire`] that a call to `master`, which may hold it for `wait_ms`, is overdue, at
/// longer and longer intervals. Never returns.
pub(crate) async fn report_overdue<T>(link: &Link, master: PeerId, wait_ms: Option<u32>) -> T {
    let long_poll = Duration::from_millis(wait_ms.unwrap_or(0).into());
    tokio::time::sleep(link.timeout_for(master, OVERDUE_TIMEOUT + long_poll)).await;

    let mut reports = 0;
    loop {
        link.overdue.send_replace(Some(master));
        reports += 1;
        tokio::time::sleep(REPORT_BACKOFF.wait(reports, 0.0)).await;
    }
}

/// Asks the other masters for the leader when the answer of one is overdue, on workers and
/// leechers. An announcement reaches only members with a working connection to a surviving master.
pub async fn inquire(link: Arc<Link>) {
    let mut overdue = link.overdue.subscribe();
    while overdue.changed().await.is_ok() {
        let Some(silent) = *overdue.borrow_and_update() else {
            continue;
        };
        let mut elections = link.elections();

        let cooldown = tokio::time::sleep(OVERDUE_TIMEOUT);
        let inquiry = async {
            let (from, leader) = other_leader(&link, silent).await?;

            // If the silent master is alive, it will answer the call itself, and may know better
            // than a master that is cut off.
            let probe = link.call_member(silent, hello(&link), OVERDUE_TIMEOUT);
            // A master without a majority keeps naming the dead leader, which would restart every
            // call for ever.
            let leader_answers = async {
                leader == from
                    || link
                        .call_member(leader, hello(&link), CALL_TIMEOUT)
                        .await
                        .is_ok()
            };
            let (probe, leader_answers) = tokio::join!(probe, leader_answers);
            (probe.is_err() && leader_answers).then_some((from, leader))
        };

        tokio::select! {
            biased;
            _ = elections.successor(silent) => {}
            found = inquiry => if let Some((from, leader)) = found {
                link.note_election(from, leader);
            },
        }

        // One inquiry serves all overdue calls.
        cooldown.await;
    }
}

/// The first master that names a leader other than `silent`, and that leader.
async fn other_leader(link: &Link, silent: PeerId) -> Option<(PeerId, PeerId)> {
    let ask = |master| async move {
        (
            master,
            link.call_member(master, hello(link), CALL_TIMEOUT).await,
        )
    };
    let others = link
        .candidates(None)
        .into_iter()
        .filter(|master| *master != silent);

    let mut responses: FuturesUnordered<_> = others.map(ask).collect();
    while let Some((master, response)) = responses.next().await {
        match response {
            Ok(RpcResponse::Hello {
                leader: Some(leader),
                ..
            }) if leader != silent => return Some((master, leader)),
            _ => {}
        }
    }
    None
}

/// Tells the connected workers and leechers of each new leader. Followers do so too: a leader that
/// has just started may not be connected to all of them yet.
pub async fn announce(link: Arc<Link>) {
    let Elections(mut leaders) = link.elections();
    let mut change = leaders.changed().await;
    while change.is_ok() {
        let leader = *leaders.borrow_and_update();
        let notifying = async {
            if let Some(leader) = leader {
                notify_members(&link, leader).await;
            }
            std::future::pending().await
        };
        change = tokio::select! {
            change = leaders.changed() => change,
            never = notifying => never,
        };
    }
}

async fn notify_members(link: &Link, leader: PeerId) {
    // The log does not list leechers, so all connected peers are candidates. Masters learn the
    // leader from Raft.
    let mut members = link.net.peers().connected();
    let masters = link.masters();
    members.retain(|member| member.protocols.iter().any(|name| name == PROTOCOL));
    members.retain(|member| masters.iter().all(|master| master.peer != member.peer));

    let notify = |peer| async move {
        if let Err(error) = link
            .call_member(peer, RpcRequest::Elected(leader), CALL_TIMEOUT)
            .await
        {
            debug!(%peer, %error, "failed to notify a member of the new leader");
        }
    };
    stream::iter(members)
        .for_each_concurrent(MAX_CONCURRENT_CALLS, |member| notify(member.peer))
        .await;
}
