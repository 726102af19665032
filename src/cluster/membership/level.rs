//! Raises the cluster's feature level: at once up to that of the previous release, and further when
//! every master's build supports it.

use std::time::Duration;

use ipfs_kit_base::{HasKind, Role};

use super::{Members, leader::MasterHeartbeat};
use crate::local::boot_ms;
use crate::state::{Command, FEATURE_LEVEL, OLDEST_LEVEL, StateError};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A master's report of its level is valid this long, in milliseconds: it is sent every second, and
/// the master may restart with an older build.
const REPORT_TTL_MS: u64 = 5_000;

/// Whether a master's last heartbeat shows that its build supports `level`.
fn supports(heartbeat: Option<&MasterHeartbeat>, level: u32, now_ms: u64) -> bool {
    heartbeat.is_some_and(|heartbeat| {
        heartbeat.level >= level && now_ms.saturating_sub(heartbeat.received_ms) < REPORT_TTL_MS
    })
}

impl Members {
    /// Proposes the next level when all masters support it, voters and learners alike. A silent
    /// master holds it back until it reports again or is removed.
    pub(super) async fn raise_level(&self) {
        loop {
            match self.next_level(boot_ms()) {
                Ok(Some((level, admission))) => {
                    info!(level, "raising the feature level");
                    let reply = self
                        .raft
                        .propose_all(vec![Command::RaiseLevel { level, admission }])
                        .await;
                    debug!(level, ?reply, "the feature level was proposed");
                    if self.raft.state().level().is_ok_and(|now| now == level) {
                        continue;
                    }
                }
                Ok(None) => {}
                Err(e) => {
                    error!(kind = ?e.kind(), "failed to read the feature level: {e}")
                }
            }

            self.raft.next_turn(CHECK_INTERVAL).await;
        }
    }

    /// The next level, and the last admission that the decision took into account.
    fn next_level(&self, now: u64) -> Result<Option<(u32, u64)>, StateError> {
        let state = self.raft.state();
        let next = state.level()? + 1;
        if next > FEATURE_LEVEL {
            return Ok(None);
        }

        // Read before the members: an admission in between makes the proposal a conflict.
        let admission = state.meta()?.last_admission;
        if next <= OLDEST_LEVEL {
            // A master that lacks this level stops at the entry, and asks for its upgrade.
            return Ok(Some((next, admission)));
        }

        let status = self.raft.watch().borrow().clone();
        let members = state
            .members()?
            .into_iter()
            .filter(|m| m.role == Role::Master)
            .map(|m| m.node);
        let group = status
            .voters
            .iter()
            .chain(&status.learners)
            .map(|(node, _)| *node);

        let ready = members.chain(group).all(|node| {
            Some(node) == self.link.node || supports(self.heard().masters.get(&node), next, now)
        });
        Ok(ready.then_some((next, admission)))
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::PeerId;

    use super::*;
    use crate::model::MasterInfo;

    #[test]
    fn only_a_masters_last_recent_report_counts() {
        let heartbeat = MasterHeartbeat {
            info: MasterInfo {
                peer: PeerId::random(),
                addrs: Vec::new(),
            },
            level: 1,
            received_ms: 1_000,
        };
        let heard = Some(&heartbeat);

        assert!(!supports(None, 1, 0), "no report yet");
        assert!(supports(heard, 1, 2_000) && !supports(heard, 2, 2_000));
        assert!(
            !supports(heard, 1, 1_000 + REPORT_TTL_MS),
            "it may run another build by now"
        );
    }
}
