//! Sans-IO: the expected size of a session's first block, which is that of a peer's latest first
//! blocks.
//!
//! Small blocks from a distant peer make a low rate. If each request counted as a whole chunk, that
//! rate would admit two in a round trip, and stay low.

use super::peer::PeerState;

/// The size of a block of which nothing is known.
pub(super) const CHUNK_BYTES: usize = 262_144;
/// The bytes of a message for each block, besides its data.
pub(super) const FRAMING_BYTES: usize = 64;
/// Beyond this many pending requests a first block counts as a chunk, which limits the queue if the
/// blocks are large.
const MAX_GUESSED: usize = 64;

impl PeerState {
    /// The bytes that a request counts for, if its session expects blocks of `known` bytes or has
    /// had none.
    pub(super) fn request_bytes(&self, known: Option<usize>) -> usize {
        let guess = if self.requests.len() < MAX_GUESSED {
            self.first_block_bytes
        } else {
            CHUNK_BYTES
        };
        known.unwrap_or(guess + FRAMING_BYTES)
    }

    /// It has delivered the first block of a session.
    pub(super) fn got_first_block(&mut self, bytes: u32) {
        self.first_block_bytes = (self.first_block_bytes / 2).max(bytes as usize);
    }
}
