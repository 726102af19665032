//! One sweep over all roots, in the order of their positions in the DHT. After a restart it resumes
//! at the saved slice.

use std::{io, sync::Arc};

use tokio::sync::mpsc;

use super::{
    RootPages,
    announcements::{Announcements, Sweep},
    announcer::{ProviderPublisher, publish},
    provide::MAX_QUEUED,
};
use crate::{
    base::{Cid, spawn_blocking, time},
    store::{Batch, Durability, Kv},
};

/// Number of roots read from the list at a time.
const PAGE_SIZE: usize = 256;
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
    let mut after = None;
    let mut is_last = false;

    while !is_last {
        let mut sweep = Sweep::new(&shared, first_slice);
        is_last = collect(&pages, &mut after, &mut sweep).await;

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

/// Adds the roots that follow `after` to the sweep, and advances `after`. Returns false if the
/// sweep could not take them all.
async fn collect(pages: &RootPages, after: &mut Option<Cid>, sweep: &mut Sweep) -> bool {
    let mut cids: Vec<Cid> = Vec::new();
    loop {
        let page = pages(cids.last().copied().or(*after), PAGE_SIZE).await;
        cids.extend(&page);

        if (page.is_empty() || cids.len() >= MAX_QUEUED)
            && let Some(&last) = cids.last()
        {
            if !sweep.add(std::mem::take(&mut cids)).await {
                return false;
            }
            *after = Some(last);
        }
        if page.is_empty() {
            return true;
        }
    }
}
