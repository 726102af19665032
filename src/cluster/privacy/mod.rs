//! Distributes the roster: the list of members, and the policy for what only they may access. `net`
//! and `exchange` enforce it.
//!
//! The [`leader`] makes the [`roster`], masters pass it on ([`server`]), and every other member
//! follows one of them ([`follower`]). Invariants: a roster comes from a leader that a majority has
//! just confirmed, and is never saved; until the first arrives, a member admits only its masters.

pub mod follower;
pub mod leader;
mod roster;
pub mod server;

use std::{sync::Arc, time::Duration};

use tokio::sync::{Semaphore, watch};

use ipfs_kit_base::PeerId;
use ipfs_kit_net::Privacy;

use self::roster::{Roster, Step};
use super::{
    link::Link,
    local::{boot_ms, privacy_marks},
    membership::contacts,
    model::ClusterError,
    settings::privacy::{PRIVATE, Policy},
};
use crate::link::ask;

const PROTOCOL: &str = "/ipfs-kit/roster/1.0.0";
/// How often the leader confirms an unchanged roster.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A stream ends after this time without a frame.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// The interval at which workers and leechers get an unchanged roster grows by this for each
/// member, and so does their timeout. A master thus sends at most 200 such frames a second.
const DELAY_PER_MEMBER: Duration = Duration::from_millis(5);
/// How often departed leechers are dropped, and masters report the remaining ones to the leader
/// again.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);
const MAX_FRAME_BYTES: usize = 4 << 20;
/// How many authors of links are looked up at once, and how long another waits. Any client of a
/// gateway can cause a lookup on the leader.
const MAX_LOOKUPS: usize = 4;
const LOOKUP_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A roster with the time of its last confirmation, in milliseconds since boot.
#[derive(Clone)]
struct Confirmed {
    roster: Arc<Roster>,
    /// On masters: the update from the previous roster.
    step: Option<Step>,
    at_ms: u64,
}

/// This member's copy of the roster.
pub struct RosterFeed {
    link: Arc<Link>,
    latest: watch::Sender<Option<Confirmed>>,
    /// Set once a master has sent a roster, or has turned out to be of a release without one.
    is_answered: watch::Sender<bool>,
    lookups: Semaphore,
}

impl RosterFeed {
    pub fn new(link: Arc<Link>) -> Self {
        let filter = link.net.filter();
        filter.set_peers(link.masters().iter().map(|master| master.peer).collect());

        // A master that was restored into a new repo has the setting, but no mark yet.
        if let Some(master) = &link.master
            && let Ok(policy) = Policy::read(master.raft.state())
        {
            filter.set_privacy(filter.privacy().max(policy.applied_to(Privacy::Open)));
        }

        RosterFeed {
            link,
            latest: Default::default(),
            is_answered: Default::default(),
            lookups: Semaphore::new(MAX_LOOKUPS),
        }
    }

    fn roster(&self) -> Option<Arc<Roster>> {
        self.latest
            .borrow()
            .as_ref()
            .map(|latest| latest.roster.clone())
    }

    /// Enforces a roster, and forwards it to this member's followers.
    fn adopt(&self, roster: Arc<Roster>) {
        let Link { net, repo, .. } = &*self.link;
        let before = self.roster();
        let is_new = before
            .as_ref()
            .is_none_or(|before| !Arc::ptr_eq(before, &roster));

        self.link.while_member(|| {
            let privacy = roster.policy.applied_to(net.filter().privacy());
            if is_new {
                // The members of a cluster that is not private would pass this node's content on.
                let is_private_alone =
                    privacy == Privacy::Private && roster.policy.private.is_none();
                if is_private_alone {
                    net.filter().set_peers(Default::default());
                } else {
                    net.filter()
                        .set_peers(roster.members.keys().copied().collect());
                }

                // A leecher that has become a worker must not stay listed when that worker is
                // removed.
                let has_new_role = |peer: &PeerId| {
                    before
                        .as_ref()
                        .is_none_or(|before| before.members.get(peer) != Some(&None))
                };
                for (peer, expires_ms) in &roster.members {
                    if expires_ms.is_none() && has_new_role(peer) {
                        self.link.leechers.forget(peer);
                    }
                }
            }

            if privacy != net.filter().privacy() {
                info!(?privacy, "applying the cluster's privacy level");
            }
            // A failure is tried again with each heartbeat, and shows in `warnings`.
            let _ = privacy_marks::apply(net, repo.dir(), privacy);
            net.filter().set_awaits_mode(false);
        });

        let step = before
            .filter(|_| self.link.master.is_some())
            .map(|before| roster.step_from(&before));
        self.latest.send_replace(Some(Confirmed {
            roster,
            step,
            at_ms: boot_ms(),
        }));
        self.is_answered.send_replace(true);
    }

