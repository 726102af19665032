//! Follows a path through directories and IPLD nodes.

use std::ops::ControlFlow;

use bytes::Bytes;

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        codec::{self, Ipld},
        hamt::look,
        pb::PbNode,
        unixfs::{DataType, UnixFs},
    },
};

use super::BlockGetter;

/// Where a path leads, and the blocks on the way.
#[derive(Debug)]
pub struct PathEnd {
    /// The block at the end of the path. It is read only if the path ends inside it.
    pub cid: Cid,
    /// How many of the last names lead to a value inside that block.
    pub names_inside: usize,
    /// The block in which each name was looked up.
    pub parents: Vec<Cid>,
    /// All blocks that lead to the last one, shards too.
    pub proof: Vec<Cid>,
}

/// The first name of a path that its block lacks.
pub struct MissingName {
    pub block: Cid,
    /// The name's position in the path.
    pub position: usize,
}

/// Follows `names` from `root`: those of entries and DAG-PB links, map keys and list indexes.
pub async fn follow_path<G: BlockGetter>(
    getter: &G,
    root: Cid,
    names: &[Vec<u8>],
) -> Result<Result<PathEnd, MissingName>, G::Error> {
    let mut end = PathEnd {
        cid: root,
        names_inside: 0,
        parents: Vec::new(),
        proof: Vec::new(),
    };

    loop {
        let block = end.cid;
        let rest = &names[end.parents.len()..];
        getter.check_path(&block, rest)?;
        let Some(name) = rest.first() else {
            return Ok(Ok(end));
        };

        let is_found = match Codec::from(block.codec()) {
            Codec::DagPb => {
                let target = find_link(getter, block, name, &mut end.proof).await?;
                target.map(|target| end.enter(target)).is_some()
            }
            codec if codec != Codec::Raw && codec::names::is_known(codec) => {
                let node = codec::decode(codec, &getter.get_on_path(&block).await?)?;
                end.descend(&node, rest)
            }
            _ => false,
        };
        if !is_found {
            let position = end.parents.len();
            return Ok(Err(MissingName { block, position }));
        }
    }
}

impl PathEnd {
    /// Notes that a name in the current block links to `target`.
    fn enter(&mut self, target: Cid) {
        self.parents.push(self.cid);
        self.cid = target;
    }

    /// Follows names in the current block, which is `node`, up to a link. False if one is missing.
    fn descend(&mut self, node: &Ipld, names: &[Vec<u8>]) -> bool {
        let mut value = node;
        for name in names {
            let Some(next) = str::from_utf8(name).ok().and_then(|name| value.step(name)) else {
                return false;
            };
            if let Ipld::Link(target) = next {
                self.proof.push(self.cid);
                self.enter(**target);
                return true;
            }

            self.parents.push(self.cid);
            value = next;
        }

        self.names_inside = names.len();
        true
    }
}

/// The target of a name in a DAG-PB node: a directory's entry, or else a link.
async fn find_link<G: BlockGetter>(
    getter: &G,
    node: Cid,
    name: &[u8],
    proof: &mut Vec<Cid>,
) -> Result<Option<Cid>, G::Error> {
    let block = getter.get_on_path(&node).await?;
    let PbNode { links, data } = PbNode::decode_shared(&block)?;
    proof.push(node);

    let kind = data.and_then(|data| Some(UnixFs::decode(&data).ok()?.kind));
    if kind.is_some_and(|kind| G::CHECKS_DIRECTORIES || kind == DataType::HamtShard) {
        return find_entry(getter, node, block, name, proof).await;
    }

    let link = links.into_iter().find(|link| link.name == name);
    Ok(link.map(|link| link.cid))
}

/// Looks up an entry of the directory with this root block. Reads only the shards on the path of the
/// name's hash, and adds them to `shards`.
pub(crate) async fn find_entry<G: BlockGetter>(
    getter: &G,
    mut cid: Cid,
    mut block: Bytes,
    name: &[u8],
    shards: &mut Vec<Cid>,
) -> Result<Option<Cid>, G::Error> {
    // It ends, because a hash has bits for a limited number of levels.
    let mut level = 0;
    loop {
        cid = match look(&cid, &block, name, level)? {
            ControlFlow::Continue(shard) => shard,
            ControlFlow::Break(found) => return Ok(found),
        };
        block = getter.get_on_path(&cid).await?;
        shards.push(cid);
        level += 1;
    }
}
