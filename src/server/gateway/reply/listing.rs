//! Collects a page of a folder's listing. Entries are never fetched for it.

use axum::response::Response;

use ipfs_kit_base::{Codec, dag::read::DirEntry};
use ipfs_kit_ipfs::content::reading::PathEnd;

use super::{
    FoundNode, Reply,
    headers::{Freshness, Head},
};
use crate::gateway::{
    error::Result,
    pages::{self, Listing, Row},
    read::{self, NodeKind},
};

/// Entries on a page.
const PAGE_ENTRIES: usize = 1000;
/// A block without links above this size is listed as a file of the block's size, without being
/// read. The difference is lost in rounding.
const LEAF_BYTES: u32 = 16 * 1024;
/// How much of a symbolic link's target is shown.
const SHOWN_TARGET_BYTES: usize = 255;

impl Reply<'_> {
    pub(super) async fn listing(&self, directory: &FoundNode) -> Result<Response> {
        let cid = directory.resolved.cid;
        let after = self.wanted.after.as_deref();
        let reader = self.page_reader(&directory.resolved).await?;
        let mut entries = read::page(&reader, cid, after, PAGE_ENTRIES + 1).await?;
        let next = (entries.len() > PAGE_ENTRIES).then(|| entries[PAGE_ENTRIES - 1].name.clone());
        entries.truncate(PAGE_ENTRIES);
        self.show_links(entries.iter().map(|entry| entry.cid));

        let mut rows = Vec::with_capacity(entries.len());
        for entry in entries {
            tokio::task::consume_budget().await;
            rows.push(Row {
                kind: self.stored_kind(&entry).await,
                entry,
            });
        }

        let unknown = rows.iter().filter(|row| row.kind.is_none()).count();
        let head = self.page_head(&directory.resolved, "DirIndex", unknown);
        if head.is_cached_by(&self.request.headers) {
            return Ok(head.not_modified());
        }

        let is_sharded = directory.kind == NodeKind::ShardedDirectory;
        let listing = Listing {
            cid,
            rows,
            is_sharded,
            is_first: after.is_none(),
            next,
        };
        Ok(head.with_page(pages::listing(&self.links(), listing)))
    }

    /// The headers of a generated page. One with `unknown` entries changes when their blocks
    /// arrive.
    pub(super) fn page_head(&self, resolved: &PathEnd, kind: &str, unknown: usize) -> Head {
        let mut head = self.head(resolved, |cid| {
            format!("{kind}-{}-{unknown}_CID-{cid}", env!("CARGO_PKG_VERSION"))
        });
        if self.freshness == Freshness::Immutable {
            head.set_freshness(if unknown == 0 {
                Freshness::Generated
            } else {
                Freshness::Unknown
            });
        }
        head
    }

    /// The kind of an entry, if it can be determined without fetching a block.
    async fn stored_kind(&self, DirEntry { cid, tsize, .. }: &DirEntry) -> Option<NodeKind> {
        match Codec::from(cid.codec()) {
            Codec::DagPb => {}
            Codec::Raw => return Some(NodeKind::File { size: *tsize }),
            _ => return Some(NodeKind::Other),
        }

        let blocks = self.reader.gateway.node.repo().blocks();
        let bytes = blocks.size(cid).await.ok()??;
        if bytes > LEAF_BYTES && blocks.links(cid).await.ok()??.is_empty() {
            return Some(NodeKind::File { size: bytes.into() });
        }

        let block = blocks.get(cid).await.ok()??;
        let (kind, _) = NodeKind::of(cid, &block).ok()?;
        Some(match kind {
            // Copied, because a slice would keep the whole block in memory.
            NodeKind::Symlink { target } => NodeKind::Symlink {
                target: target.iter().take(SHOWN_TARGET_BYTES).copied().collect(),
            },
            kind => kind,
        })
    }
}