    /// Waits briefly until the masters admit this new member, so that its first request is not
    /// ignored.
    pub async fn until_listed(&self) {
        let mut answers = self.is_answered.subscribe();
        let _ = tokio::time::timeout(
            HEARTBEAT_INTERVAL,
            answers.wait_for(|is_answered| *is_answered),
        )
        .await;
    }

    /// Whether `peer` is a member of this private cluster. Unlike the roster, this includes the
    /// leechers that are off.
    pub async fn is_author(&self, peer: PeerId) -> Result<bool, ClusterError> {
        let is_admitted = || self.link.net.filter().admitted().peers.contains(&peer);
        if is_admitted() {
            return Ok(true);
        }

        self.until_listed().await;
        let Some(roster) = self.roster() else {
            let reason = "no leader has named the members yet".into();
            return Err(ClusterError::NoLeader { reason });
        };
        // A node that is private alone trusts none of its cluster's members.
        if is_admitted() || roster.policy.private.is_none() {
            return Ok(is_admitted());
        }

        let _permit = tokio::time::timeout(LOOKUP_QUEUE_TIMEOUT, self.lookups.acquire())
            .await
            .map_err(|_| ClusterError::Busy {
                what: "too many links are being checked",
            })?;
        contacts::is_recorded(&self.link, peer).await
    }

    fn seen_leechers(&self) -> Vec<(PeerId, u64)> {
        let link = &self.link;
        link.leechers.current(link.clock.now_ms(), |peer| {
            link.net.peers().is_connected(peer)
        })
    }

    /// The connected members that are older than the previous release.
    pub fn outdated_members(&self) -> Vec<PeerId> {
        let admitted = self.link.net.filter().admitted();
        let mut outdated = self.link.outdated_peers();
        outdated.retain(|peer| admitted.peers.contains(peer) || self.link.is_member(peer));
        outdated
    }

    /// Whether this member restricts access, but has not received a roster since its start.
    pub fn is_waiting(&self) -> bool {
        self.link.net.filter().privacy() != Privacy::Open && self.roster().is_none()
    }

    /// Repeats this member's warnings to the leader, which opens an alert.
    pub async fn report_gaps(self: Arc<Self>) {
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            let warnings = self.warnings();
            if !warnings.is_empty() {
                let call = ask::PrivacyGap(warnings.join(". "));
                let _ = self.link.ask_leader(call, HEARTBEAT_INTERVAL).await;
            }
        }
    }

    /// The problems that may expose a private member's content, each with its remedy.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.link.net.filter().is_private() {
            return warnings;
        }

        if privacy_marks::load(self.link.repo.dir()) != Privacy::Private {
            warnings.push(
                "this node cannot write `cluster/private` in its repo, and would serve content to \
                 every peer after a restart; free up disk space"
                    .into(),
            );
        }

        if self
            .roster()
            .is_some_and(|roster| roster.policy.private.is_none())
        {
            warnings.push(format!(
                "this node is private but its cluster is not, so it exchanges no content with the \
                 members; run `ipfs-kit cluster config propose {PRIVATE} true` to make the \
                 cluster private, or propose `false` to open this node"
            ));
        }

        for peer in self.outdated_members() {
            warnings.push(format!(
                "{peer} runs a release before 0.3.0, which may serve its copies to every peer; \
                 upgrade it"
            ));
        }
        warnings
    }
}
