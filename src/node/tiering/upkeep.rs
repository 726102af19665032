//! A daemon's routine for its tiers: checks them, reports their alerts, and keeps the list of pins
//! in them current.

use std::time::Duration;

use tokio::time::sleep;

use ipfs_kit_base::{
    backoff::Backoff,
    retry::{self, Retry},
    time,
};
use ipfs_kit_tier::{Depth, TierAlert, TierOptions};

use super::Tiering;
use crate::events::Events;

const ALERT_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum pause between two probes of a failing tier, and between two lists of pins if nothing
/// was archived.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the list is saved without an event. Only pins and cluster copies cause events.
const MAX_SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// The pause after saving the list, as a multiple of the time that building it took.
const SAVE_PACE: u32 = 10;
/// How often to test whether a list or a check is due.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The first pause between two checks while packs are damaged or a check fails. It doubles up to
/// `tier.check_interval`.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Tiering {
    pub(super) async fn run_upkeep(self, events: Events) {
        if let Some(cache) = self.blocks().disk_cache() {
            cache.load().await;
        }
        self.tiers.in_use().await;

        let probes = async {
            loop {
                sleep(SAVE_INTERVAL).await;
                self.tiers.probe_failing().await;
            }
        };
        tokio::join!(
            self.report_alerts(events),
            Box::pin(self.keep_pins_saved()),
            Box::pin(self.keep_checking()),
            probes
        );
    }

    /// Logs and publishes the alerts that open and close.
    async fn report_alerts(&self, events: Events) {
        let lacks = |all: &[TierAlert], one: &TierAlert| {
            !all.iter()
                .any(|it| it.name == one.name && it.tier == one.tier)
        };
        let mut before = Vec::new();
        loop {
            let now = self.tiers.alerts();
            for TierAlert { name, message, .. } in before.iter().filter(|alert| lacks(&now, alert))
            {
                info!(alert = name, "resolved: {message}");
                events.own_alert("alert.closed", name, message);
            }
            for TierAlert { name, message, .. } in now.iter().filter(|alert| lacks(&before, alert))
            {
                warn!(alert = name, "{message}");
                events.own_alert("alert.opened", name, message);
            }

            before = now;
            self.tiers.expire_downloads();
            sleep(ALERT_INTERVAL).await;
        }
    }

    /// Checks the tiers every `tier.check_interval`, and sooner while there is a problem.
    async fn keep_checking(&self) {
        let interval = self
            .tiers
            .options()
            .check_interval
            .unwrap_or(TierOptions::CHECK_INTERVAL);
        // A check costs requests to the bucket, so the wait grows up to the regular interval.
        let recheck = Backoff {
            base: RECHECK_INTERVAL,
            max: interval,
        };
        let mut attempt = 1;

        loop {
            let checked = self.tiers.check(Depth::Routine).await;
            for repair in &checked.repaired {
                info!("{repair}");
            }
            for error in &checked.failures {
                warn!(%error, "failed to check a tier");
            }

            let ended = time::now();
            let mut known = self.blocks().broken_packs().len();
            let is_healthy = |damaged| damaged == 0 && checked.failures.is_empty();
            loop {
                let pause = if is_healthy(known) {
                    interval
                } else {
                    recheck.wait(attempt, 0.0)
                };
                if ended.elapsed() >= pause {
                    break;
                }

                sleep(POLL_INTERVAL).await;
                let damaged = self.blocks().broken_packs().len();
                if damaged > known {
                    known = damaged;
                    attempt = 1;
                }
            }

            attempt = if is_healthy(known) { 1 } else { attempt + 1 };
        }
    }

    /// Saves the list of pins in the tiers whenever it may have changed.
    async fn keep_pins_saved(&self) {
        let repo = self.content.repo();
        let state = || {
            (
                repo.files_root().ok(),
                self.tiers.moves(),
                self.blocks().has_broken(),
            )
        };

        let mut retry = Retry::new(retry::BACKGROUND);
        loop {
            let changes = repo.pins().subscribe();
            let saved = state();
            let published = self.publish().await;
            let ended = time::now();

            match published {
                Ok(took) => sleep((took * SAVE_PACE).clamp(POLL_INTERVAL, MAX_SAVE_INTERVAL)).await,
                Err(error) => {
                    warn!(%error, "failed to save the list of pins in a tier");
                    retry.wait().await;
                    continue;
                }
            }
            retry.reset();

            loop {
                // A pin whose content has just been archived is saved at once.
                let pause = match (self.tiers.needs_list(), !changes.is_empty()) {
                    (true, true) => Duration::ZERO,
                    (false, false) if state() == saved => MAX_SAVE_INTERVAL,
                    _ => SAVE_INTERVAL,
                };
                if ended.elapsed() >= pause {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
