//! Streams the state of a running node, one part after the other.

use bytes::Bytes;
use futures::{TryStreamExt, stream::BoxStream};

use ipfs_kit_ipfs::content::{ContentError, Sender, channel_stream, stream_closed};
use ipfs_kit_member::Cluster;
use ipfs_kit_store::PinKind;

use super::{ExportedHold, Item, PartError, file};
use crate::{Node, pinning};

const REGISTRY_PIECE_BYTES: usize = 1 << 20;

impl Node {
    /// Streams the bytes of the state.
    pub fn export_state(&self) -> BoxStream<'static, Result<Bytes, ContentError>> {
        let node = self.clone();
        channel_stream(2, move |sender| Exporter { node, sender }.run())
    }
}

struct Exporter {
    node: Node,
    sender: Sender<Bytes>,
}

impl Exporter {
    async fn run(self) -> Result<(), ContentError> {
        let mode = Item::Mode {
            is_private: self.node.is_private(),
            has_swarm_key: self.node.has_swarm_key(),
        };
        self.send(mode).await?;

        // A damaged table must not prevent the rescue of everything else.
        let parts = [
            ("the holds", self.holds().await),
            ("the datasets and models", self.registry().await),
            // After the registry, which would take records without rows for the versions of other
            // nodes.
            ("the metadata records", self.records().await),
            ("the pin requests", self.requests().await),
            ("the IPNS names", self.names().await),
        ];
        for (part, outcome) in parts {
            if let Err(error) = outcome {
                self.send(Item::Failed(format!("failed to export {part}: {error}")))
                    .await?;
            }
        }

        for omission in self.node.omissions() {
            self.send(Item::Omitted(omission)).await?;
        }
        self.send(Item::End).await
    }

    async fn send(&self, item: Item) -> Result<(), ContentError> {
        let frame = file::encode(&item).map_err(|error| ContentError::Internal {
            what: error.to_string(),
        })?;
        self.sender
            .send(Ok(frame.into()))
            .await
            .map_err(stream_closed)
    }

    async fn holds(&self) -> Result<(), PartError> {
        let mut pages = self.node.content().hold_pages();
        while let Some(page) = pages.try_next().await? {
            let mut holds = Vec::new();
            for hold in page
                .into_iter()
                .filter(|hold| hold.owner.kind.is_exported())
            {
                let pin = self.node.repo().pins().get(&hold.root)?;
                let is_pinned = pin.is_some_and(|pin| pin.kind == PinKind::Recursive);
                holds.push(ExportedHold {
                    owner: hold.owner.key(),
                    root: hold.root,
                    is_pinned,
                });
            }
            if !holds.is_empty() {
                self.send(Item::Holds(holds)).await?;
            }
        }
        Ok(())
    }

    async fn records(&self) -> Result<(), PartError> {
        let certificate = Cluster::certificate_on_disk(self.node.repo().dir())?;
        let mut after = Vec::new();
        while let Some((page, last)) = self
            .node
            .metadata()
            .export_page(after, certificate.clone())
            .await?
        {
            self.send(Item::Records(page)).await?;
            after = last;
        }
        Ok(())
    }

    async fn registry(&self) -> Result<(), PartError> {
        let exported = ipfs_kit_datasets::export(self.node.repo()).await?;
        let mut pieces = exported.chunks(REGISTRY_PIECE_BYTES);
        while let Some(piece) = pieces.next() {
            let is_last = pieces.len() == 0;
            self.send(Item::Registry {
                piece: Bytes::copy_from_slice(piece),
                is_last,
            })
            .await?;
        }
        Ok(())
    }

    async fn requests(&self) -> Result<(), PartError> {
        let mut after = None;
        loop {
            let page = pinning::export_requests(self.node.repo(), after).await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.id.clone());
            self.send(Item::Requests(page)).await?;
        }
    }

    async fn names(&self) -> Result<(), PartError> {
        for name in self.node.name_service().export().await? {
            self.send(Item::Name(name)).await?;
        }
        Ok(())
    }
}
