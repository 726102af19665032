//! Blocks: data that is verified against its CID.

use bytes::Bytes;

use super::cid::{self, Cid, CidError, Codec, Hash};

/// Largest block accepted anywhere, in bytes: larger than the specification's limit for Kubo's
/// `--allow-big-block`, and the most that fits in a message that go-libp2p reads.
pub const MAX_BLOCK_BYTES: usize = 4 * 1024 * 1024;
/// Largest block created here by default, in bytes (the Bitswap specification's limit).
pub const MAX_MADE_BLOCK_BYTES: usize = 2 * 1024 * 1024;

/// Data and its CID. Every constructor hashes the data, so an unverified block cannot exist.
#[derive(Clone, PartialEq, Eq)]
pub struct Block {
    cid: Cid,
    data: Bytes,
}

/// A block and its links, already decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkedBlock {
    /// The block.
    pub block: Block,
    /// The CIDs it links to, in order.
    pub links: Vec<Cid>,
}

/// Why a block cannot be created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BlockError {
    /// More than [`MAX_BLOCK_BYTES`].
    #[error("block of {bytes} bytes is over the limit of {MAX_BLOCK_BYTES} bytes")]
    TooLarge {
        /// The block's size, in bytes.
        bytes: usize,
    },
    /// The data does not match the claimed CID.
    #[error("block data does not match its CID: expected {claimed}, got {actual}")]
    Mismatch {
        /// The claimed CID.
        claimed: Box<Cid>,
        /// The CID of the data.
        actual: Box<Cid>,
    },
    /// The CID is invalid, or its hash function is not supported.
    #[error(transparent)]
    Cid(#[from] CidError),
}

impl Block {
    /// Hashes `data` into a CIDv1 block.
    pub fn new(codec: Codec, hash: Hash, data: impl Into<Bytes>) -> Result<Self, BlockError> {
        let data = check_size(data.into())?;
        let cid = Cid::new_v1(codec.code(), hash.digest(&data)?);
        Ok(Block { cid, data })
    }

    /// Hashes `data` into a CIDv0 block (DAG-PB, SHA2-256).
    pub fn new_v0(data: impl Into<Bytes>) -> Result<Self, BlockError> {
        let data = check_size(data.into())?;
        let cid = Cid::new_v0(Hash::Sha2_256.digest(&data)?).map_err(|e| CidError::Malformed {
            text: "<computed>".into(),
            reason: e.to_string(),
        })?;
        Ok(Block { cid, data })
    }

    /// Hashes `data` and checks that it matches `cid`.
    pub fn verify(cid: Cid, data: impl Into<Bytes>) -> Result<Self, BlockError> {
        let data = check_size(data.into())?;
        let hash = cid::admit(&cid)?;
        let digest = hash.digest(&data)?;

        let claimed = cid.hash().digest();
        let matches = if hash == Hash::Identity {
            digest.digest() == claimed
        } else {
            // A truncated digest is a valid multihash: it must be a prefix of the full digest.
            digest.digest().starts_with(claimed)
        };
        if !matches {
            return Err(mismatch(cid, digest));
        }

        Ok(Block { cid, data })
    }

    /// The block's CID.
    pub fn cid(&self) -> &Cid {
        &self.cid
    }

    /// The block's data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// Consumes the block and returns its data.
    pub fn into_data(self) -> Bytes {
        self.data
    }
}

fn check_size(data: Bytes) -> Result<Bytes, BlockError> {
    if data.len() > MAX_BLOCK_BYTES {
        Err(BlockError::TooLarge { bytes: data.len() })
    } else {
        Ok(data)
    }
}

fn mismatch(claimed: Cid, digest: cid::Multihash) -> BlockError {
    let actual = Cid::new_v1(claimed.codec(), digest);
    BlockError::Mismatch {
        claimed: Box::new(claimed),
        actual: Box::new(actual),
    }
}

impl std::fmt::Debug for Block {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Block({}, {} bytes)", self.cid, self.data.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_constructor_hashes() {
        let block = Block::new(Codec::Raw, Hash::Sha2_256, &b"hello world"[..]).unwrap();
        assert_eq!(
            block.cid().to_string(),
            "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
        );

        Block::verify(*block.cid(), &b"hello world"[..]).unwrap();
        assert!(matches!(
            Block::verify(*block.cid(), &b"hello w0rld"[..]),
            Err(BlockError::Mismatch { .. })
        ));
        assert!(matches!(
            Block::new_v0(vec![0u8; MAX_BLOCK_BYTES + 1]),
            Err(BlockError::TooLarge { bytes }) if bytes == MAX_BLOCK_BYTES + 1
        ));
    }

    #[test]
    fn identity_blocks_must_match_exactly() {
        let block = Block::new(Codec::Raw, Hash::Identity, &b"abc"[..]).unwrap();
        assert!(Block::verify(*block.cid(), &b"abcd"[..]).is_err());
        Block::verify(*block.cid(), &b"abc"[..]).unwrap();
    }

    #[test]
    fn every_listed_hash_works() {
        for code in (0x11..=0x17)
            .chain(0x19..=0x1e)
            .chain([0x56])
            .chain(0xb214..=0xb240)
            .chain(0xb254..=0xb260)
        {
            let block = Block::new(Codec::Raw, Hash::from_code(code).unwrap(), &b"x"[..]).unwrap();
            Block::verify(*block.cid(), &b"x"[..]).unwrap();
        }
    }
}
