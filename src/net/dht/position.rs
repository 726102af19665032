//! Sans-IO: positions in the Kademlia key space.

use multihash_codetable::{Code, MultihashDigest};

/// A position: the SHA-256 of a key, which is a multihash, a peer id or the name of a value record.
pub(super) type KadId = [u8; 32];

/// The multihash header of a SHA-256 digest: its code and its length.
const SHA2_256_HEADER: [u8; 2] = [0x12, 0x20];

/// The position of a key.
pub(super) fn kad_id(key: &[u8]) -> KadId {
    // Unlike sha2's generic code this is compiled in its own crate, which development builds
    // optimise.
    Code::Sha2_256
        .digest(key)
        .digest()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

/// The distance of two positions; smaller is closer.
pub(super) fn distance(a: &KadId, b: &KadId) -> KadId {
    std::array::from_fn(|i| a[i] ^ b[i])
}

/// How many leading bits two positions share.
pub(super) fn common_bits(a: &KadId, b: &KadId) -> usize {
    let first = a.iter().zip(b).position(|(a, b)| a != b);
    first.map_or(256, |at| at * 8 + (a[at] ^ b[at]).leading_zeros() as usize)
}

/// The position with bit number `bit` inverted; bit 0 is the most significant.
pub(super) fn flipped(position: &KadId, bit: usize) -> KadId {
    let mut other = *position;
    other[bit / 8] ^= 0x80 >> (bit % 8);
    other
}

/// A key whose position shares its first `bits` bits with `prefix`: a SHA-256 multihash, as in a
/// peer id. Tries about 2^`bits` keys, from `start` on.
pub(super) fn key_near(prefix: &KadId, bits: usize, start: [u8; 32]) -> Vec<u8> {
    let mut key = [&SHA2_256_HEADER[..], &start].concat();
    let mut counter = 0u64;
    while common_bits(&kad_id(&key), prefix) < bits {
        counter += 1;
        key[2..10].copy_from_slice(&counter.to_le_bytes());
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_below_every_prefix() {
        let here = kad_id(b"here");
        assert_eq!(
            (
                common_bits(&here, &here),
                common_bits(&here, &flipped(&here, 77))
            ),
            (256, 77)
        );

        for bits in 0..12 {
            let other = flipped(&here, bits);
            let key = key_near(&other, bits + 1, [7; 32]);
            assert_eq!((key.len(), common_bits(&kad_id(&key), &here)), (34, bits));
        }
    }
}
