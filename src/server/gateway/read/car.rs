//! CAR responses: the blocks that prove a path, then those of the scope, depth first (IPIP-402,
//! IPIP-412).

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Cid, Codec, Hash,
    dag::{
        self, car,
        codec::{self, Ipld},
        hamt::slot_digits,
        pb::PbNode,
        unixfs::UnixFs,
    },
};
use ipfs_kit_ipfs::content::{
    CidSet, LinkWalk, Repeats,
    reading::{PathEnd, ShardItem, ShardItems, shard_items},
};

use super::{
    Ancestry, MAX_DEPTH, MAX_NAME_BYTES, MAX_PENDING_LINKS, NodeKind, Pieces, Reader, check_limit,
    file::FileWalk, join_small,
};
use crate::gateway::{
    error::{GatewayError, Result},
    request::{CarOptions, Scope},
};

/// Longest path inside an IPLD node that is kept for a link.
const MAX_KEY_PATH_BYTES: usize = 256;

/// How the blocks at and below the end of the path are visited.
enum Walk {
    None,
    File(FileWalk),
    Shards(ShardItems<GatewayError>),
    Links(LinkWalk<Position>, Ancestry),
}

/// The position of a block in a walk over all links.
#[derive(Default)]
struct Position {
    /// The number of links between the start of the walk and the block.
    depth: usize,
    /// The name of the link that leads to the block.
    name: Vec<u8>,
}

struct CarWalk {
    reader: Reader,
    /// The blocks that prove the path and have not been sent yet.
    path: std::vec::IntoIter<Cid>,
    walk: Walk,
    /// The blocks sent so far, or `None` if the client wants duplicates.
    sent: Option<CidSet>,
}

/// The CAR of a path, whose last block is `block`.
pub(crate) fn car(
    mut reader: Reader,
    ancestry: Ancestry,
    resolved: &PathEnd,
    block: &Bytes,
    options: CarOptions,
) -> Result<Pieces> {
    let cid = resolved.cid;
    let mut path = resolved.proof.clone();
    let walk = match options.scope {
        Scope::Block => Walk::None,
        Scope::Entity(bytes) => match NodeKind::of(&cid, block)?.0 {
            NodeKind::File { size } if options.duplicates => {
                Walk::File(FileWalk::new(cid, bytes.within(size)))
            }
            NodeKind::File { size } => {
                Walk::File(FileWalk::new(cid, bytes.within(size)).without_repeats())
            }
            NodeKind::ShardedDirectory => {
                Walk::Shards(shard_items(reader.clone(), cid, block.clone(), None)?)
            }
            _ => Walk::None,
        },
        Scope::All => {
            reader = reader.with_prefetch(cid);
            let mut links = LinkWalk::new(Repeats::Visit).with_limit(MAX_PENDING_LINKS);
            links.add_root(cid, Position::default());
            Walk::Links(links, ancestry)
        }
    };
    if matches!(walk, Walk::None) {
        path.push(cid);
    }

    let walk = CarWalk {
        reader,
        path: path.into_iter(),
        walk,
        sent: (!options.duplicates).then(CidSet::default),
    };
    let sections = stream::try_unfold(walk, |mut walk| async move {
        let section = walk.next_section().await;
        section.map(|section| Some((stream::iter(section?.map(Ok)), walk)))
    });
    let header = stream::iter([Ok(car::header(&[cid]).into())]);
    Ok(join_small(header.chain(sections.try_flatten()).boxed()))
}

impl CarWalk {
    /// The next section of the CAR, as its head and its block.
    async fn next_section(&mut self) -> Result<Option<[Bytes; 2]>> {
        while let Some((cid, block)) = self.next_block().await? {
            let is_new = self.sent.as_mut().is_none_or(|sent| sent.insert(&cid));
            // The data of an identity block is in the link to it.
            if is_new && cid.hash().code() != Hash::Identity.code() {
                return Ok(Some([car::section_head(&cid, block.len()).into(), block]));
            }
        }
        Ok(None)
    }

