//! Imports a whole export: its blocks and pins, then its state.
//!
//! The export's list of pins has a *stand-in* for each hold, so that the content is kept also when
//! the state is damaged. Here a stand-in becomes a pin only if no
//! owner has taken its root; otherwise removing a version or a request would free nothing.

use std::{collections::HashSet, sync::Arc};

use futures::{TryStreamExt, future::try_join_all, stream::BoxStream};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::{
    CONCURRENT_PINS, CidSet, ContentError, Sender, channel_stream,
    repo_transfer::{
        ExportFolder, FilesImport, ImportEvent, ImportProgress, ImportSource, KuboFolder, Skipped,
    },
    stream_closed,
};
use ipfs_kit_store::{
    PinKind,
    pins::{Owner, OwnerKind},
};

use super::{
    ExportedHold, Item, PartError, StateCounts,
    file::StateReader,
    privacy::{self, Readers},
};
use crate::{Node, pinning};

/// The maximum size of the registry's export, which is imported from memory.
const MAX_REGISTRY_BYTES: usize = 1 << 30;

/// An [`ImportEvent`] whose totals have one more key.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportLine {
    Progress(ImportProgress),
    LeftBehind(Skipped),
    Done {
        #[serde(flatten)]
        content: ImportProgress,
        state: Option<ImportedState>,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub struct ImportedState {
    pub counts: StateCounts,
    pub warnings: Vec<String>,
}

/// The roots and names of pins that stand in for holds.
type StandIns = HashSet<(Cid, Option<String>)>;

impl Node {
    /// As [`Node::import_export`], for the folder of a Kubo repo.
    pub async fn import_kubo_folder(
        &self,
        kubo: KuboFolder,
        files: FilesImport,
    ) -> Result<BoxStream<'static, Result<ImportLine, ContentError>>, ClusterError> {
        let readers = if kubo.has_swarm_key() {
            Readers::KeyHolders
        } else {
            Readers::Anyone
        };
        let mut state = self.prepare_for(readers).await?.map(|note| ImportedState {
            counts: StateCounts::default(),
            warnings: vec![note],
        });

        let events = self.content().import_repo(Arc::new(kubo), files);
        Ok(Box::pin(events.map_ok(move |event| match event {
            ImportEvent::Progress(progress) => ImportLine::Progress(progress),
            ImportEvent::LeftBehind(skipped) => ImportLine::LeftBehind(skipped),
            ImportEvent::Done(content) => ImportLine::Done {
                content,
                state: state.take(),
            },
        })))
    }

    /// As [`Content::import_repo`](ipfs_kit_ipfs::content::Content::import_repo), with the export's state.
    /// It fails at once if this node's cluster would serve private content to outsiders.
    pub async fn import_export(
        &self,
        export: ExportFolder,
        files: FilesImport,
    ) -> Result<BoxStream<'static, Result<ImportLine, ContentError>>, ClusterError> {
        let mut state = ImportedState::default();
        let readers = privacy::readers_of(&export).await;
        state.warnings.extend(self.prepare_for(readers).await?);

        let node = self.clone();
        Ok(channel_stream(64, move |sender| {
            Importer {
                node,
                sender,
                state,
                skipped: 0,
                registry_pieces: Vec::new(),
            }
            .run(export, files)
        }))
    }
}

struct Importer {
    node: Node,
    sender: Sender<ImportLine>,
    state: ImportedState,
    skipped: u64,
    registry_pieces: Vec<u8>,
}

impl Importer {
    async fn run(mut self, export: ExportFolder, files: FilesImport) -> Result<(), ContentError> {
        // Protects the blocks until their owners hold them.
        let _adding = self.node.repo().blocks().adding();

        // The import of the state meets the same error, and reports it.
        let stand_ins = read_stand_ins(&export).await.unwrap_or_default();
        let export = Arc::new(export.without_pins(stand_ins.clone()));

        let mut content = ImportProgress::default();
        let mut events = self.node.content().import_repo(export.clone(), files);
        while let Some(event) = events.try_next().await? {
            match event {
                ImportEvent::Progress(progress) => {
                    self.send(ImportLine::Progress(progress)).await?
                }
                ImportEvent::LeftBehind(skipped) => {
                    self.send(ImportLine::LeftBehind(skipped)).await?
                }
                ImportEvent::Done(totals) => content = totals,
            }
        }

        if let Err(error) = Box::pin(self.import_state(&export)).await {
            self.skip("state", export.name(), error.to_string()).await?;
        }
        let pinned = Box::pin(self.pin_unowned(stand_ins)).await?;

        content.pins += pinned;
        content.pins_brought += pinned;
        content.left_behind += self.skipped;
        let state = Some(std::mem::take(&mut self.state));
        self.send(ImportLine::Done { content, state }).await
    }

    async fn send(&self, line: ImportLine) -> Result<(), ContentError> {
        self.sender.send(Ok(line)).await.map_err(stream_closed)
    }

    async fn skip(&mut self, what: &str, name: String, reason: String) -> Result<(), ContentError> {
        self.skipped += 1;
        self.send(ImportLine::LeftBehind(Skipped {
            what: what.into(),
            name,
            reason,
        }))
        .await
    }

