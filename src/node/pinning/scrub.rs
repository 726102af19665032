//! Hashes all stored blocks now and then, at a limited rate, and fetches damaged ones again. A
//! member also reports a damaged copy to its cluster as missing, until it is whole.

use std::time::Duration;

use futures::{StreamExt, stream};
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{cbor, spawn_blocking, time};
use ipfs_kit_config::PinOptions;
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_net::Net;
use ipfs_kit_store::{Batch, Cursor, Damage, Durability};

use super::PinningError;

const TABLE: &str = "scrub";
const KEY: &[u8] = b"position";
/// Blocks that are read between two pauses.
const PAGE: usize = 16;
/// The minimum size at which a block counts against the rate limit: one disk page.
const MIN_BLOCK_BYTES: u64 = 4_096;
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the repair of blocks that no peer had is tried again.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENT_REPAIRS: usize = 64;

/// The progress of the scrub. It is stored, so that restarts neither postpone a pass nor start it
/// over.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Position {
    /// When the last pass ended, or the daemon first ran.
    ended_ms: u64,
    /// Segment and offset, while a pass is under way.
    next: Option<(u32, u32)>,
}

pub(super) struct Scrub {
    content: Content,
    /// The rate limit in bytes per second; 0 turns the scrub off.
    rate: u64,
    interval: Duration,
    bytes: Counter,
    damaged: Counter,
    repaired: Counter,
    passes: Counter,
}

impl Scrub {
    pub(super) fn new(content: Content, net: &Net, options: &PinOptions) -> Scrub {
        let counter = |name: &str, about: &str| {
            let counter: Counter = Counter::default();
            net.lock_metrics().register(name, about, counter.clone());
            counter
        };

        Scrub {
            content,
            rate: options.scrub_rate,
            interval: options.scrub_interval,
            bytes: counter(
                "ipfs_kit_scrub_bytes",
                "Bytes of intact blocks that the scrub has hashed",
            ),
            damaged: counter(
                "ipfs_kit_scrub_damaged_blocks",
                "Damaged blocks that the scrub has found",
            ),
            repaired: counter(
                "ipfs_kit_scrub_repaired_blocks",
                "Damaged blocks that the scrub has replaced",
            ),
            passes: counter(
                "ipfs_kit_scrub_passes",
                "Completed passes of the scrub over all blocks",
            ),
        }
    }

    pub(super) async fn run(self) {
        if self.rate == 0 {
            return;
        }

        loop {
            let pause = self
                .pass_if_due()
                .await
                .inspect_err(|error| warn!(%error, "failed to scrub blocks; will retry"));
            tokio::time::sleep(pause.unwrap_or(REPAIR_INTERVAL).min(REPAIR_INTERVAL)).await;

            // This includes damage that reads have found. It comes after the sleep, because right
            // after a start there would be no peer to ask.
            let lost = self.content.repo().blocks().lost().await;
            self.repair(lost.unwrap_or_default()).await;
            if let Err(error) = Box::pin(self.content.heal_archived(FETCH_TIMEOUT)).await {
                warn!(%error, "failed to repair archived content");
            }
        }
    }

    /// Makes a pass if one is due. Returns the time until the next.
    async fn pass_if_due(&self) -> Result<Duration, PinningError> {
        let stored = self.content.repo().soft().get(TABLE, KEY)?;
        let position =
            stored.and_then(|bytes| cbor::from_slice::<Position>(&bytes, bytes.len()).ok());
        if let Some(position) = position {
            // With the absolute difference, a clock that was set back does not postpone the pass
            // for long.
            let waited = Duration::from_millis(time::unix_ms().abs_diff(position.ended_ms));
            if position.next.is_none() && waited < self.interval {
                return Ok(self.interval - waited);
            }
            self.content.repo().blocks().check_archive().await;
            self.pass(position).await?;
        }

        self.save(Position {
            ended_ms: time::unix_ms(),
            next: None,
        })
        .await?;
        Ok(self.interval)
    }

    async fn pass(&self, position: Position) -> Result<(), PinningError> {
        let blocks = self.content.repo().blocks();
        let (segment, offset) = position.next.unwrap_or_default();
        let mut next = Some(Cursor { segment, offset });
        let end = blocks.end();
        let mut saved = time::now();

        while let Some(from) = next.filter(|next| *next < end) {
            if saved.elapsed() >= SAVE_INTERVAL {
                self.save(Position {
                    next: Some((from.segment, from.offset)),
                    ..position
                })
                .await?;
                saved = time::now();
            }

            let started = time::timer_now();
            let (report, following) = blocks.verify_page(from, PAGE).await?;
            next = following;
            self.bytes.inc_by(report.bytes);
            self.damaged.inc_by(report.damaged.len() as u64);
            self.repair(report.damaged).await;

            let cost = report.bytes.max(PAGE as u64 * MIN_BLOCK_BYTES);
            tokio::time::sleep_until(
                started + Duration::from_secs_f64(cost as f64 / self.rate as f64),
            )
            .await;
        }

        self.passes.inc();
        Ok(())
    }

    async fn repair(&self, damaged: Vec<Damage>) {
        let repair = |damage| async move {
            match self.content.heal(damage, FETCH_TIMEOUT).await {
                Ok(fault) if fault.mended => _ = self.repaired.inc(),
                Ok(fault) => {
                    warn!(
                        file = fault.file,
                        reason = fault.reason,
                        "failed to repair a damaged block"
                    )
                }
                Err(error) => warn!(%error, "failed to repair a damaged block"),
            }
        };
        stream::iter(damaged)
            .for_each_concurrent(CONCURRENT_REPAIRS, repair)
            .await;
    }

    async fn save(&self, position: Position) -> Result<(), PinningError> {
        let table = self.content.repo().soft().clone();
        let mut batch = Batch::new();
        batch.put(TABLE, KEY, cbor::to_vec(&position));
        Ok(spawn_blocking(move || table.commit(batch, Durability::Lazy)).await??)
    }
}
