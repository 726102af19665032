//! Finds the pins that the masters forgot, from the copies that members still hold. Of a spread pin
//! they hold only parts, so its root is derived from those. Start with [`Pinning::forgotten`].

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, Codec, PeerId, dag::parts};
use ipfs_kit_member::{space::Verdict, undo::ForgottenRoot};

use super::{Pinning, PinningError};

const BLOCK_TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENT_READS: usize = 32;

pub struct Forgotten {
    /// The roots that keep all copies of forgotten pins.
    pub pins: Vec<Cid>,
    /// A sentence for each member that has not answered.
    pub failures: Vec<String>,
    pub(super) copies: Vec<(PeerId, Vec<ForgottenRoot>)>,
}

/// Some blocks, each with its links.
type Links = BTreeMap<Cid, Vec<Cid>>;

impl Pinning {
    /// On masters only.
    pub async fn forgotten(&self) -> Result<Forgotten, PinningError> {
        let mut copies = Vec::new();
        let mut failures = Vec::new();
        for (member, roots) in Box::pin(self.cluster.forgotten_copies()).await? {
            match roots {
                Ok(roots) => copies.push((member, roots)),
                Err(error) => failures.push(format!("{member} may have more: {error}")),
            }
        }

        let roots = copies.iter().flat_map(|(_, roots)| roots);
        let former_pins = roots.filter(|root| root.was_pinned).map(|pin| pin.root);
        let former_pins = BTreeSet::from_iter(former_pins);
        Ok(Forgotten {
            pins: Box::pin(self.top_roots(former_pins)).await?,
            failures,
            copies,
        })
    }

    /// Those of `roots` that are no parts, and the spread roots of the others. A part whose root
    /// cannot be read stands for itself.
    async fn top_roots(&self, mut roots: BTreeSet<Cid>) -> Result<Vec<Cid>, PinningError> {
        if roots.is_empty() {
            return Ok(Vec::new());
        }

        // Only the manifest that keeps a spread root's own block has a single link.
        let manifests = roots.iter().copied().filter(parts::is_manifest).collect();
        let mut manifests = self.links_of(manifests).await;
        let own_blocks = manifests.values().filter(|links| links.len() == 1);
        let own_blocks = own_blocks.map(|links| links[0]).collect();

        let mut wholes = self.links_of(self.cluster.spread_roots()?).await;
        for (block, bytes) in self.read(own_blocks).await {
            let Some((whole, links)) = decode_whole(&block, &bytes) else {
                continue;
            };
            for part in parts::block_roots(&whole) {
                roots.remove(&part);
            }
            if !self.is_pinned(whole).await? {
                roots.insert(whole);
            }

            // A part that was too large is spread in its turn.
            if parts::is_manifest(&whole) {
                manifests.insert(whole, links);
            } else {
                wholes.insert(whole, links);
            }
        }

        let children = HashSet::<Cid>::from_iter(wholes.values().flatten().map(parts::block_alone));
        let is_child = |cid: &Cid| children.contains(&parts::block_alone(cid));
        roots.retain(|root| match manifests.get(root) {
            Some(links) => !links.iter().all(is_child),
            None => !is_child(root),
        });
        Ok(roots.into_iter().collect())
    }

    /// Whether the cluster pins this DAG, under either version of its CID.
    async fn is_pinned(&self, root: Cid) -> Result<bool, PinningError> {
        let mut cids = vec![Cid::new_v1(root.codec(), *root.hash())];
        cids.extend(Cid::new_v0(*root.hash()));

        let verdicts = Box::pin(self.cluster.verdicts(cids)).await?.each;
        Ok(verdicts.iter().any(|verdict| *verdict != Verdict::Unpinned))
    }

    async fn links_of(&self, cids: Vec<Cid>) -> Links {
        let blocks = self.read(cids).await.into_iter();
        blocks
            .filter_map(|(cid, bytes)| Some((cid, links(&cid, &bytes)?)))
            .collect()
    }

    /// The blocks that members send in time.
    async fn read(&self, cids: Vec<Cid>) -> Vec<(Cid, Bytes)> {
        let reads = stream::iter(cids).map(|cid| async move {
            let bytes = self.read_alone(cid, BLOCK_TIMEOUT).await;
            Some((cid, bytes.ok()?))
        });
        let blocks = reads.buffer_unordered(CONCURRENT_READS);
        blocks.filter_map(std::future::ready).collect().await
    }

    /// Reads a block without storing it.
    pub(super) async fn read_alone(
        &self,
        cid: Cid,
        timeout: Duration,
    ) -> Result<Bytes, PinningError> {
        let content = self.content.for_cluster().passing_through();
        let alone = parts::block_alone(&cid);
        let reader = content.with_timeout(timeout).block_reader(alone);
        Ok(Box::pin(reader.get(&alone)).await?)
    }
}

fn links(cid: &Cid, bytes: &Bytes) -> Option<Vec<Cid>> {
    let links = parts::sized_links(cid, bytes).ok()?;
    Some(links.into_iter().map(|(link, _)| link).collect())
}

/// The CID and the links of a spread root, given its raw block. A folder or a file has the CID
/// version of its children.
fn decode_whole(block: &Cid, bytes: &Bytes) -> Option<(Cid, Vec<Cid>)> {
    let (whole, links) = [Codec::DagPb, Codec::DagCbor, Codec::DagJson]
        .into_iter()
        .map(|codec| Cid::new_v1(codec.code(), *block.hash()))
        .find_map(|cid| Some((cid, links(&cid, bytes)?)))?;

    let is_v0 = whole.codec() == Codec::DagPb.code()
        && links.iter().any(|link| link.version() == cid::Version::V0);
    let v0 = Cid::new_v0(*block.hash()).ok().filter(|_| is_v0);
    Some((v0.unwrap_or(whole), links))
}
