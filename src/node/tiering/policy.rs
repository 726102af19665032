//! Archives cold content when the disk passes its watermark, and answers the puts that wait for
//! space.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::TryStreamExt;
use tokio::sync::watch;

use ipfs_kit_base::{HasKind, time};
use ipfs_kit_config::Storage;
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_store::{
    StoreError,
    blocks::{Amount, Relief},
};

use super::{COMPACT_PERCENT, Tiering};

/// A pass frees the disk down to this share of the watermark, in percent.
const TARGET_PERCENT: u64 = 70;
/// The share of garbage at which a segment is compacted when space is short, in percent.
pub(super) const TIGHT_PERCENT: u8 = 5;
/// Segments with this share of garbage are compacted between packs, when that copies next to
/// nothing.
const EMPTY_PERCENT: u8 = 90;
/// Less than this, or a sixteenth of the watermark, is not worth a pack unless a put waits.
const MIN_PACK_BYTES: u64 = 16 << 20;
/// How long a pass that freed nothing is not repeated. Waiting puts get its result meanwhile.
const PASS_COOLDOWN: Duration = Duration::from_secs(2);
/// How often the watermark is checked without a put: pins and the limit change too.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Tiering {
    /// Frees space whenever a put waits for it and, in a daemon, above the watermark.
    pub(super) async fn run_policy(self, storage: watch::Receiver<Storage>, is_daemon: bool) {
        let blocks = self.blocks();
        let mut refusal: Option<(Instant, Relief)> = None;
        let mut next_pass = time::now();

        loop {
            // Releases the puts that waited while the last tier was removed.
            if !blocks.has_archive() {
                blocks.relieve(Relief::Exhausted);
            }
            self.tiers.in_use().await;

            let wanted = tokio::time::timeout(CHECK_INTERVAL, blocks.pressure())
                .await
                .unwrap_or(0);
            let began = time::now();
            if wanted == 0 && !(is_daemon && began >= next_pass && self.is_above_watermark(0)) {
                continue;
            }
            if let Some((_, relief)) = refusal
                .as_ref()
                .filter(|(at, _)| at.elapsed() < PASS_COOLDOWN)
            {
                blocks.relieve(relief.clone());
                continue;
            }

            let collects = is_daemon && storage.borrow().collect;
            let freed = Box::pin(self.free_space(wanted, collects)).await;
            if !matches!(freed, Ok(true)) {
                // A pass walks all pins, so useless ones may take only a tenth of the time.
                next_pass = time::now() + CHECK_INTERVAL.max(began.elapsed() * 10);
            }

            let relief = match freed {
                Ok(false) if wanted > 0 => Relief::Exhausted,
                Ok(_) => Relief::Progress,
                Err(error) => {
                    warn!(%error, "failed to archive cold content");
                    let message =
                        format!("`storage.max` is reached, and nothing can be archived: {error}");
                    Relief::Failed(Arc::new(StoreError::tier(error.kind(), message)))
                }
            };
            refusal = (!matches!(relief, Relief::Progress)).then(|| (time::now(), relief.clone()));
            blocks.relieve(relief);
        }
    }

    fn is_above_watermark(&self, more: u64) -> bool {
        self.blocks().stat().disk_bytes + more > self.blocks().watermark()
    }

    /// Runs one pass, for a put of `wanted` bytes (0 if none waits). False if it made no progress.
    async fn free_space(&self, wanted: u64, collects: bool) -> Result<bool, ContentError> {
        let blocks = self.blocks();
        if !self.is_above_watermark(wanted) {
            return Ok(true);
        }

        if collects
            && let Err(error) = self
                .content
                .collect()
                .try_for_each(|_| std::future::ready(Ok(())))
                .await
        {
            warn!(%error, "garbage collection failed");
        }

        let excess = (blocks.stat().live_bytes + wanted)
            .saturating_sub(blocks.watermark() / 100 * TARGET_PERCENT);
        let (cold, bytes) = self.content.cold_blocks(excess).await?;
        let is_worthwhile = wanted > 0 || bytes >= MIN_PACK_BYTES.min(blocks.watermark() / 16);
        let mut rest = if is_worthwhile { &cold[..] } else { &[] };

        let mut moved = Amount::default();
        while !rest.is_empty() {
            self.tiers.archive_pack(None, &mut rest, &mut moved).await?;
            blocks.compact(EMPTY_PERCENT).await?;
            blocks.relieve(Relief::Progress);
        }

        let mut compacted = blocks.compact(COMPACT_PERCENT).await?.removed_bytes;
        if self.is_above_watermark(wanted) {
            compacted += blocks.compact(TIGHT_PERCENT).await?.removed_bytes;
        }

        if moved.blocks > 0 {
            info!(
                blocks = moved.blocks,
                bytes = moved.bytes,
                "archived cold content"
            );
        }
        Ok(moved.blocks > 0 || !self.is_above_watermark(wanted) || compacted > 0)
    }
}
