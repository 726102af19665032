//! A daemon's routine for its tiers: reports their alerts, and keeps the list of pins in them current.

use std::time::Duration;

use tokio::time::sleep;

use super::Tiering;
use crate::{base::time, events::Events, tier::TierAlert};

const ALERT_INTERVAL: Duration = Duration::from_millis(500);
/// The least pause between two lists of pins, and between two probes of a failing tier.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The list is compared this often without an event, which only pins and cluster copies have.
const MAX_SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// The pause is so many times as long as saving the list took.
const SAVE_PACE: u32 = 20;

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
        tokio::join!(self.report_alerts(events), Box::pin(self.keep_pins_saved()), probes);
    }

    async fn report_alerts(&self, events: Events) {
        let lacks =
            |all: &[TierAlert], one: &TierAlert| !all.iter().any(|it| it.name == one.name && it.tier == one.tier);
        let mut before = Vec::new();
        loop {
            let now = self.tiers.alerts();
            for TierAlert { name, message, .. } in before.iter().filter(|alert| lacks(&now, alert)) {
                tracing::info!(alert = name, "over: {message}");
                events.own_alert("alert.closed", name, message);
            }
            for TierAlert { name, message, .. } in now.iter().filter(|alert| lacks(&before, alert)) {
                tracing::warn!(alert = name, "{message}");
                events.own_alert("alert.opened", name, message);
            }
            before = now;
            self.tiers.expire_downloads();
            sleep(ALERT_INTERVAL).await;
        }
    }

    async fn keep_pins_saved(&self) {
        let repo = self.content.repo();
        let (mut changes, mut saved, mut due) = (repo.pins().subscribe(), None, time::now());
        loop {
            let used =
                Vec::from_iter(self.tiers.list().into_iter().filter(|tier| tier.packs > 0).map(|tier| tier.folder));
            let (began, is_used) = (time::now(), !used.is_empty());
            let (state, mut pause) = (Some((used, repo.files_root().ok())), SAVE_INTERVAL);
            if is_used && (saved != state || !changes.is_empty() || began >= due) {
                (changes, due) = (changes.resubscribe(), began + MAX_SAVE_INTERVAL);
                match self.save_pins().await {
                    Ok(()) => (saved, pause) = (state, pause.max(began.elapsed() * SAVE_PACE).min(MAX_SAVE_INTERVAL)),
                    Err(error) => {
                        tracing::warn!(%error, "the list of pins could not be saved in a tier");
                        saved = None;
                    }
                }
            }
            sleep(pause).await;
        }
    }
}