    async fn next_block(&mut self) -> Result<Option<(Cid, Bytes)>> {
        let reader = &self.reader;
        if let Some(cid) = self.path.next() {
            return Ok(Some((cid, reader.get(&cid).await?)));
        }

        match &mut self.walk {
            Walk::None => {}
            Walk::File(walk) => {
                return Ok(walk.next(reader).await?.map(|next| (next.cid, next.block)));
            }
            Walk::Shards(items) => {
                while let Some(item) = items.try_next().await? {
                    if let ShardItem::Shard { cid, block, .. } = item {
                        return Ok(Some((cid, block)));
                    }
                }
            }
            Walk::Links(links, ancestry) => {
                while let Some((cid, Position { depth, name })) = links.pop() {
                    // Stored blocks are read without waiting, so the walk would never yield otherwise.
                    tokio::task::consume_budget().await;

                    if self.sent.as_ref().is_some_and(|sent| sent.contains(&cid)) {
                        continue;
                    }

                    check_limit("levels of a DAG", depth, MAX_DEPTH)?;
                    if let Some(above) = depth.checked_sub(1) {
                        ancestry.enter(&reader.gateway, above, name, cid)?;
                    }

                    let block = reader.get(&cid).await?;
                    let link = |(cid, name)| {
                        (
                            cid,
                            Position {
                                depth: depth + 1,
                                name,
                            },
                        )
                    };
                    links.follow_noted(named_links(reader, &cid, &block)?.into_iter().map(link))?;
                    return Ok(Some((cid, block)));
                }
            }
        }
        Ok(None)
    }
}

/// The links of a block, with the names by which a path follows them.
fn named_links(reader: &Reader, cid: &Cid, block: &Bytes) -> Result<Vec<(Cid, Vec<u8>)>> {
    let codec = Codec::from(cid.codec());

    // Only deny lists need the keys. No path leads through a node that does not decode.
    if matches!(codec, Codec::DagCbor | Codec::DagJson)
        && !reader.gateway.node.deny_list().is_empty()
        && let Ok(node) = codec::decode(codec, block)
    {
        let mut links = Vec::new();
        collect_links(&node, &[], &mut links);
        return Ok(links);
    }

    if codec != Codec::DagPb {
        return Ok(dag::links(cid, block)?
            .into_iter()
            .map(|cid| (cid, Vec::new()))
            .collect());
    }

    // In a shard, the name of each link begins with its slot number.
    let PbNode { links, data } = PbNode::decode_shared(block)?;
    let fanout = data
        .and_then(|data| UnixFs::decode(&data).ok()?.fanout)
        .filter(|fanout| *fanout > 0);
    let digits = fanout.map_or(0, |fanout| slot_digits(fanout as usize));
    let name = |name: &[u8]| {
        name.iter()
            .skip(digits)
            .take(MAX_NAME_BYTES)
            .copied()
            .collect()
    };

    Ok(links
        .iter()
        .map(|link| (link.cid, name(&link.name)))
        .collect())
}

/// Adds the links in the value at `path`, each with its keys and indexes as `a/0/b/`. The decoders
/// limit the depth.
fn collect_links(value: &Ipld, path: &[u8], links: &mut Vec<(Cid, Vec<u8>)>) {
    let below = |key: &str| -> Vec<u8> {
        path.iter()
            .chain(key.as_bytes())
            .chain(b"/")
            .take(MAX_KEY_PATH_BYTES)
            .copied()
            .collect()
    };

    match value {
        Ipld::Link(cid) => links.push((**cid, path.to_vec())),
        Ipld::Map(entries) => {
            for (key, value) in entries {
                collect_links(value, &below(key), links);
            }
        }
        Ipld::List(items) => {
            for (index, item) in items.iter().enumerate() {
                if matches!(item, Ipld::Link(_) | Ipld::Map(_) | Ipld::List(_)) {
                    collect_links(item, &below(&index.to_string()), links);
                }
            }
        }
        _ => {}
    }
}
