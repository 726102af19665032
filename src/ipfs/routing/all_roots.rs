//! One sweep over all roots, in the order of their positions in the DHT. After a restart it resumes
//! at the saved slice.

use std::{io, sync::Arc};

use futures::{
    StreamExt,
    stream::{BoxStream, Fuse},
};
use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, spawn_blocking, time};
use ipfs_kit_store::{Batch, Durability, Kv};

use super::{
    RootPages,
    announcements::{Announcements, Sweep},
    announcer::{ProviderPublisher, publish},
    provide::MAX_QUEUED,
};

const TABLE: &str = "sweep";
const KEY: &[u8] = b"roots";

/// The next slice of a sweep that a restart has interrupted.
pub(super) async fn load(soft: Arc<dyn Kv>) -> Option<u8> {
    let saved = spawn_blocking(move || soft.get(TABLE, KEY))
        .await
        .ok()?
        .ok()??;
    saved.first().copied()
}

/// Saves the next slice; `None` at the end of the sweep.
pub(super) async fn save(soft: Arc<dyn Kv>, slice: Option<u8>) {
    let mut batch = Batch::new();
    match slice {
        Some(slice) => batch.put(TABLE, KEY, vec![slice]),
        None => batch.delete(TABLE, KEY),
    }

    if let Ok(Err(error)) = spawn_blocking(move || soft.commit(batch, Durability::Lazy)).await {
        debug!(%error, "failed to save the progress of announcing all roots");
    }
}

/// Announces the roots from `first_slice` on. Sends those that no server has stored to `failed`.
pub(super) async fn sweep(
    publisher: impl ProviderPublisher,
    pages: RootPages,
    first_slice: u8,
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    failed: mpsc::Sender<Vec<Cid>>,
) -> io::Result<()> {
    shared.stat().swept = 0;
    let mut pages = pages().fuse();
    let mut unsorted = Vec::new();
    let mut is_last = false;

    while !is_last {
        let mut sweep = Sweep::new(&shared, first_slice);
        is_last = collect(&mut pages, &mut unsorted, &mut sweep).await;

        while sweep.next_slice.is_some() {
            let cids = sweep.next_batch().await?;
            for cid in &cids {
                shared.add_root(cid);
            }
            let results = publish(publisher.clone(), cids, shared.clone()).await;
            shared.stat().swept += results.len() as u64;

            let unstored = results
                .into_iter()
                .filter(|(_, stored)| !stored)
                .map(|(cid, _)| cid)
                .collect();
            let _ = failed.send(unstored).await;

            if is_last && sweep.next_slice.is_some() {
                save(soft.clone(), sweep.next_slice).await;
            }
        }
    }

    save(soft, None).await;
    shared.stat().last_sweep_ms = Some(time::unix_ms());
    Ok(())
}

/// Adds the remaining roots to the sweep. Returns false if the sweep could not take them all, which
/// leaves some in `unsorted`.
async fn collect(
    pages: &mut Fuse<BoxStream<'static, Vec<Cid>>>,
    unsorted: &mut Vec<Cid>,
    sweep: &mut Sweep,
) -> bool {
    loop {
        while unsorted.len() < MAX_QUEUED
            && let Some(page) = pages.next().await
        {
            unsorted.extend(page);
        }

        if unsorted.is_empty() {
            return true;
        }
        let count = unsorted.len().min(MAX_QUEUED);
        if !sweep.add(unsorted[..count].to_vec()).await {
            return false;
        }
        unsorted.drain(..count);
    }
}
