//! The base of an upload: the previous DAG of the same files. A member that has reclaimed it
//! fetches the unchanged blocks from their holders.
//!
//! This only saves the client's reads: after any failure the client is asked.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ipfs_kit_base::{
    Cid, Codec, PeerId, cid,
    dag::{
        parts,
        pb::{PbLink, PbNode},
    },
};
use ipfs_kit_datasets::Reference;
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::Cluster;

use super::{Result, Upload};
use crate::Node;

/// The time limit for finding a base, so that an upload also works without a leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A root that the cluster keeps, and the members that have it.
pub(super) struct Origin {
    root: Cid,
    peers: Vec<PeerId>,
    is_spread: bool,
}

impl Origin {
    /// Registers the members as providers of the root, and returns the root. No outsider is asked
    /// for it.
    pub(crate) fn hinted(&self, content: &Content) -> Cid {
        content.withhold(&self.root);
        for peer in &self.peers {
            content.hint(&self.root, *peer);
        }
        self.root
    }
}

/// The node of the previous DAG that equals a wanted one, or had its name or position.
#[derive(Clone)]
pub(super) struct Base {
    pub cid: Cid,
    pub origin: Arc<Origin>,
}

impl Base {
    /// Whether the members of its origin have the whole DAG of `cid`.
    pub(crate) fn has_all_of(&self, cid: &Cid) -> bool {
        self.cid == *cid && !self.origin.is_spread
    }

    /// The base of each link of the node that replaces this one.
    pub(crate) async fn of_links(
        &self,
        node: &Node,
        links: &[PbLink],
    ) -> Result<Vec<Option<Box<Base>>>> {
        let Some(cluster) = node
            .as_member()
            .filter(|_| self.cid.codec() == Codec::DagPb.code())
        else {
            return Ok(Vec::new());
        };

        let origin = self.origin.hinted(node.content());
        let block = Box::pin(
            node.content()
                .block_below(origin, parts::block_alone(&self.cid)),
        )
        .await?;
        let old = PbNode::decode_shared(&block)?.links;
        let origins = self.origins_of_links(cluster, old.len()).await?;

        let by_cid: HashMap<&Cid, usize> = old.iter().map(|link| &link.cid).zip(0..).collect();
        let by_name: HashMap<&[u8], usize> =
            old.iter().map(|link| &link.name[..]).zip(0..).collect();
        let base_of = |(position, link): (usize, &PbLink)| {
            let predecessor = if link.name.is_empty() {
                Some(&position)
            } else {
                by_name.get(&link.name[..])
            };
            let index = *by_cid.get(&link.cid).or(predecessor)?;
            Some(Box::new(Base {
                cid: old.get(index)?.cid,
                origin: origins[index].clone()?,
            }))
        };
        Ok(links.iter().enumerate().map(base_of).collect())
    }

    /// The origin of each of this node's `count` links: the part that has it, if the DAG is spread.
    async fn origins_of_links(
        &self,
        cluster: &Cluster,
        count: usize,
    ) -> Result<Vec<Option<Arc<Origin>>>> {
        if !self.origin.is_spread {
            return Ok(vec![Some(self.origin.clone()); count]);
        }

        let mut origins = vec![None; count];
        let mut spread = vec![(self.cid, 0)];
        while let Some((node, offset)) = spread.pop() {
            for located in Box::pin(cluster.locate(node)).await?.parts {
                let root = located.part.root;
                let first = offset + located.part.first as usize;
                if located.is_spread && parts::is_manifest(&root) {
                    spread.push((root, first));
                } else if !located.peers.is_empty() {
                    let origin = Arc::new(Origin {
                        root,
                        peers: located.peers,
                        is_spread: located.is_spread,
                    });
                    for slot in origins
                        .iter_mut()
                        .skip(first)
                        .take(located.part.count as usize)
                    {
                        *slot = Some(origin.clone());
                    }
                }
            }
        }
        Ok(origins)
    }
}

/// The client's last root if the cluster keeps it, or else the latest version of the name.
pub(super) async fn of_upload(node: &Node, upload: &Upload) -> Option<Box<Base>> {
    let cluster = node.as_member()?;
    let lookup = async {
        if let Some(root) = upload.base
            && let Some(base) = kept_below(cluster, root, root).await
        {
            return Some(base);
        }

        let (collection, name) = upload.version_of.as_ref()?;
        let reference = Reference::parse_in(*collection, name).ok()?;
        let latest = Box::pin(node.registry().last_known(*collection, &reference))
            .await
            .ok()?;
        let content = cid::parse(&latest.cid).ok()?;
        match kept_below(cluster, content, content).await {
            None => kept_below(cluster, cid::parse(&latest.id).ok()?, content).await,
            found => found,
        }
    };
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?
}

/// `cid` as a base, if members store `root`, whose DAG contains it.
async fn kept_below(cluster: &Cluster, root: Cid, cid: Cid) -> Option<Box<Base>> {
    let location = Box::pin(cluster.locate(root))
        .await
        .ok()
        .filter(|location| !location.peers.is_empty())?;
    let origin = Origin {
        root,
        peers: location.peers,
        is_spread: !location.parts.is_empty(),
    };
    Some(Box::new(Base {
        cid,
        origin: Arc::new(origin),
    }))
}
