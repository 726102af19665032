//! Sans-IO: estimates the work of reading a block, for `base::heavy`.

use unsigned_varint::decode;

use crate::{Cid, Codec};

/// How many bytes are copied in the time that decoding one takes.
const COPY_SPEEDUP: usize = 256;

/// The work of reading a block, in decoded bytes. The data of a file is only copied, and counts for
/// little.
pub fn decoding_cost(cid: &Cid, block: &[u8]) -> usize {
    let copied = match Codec::from(cid.codec()) {
        Codec::Raw => block.len(),
        Codec::DagPb => leaf_data_bytes(block).unwrap_or(0),
        _ => 0,
    };
    block.len() - copied + copied / COPY_SPEEDUP
}

/// The size of the data in a UnixFS leaf, which begins with DAG-PB's field `Data`, and in it `Type`
/// and `Data`.
fn leaf_data_bytes(block: &[u8]) -> Option<usize> {
    let (length, rest) = decode::usize(block.strip_prefix(&[0x0a])?).ok()?;
    let [0x08, 0 | 2, 0x12, data @ ..] = rest.get(..length)? else {
        return None;
    };

    let (length, rest) = decode::usize(data).ok()?;
    (length <= rest.len()).then_some(length)
}
