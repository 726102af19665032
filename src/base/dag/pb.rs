//! Sans-IO: the DAG-PB codec, the node format of UnixFS
//! (<https://ipld.io/specs/codecs/dag-pb/spec/>): canonical encoding, strict decoding.

use bytes::Bytes;

use super::{
    DagError, ImportParams,
    wire::{self, Reader, Value},
};
use crate::{Cid, LinkedBlock, MAX_BLOCK_BYTES};

/// Most links read from one node. A node of the largest block size with real CIDs has fewer than
/// 55,000.
pub const MAX_LINKS: usize = 65_536;

const CODEC: &str = "dag-pb";

/// The protobuf field numbers of `PBNode` and `PBLink`.
pub(super) mod field {
    pub(crate) const DATA: u64 = 1;
    pub(crate) const LINKS: u64 = 2;

    pub(crate) const LINK_HASH: u64 = 1;
    pub(crate) const LINK_NAME: u64 = 2;
    pub(crate) const LINK_TSIZE: u64 = 3;
}

/// One link of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PbLink {
    /// The link's target.
    pub cid: Cid,
    /// The link's name; empty in files.
    pub name: Vec<u8>,
    /// Size of the whole DAG below, in bytes, as declared by its author: the sum of the block
    /// sizes, with duplicates.
    pub tsize: u64,
}

/// A DAG-PB node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PbNode {
    /// The links, in their order.
    pub links: Vec<PbLink>,
    /// The data; in UnixFS an encoded message.
    pub data: Option<Bytes>,
}

impl PbNode {
    /// The canonical encoding: links before data, each link with CID, name and size, in the given
    /// order.
    pub fn encode(&self) -> Vec<u8> {
        let data_len = self.data.as_ref().map_or(0, |data| data.len() + 6);
        let mut out = Vec::with_capacity(
            data_len + self.links.iter().map(|l| l.name.len() + 60).sum::<usize>(),
        );

        for link in &self.links {
            let cid = link.cid.to_bytes();
            // Each field has a key of one byte, and the first two also have a length.
            let len = 1
                + wire::varint_len(cid.len() as u64)
                + cid.len()
                + 1
                + wire::varint_len(link.name.len() as u64)
                + link.name.len()
                + 1
                + wire::varint_len(link.tsize);
            wire::put_bytes_head(&mut out, field::LINKS, len);
            wire::put_bytes(&mut out, field::LINK_HASH, &cid);
            wire::put_bytes(&mut out, field::LINK_NAME, &link.name);
            wire::put_number(&mut out, field::LINK_TSIZE, link.tsize);
        }

        if let Some(data) = &self.data {
            wire::put_bytes(&mut out, field::DATA, data);
        }
        out
    }

    /// The node's block, built with these parameters, and the size of the whole DAG.
    pub fn into_block(self, params: &ImportParams) -> Result<(LinkedBlock, u64), DagError> {
        let links = self.links.iter().map(|link| link.cid).collect();
        let children_tsize = self
            .links
            .iter()
            .fold(0u64, |sum, link| sum.saturating_add(link.tsize));

        let block = params.pb_block(self.encode())?;
        let tsize = children_tsize.saturating_add(block.data().len() as u64);
        Ok((LinkedBlock { block, links }, tsize))
    }

    /// Reads a node; its data is a slice of `bytes`, not a copy.
    pub fn decode_shared(bytes: &Bytes) -> Result<Self, DagError> {
        let mut node = PbNode::default();
        let data = walk(bytes, |link| {
            let name = link.name.unwrap_or_default().to_vec();
            let tsize = link.tsize.unwrap_or(0);
            node.links.push(PbLink {
                cid: link.cid,
                name,
                tsize,
            });
        })?;
        node.data = data.map(|data| bytes.slice_ref(data));
        Ok(node)
    }

