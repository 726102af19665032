//! [`Filler`]: completes a held DAG on this node. A block is stored after its parent, so the hold
//! keeps it.

use std::{collections::HashMap, sync::Arc};

use futures::TryStreamExt;

use ipfs_kit_base::{
    Block, Cid, Codec, Kind, LinkedBlock,
    dag::{self, pb::PbNode},
    heavy,
};
use ipfs_kit_ipfs::content::{CidSet, Content};
use ipfs_kit_store::pins::BlockClass;

use super::{Result, Supplier, UploadError, base::Base};
use crate::Node;

/// The limits of one request to the client.
const BATCH_BLOCKS: usize = 4_096;
const BATCH_BYTES: u64 = 32 << 20;
/// The maximum that one link counts toward a batch. A larger DAG has an inner node as its root.
const NODE_BYTES: u64 = 1 << 20;
const MAX_PENDING_LINKS: usize = 1_000_000;
/// After this many failures to fetch from other members, only the client is asked.
const MAX_FETCH_FAILURES: u32 = 3;

/// A DAG that the upload needs.
#[derive(Clone)]
pub(super) struct Wanted {
    pub cid: Cid,
    /// The size that the client or the parent's link declares.
    pub bytes: u64,
    pub base: Option<Box<Base>>,
}

pub(super) struct Filler<'a> {
    pub node: &'a Node,
    pub supplier: &'a mut Supplier,
    /// Whether the blocks are the cluster's, and not the user's own.
    is_spare: bool,
    fetch_failures: u32,
    /// Decides how large a supplied block may be.
    receiver: Content,
}

impl<'a> Filler<'a> {
    pub(super) fn new(node: &'a Node, supplier: &'a mut Supplier, is_spare: bool) -> Self {
        Filler {
            node,
            supplier,
            is_spare,
            fetch_failures: 0,
            receiver: node.content().clone(),
        }
    }

    /// The same filler for content that may have come from other peers, with their larger blocks.
    pub(super) fn with_big_blocks(self) -> Self {
        Filler {
            receiver: self.receiver.with_big_blocks(),
            ..self
        }
    }

    /// Completes the DAG of `root`, from other members where possible and else from the client.
    pub(super) async fn fill(&mut self, root: Wanted) -> Result<()> {
        if self.node.content().is_complete(root.cid).await? {
            return Ok(());
        }

        if root
            .base
            .as_ref()
            .is_some_and(|base| base.has_all_of(&root.cid))
        {
            self.list(root.cid).await?;
            if self
                .lacking(vec![root.clone()], &mut CidSet::default())
                .await?
                .is_empty()
            {
                return self.list(root.cid).await;
            }
        }

        let block = self.block(root.cid).await?;
        let links = self.links(&root, &block.block).await?;
        self.fill_below(block, links).await
    }

    /// Stores a root, and completes the DAGs of its links.
    pub(crate) async fn fill_below(&mut self, root: LinkedBlock, links: Vec<Wanted>) -> Result<()> {
        self.store_root(root).await?;

        let mut seen = CidSet::default();
        let pending = self.lacking(links, &mut seen).await?;
        self.fetch(pending, seen).await
    }

    /// Completes several spare DAGs, whose blocks share requests.
    pub(crate) async fn fill_spare(&mut self, roots: Vec<Wanted>) -> Result<()> {
        let mut seen = CidSet::default();
        let pending = self.lacking(roots, &mut seen).await?;
        let roots = Vec::from_iter(pending.iter().map(|root| root.cid));

        // As in `store_root`, the rows are saved before the blocks, and listed again after them.
        for root in &roots {
            self.list(*root).await?;
        }
        self.node.repo().pins().save_lists().await?;

        self.fetch(pending, seen).await?;
        for root in roots {
            self.list(root).await?;
        }
        Ok(())
    }

    /// Gets these blocks from the client, and what this node lacks below them.
    async fn fetch(&mut self, mut pending: Vec<Wanted>, mut seen: CidSet) -> Result<()> {
        while !pending.is_empty() {
            let batch = take_batch(&mut pending);
            for (wanted, block) in self.store_batch(batch).await? {
                let links = self.links(&wanted, &block).await?;
                pending.extend(self.lacking(links, &mut seen).await?);
                check_pending(pending.len())?;
            }
        }
        Ok(())
    }

    /// Lists the root first, so that an interrupted upload is reclaimed, or kept for its user.
    async fn store_root(&self, root: LinkedBlock) -> Result<()> {
        let repo = self.node.repo();
        let cid = *root.block.cid();
        if self.is_spare {
            repo.pins().list_spare_ahead(cid).await?;
        }

        repo.blocks().put(vec![root]).await?;
        self.list(cid).await
    }

    /// Records the class of `root`.
    async fn list(&self, root: Cid) -> Result<()> {
        let class = if self.is_spare {
            BlockClass::Spare
        } else {
            BlockClass::User
        };
        Ok(self.node.repo().pins().list_root(class, root).await?)
    }

    /// Gets one block from the client, without storing it.
    pub(super) async fn block(&mut self, cid: Cid) -> Result<LinkedBlock> {
        let mut supplied = self
            .receiver
            .supplied_blocks(self.supplier.request(vec![cid]).await?);

        let mut found = None;
        while let Some(blocks) = supplied.try_next().await? {
            found = found.or(blocks.into_iter().find(|linked| *linked.block.cid() == cid));
        }
        found.ok_or_else(|| not_supplied(&cid))
    }

