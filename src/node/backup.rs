//! A master's part in a backup with content, and in its restore. The command reads and writes the
//! destination, and drives both. Start with [`BackupCall`] and [`RestoreCall`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::ready, stream, stream::BoxStream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, cbor, dag::car};
use ipfs_kit_cluster::Pool;
use ipfs_kit_datasets::SavedName;
use ipfs_kit_member::{
    Cluster,
    backup::SavedConfiguration,
    catalog::{Entry, Owner},
};
use ipfs_kit_metadata::RecordPage;

use super::{
    Node,
    upload::{Step, UploadError},
};

/// Blocks that one call fetches at once.
const CONCURRENT_BLOCKS: usize = 64;
const BLOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout below a root of which a block was not found. A lost pin may have millions.
const DOUBTFUL_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PAGE_BYTES: usize = 16 << 20;

type Result<T> = std::result::Result<T, UploadError>;

/// A step of a backup. `run` is a random number that names its holds.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupCall {
    /// Keeps roots, or renews their holds.
    Hold {
        run: u64,
        roots: Vec<Cid>,
        pool: Pool,
    },
    /// The reply is an optional [`SavedRecords`].
    Records { after: Bytes },
    /// The reply is a CAR of the blocks that were found.
    Blocks(Vec<WantedBlocks>),
    /// Ends the holds. A complete backup gives the time since it has read the state, and the time
    /// within which every pack of its destination was read or written, if there is one.
    End {
        run: u64,
        age: Option<Duration>,
        #[serde(default)]
        read_age: Option<Duration>,
    },
}

#[derive(Serialize, Deserialize)]
pub struct WantedBlocks {
    pub root: Cid,
    pub cids: Vec<Cid>,
    /// Whether an earlier call has missed a block of this root.
    pub is_doubtful: bool,
}

/// One page of the metadata records.
#[derive(Serialize, Deserialize)]
pub struct SavedRecords {
    /// For [`RestoreCall::Records`].
    pub page: Bytes,
    pub records: u64,
    /// The records and the removals.
    pub entries: u64,
    /// The `after` of the next call.
    pub last: Bytes,
}

/// A step of a restore. Each can be repeated.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreCall {
    /// Checks that this cluster may get the content. With `is_whole`, another cluster than the
    /// saved one takes over its settings and tokens.
    Begin {
        saved: SavedConfiguration,
        is_whole: bool,
    },
    /// Begins an upload of one root, or of several small ones, each with its size. It leaves a lease
    /// on them when they have their copies.
    Upload {
        roots: Vec<(Cid, u64)>,
        pool: Pool,
    },
    Hold(Vec<Entry>),
    Versions {
        saved: SavedName,
        ids: Vec<Cid>,
    },
    /// Ends the lease of the upload that has this as its first root.
    Release(Cid),
    /// With `are_foreign`, the records are another cluster's, and this node becomes their author.
    Records {
        page: Bytes,
        are_foreign: bool,
    },
}

/// The reply to a step of a restore.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct RestoreReply {
    /// ID of an upload, which continues at `/api/v2/uploads/blocks`
    pub id: String,
    /// CIDs of the blocks that the upload wants
    pub wanted: Vec<String>,
    /// Whether the backup is of this cluster, under any of its keys
    pub is_same_cluster: bool,
    /// Names of the settings that were set
    pub settings: Vec<String>,
    /// Names of the API tokens that were added
    pub tokens: Vec<String>,
    /// Number of metadata records in the page
    pub records: u64,
    /// What was not restored, and why
    pub failures: Vec<String>,
    /// What was restored with a difference
    pub warnings: Vec<String>,
}

impl Node {
    /// The reply to a step of a backup, in pieces.
    pub async fn answer_backup(&self, call: BackupCall) -> Result<BoxStream<'static, Bytes>> {
        let cluster = &self.online()?.cluster;
        cluster.check_member()?;