    /// Reads a node.
    ///
    /// Refused: unknown or repeated fields, links after data after links, links without a CID,
    /// links' fields out of order, numbers over 64 bits, lengths beyond the end, more than
    /// [`MAX_LINKS`] links, blocks over the size limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, DagError> {
        Self::decode_shared(&Bytes::copy_from_slice(bytes))
    }
}

/// A node's data; the links are checked, but not returned.
pub fn data(bytes: &Bytes) -> Result<Option<Bytes>, DagError> {
    Ok(walk(bytes, |_| {})?.map(|data| bytes.slice_ref(data)))
}

/// The CIDs of a node's links, in order.
pub fn link_cids(bytes: &[u8]) -> Result<Vec<Cid>, DagError> {
    let mut cids = Vec::new();
    walk(bytes, |link| cids.push(link.cid))?;
    Ok(cids)
}

/// The mean declared size of the chunks that a file's node links to; `None` for other nodes.
pub fn mean_chunk_bytes(bytes: &[u8]) -> Option<u32> {
    let mut links = 0;
    let mut total = 0u64;
    let mut named = false;
    let each = |link: RawLink| {
        links += 1;
        total = total.saturating_add(link.tsize.unwrap_or(0));
        named |= link.name.is_some_and(|name| !name.is_empty());
    };
    walk(bytes, each).ok()?;

    // Larger children are inner nodes.
    total
        .checked_div(links)
        .filter(|mean| !named && *mean <= MAX_BLOCK_BYTES as u64)
        .map(|mean| mean as u32)
}

/// An encoded link, in which absent fields differ from empty ones.
pub struct RawLink<'a> {
    pub cid: Cid,
    pub name: Option<&'a [u8]>,
    pub tsize: Option<u64>,
}

/// Calls `each` for the links of a node; returns its data.
pub fn walk<'a>(
    bytes: &'a [u8],
    mut each: impl FnMut(RawLink<'a>),
) -> Result<Option<&'a [u8]>, DagError> {
    DagError::check_limit("bytes in a dag-pb node", bytes.len(), MAX_BLOCK_BYTES)?;

    let mut reader = Reader::new(CODEC, bytes);
    let mut data = None;
    let mut links = 0usize;
    let mut links_ended = false;
    while let Some((field, value)) = reader.next()? {
        match (field, value) {
            (field::DATA, Value::Bytes(_)) if data.is_some() => {
                return Err(reader.err("repeated data"));
            }
            (field::DATA, Value::Bytes(bytes)) => {
                data = Some(bytes);
                links_ended = links > 0;
            }
            (field::LINKS, Value::Bytes(_)) if links_ended => {
                return Err(reader.err("links on both sides of the data"));
            }
            (field::LINKS, Value::Bytes(bytes)) => {
                links += 1;
                DagError::check_limit("links in a dag-pb node", links, MAX_LINKS)?;
                each(link(bytes)?);
            }
            _ => return Err(reader.err(format!("field {field} is unknown or has the wrong type"))),
        }
    }
    Ok(data)
}

