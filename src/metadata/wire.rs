//! Sans-IO: the messages by which members exchange metadata: on the topic
//! `ipfs-kit/SPACE/metadata`, and on streams of `/ipfs-kit/metadata/1.0.0`.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::{PeerId, cbor};

use super::{MetadataError, Totals, record::Entry};

/// The protocol by which two members compare what they have.
pub const PROTOCOL: &str = "/ipfs-kit/metadata/1.0.0";
/// The largest message on the topic, and the size at which another one begins, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 60 * 1024;
/// The largest frame on a stream, in bytes.
pub const MAX_FRAME_BYTES: usize = 256 * 1024;
/// Most ids in one [`Frame::Want`].
pub(crate) const MAX_WANTED: usize = 1_000;
/// An upper bound for the encoding around an author's credential, and around a whole message.
const OVERHEAD_BYTES: usize = 64;

/// The topic of a space.
pub fn topic(space: &str) -> String {
    format!("ipfs-kit/{space}/metadata")
}

/// Entries, with the credentials that allow their authors to publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message {
    /// The format's version, 1.
    pub v: u8,
    /// The authors of the entries, with their credentials.
    pub authors: Vec<(PeerId, ByteBuf)>,
    /// The entries.
    pub entries: Vec<Entry>,
}

impl Message {
    /// Reads a message of the topic.
    ///
    /// # Errors
    /// [`MetadataError::Protocol`].
    pub fn decode(bytes: &[u8]) -> Result<Self, MetadataError> {
        let invalid = |reason: String| MetadataError::Protocol { reason };
        let message: Message =
            cbor::from_slice(bytes, MAX_MESSAGE_BYTES).map_err(|e| invalid(e.to_string()))?;
        if message.v != 1 || message.entries.is_empty() {
            return Err(invalid(format!(
                "unsupported message: version {} with {} records",
                message.v,
                message.entries.len()
            )));
        }
        Ok(message)
    }

    /// Packs entries into as few messages as fit the limit, without those whose authors have no
    /// credential.
    ///
    /// # Errors
    /// Those of `credential`.
    pub fn pack(
        entries: Vec<Entry>,
        mut credential: impl FnMut(&Entry) -> Result<Option<ByteBuf>, MetadataError>,
    ) -> Result<Vec<Message>, MetadataError> {
        let mut out: Vec<(usize, Message)> = Vec::new();
        for entry in entries {
            let Some(credential) = credential(&entry)? else {
                continue;
            };

            let bytes = cbor::to_vec(&entry).len();
            let author_bytes = credential.len() + OVERHEAD_BYTES;
            if out.last().is_none_or(|(size, _)| {
                size + bytes + author_bytes > MAX_MESSAGE_BYTES - OVERHEAD_BYTES
            }) {
                out.push((
                    0,
                    Message {
                        v: 1,
                        ..Message::default()
                    },
                ));
            }

            let Some((size, message)) = out.last_mut() else {
                continue;
            };
            *size += bytes;
            if !message
                .authors
                .iter()
                .any(|(author, _)| *author == entry.author)
            {
                *size += author_bytes;
                message.authors.push((entry.author, credential));
            }
            message.entries.push(entry);
        }

        Ok(out.into_iter().map(|(_, message)| message).collect())
    }
}

/// A frame on a stream. The member that opened it sends [`Frame::Hello`]; the other answers with
/// its own, or ends the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Frame {
    /// The first frame of each side. If the digests are equal, the comparison ends here.
    Hello {
        /// The space.
        space: String,
        /// Proves that the sender may read the space.
        credential: ByteBuf,
        /// The sender's counts and digest.
        totals: Totals,
        /// The receiver's digest at an earlier comparison that gave the sender nothing new, if the
        /// sender's entries have not changed since.
        vain: Option<ByteBuf>,
    },
    /// From the responder, right after its `Hello`, unless the digests are equal or were reconciled
    /// without effect: the [`Sketch`](super::sketch::Sketch) of its ids, empty when the sets differ
    /// by too many.
    Sketch(ByteBuf),
    /// A step of the reconciliation of both sets of ids, by the protocol negentropy 1.
    Compare(ByteBuf),
    /// Entries that the receiver does not have.
    Entries(Message),
    /// Asks for entries by their ids, or the first 16 bytes of these; the answer ends with
    /// [`Frame::Done`].
    Want(Vec<ByteBuf>),
    /// The end of the entries.
    Done,
}

#[cfg(test)]
mod tests {
    use super::{super::sketch::Sketch, *};

    #[test]
    fn a_hundred_differences_take_16_kib_besides_the_records() {
        let credential = ByteBuf::from(vec![1; 600]);
        let hello = Frame::Hello {
            space: "b".repeat(53),
            credential,
            totals: Totals {
                records: 1_000_000,
                removed: 1_000,
                digest: [0xff; 32],
                ..Totals::default()
            },
            vain: Some(vec![0xff; 32].into()),
        };
        let sketch = Frame::Sketch(Sketch::new(u64::MAX).to_bytes().into());
        let want = Frame::Want(vec![vec![0xff; 16].into(); 100]);

        let bytes: usize = [&hello, &hello, &sketch, &want]
            .iter()
            .map(|frame| 4 + cbor::to_vec(frame).len())
            .sum();
        assert!(bytes < 12 * 1024, "{bytes}");
    }
}
