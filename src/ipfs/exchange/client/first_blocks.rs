//! Sans-IO: estimates the size of a session's first block from the first blocks that the same peer
//! delivered to earlier sessions.
//!
//! Small blocks from a distant peer yield a low measured rate. If each request counted as a whole
//! chunk, that rate would allow only two requests per round trip, and so would stay low.

use super::peer::PeerState;

/// The assumed size of an unknown block: the default chunk size.
pub(super) const CHUNK_BYTES: usize = 262_144;
/// The overhead of each block in a message.
pub(super) const FRAMING_BYTES: usize = 64;
/// Beyond this many pending requests a first block counts as a chunk, which limits the queue if the
/// blocks are large.
const MAX_GUESSED: usize = 64;

impl PeerState {
    /// The bytes that a request takes in the peer's window. `known` is the session's expected block
    /// size, or `None` before its first block.
    pub(super) fn request_bytes(&self, known: Option<usize>) -> usize {
        let guess = if self.requests.len() < MAX_GUESSED {
            self.first_block_bytes
        } else {
            CHUNK_BYTES
        };
        known.unwrap_or(guess + FRAMING_BYTES)
    }

    /// Updates the estimate after the peer has delivered the first block of a session.
    pub(super) fn record_first_block(&mut self, bytes: u32) {
        self.first_block_bytes = (self.first_block_bytes / 2).max(bytes as usize);
    }
}