    async fn import_state(&mut self, export: &ExportFolder) -> Result<(), PartError> {
        let Some(state) = export.state() else {
            let warning = "this export has no metadata, datasets, models, pin requests or names: \
             a Rust program or a release before 0.2.0 made it";
            self.state.warnings.push(warning.into());
            return Ok(());
        };

        let mut reader = StateReader::new(state);
        while let Some(item) = reader.next().await? {
            let counts = self.state.counts.with(&item);
            match self.import_item(item).await {
                Ok(()) => self.state.counts = counts,
                Err(error) => self.skip("state", export.name(), error.to_string()).await?,
            }
        }
        Ok(())
    }

    async fn import_item(&mut self, item: Item) -> Result<(), PartError> {
        let node = &self.node;
        match item {
            Item::Registry { piece, is_last } => self.import_registry(&piece, is_last).await?,
            Item::Records(page) => node.metadata().import_page(page).await?,
            Item::Requests(entries) => {
                pinning::import_requests(node.content(), node.pinning().ok(), entries).await?
            }
            Item::Name(name) => {
                if let Some(name) = node.name_service().import(name).await? {
                    let remedy = "see `--with-keys` and `--with-identity`";
                    self.state.warnings.push(format!(
                        "the name {name} will expire without its key; {remedy}"
                    ));
                }
            }
            Item::Holds(holds) => {
                for batch in holds.chunks(CONCURRENT_PINS) {
                    try_join_all(Vec::from_iter(
                        batch.iter().map(|hold| self.import_hold(hold)),
                    ))
                    .await?;
                }
            }
            Item::Failed(reason) => return Err(reason.into()),
            Item::Mode { .. } | Item::Omitted(_) | Item::End => {}
        }
        Ok(())
    }

    async fn import_hold(&self, hold: &ExportedHold) -> Result<(), ContentError> {
        let owner = Owner::from_key(&hold.owner);
        if owner.kind != OwnerKind::Library {
            // The import of its version or request makes the hold.
            return Ok(());
        }

        match self.node.content().offline().keep(&owner, hold.root).await {
            // The import of its stand-in reports the missing blocks.
            Err(ContentError::NotFoundOffline { .. }) => Ok(()),
            kept => kept,
        }
    }

    async fn import_registry(&mut self, piece: &[u8], is_last: bool) -> Result<(), PartError> {
        if self.registry_pieces.len() > MAX_REGISTRY_BYTES {
            return Err(format!(
                "the list of datasets and models exceeds {MAX_REGISTRY_BYTES} bytes"
            )
            .into());
        }
        self.registry_pieces.extend_from_slice(piece);
        if !is_last {
            return Ok(());
        }

        let exported = std::mem::take(&mut self.registry_pieces);
        let imported = ipfs_kit_datasets::import(self.node.registry(), &exported).await?;
        if imported.without_files > 0 {
            self.state.warnings.push(format!(
                "{} of {} versions have no complete copy yet; if the export is a member's, import \
                 those of the other members too. In a cluster, then wait until `ipfs-kit cluster \
                 status` is ok",
                imported.without_files, imported.versions
            ));
        }
        if let Some(example) = imported.removed.first() {
            self.state.warnings.push(format!(
                "versions that were removed here since the export stay removed ({}); bring each \
                 back as with `ipfs-kit {}`",
                imported.removed.len(),
                example.replacen(':', " restore ", 1)
            ));
        }
        if let Some(error) = imported.unsent {
            self.state.warnings.push(format!(
                "the cluster does not hold the imported versions yet, so keep the imported pins \
                 until another member lists the versions: {error}"
            ));
        }
        Ok(())
    }

    /// Pins the stand-ins whose roots nothing keeps, and returns their number.
    async fn pin_unowned(&mut self, stand_ins: StandIns) -> Result<u64, ContentError> {
        if stand_ins.is_empty() {
            return Ok(0);
        }

        let content = self.node.content().offline();
        let mut kept = CidSet::default();
        let mut pages = content.hold_pages();
        while let Some(page) = pages.try_next().await? {
            for hold in page
                .iter()
                .filter(|hold| hold.scope == PinKind::Recursive && hold.owner.kind.is_promise())
            {
                kept.insert(&hold.root);
            }
        }

        let mut pinned = 0;
        for (root, name) in stand_ins {
            if !kept.insert(&root) {
                continue;
            }
            let reason = match content.pin(&root, PinKind::Recursive, name.clone()).await {
                Ok(_) => {
                    pinned += 1;
                    continue;
                }
                Err(ContentError::NotFoundOffline { cid }) => {
                    let owner = name.unwrap_or_default();
                    format!("block {cid} of {owner}: not found in the source")
                }
                Err(error) => error.to_string(),
            };
            self.skip("pin", root.to_string(), reason).await?;
        }
        Ok(pinned)
    }
}

/// Reads the holds, which are the first items.
async fn read_stand_ins(export: &ExportFolder) -> Result<StandIns, PartError> {
    let mut stand_ins = StandIns::new();
    let Some(state) = export.state() else {
        return Ok(stand_ins);
    };

    let mut reader = StateReader::new(state);
    while let Some(item) = reader.next().await? {
        let holds = match item {
            Item::Mode { .. } => continue,
            Item::Holds(holds) => holds,
            _ => break,
        };
        let unpinned = holds.into_iter().filter(|hold| !hold.is_pinned);
        stand_ins.extend(unpinned.map(|hold| (hold.root, Owner::from_key(&hold.owner).pin_name())));
    }
    Ok(stand_ins)
}
