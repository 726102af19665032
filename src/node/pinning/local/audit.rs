//! Finds the requests whose content has lost blocks, so that they are `pinning` again.

use std::time::Duration;

use ipfs_kit_base::{Cid, Kind, backoff::Backoff, retry::Retry};
use ipfs_kit_store::pins::{Owner, OwnerKind};

use super::{LocalRequests, PAGE};
use crate::pinning::PinningError;

/// The pause after an audit: one loss tends to be followed by more.
const AUDIT_COOLDOWN: Duration = Duration::from_secs(1);
/// The wait after a failed audit. It is long because each attempt walks the DAGs of all requests.
const AUDIT_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(30),
    max: Duration::from_secs(60),
};
/// How long a status request waits for the first audit.
const FIRST_AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

impl LocalRequests {
    /// Checks all requests now, and after each loss.
    pub(crate) async fn keep_auditing(&self) {
        let mut damage = self.content.repo().blocks().watch_damage();
        let mut retry = Retry::new(AUDIT_BACKOFF);

        loop {
            let result = self.audit_all().await;
            self.is_audited.send_replace(true);
            if let Err(error) = result {
                warn!(%error, "failed to check the content of pin requests; will retry");
                retry.wait().await;
                continue;
            }
            retry.reset();

            tokio::time::sleep(AUDIT_COOLDOWN).await;
            if damage.changed().await.is_err() {
                return;
            }
        }
    }

    /// After a start with known damage, waits for the first audit, so that no damaged request is
    /// reported as `pinned`.
    pub(crate) async fn audited(&self) -> Result<(), PinningError> {
        let is_audited = *self.is_audited.borrow();
        if is_audited || !self.content.repo().blocks().may_lack_blocks().await {
            return Ok(());
        }

        let mut audited = self.is_audited.subscribe();
        let waited =
            tokio::time::timeout(FIRST_AUDIT_TIMEOUT, audited.wait_for(|is_done| *is_done))
                .await
                .map(drop);
        waited.map_err(|_| {
            PinningError::new(
                Kind::Busy,
                "this node is checking its pins for lost blocks; try again",
            )
        })
    }

    async fn audit_all(&self) -> Result<(), PinningError> {
        let mut after = None;
        loop {
            let mut page = self.content.repo().pins().holds_after(
                Some(OwnerKind::Request),
                after.as_ref(),
                PAGE,
            )?;
            self.audit(page.iter().map(|hold| hold.root).collect())
                .await?;
            after = page.pop();
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Reopens the requests for those of `roots` that lack blocks.
    pub(crate) async fn audit(&self, roots: Vec<Cid>) -> Result<(), PinningError> {
        let mut damaged = Vec::new();
        for root in roots {
            if !self.content.has_all_blocks(&root).await.unwrap_or(false) {
                damaged.push(root);
            }
        }
        if damaged.is_empty() {
            return Ok(());
        }

        warn!(
            roots = damaged.len(),
            "pin requests have lost blocks; fetching them again"
        );
        self.write(move |writer| {
            Ok(damaged
                .iter()
                .try_for_each(|root| writer.reopen_requests(root))?)
        })
        .await
    }

    /// Whether a root was complete once, and what remains of it is held.
    pub(crate) fn was_pinned(&self, root: Cid) -> Result<bool, PinningError> {
        Ok(!self
            .content
            .repo()
            .pins()
            .holds(&Owner::new(OwnerKind::Request, root).key())?
            .is_empty())
    }
}