    /// Gets blocks from the client and stores them; others are ignored. Returns those that have
    /// links.
    async fn store_batch(&mut self, batch: Vec<Wanted>) -> Result<Vec<(Wanted, Block)>> {
        let cids = batch.iter().map(|wanted| wanted.cid).collect();
        let mut supplied = self
            .receiver
            .supplied_blocks(self.supplier.request(cids).await?);

        let mut outstanding: HashMap<Cid, Wanted> = batch
            .into_iter()
            .map(|wanted| (wanted.cid, wanted))
            .collect();
        let mut nodes = Vec::new();
        let mut node_bytes = 0;
        while let Some(mut blocks) = supplied.try_next().await? {
            blocks.retain(|linked| {
                let Some(wanted) = outstanding.remove(linked.block.cid()) else {
                    return false;
                };
                if !linked.links.is_empty() {
                    node_bytes += linked.block.data().len() as u64;
                    nodes.push((wanted, linked.block.clone()));
                }
                true
            });
            if node_bytes > 4 * BATCH_BYTES {
                return Err(UploadError::new(
                    Kind::Invalid,
                    "the blocks are larger than their links declare",
                ));
            }
            self.node.repo().blocks().put(blocks).await?;
        }

        match outstanding.keys().next() {
            Some(cid) => Err(not_supplied(cid)),
            None => Ok(nodes),
        }
    }

    /// The links of a block, in their order.
    pub(super) async fn links(&mut self, wanted: &Wanted, block: &Block) -> Result<Vec<Wanted>> {
        heavy::step(block.data().len()).await;
        let links = match Codec::from(wanted.cid.codec()) {
            Codec::DagPb => PbNode::decode_shared(block.data())?.links,
            Codec::Raw => Vec::new(),
            _ => return unsized_links(wanted, block),
        };

        let mut bases = Vec::new();
        if let Some(base) = &wanted.base
            && !links.is_empty()
            && self.may_fetch()
        {
            match Box::pin(base.of_links(self.node, &links)).await {
                Ok(found) => bases = found,
                Err(error) => self.note_failure(&error.message),
            }
        }

        bases.resize(links.len(), None);
        Ok(links
            .into_iter()
            .zip(bases)
            .map(|(link, base)| Wanted {
                cid: link.cid,
                bytes: link.tsize,
                base,
            })
            .collect())
    }

    /// Fetches the links that other members have. Returns those that are still missing, in reverse
    /// order.
    async fn lacking(&mut self, mut links: Vec<Wanted>, seen: &mut CidSet) -> Result<Vec<Wanted>> {
        let content = self.node.content();
        links.retain(|link| seen.insert(&link.cid));
        let cids: Vec<Cid> = links.iter().map(|link| link.cid).collect();
        let are_complete = Box::pin(content.are_complete(&cids)).await?;

        let mut lacking = Vec::new();
        let mut runs: Vec<(Arc<_>, Vec<Wanted>)> = Vec::new();
        for (link, is_complete) in links.into_iter().zip(are_complete) {
            let origin = link
                .base
                .as_ref()
                .filter(|base| base.has_all_of(&link.cid))
                .map(|base| base.origin.clone());
            match (origin, runs.last_mut()) {
                _ if is_complete => {}
                (None, _) => lacking.push(link),
                (Some(origin), Some((last, run))) if Arc::ptr_eq(last, &origin) => run.push(link),
                (Some(origin), _) => runs.push((origin, vec![link])),
            }
        }

        for (origin, run) in runs {
            if self.may_fetch() {
                let roots = run.iter().map(|link| link.cid).collect();
                match Box::pin(content.fetch_below(origin.hinted(content), roots)).await {
                    Ok(()) => continue,
                    Err(error) => self.note_failure(&error.to_string()),
                }
            }
            lacking.extend(run.into_iter().map(|link| Wanted { base: None, ..link }));
        }

        lacking.reverse();
        Ok(lacking)
    }

    fn may_fetch(&self) -> bool {
        self.fetch_failures < MAX_FETCH_FAILURES
    }

    fn note_failure(&mut self, error: &str) {
        info!(
            error,
            "failed to fetch unchanged blocks from members; requesting them from the client"
        );
        self.fetch_failures += 1;
    }
}

/// The links of a codec that declares no sizes. Each is taken for an equal share of its parent.
fn unsized_links(parent: &Wanted, block: &Block) -> Result<Vec<Wanted>> {
    let links = dag::links(&parent.cid, block.data())?;
    let bytes = parent.bytes / links.len().max(1) as u64;
    let wanted = |cid| Wanted {
        cid,
        bytes,
        base: None,
    };
    Ok(links.into_iter().map(wanted).collect())
}

fn take_batch(pending: &mut Vec<Wanted>) -> Vec<Wanted> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_BLOCKS
        && bytes < BATCH_BYTES
        && let Some(wanted) = pending.pop()
    {
        bytes += wanted.bytes.min(NODE_BYTES);
        batch.push(wanted);
    }
    batch
}

pub(super) fn check_pending(links: usize) -> Result<()> {
    if links <= MAX_PENDING_LINKS {
        return Ok(());
    }
    Err(UploadError::new(
        Kind::Invalid,
        format!("the upload exceeds the limit of {MAX_PENDING_LINKS} pending links"),
    ))
}

fn not_supplied(cid: &Cid) -> UploadError {
    UploadError::new(
        Kind::Invalid,
        format!("the request lacks the wanted block {cid}"),
    )
}
