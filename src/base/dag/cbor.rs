//! Sans-IO: finds the links (tag 42) of a DAG-CBOR block
//! (<https://ipld.io/specs/codecs/dag-cbor/spec/>) without decoding its values.

use super::{DagError, codec::MAX_DEPTH, pb::MAX_LINKS};
use crate::{Cid, MAX_BLOCK_BYTES};

const CODEC: &str = "dag-cbor";

/// The CBOR tag of an IPLD link.
pub(super) const LINK_TAG: u64 = 42;

/// The major types of CBOR (RFC 8949, section 3.1).
pub(super) mod major {
    pub(crate) const UNSIGNED: u8 = 0;
    pub(crate) const NEGATIVE: u8 = 1;
    pub(crate) const BYTES: u8 = 2;
    pub(crate) const TEXT: u8 = 3;
    pub(crate) const ARRAY: u8 = 4;
    pub(crate) const MAP: u8 = 5;
    pub(crate) const TAG: u8 = 6;
    /// Floats, booleans and null.
    pub(crate) const SIMPLE: u8 = 7;
}

/// The links of a block, in order.
///
/// Errors on invalid DAG-CBOR (indefinite lengths, other tags, trailing bytes), on nesting over
/// 1,024 and on more than 65,536 links.
pub fn link_cids(bytes: &[u8]) -> Result<Vec<Cid>, DagError> {
    let err = |reason: &str| DagError::malformed(CODEC, reason);
    DagError::check_limit("bytes in a dag-cbor block", bytes.len(), MAX_BLOCK_BYTES)?;

    let mut cids = Vec::new();
    let mut rest = bytes;
    // Remaining items on each level of nesting.
    let mut open = vec![1u64];
    while let Some(left) = open.last_mut() {
        if *left == 0 {
            open.pop();
            continue;
        }
        *left -= 1;

        let (major, argument) = head(&mut rest)?;
        match major {
            major::UNSIGNED | major::NEGATIVE | major::SIMPLE => {}
            major::BYTES | major::TEXT => {
                take(&mut rest, argument)?;
            }
            major::ARRAY | major::MAP => {
                let items = if major == major::MAP {
                    argument.checked_mul(2)
                } else {
                    Some(argument)
                };
                // Each item takes at least a byte, which bounds their number.
                let items = items
                    .filter(|n| *n <= rest.len() as u64)
                    .ok_or_else(|| err("truncated"))?;

                // The first level is the block itself.
                if open.len() > MAX_DEPTH {
                    return Err(err("nested too deeply"));
                }
                open.push(items);
            }
            major::TAG if argument == LINK_TAG => {
                let (major, len) = head(&mut rest)?;
                let content = take(&mut rest, len)?;
                let cid = match (major, content) {
                    (major::BYTES, [0, cid @ ..]) => super::exact_cid(CODEC, cid)?,
                    _ => return Err(err("a link that is not a CID")),
                };

                cids.push(cid);
                DagError::check_limit("links in a dag-cbor block", cids.len(), MAX_LINKS)?;
            }
            _ => return Err(err("a tag other than 42")),
        }
    }

    if rest.is_empty() {
        Ok(cids)
    } else {
        Err(err("trailing bytes"))
    }
}

/// Reads the major type and the argument of the next item.
fn head(rest: &mut &[u8]) -> Result<(u8, u64), DagError> {
    let first = take(rest, 1)?[0];
    let argument = match first & 0x1f {
        small @ 0..=23 => u64::from(small),
        size @ 24..=27 => take(rest, 1 << (size - 24))?
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        _ => {
            return Err(DagError::malformed(
                CODEC,
                "an indefinite or reserved length",
            ));
        }
    };
    Ok((first >> 5, argument))
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> Result<&'a [u8], DagError> {
    let truncated = || DagError::malformed(CODEC, "truncated");
    let len = usize::try_from(len).map_err(|_| truncated())?;
    let (head, tail) = rest.split_at_checked(len).ok_or_else(truncated)?;
    *rest = tail;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_end(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = link_cids(&bytes);
        }
    }

    /// Links are found at every depth that the decoder accepts.
    #[test]
    fn the_deepest_value_is_read() {
        let deep = |levels: usize| [&[0x81].repeat(levels - 1)[..], &[0x80]].concat();
        assert_eq!(link_cids(&deep(MAX_DEPTH)), Ok(Vec::new()));
        assert!(link_cids(&deep(MAX_DEPTH + 1)).is_err());
    }

    #[test]
    fn bombs_are_refused() {
        assert!(link_cids(&[0x81; 5000]).is_err(), "nested arrays");
        assert!(
            link_cids(&[0x9b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]).is_err(),
            "a huge array"
        );
        assert!(
            link_cids(&[0xd8, 0x2a, 0x41, 0x01]).is_err(),
            "tag 42 without the zero byte"
        );
        assert!(link_cids(&[0x00, 0x00]).is_err(), "two values");
        assert!(link_cids(&[]).is_err(), "none");
        assert!(link_cids(&[0xa0]).unwrap().is_empty());
    }
}
