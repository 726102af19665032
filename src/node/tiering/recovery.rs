//! Keeps in the bucket what a recovery needs, and recovers from it: the list of pins, and the
//! blocks that lead from their roots to archived data.

use std::{collections::BTreeMap, time::Duration};

use futures::future::try_join_all;
use tokio::sync::broadcast;

use ipfs_kit_base::{Cid, HasKind, Kind, time};
use ipfs_kit_ipfs::content::{CONCURRENT_PINS, CidSet, ContentError, Incomplete, Lack, by_hash};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Privacy;
use ipfs_kit_store::{
    Pin, PinKind, Repo, StoreError,
    pins::{Owner, PinEvent},
};
use ipfs_kit_tier::Adopted;

use super::Tiering;

/// How long a stopping node tries to save its list of pins.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);

/// The roots whose blocks with links need no copy in any tier, because each tier has either all of
/// those blocks or no block of the DAG.
#[derive(Default)]
pub(super) struct SettledRoots {
    roots: CidSet,
    /// The value of [`Tiers::moves`](ipfs_kit_tier::Tiers::moves) for which that is true.
    moves: u64,
}

/// Tells whether a node's pins or files tree have changed since its start.
pub(super) struct RootChanges {
    pins: broadcast::Receiver<PinEvent>,
    files_root: Option<Cid>,
}

impl RootChanges {
    pub(super) fn watch(repo: &Repo) -> Self {
        RootChanges {
            pins: repo.pins().subscribe(),
            files_root: repo.files_root().ok().flatten(),
        }
    }

    fn any(&self, repo: &Repo) -> bool {
        !self.pins.is_empty() || repo.files_root().ok().flatten() != self.files_root
    }
}

/// The result of [`Tiering::recover`].
pub struct Recovered {
    pub adopted: Adopted,
    pub incomplete: Vec<Incomplete>,
    /// The blocks of the folder that no pin leads to.
    pub unlisted_blocks: u64,
}

impl Tiering {
    /// Saves the list of pins, and copies of the blocks with links of partly archived ones. Returns
    /// how long it took to find both.
    pub(super) async fn publish(&self) -> Result<Duration, ContentError> {
        let mut settled = self.settled.lock().await;
        let began = time::now();
        let moves = self.tiers.moves();
        let tiers = self.tiers.with_lists();
        if tiers.is_empty() {
            return Ok(Duration::ZERO);
        }

        let is_adding = self.blocks().is_adding();
        let is_damaged = self.blocks().has_broken();
        let pins = self.roots(&[]).await?;
        let mut roots: Vec<Cid> = pins
            .iter()
            .filter(|pin| pin.kind == PinKind::Recursive)
            .map(|pin| pin.cid)
            .collect();
        let mut unsettled = roots.clone();
        unsettled.retain(|root| settled.moves != moves || !settled.roots.contains(root));

        let mut branches = BTreeMap::new();
        for tier in tiers {
            let found = Box::pin(
                self.content
                    .branches_outside(&unsettled, &|pack| self.tiers.is_pack_in(pack, &tier)),
            )
            .await?;
            roots.retain(|root| !found.roots.contains(root));
            branches.insert(tier, found.blocks);
        }

        // A repair brings blocks to the disk at any time.
        *settled = SettledRoots {
            roots: CidSet::default(),
            moves,
        };
        if !is_damaged {
            for root in &roots {
                settled.roots.insert(root);
            }
        }

        let took = began.elapsed();
        let is_private = Cluster::privacy_on_disk(self.content.repo().dir()) == Privacy::Private;
        Box::pin(
            self.tiers
                .save_pins(pins, branches, (!is_adding).then_some(moves), is_private),
        )
        .await?;
        Ok(took)
    }

    /// Saves the list of pins before the node stops, if it has changed them or a tier.
    pub async fn finish(&self) {
        let repo = self.content.repo();
        let has_new_roots = self
            .changes
            .as_ref()
            .is_some_and(|changes| changes.any(repo));
        if !has_new_roots && !self.tiers.has_written() {
            return;
        }

        let reason = match tokio::time::timeout(FINISH_TIMEOUT, Box::pin(self.publish())).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        warn!(
            reason,
            "failed to save the list of pins in a tier; start the daemon or run \
             `ipfs-kit tier check` to save it"
        );
    }

    /// Takes over the content and the pins in a node's folder.
    pub async fn recover(&self, tier: &str, from: Option<&str>) -> Result<Recovered, ContentError> {
        // This node's list must not replace the one that is being recovered.
        let settled = self.settled.lock().await;
        let adding = self.blocks().adding();

        let mut in_folder = CidSet::default();
        let mut count = 0;
        let mut on_block = |cid: &Cid| count += u64::from(in_folder.insert(&by_hash(cid)));
        let adopted = Box::pin(self.tiers.adopt(tier, from, &mut on_block)).await?;

        let mut partial = Vec::new();
        for batch in adopted.pins.chunks(CONCURRENT_PINS) {
            let keeping = Vec::from_iter(batch.iter().map(|pin| self.pin_or_hold(pin)));
            partial.extend(try_join_all(keeping).await?.into_iter().flatten());
        }
        drop((adding, settled));

        let incomplete = Box::pin(self.content.incomplete(&partial, Lack::Any)).await?;
        let reached = Box::pin(
            self.content
                .count_reached(&self.roots(&[]).await?, &in_folder),
        )
        .await?;
        self.publish().await?;
        Ok(Recovered {
            adopted,
            incomplete,
            unlisted_blocks: count - reached,
        })
    }

    /// Pins a complete DAG; a pin of this node keeps its name. Otherwise holds the blocks that are
    /// there, and returns the pin.
    async fn pin_or_hold(&self, pin: &Pin) -> Result<Option<Pin>, ContentError> {
        let name = self
            .content
            .pinned(&pin.cid)?
            .and_then(|own| own.name)
            .or_else(|| pin.name.clone());
        match Box::pin(self.content.pin(&pin.cid, pin.kind, name)).await {
            Ok(_) | Err(ContentError::Store(StoreError::PinnedRecursively { .. })) => {
                return Ok(None);
            }
            Err(ContentError::NotFoundOffline { .. }) => {}
            Err(error)
                if error.kind() == Kind::Corrupt
                    && !self.content.has_all_blocks(&pin.cid).await? => {}
            Err(error) => return Err(error),
        }

        let is_pinned = self
            .content
            .repo()
            .pins()
            .get(&pin.cid)?
            .is_some_and(|own| own.kind == PinKind::Recursive);
        if pin.kind == PinKind::Recursive && !is_pinned && self.blocks().has(&pin.cid).await? {
            let _until_stored = self.content.hold(pin.cid).await?;
            self.content
                .repo()
                .pins()
                .hold_for(&Owner::recovery(), &pin.cid)
                .await?;
        }
        Ok(Some(pin.clone()))
    }
}