        let mut reply = Bytes::new();
        match call {
            BackupCall::Blocks(wanted) => return Ok(self.blocks_for_backup(wanted)),
            BackupCall::Hold { run, roots, pool } => {
                Box::pin(cluster.hold_for_backup(run, &roots, pool)).await?;
            }
            BackupCall::Records { after } => {
                reply = cbor::to_vec(&self.records_for_backup(after).await?).into();
            }
            BackupCall::End { run, age, read_age } => {
                Box::pin(cluster.end_backup(run, age, read_age)).await?;
            }
        }
        Ok(stream::iter([reply]).boxed())
    }

    async fn records_for_backup(&self, after: Bytes) -> Result<Option<SavedRecords>> {
        let certificate = Cluster::certificate_on_disk(self.repo().dir())?;
        let exporting = self.metadata().export_page(after.into(), certificate);

        Ok(exporting.await?.map(|(page, last)| SavedRecords {
            records: page.records(),
            entries: page.entries(),
            page: cbor::to_vec(&page).into(),
            last: last.into(),
        }))
    }

    /// Reads blocks without storing those that other members send.
    fn blocks_for_backup(&self, wanted: Vec<WantedBlocks>) -> BoxStream<'static, Bytes> {
        let content = self.content().for_cluster().passing_through();

        let mut reads = Vec::new();
        for WantedBlocks {
            root,
            cids,
            is_doubtful,
        } in wanted
        {
            let patient = content.with_timeout(BLOCK_TIMEOUT).block_reader(root);
            let hasty = content.with_timeout(DOUBTFUL_TIMEOUT).block_reader(root);
            let readers = Arc::new((patient, hasty, AtomicBool::new(is_doubtful)));
            reads.extend(cids.into_iter().map(|cid| (root, cid, readers.clone())));
        }

        let node = self.clone();
        let reads = stream::iter(reads).zip(stream::repeat(node));
        let sections = reads.map(|((root, cid, readers), node)| async move {
            let (patient, hasty, is_doubtful) = &*readers;
            let reader = if is_doubtful.load(Relaxed) {
                hasty
            } else {
                patient
            };

            let read = tokio::select! {
                biased;
                read = Box::pin(reader.get(&cid)) => read.map_err(|error| error.to_string()),
                () = node.until_known_lost(root) => Err("its copies are on members that are away".into()),
            };
            match read {
                Ok(data) => Some([car::section_head(&cid, data.len()).into(), data]),
                Err(error) => {
                    if !is_doubtful.swap(true, Relaxed) {
                        warn!(%root, %error, "failed to read a block for a backup");
                    }
                    None
                }
            }
        });

        // In any order, so that a missing block does not hold up the others.
        let pieces = sections
            .buffer_unordered(CONCURRENT_BLOCKS)
            .filter_map(ready)
            .flat_map(stream::iter);
        stream::iter([car::header(&[]).into()])
            .chain(pieces)
            .boxed()
    }

    /// Returns after a short wait if no live member has a copy of `root`, and otherwise never. A lost
    /// member may have had thousands of such roots.
    async fn until_known_lost(&self, root: Cid) {
        tokio::time::sleep(DOUBTFUL_TIMEOUT).await;
        if let Ok(online) = self.online()
            && let Ok(Some(status)) = Box::pin(online.cluster.pin_status(root)).await
            && status.complete() == 0
            && status.replicas.iter().any(|copy| copy.is_away())
        {
            return;
        }
        std::future::pending().await
    }

    pub async fn answer_restore(&self, call: RestoreCall) -> Result<RestoreReply> {
        let cluster = &self.online()?.cluster;
        cluster.check_member()?;

        let mut reply = RestoreReply::default();
        match call {
            RestoreCall::Begin { saved, is_whole } => {
                Box::pin(cluster.check_privacy_for(&saved)).await?;

                // In the same cluster, they would undo later changes and revocations.
                reply.is_same_cluster = cluster.ids().contains(&saved.cluster);
                if is_whole && !reply.is_same_cluster {
                    let restored = Box::pin(cluster.restore_configuration(&saved)).await?;
                    reply.settings = restored.settings;
                    reply.tokens = restored.tokens;
                    reply.failures = restored.refusals;
                }
            }
            RestoreCall::Upload { roots, pool } => {
                let (id, step) = self.begin_restoring(roots, pool).await?;
                reply.id = id;
                match step {
                    Step::Wanted(cids) => reply.wanted = cids.iter().map(Cid::to_string).collect(),
                    Step::Done { warnings, .. } => reply.warnings = warnings,
                }
            }
            RestoreCall::Hold(holds) => Box::pin(cluster.restore_holds(holds)).await?,
            RestoreCall::Versions { saved, ids } => {
                let unrestored = Box::pin(self.registry().restore(&saved, &ids)).await?;
                reply.failures = unrestored.versions;
                reply.warnings = unrestored.aliases;
            }
            RestoreCall::Release(root) => {
                let owner = Owner::Named(super::upload::lease_owner(&root));
                Box::pin(cluster.release_pins(&owner, None)).await?;
            }
            RestoreCall::Records { page, are_foreign } => {
                let page: RecordPage =
                    cbor::from_slice(&page, MAX_PAGE_BYTES).map_err(|error| {
                        UploadError::new(Kind::Invalid, format!("invalid page of records: {error}"))
                    })?;
                reply.records = page.records();
                reply.failures = self.restore_records(page, are_foreign).await?;
            }
        }
        Ok(reply)
    }

    /// Returns what other members will lack.
    async fn restore_records(&self, page: RecordPage, are_foreign: bool) -> Result<Vec<String>> {
        if !are_foreign {
            self.metadata().import_page(page).await?;
            return Ok(Vec::new());
        }

        let unshared = self.metadata().adopt_page(page).await?;
        let describe = |cid| {
            format!(
                "a metadata record of {cid} contradicts another author's, so only this master has \
                 it; see `ipfs-kit meta get {cid}` there, and share what you need with `meta put`"
            )
        };
        Ok(unshared.iter().map(describe).collect())
    }
}
