//! [`Content::verify`]: checks every block and file of the repo, and reports, removes or refetches damaged blocks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{Stream, TryStreamExt};

use super::{
    Content, ContentError,
    block_source::{Sender, channel_stream, empty_dir, stream_closed},
};
use crate::{
    base::Cid,
    store::{Damage, Fault},
};

/// Interval of progress events.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The handling of damaged blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Leave them in place; they count as missing until the next start.
    Nothing,
    /// Remove them.
    Drop,
    /// Remove them and fetch them from the network, with this timeout per block.
    Heal(Duration),
}

/// An event of [`Content::verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerifyEvent {
    /// Number of blocks hashed so far.
    Blocks(u64),
    /// A damaged block or file.
    Fault(Box<Fault>),
}

impl Content {
    /// Hashes every block and checks every other file of the repo except the cluster's. The last event is the final
    /// count.
    pub fn verify(
        &self,
        repair: Repair,
    ) -> impl Stream<Item = Result<VerifyEvent, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(64, move |sender| async move {
            let repo = content.repo.clone();
            let files = crate::base::spawn_blocking(move || repo.check_files());
            for fault in files.await.map_err(ContentError::joined)?? {
                sender.send(Ok(VerifyEvent::Fault(Box::new(fault)))).await.map_err(stream_closed)?;
            }
            let counted = Arc::new(AtomicU64::new(0));
            let blocks = content.repo.blocks().clone();
            let mut hashing = std::pin::pin!(blocks.verify_counted(Arc::clone(&counted)));
            let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
            let report = loop {
                tokio::select! {
                    report = &mut hashing => break report?,
                    _ = ticks.tick() => {
                        let so_far = VerifyEvent::Blocks(counted.load(Ordering::Relaxed));
                        sender.send(Ok(so_far)).await.map_err(stream_closed)?;
                    }
                }
            };
            let damaged = report.damaged.len() as u64;
            for damage in report.damaged {
                let fault = content.repair(damage, repair).await?;
                sender.send(Ok(VerifyEvent::Fault(Box::new(fault)))).await.map_err(stream_closed)?;
            }
            if repair != Repair::Nothing {
                content.repo.blocks().give_up_unread();
            }
            content.check_roots(&sender).await?;
            sender.send(Ok(VerifyEvent::Blocks(report.blocks + damaged))).await.map_err(stream_closed)
        })
    }

    async fn repair(&self, damage: Damage, repair: Repair) -> Result<Fault, ContentError> {
        let Damage { segment, offset, cid, mut reason } = damage;
        let mut mended = false;
        if let Some(cid) = cid.filter(|_| repair != Repair::Nothing) {
            let blocks = self.repo.blocks();
            blocks.forget(vec![cid]).await?;
            blocks.sync().await?;
            reason.push_str(", removed");
            mended = repair == Repair::Drop;
            if let Repair::Heal(limit) = repair {
                match self.with_timeout(limit).block_get(&cid).await {
                    Ok(_) if blocks.has(&cid).await? => reason.push_str(", healed"),
                    Ok(_) => reason.push_str(", failed to heal (it was fetched and could not be stored)"),
                    Err(error) => reason.push_str(&format!(", failed to heal ({error})")),
                }
                mended = blocks.has(&cid).await?;
                blocks.sync().await?;
            }
        }
        Ok(Fault { file: format!("blocks/{segment:08}.seg"), offset: Some(offset), cid, reason, mended })
    }

    /// Checks that the roots of all pins, holds and the files tree are stored.
    async fn check_roots(&self, sender: &Sender<VerifyEvent>) -> Result<(), ContentError> {
        let missing = async |cid: Cid, why: &str| {
            let here = cid == *empty_dir().cid() || self.repo.blocks().has(&cid).await?;
            let what = format!("{cid} {why} and is missing; fetch it by 'ipfs-kit pin add', or remove the reference");
            let fault = Fault { cid: Some(cid), ..Fault::of("repo.redb", what) };
            if here {
                Ok(())
            } else {
                sender.send(Ok(VerifyEvent::Fault(Box::new(fault)))).await.map_err(stream_closed)
            }
        };
        let mut pages = self.pin_pages();
        // Unreadable rows were reported by `check_files`.
        while let Ok(Some(page)) = pages.try_next().await {
            for pin in &page {
                missing(pin.cid, "is pinned").await?;
            }
        }
        for (owner, cid) in self.repo.pins().holds("").unwrap_or_default() {
            missing(cid, &format!("is held by {owner}")).await?;
        }
        if let Ok(Some(root)) = self.repo.files_root() {
            missing(root, "is the root of the files tree").await?;
        }
        Ok(())
    }
}
