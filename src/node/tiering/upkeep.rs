//! A daemon's routine for its tiers: checks them, reports their alerts, and keeps the list of pins
//! in them current.

use std::time::Duration;

use tokio::time::sleep;

use super::Tiering;
use crate::{
    base::time,
    events::Events,
    tier::{Depth, TierAlert, TierOptions},
};

const ALERT_INTERVAL: Duration = Duration::from_millis(500);
/// The least pause between two probes of a failing tier, and between two lists of pins if nothing
/// was archived.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The list is compared this often without an event, which only pins and cluster copies have.
const MAX_SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// The pause is so many times as long as making the list took.
const SAVE_PACE: u32 = 10;
/// How often the need for a list or a check is looked at.
const TICK: Duration = Duration::from_millis(200);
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
                tracing::info!(alert = name, "over: {message}");
                events.own_alert("alert.closed", name, message);
            }
            for TierAlert { name, message, .. } in now.iter().filter(|alert| lacks(&before, alert))
            {
                tracing::warn!(alert = name, "{message}");
                events.own_alert("alert.opened", name, message);
            }
            before = now;
            self.tiers.expire_downloads();
            sleep(ALERT_INTERVAL).await;
        }
    }

    async fn keep_checking(&self) {
        let interval = self
            .tiers
            .options()
            .check_interval
            .unwrap_or(TierOptions::CHECK_INTERVAL);
        let mut recheck = RECHECK_INTERVAL;
        loop {
            let checked = self.tiers.check(Depth::Routine).await;
            checked
                .repaired
                .iter()
                .for_each(|repair| tracing::info!("{repair}"));
            checked
                .failures
                .iter()
                .for_each(|error| tracing::warn!(%error, "a tier cannot be checked"));

            let ended = time::now();
            let mut known = self.blocks().broken_packs().len();
            while ended.elapsed()
                < if known > 0 || !checked.failures.is_empty() {
                    recheck
                } else {
                    interval
                }
            {
                sleep(TICK).await;
                let damaged = self.blocks().broken_packs().len();
                if damaged > known {
                    known = damaged;
                    recheck = RECHECK_INTERVAL;
                }
            }

            let is_well = known == 0 && checked.failures.is_empty();
            recheck = if is_well {
                RECHECK_INTERVAL
            } else {
                interval.min(recheck * 2)
            };
        }
    }

    async fn keep_pins_saved(&self) {
        let repo = self.content.repo();
        let state = || {
            (
                repo.files_root().ok(),
                self.tiers.moves(),
                self.blocks().has_broken(),
            )
        };
        loop {
            let changes = repo.pins().subscribe();
            let saved = state();
            let published = self.publish().await;
            let ended = time::now();

            match published {
                Ok(took) => sleep((took * SAVE_PACE).clamp(TICK, MAX_SAVE_INTERVAL)).await,
                Err(error) => {
                    tracing::warn!(%error, "the list of pins could not be saved in a tier");
                    sleep(SAVE_INTERVAL).await;
                    continue;
                }
            }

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
                sleep(TICK).await;
            }
        }
    }
}
