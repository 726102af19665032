//! Holds the copies that the masters may have forgotten.
//!
//! After a restore or a recovery the cluster has another log, in which a missing pin does not mean
//! that anyone has removed it. So all content of the former log is listed as [`BlockClass::Held`],
//! until the new log pins it or the operator releases it. Start with [`Pins::adopt_history`].

use ipfs_kit_base::{Cid, spawn_blocking};

use super::{BlockClass, ListedRoot, OwnerKind, Pins, SpareReason, classes::put_spare, damaged};
use crate::StoreError;

/// The table with the name of the cluster's log.
const HISTORY_TABLE: &str = "root_lists";
const HISTORY_KEY: &[u8] = b"history";

impl Pins {
    /// The name of the cluster's log under which this node got its content; `None` outside a
    /// cluster.
    pub fn history(&self) -> Result<Option<String>, StoreError> {
        let stored = self.state.get(HISTORY_TABLE, HISTORY_KEY)?;
        stored
            .map(|bytes| String::from_utf8(bytes).map_err(damaged))
            .transpose()
    }

    /// Stores the name of the cluster's log, and holds the cluster's content if that name has
    /// changed. The name is written last, so that a crash repeats the work.
    pub async fn adopt_history(
        &self,
        history: Option<String>,
        was_restored: bool,
    ) -> Result<(), StoreError> {
        let known = self.history()?;
        if known == history {
            return Ok(());
        }

        // Earlier releases stored no name. The copies that they made may be those of any cluster.
        let mut kinds = vec![OwnerKind::ClusterCopy];
        let is_all_in_doubt = known.is_some() || was_restored;
        if is_all_in_doubt {
            kinds.extend([OwnerKind::Attempt, OwnerKind::TaskResult, OwnerKind::Upload]);
        }

        // Holds are read first: a concurrent release moves its root to the list that is read last.
        for kind in kinds {
            let pins = self.clone();
            let holds = spawn_blocking(move || pins.holds_of(kind))
                .await
                .map_err(|_| StoreError::Closed)??;
            for hold in holds {
                match kind {
                    OwnerKind::ClusterCopy | OwnerKind::Upload => {
                        self.list_root(BlockClass::Held, hold.root).await?
                    }
                    _ => self.list_in_doubt(hold.root).await?,
                }
            }
        }

        // `list_in_doubt` would not see a row while it is being saved.
        self.save_lists().await?;
        if is_all_in_doubt {
            self.hold_spare_roots(known.is_some()).await?;
        }

        self.change_lists(move |tx| {
            match history {
                Some(name) => tx.put(HISTORY_TABLE, HISTORY_KEY.to_vec(), name.into_bytes()),
                None => tx.delete(HISTORY_TABLE, HISTORY_KEY.to_vec()),
            }
            Ok(())
        })
        .await
    }

    /// Makes those of `roots` spare that are forgotten, with a new grace time.
    pub async fn release_forgotten(&self, roots: Vec<Cid>) -> Result<(), StoreError> {
        let table = BlockClass::Held.table();
        let mut forgotten = Vec::new();
        for root in roots {
            if self.is_saved(BlockClass::Held, &root)? {
                forgotten.push(root);
            }
        }

        self.change_lists(move |tx| {
            for root in forgotten {
                tx.delete(table, root.to_bytes());
                put_spare(tx, ListedRoot::new(root));
            }
            Ok(())
        })
        .await?;

        self.note_ended_hold();
        self.note_release();
        Ok(())
    }

    /// Holds the spare roots, as any of them may be the last copy of a forgotten pin. Without a
    /// former log, the cached ones are what this node has read since it joined.
    async fn hold_spare_roots(&self, has_former_log: bool) -> Result<(), StoreError> {
        let mut pages = self.roots(BlockClass::Spare);
        while let Some(page) = pages.next().await? {
            for row in page {
                let is_in_doubt = match row.reason() {
                    SpareReason::Released => true,
                    SpareReason::Cached => has_former_log,
                    SpareReason::Abandoned => false,
                };
                if is_in_doubt {
                    self.list_in_doubt(row.root).await?;
                }
            }
        }
        Ok(())
    }
}
