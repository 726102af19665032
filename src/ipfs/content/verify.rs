//! [`Content::verify`]: checks every block and file of the repo, and reports, removes or refetches
//! damaged blocks.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt};

use ipfs_kit_base::Cid;
use ipfs_kit_store::{Damage, Fault, pins::OwnerKind};

use super::{
    Content, ContentError,
    block_source::{Sender, channel_stream, empty_dir, stream_closed},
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
    /// Replace them by copies from the network, with this timeout per block; leave those that are
    /// not found.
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
    /// Hashes every block and checks every other file of the repo except the cluster's. The last
    /// event is the final count.
    pub fn verify(
        &self,
        repair: Repair,
    ) -> impl Stream<Item = Result<VerifyEvent, ContentError>> + Send + Unpin + 'static {
        self.verify_with(repair, repair == Repair::Drop)
    }

    /// Like [`Content::verify`]; `drop_unhealed` removes the damaged blocks that are not healed.
    #[doc(hidden)]
    pub fn verify_with(
        &self,
        repair: Repair,
        drop_unhealed: bool,
    ) -> impl Stream<Item = Result<VerifyEvent, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(64, move |sender| async move {
            let repo = content.repo.clone();
            let files = ipfs_kit_base::spawn_blocking(move || repo.check_files());
            for fault in files.await.map_err(ContentError::joined)?? {
                send_fault(&sender, fault).await?;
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
            let mut gives_up = repair != Repair::Nothing;
            for damage in report.damaged {
                let fault = content.repair(damage, repair, drop_unhealed).await?;
                // A block that was not found can be healed later.
                gives_up &= drop_unhealed || fault.mended || fault.cid.is_none();
                send_fault(&sender, fault).await?;
            }
            if gives_up {
                content.repo.blocks().give_up_unread();
            }

            // The roots are checked even if a tier is unreachable.
            let archive_checked = content.check_packs(repair, &sender).await;
            content.check_roots(&sender).await?;
            archive_checked?;
            sender
                .send(Ok(VerifyEvent::Blocks(report.blocks + damaged)))
                .await
                .map_err(stream_closed)
        })
    }

    /// Replaces a damaged block by a copy from the network, if one is found within `timeout`.
    #[doc(hidden)]
    pub async fn heal(&self, damage: Damage, timeout: Duration) -> Result<Fault, ContentError> {
        self.repair(damage, Repair::Heal(timeout), false).await
    }

    async fn repair(
        &self,
        damage: Damage,
        repair: Repair,
        drop_unhealed: bool,
    ) -> Result<Fault, ContentError> {
        let Damage {
            segment,
            offset,
            cid,
            mut reason,
        } = damage;

        let mut mended = false;
        if let Some(cid) = cid {
            let blocks = self.repo.blocks();
            let outcome = match repair {
                Repair::Heal(timeout) => {
                    let repairing = self.with_timeout(timeout).source(cid).for_repair();
                    match repairing.get(&cid).await {
                        Ok(_) if blocks.has(&cid).await? => Ok(", healed"),
                        Ok(_) => {
                            Err(", failed to heal (it was fetched and could not be stored)"
                                .to_owned())
                        }
                        Err(error) => Err(format!(", failed to heal ({error})")),
                    }
                }
                Repair::Drop => Ok(""),
                Repair::Nothing => Err(String::new()),
            };
            mended = outcome.is_ok();

            // Otherwise the damage stays known, for a later attempt and for garbage collection.
            if mended || drop_unhealed {
                // A block that is stored again gets no tombstone.
                blocks.forget(vec![cid]).await?;
                blocks.sync().await?;
                blocks.resolve_damage(segment, offset);
                reason.push_str(", removed");
            }
            reason.push_str(&outcome.map_or_else(|failure| failure, str::to_owned));
        }

        Ok(Fault {
            file: format!("blocks/{segment:08}.seg"),
            offset: Some(offset),
            cid,
            reason,
            mended,
        })
    }

    /// Reports the packs of tiers that are missing or known to be damaged. Their stubs are never
    /// dropped.
    async fn check_packs(
        &self,
        repair: Repair,
        sender: &Sender<VerifyEvent>,
    ) -> Result<(), ContentError> {
        let Some(archive) = self.repo.blocks().archive() else {
            return Ok(());
        };

        let checked = archive.check().await;
        let faults = archive.faults();
        if let Repair::Heal(timeout) = repair {
            Box::pin(self.heal_archived(timeout)).await?;
        }

        let remaining: HashSet<String> = archive
            .faults()
            .into_iter()
            .map(|fault| fault.file)
            .collect();
        for fault in faults {
            let fault = Fault {
                mended: !remaining.contains(&fault.file),
                ..fault
            };
            send_fault(sender, fault).await?;
        }
        Ok(checked?)
    }

    /// Checks that the roots of all holds are stored.
    async fn check_roots(&self, sender: &Sender<VerifyEvent>) -> Result<(), ContentError> {
        let check = async |cid: Cid, holder: &str| {
            if cid == *empty_dir().cid() || self.repo.blocks().has(&cid).await? {
                return Ok(());
            }

            let what = format!(
                "{cid} {holder} and is missing; fetch it with `ipfs-kit pin add`, or give it up \
                 with `pin rm` or `files chroot`"
            );
            let fault = Fault {
                cid: Some(cid),
                ..Fault::of("repo.redb", what)
            };
            send_fault(sender, fault).await
        };

        let mut pages = self.hold_pages();
        while let Some(page) = pages.next().await {
            // Unreadable rows were reported by `check_files`.
            for hold in page.unwrap_or_default() {
                match hold.owner.kind {
                    OwnerKind::Pin => check(hold.root, "is pinned").await?,
                    OwnerKind::Files => check(hold.root, "is the root of the files tree").await?,
                    kind if !kind.is_complete() => {}
                    _ => check(hold.root, &format!("is held by the {}", hold.owner)).await?,
                }
            }
        }
        Ok(())
    }
}

async fn send_fault(sender: &Sender<VerifyEvent>, fault: Fault) -> Result<(), ContentError> {
    let event = VerifyEvent::Fault(Box::new(fault));
    sender.send(Ok(event)).await.map_err(stream_closed)
}
