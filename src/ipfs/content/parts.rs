//! The blocks behind the [`parts`] of a large node: their manifests, and the paths that they hold.

use bytes::Bytes;

use ipfs_kit_base::{
    Block, Cid, Codec, LinkedBlock, PeerId,
    dag::{
        hamt,
        parts::{self, Part},
        pb::{self, PbLink, PbNode},
        unixfs::{DataType, UnixFs},
    },
};
use ipfs_kit_store::pins::BlockClass;

use super::{Content, ContentError};

/// Maximum shards of a directory that are read to name the entries of one part.
const MAX_SHARDS: usize = 64;

#[doc(hidden)]
impl Content {
    /// Cuts a node into parts, and stores their manifests as spare blocks. Fetches only the
    /// node.
    pub async fn cut(&self, node: Cid, part_bytes: u64) -> Result<Vec<Part>, ContentError> {
        let links = parts::sized_links(&node, &self.block_alone(&node).await?)?;
        let parts = parts::cut(&node, &links, part_bytes);

        let manifests = parts
            .iter()
            .filter_map(|part| parts::manifest(&node, &links, part))
            .collect();
        match self.store_manifests(manifests).await {
            // The holders of the parts can build them too.
            Err(error) if error.is_full() => Ok(parts),
            stored => stored.map(|()| parts),
        }
    }

    /// Builds the manifest of a part from its node, so that no copy depends on the member that has
    /// cut it.
    pub async fn build_manifest(&self, node: Cid, part: Part) -> Result<(), ContentError> {
        let links = parts::sized_links(&node, &self.block_alone(&node).await?)?;
        self.store_manifests(Vec::from_iter(parts::manifest(&node, &links, &part)))
            .await
    }

    /// Reads a block in such a way that it keeps nothing below it from being reclaimed.
    async fn block_alone(&self, node: &Cid) -> Result<Bytes, ContentError> {
        let alone = parts::block_alone(node);
        self.for_cluster().source(alone).get(&alone).await
    }

    async fn store_manifests(&self, manifests: Vec<Block>) -> Result<(), ContentError> {
        let roots: Vec<Cid> = manifests.iter().map(|block| *block.cid()).collect();
        let mut blocks = Vec::new();
        for block in manifests {
            let links = pb::link_cids(block.data())?;
            blocks.push(LinkedBlock { block, links });
        }

        // An unlisted manifest would keep its part forever, so the rows are saved first, in case of
        // a crash. They may be pruned while they have no block, so they are listed again
        // afterwards.
        self.list_manifests(&roots).await?;
        self.repo.pins().save_lists().await?;
        self.repo.blocks().put(blocks).await?;
        self.list_manifests(&roots).await
    }

    async fn list_manifests(&self, roots: &[Cid]) -> Result<(), ContentError> {
        for root in roots {
            self.repo.pins().list_root(BlockClass::Spare, *root).await?;
        }
        Ok(())
    }

    /// The files and folders below `root` with data in a part. `route` has the parts from the root
    /// down to that one, and `holders` may have it. Where a block cannot be read, the folder above
    /// it is named.
    pub async fn paths_in_part(
        &self,
        root: Cid,
        route: &[Part],
        holders: &[PeerId],
    ) -> Vec<String> {
        let mut node = root;
        let mut path = String::new();
        // The links of `node` that the route has narrowed down to: their first position, and their
        // number.
        let mut first = 0;
        let mut count = None;

        for part in route.iter().filter(|part| part.count > 0) {
            first += part.first as usize;
            count = Some(part.count as usize);
            if part.count > 1 {
                continue;
            }

            let Some((kind, links)) = self.named_links(&node).await else {
                return vec![or_root(path)];
            };
            match links.get(first).filter(|link| !link.name.is_empty()) {
                Some(link) => path = join_path(&path, &link.name),
                // The entries of a shard are named below.
                None if kind == DataType::HamtShard && route.last() == Some(part) => break,
                None => {}
            }
            node = part.root;
            first = 0;
            count = None;
        }

        let names = match count {
            Some(count) => self.names_in(node, first, count, holders).await,
            None => None,
        };
        match names {
            Some(names) => names.iter().map(|name| join_path(&path, name)).collect(),
            None => vec![or_root(path)],
        }
    }

    /// The entry names below a range of a directory's links; `None` if `node` is not a directory,
    /// or not all of them can be read.
    async fn names_in(
        &self,
        node: Cid,
        first: usize,
        count: usize,
        holders: &[PeerId],
    ) -> Option<Vec<Vec<u8>>> {
        let (DataType::Directory | DataType::HamtShard, links) = self.named_links(&node).await?
        else {
            return None;
        };
        let mut pending: Vec<PbLink> = links.into_iter().skip(first).take(count).collect();
        let mut names = Vec::new();
        let mut shards = 0;

        while let Some(link) = pending.pop() {
            if !link.name.is_empty() {
                names.push(link.name);
                continue;
            }

            shards += 1;
            if shards > MAX_SHARDS {
                return None;
            }
            for holder in holders {
                self.hint(&parts::block_alone(&link.cid), *holder);
            }
            let (_, shard_links) = self.named_links(&link.cid).await?;
            pending.extend(shard_links);
        }
        Some(names)
    }

    /// The links of a UnixFS node, without the prefixes that a shard gives their names. Other nodes
    /// have none.
    async fn named_links(&self, node: &Cid) -> Option<(DataType, Vec<PbLink>)> {
        if Codec::from(node.codec()) != Codec::DagPb {
            return Some((DataType::Raw, Vec::new()));
        }

        let PbNode { mut links, data } =
            PbNode::decode_shared(&self.block_alone(node).await.ok()?).ok()?;
        let message = UnixFs::decode(&data?).ok()?;
        if message.kind == DataType::HamtShard {
            let digits = hamt::slot_digits(message.fanout.filter(|fanout| *fanout > 1)? as usize);
            for link in &mut links {
                link.name = link.name.get(digits..)?.to_vec();
            }
        }
        Some((message.kind, links))
    }
}

fn join_path(path: &str, name: &[u8]) -> String {
    format!("{path}/{}", String::from_utf8_lossy(name))
}

fn or_root(path: String) -> String {
    if path.is_empty() { "/".into() } else { path }
}
