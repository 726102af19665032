//! The leader's view of the members, and its duties for them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::broadcast::error::RecvError;

use ipfs_kit_base::NodeId;

use super::detector::{FailureDetector, HealthChange, MemberHealth};
use crate::link::Link;
use crate::local::boot_ms;
use crate::model::{MasterInfo, Member, MemberState};
use crate::raft::Raft;
use crate::state::{Command, Event};

/// The interval between checks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The most members that one proposal changes; a log entry holds at most twice as many.
pub const MAX_CHANGES: usize = 512;
/// A new session counts as a takeover if it replaces an open one that is younger than this.
const TAKEOVER_WINDOW_MS: u64 = 3_000;

/// The properties of a member's last session.
struct LastSession {
    takeovers: u32,
    opened_ms: u64,
}

/// The last heartbeat of another master.
pub(super) struct MasterHeartbeat {
    pub info: MasterInfo,
    /// The highest feature level that the master's build supports.
    pub level: u32,
    /// When the heartbeat arrived, in milliseconds since boot.
    pub received_ms: u64,
}

/// The leader's observations of the members. Each new leadership starts without any.
#[derive(Default)]
pub struct Heard {
    pub detector: FailureDetector,
    pub(super) masters: HashMap<NodeId, MasterHeartbeat>,
    sessions: HashMap<NodeId, LastSession>,
    /// Whether the log has this master as lost: it was elected right after its return.
    logged_self_lost: bool,
}

/// A master's view of the members.
pub struct Members {
    pub(super) link: Arc<Link>,
    pub(super) raft: Raft,
    heard: Mutex<Heard>,
}

impl Members {
    pub fn new(link: Arc<Link>, raft: Raft) -> Self {
        Members {
            link,
            raft,
            heard: Mutex::default(),
        }
    }

    pub fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock()
    }

    /// A member's health, on the leader.
    pub fn health(&self, node: NodeId, now: u64) -> MemberHealth {
        if self.link.node == Some(node) {
            MemberHealth::Alive
        } else {
            self.heard().detector.status(node, now)
        }
    }

    /// Whether the last check found a member silent. Always false on followers.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.heard().detector.was_silent(node)
    }

    /// For how long this leader has been paused or short of CPU. Only differences have a meaning.
    pub fn own_delay_ms(&self) -> u64 {
        self.heard().detector.own_delay_ms(boot_ms())
    }

    /// A member's recent takeovers in a row. A restart explains one; two processes with one
    /// identity never stop.
    pub fn takeovers(&self, node: NodeId) -> Option<u32> {
        let is_recent =
            |last: &&LastSession| boot_ms().saturating_sub(last.opened_ms) < TAKEOVER_WINDOW_MS;
        self.heard()
            .sessions
            .get(&node)
            .filter(is_recent)
            .map(|last| last.takeovers)
    }

    /// Notes a new session, which may replace an open one.
    pub fn session_opened(&self, node: NodeId, replaces: bool) {
        let takeovers = match self.takeovers(node) {
            Some(count) if replaces => count.saturating_add(1),
            _ => 0,
        };
        self.heard().sessions.insert(
            node,
            LastSession {
                takeovers,
                opened_ms: boot_ms(),
            },
        );
    }

    /// Records another master's heartbeat.
    pub(super) fn heard_master(&self, node: NodeId, info: MasterInfo, level: u32) {
        let is_cloned = self.takeovers(node) > Some(1);
        let mut heard = self.heard();
        heard.detector.heard(node, boot_ms());

        // Two daemons with one identity would change its addresses with each heartbeat.
        let info = match heard.masters.remove(&node) {
            Some(previous) if is_cloned => previous.info,
            _ => info,
        };
        let heartbeat = MasterHeartbeat {
            info,
            level,
            received_ms: boot_ms(),
        };
        heard.masters.insert(node, heartbeat);
    }

    /// Updates the failure detector with a member's state in the log.
    pub fn watch(&self, &Member { node, state, .. }: &Member) {
        let mut heard = self.heard();
        if state == MemberState::Removed {
            heard.detector.forget(node);
            heard.masters.remove(&node);
            heard.sessions.remove(&node);
        } else if Some(node) == self.link.node {
            heard.logged_self_lost = state == MemberState::Lost;
        } else {
            heard
                .detector
                .watch(node, state == MemberState::Lost, boot_ms());
        }
    }

    /// Runs the leader's duties: failure detection, voters and the feature level.
    pub async fn lead(&self) {
        let logging = async {
            loop {
                self.raft.next_turn(TICK).await;
                self.log_health(self.tick_detector()).await;
            }
        };
        tokio::join!(
            self.follow_log(),
            logging,
            self.keep_voters(),
            self.raise_level()
        );
    }

    /// Tells the failure detector that the leader is running, and returns the time since boot.
    fn tick_detector(&self) -> u64 {
        // A master's heartbeat is a call of two round trips. A queue on the leader's own link shows
        // in these too, and delays every member.
        let delay = 2 * self.link.round_trips.longest(self.link.master_peers());

        let mut heard = self.heard();
        let now = boot_ms();
        heard.detector.allow_delay(delay.as_millis() as u64);
        heard.detector.tick(now);
        now
    }

    /// Keeps the failure detector in step with the log. After a failed read, all members are read
    /// again at the next tick.
    async fn follow_log(&self) {
        let mut events = self.raft.events();
        let state = self.raft.state();
        let mut tick = tokio::time::interval(TICK);
        let mut changed = state.members();

        loop {
            let read = changed.inspect_err(|e| error!("failed to read the members: {e}"));
            for member in read.iter().flatten() {
                self.watch(member);
            }

            changed = tokio::select! {
                event = events.recv(), if read.is_ok() => match event {
                    Ok((_, Event::MemberChanged { node } | Event::MemberRemoved { node, .. })) => {
                        state.member(node).map(Vec::from_iter)
                    }
                    Ok((_, Event::Reloaded)) | Err(RecvError::Lagged(_)) => state.members(),
                    Ok(_) => Ok(Vec::new()),
                    Err(RecvError::Closed) => return,
                },
                _ = tick.tick() => {
                    self.tick_detector();
                    if read.is_ok() { Ok(Vec::new()) } else { state.members() }
                }
            };
        }
    }

    /// Proposes the failure detector's changes to the log.
    pub async fn log_health(&self, now: u64) {
        let mut changes = self.heard().detector.changes(now);
        if let Some(node) = self.link.node
            && self.heard().logged_self_lost
        {
            changes.push(HealthChange::Back(node));
        }
        // The rest follows once these are in the log.
        changes.truncate(MAX_CHANGES);

        let command = |change: &HealthChange| match *change {
            HealthChange::Lost(node) => {
                warn!(%node, "a member is lost");
                Command::Lost { node }
            }
            HealthChange::Back(node) => {
                info!(%node, "a member is back");
                Command::Back { node }
            }
        };

        let commands = changes.iter().map(command).collect();
        if self.raft.propose_all(commands).await.is_ok() {
            for change in changes {
                self.heard().detector.logged(change);
            }
        }
    }
}
