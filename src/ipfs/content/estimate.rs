//! Estimates the size of a DAG from a few of its blocks. Start with [`Content::size_above`].
//!
//! Declared sizes count repeated blocks each time, and can lie. So only those of distinct small
//! subtrees are added up, and only if a sample of them is as large as declared.

use ipfs_kit_base::{Cid, Codec, dag::pb::PbNode};

use super::{
    Content, ContentError,
    block_source::BlockSource,
    links::{LinkWalk, Repeats},
};

/// The largest declared size that is trusted without fetching the block: a chunk of 1 MiB with its
/// framing.
const MAX_TRUSTED_BYTES: u64 = (1 << 20) + 1_024;
/// For a root whose links declare no sizes, such as a manifest: the maximum number of children that
/// are fetched for their sizes.
const MAX_UNSIZED_LINKS: usize = 8;
/// An estimate fetches at most so many blocks, and about so many bytes.
const MAX_FETCHED_BLOCKS: u64 = 16_384;
const MAX_FETCHED_BYTES: u64 = 64 << 20;

/// Which blocks of a DAG count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Counted {
    All,
    Missing,
}

#[doc(hidden)]
impl Content {
    /// The size that the root of a DAG declares. Fetches the root.
    pub async fn declared_size(&self, root: Cid) -> Result<u64, ContentError> {
        let source = self.source(root);
        let mut total = declared_by(&source, &root).await?;

        if Codec::from(root.codec()) != Codec::DagPb {
            let links = source.links(&root).await?;
            for link in links
                .iter()
                .filter(|link| Codec::from(link.codec()) == Codec::DagPb)
                .take(MAX_UNSIZED_LINKS)
            {
                total = total.saturating_add(declared_by(&source, link).await?);
            }
        }
        Ok(total)
    }

    /// A lower bound of the size of a DAG's distinct blocks, if it exceeds `limit`; `None` if the
    /// DAG may fit.
    pub async fn size_above(
        &self,
        root: Cid,
        limit: u64,
        counted: Counted,
    ) -> Result<Option<u64>, ContentError> {
        let mut estimate = Estimate {
            source: self.source(root),
            counted,
            links: LinkWalk::new(Repeats::SkipQueued),
            trusted: Vec::new(),
            blocks_left: MAX_FETCHED_BLOCKS,
            bytes_left: MAX_FETCHED_BYTES,
        };

        let total = estimate.walk(root, limit, MAX_TRUSTED_BYTES).await?;
        if total <= limit {
            return Ok(None);
        }

        // Verify the first, the middle and the last of the trusted sizes.
        let count = estimate.trusted.len();
        let mut samples = vec![0, count / 2, count.saturating_sub(1)];
        samples.dedup();
        for index in samples {
            let Some(&(cid, declared)) = estimate.trusted.get(index) else {
                break;
            };
            if estimate.walk(cid, declared, 0).await? < declared - declared / 16 {
                return Ok(None);
            }
        }
        Ok(Some(total))
    }
}

struct Estimate {
    source: BlockSource,
    counted: Counted,
    /// The links to visit, each with its declared size or 0.
    links: LinkWalk<u64>,
    /// The missing subtrees that were counted by their declared sizes.
    trusted: Vec<(Cid, u64)>,
    blocks_left: u64,
    bytes_left: u64,
}

impl Estimate {
    /// Adds up the unseen blocks below `root`, and fetches none once they exceed `limit`.
    async fn walk(&mut self, root: Cid, limit: u64, max_trusted: u64) -> Result<u64, ContentError> {
        // An earlier walk may have left links, and has seen the root of a sample.
        while self.links.pop().is_some() {}
        let mut first = Some((root, 0));
        let mut total = 0;

        while let Some((cid, declared)) = first.take().or_else(|| self.links.pop()) {
            match self.source.blocks.size(&cid).await? {
                Some(size) if self.counted == Counted::All => total += u64::from(size),
                Some(_) => {}
                None if (1..=max_trusted).contains(&declared) => {
                    self.trusted.push((cid, declared));
                    total += declared;
                    continue;
                }
                None if total > limit || self.blocks_left == 0 || self.bytes_left == 0 => break,
                None => {
                    let size = self.source.claim(&cid).await?;
                    self.blocks_left -= 1;
                    self.bytes_left = self.bytes_left.saturating_sub(size);
                    total += size;
                }
            }

            let links = sized_links(&self.source, &cid).await?;
            self.links.follow_noted(links)?;
            tokio::task::coop::consume_budget().await;
        }
        Ok(total)
    }
}

/// The size of a block plus the sizes that its links declare.
async fn declared_by(source: &BlockSource, cid: &Cid) -> Result<u64, ContentError> {
    let own = source.claim(cid).await?;
    Ok(sized_links(source, cid)
        .await?
        .into_iter()
        .map(|(_, size)| size)
        .fold(own, u64::saturating_add))
}

/// The links of a block with their declared sizes, or 0.
async fn sized_links(source: &BlockSource, cid: &Cid) -> Result<Vec<(Cid, u64)>, ContentError> {
    let links = source.links(cid).await?;
    if links.is_empty() || Codec::from(cid.codec()) != Codec::DagPb {
        return Ok(links.into_iter().map(|link| (link, 0)).collect());
    }

    let node = PbNode::decode_shared(&source.get(cid).await?)?;
    Ok(node
        .links
        .into_iter()
        .map(|link| (link.cid, link.tsize))
        .collect())
}