fn link(bytes: &[u8]) -> Result<RawLink<'_>, DagError> {
    let mut reader = Reader::new(CODEC, bytes);
    let mut cid = None;
    let mut name = None;
    let mut tsize = None;
    while let Some((field, value)) = reader.next()? {
        match (field, value) {
            (field::LINK_HASH, Value::Bytes(bytes))
                if cid.is_none() && name.is_none() && tsize.is_none() =>
            {
                cid = Some(super::exact_cid(CODEC, bytes)?);
            }
            (field::LINK_NAME, Value::Bytes(bytes)) if name.is_none() && tsize.is_none() => {
                name = Some(bytes)
            }
            (field::LINK_TSIZE, Value::Varint(number)) if tsize.is_none() => tsize = Some(number),
            _ => {
                return Err(reader.err(format!(
                    "a link's field {field} is repeated, misplaced or unknown"
                )));
            }
        }
    }

    let cid = cid.ok_or_else(|| reader.err("a link without a CID"))?;
    Ok(RawLink { cid, name, tsize })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Block, Codec, Hash};

    fn cid(byte: u8) -> Cid {
        *Block::new(Codec::Raw, Hash::Sha2_256, vec![byte])
            .unwrap()
            .cid()
    }

    fn node() -> impl Strategy<Value = PbNode> {
        let link = (
            any::<u8>(),
            proptest::collection::vec(any::<u8>(), 0..20),
            any::<u64>(),
        );
        let data = proptest::option::of(proptest::collection::vec(any::<u8>(), 0..50));
        (proptest::collection::vec(link, 0..8), data).prop_map(|(links, data)| PbNode {
            links: links
                .into_iter()
                .map(|(b, name, tsize)| PbLink {
                    cid: cid(b),
                    name,
                    tsize,
                })
                .collect(),
            data: data.map(Bytes::from),
        })
    }

    proptest! {
        #[test]
        fn values_round_trip(node in node()) {
            let bytes = node.encode();
            prop_assert_eq!(&PbNode::decode(&bytes).unwrap(), &node);
            let cids: Vec<Cid> = node.links.iter().map(|link| link.cid).collect();
            prop_assert_eq!(link_cids(&bytes).unwrap(), cids);
        }

        #[test]
        fn damage_never_panics(
            node in node(),
            at: prop::sample::Index,
            to: u8,
            cut: prop::sample::Index,
        ) {
            let mut bytes = node.encode();
            prop_assume!(!bytes.is_empty());
            let at = at.index(bytes.len());
            bytes[at] = to;
            let _ = PbNode::decode(&bytes);
            bytes.truncate(cut.index(bytes.len()));
            let _ = PbNode::decode(&bytes);
        }
    }

    #[test]
    fn contradictory_nodes_are_refused() {
        let good = PbNode {
            links: vec![PbLink {
                cid: cid(1),
                name: b"a".to_vec(),
                tsize: 1,
            }],
            data: None,
        }
        .encode();
        let twice_data = [0x0a, 1, b'x', 0x0a, 1, b'y'];
        let both_sides = [&good[..], &[0x0a, 0], &good].concat();
        let before = [&[0x0a, 0], &good[..], &good].concat();

        assert!(PbNode::decode(&twice_data).is_err());
        assert!(PbNode::decode(&both_sides).is_err());
        assert_eq!(
            PbNode::decode(&before).unwrap().links.len(),
            2,
            "data first is how old writers did it"
        );
        assert!(PbNode::decode(&[0x12, 0]).is_err(), "a link without a CID");
        assert!(PbNode::decode(&[0x1a, 0]).is_err(), "an unknown field");
        assert!(PbNode::decode(&good[..good.len() - 1]).is_err());

        // Name before CID, and the name twice.
        let c = cid(1).to_bytes();
        let mut swapped = Vec::new();
        wire::put_bytes(&mut swapped, 2, b"n");
        wire::put_bytes(&mut swapped, 1, &c);
        let mut doubled = Vec::new();
        wire::put_bytes(&mut doubled, 1, &c);
        wire::put_bytes(&mut doubled, 2, b"n");
        wire::put_bytes(&mut doubled, 2, b"n");
        for inner in [swapped, doubled] {
            let mut outer = Vec::new();
            wire::put_bytes(&mut outer, 2, &inner);
            assert!(PbNode::decode(&outer).is_err());
        }
    }

    #[test]
    fn floods_of_links_are_refused() {
        let mut tiny = Vec::new();
        wire::put_bytes(&mut tiny, 1, &[1, 0x55, 0, 0]);
        let mut bytes = Vec::new();
        for _ in 0..=MAX_LINKS {
            wire::put_bytes(&mut bytes, 2, &tiny);
        }

        assert!(matches!(
            PbNode::decode(&bytes),
            Err(DagError::TooLarge { .. })
        ));
        assert!(matches!(
            PbNode::decode(&vec![0; MAX_BLOCK_BYTES + 1]),
            Err(DagError::TooLarge { .. })
        ));
    }
}
