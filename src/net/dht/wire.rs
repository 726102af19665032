//! The wire format of the DHT (specs/kad-dht): protobuf messages, each after its length as an unsigned varint.

use std::io;

use bytes::Bytes;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use prost::{
    Message as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field},
};
use tokio::sync::Semaphore;

use super::super::address;
use crate::base::{Multiaddr, PeerId};

#[allow(missing_docs, clippy::all, clippy::pedantic)]
mod generated {
    include!("../../../proto/kad.rs");
}

pub(super) use generated::{
    Message,
    message::{MessageType, Peer, Record},
};

/// The largest answer that is read, in bytes: the limit of go-libp2p-kad-dht.
pub(super) const MAX_ANSWER_BYTES: usize = 4 << 20;
/// The largest request that is read. Answers of this node are smaller too, as some implementations read no larger ones.
pub(super) const MAX_REQUEST_BYTES: usize = 64 * 1024;
/// Every response may use this much memory without a permit, in bytes; each further piece of this size needs one.
const PIECE_BYTES: usize = 64 * 1024;
/// Permits for all responses being read: 32 MiB.
const MAX_PIECES: usize = 512;
/// The most addresses read of one peer.
const MAX_ADDRESSES: usize = 32;
/// The most peers read of each list in a message.
const MAX_PEERS: usize = 64;
/// The fields with peers, and the one with a peer's addresses, in `proto/kad.proto`.
const PEERS: &[u32] = &[8, 9];
const ADDRESSES: &[u32] = &[2];

/// The memory permits for large responses.
pub(super) fn read_permits() -> Semaphore {
    Semaphore::new(MAX_PIECES)
}

/// A request of a type about a key.
pub(super) fn request(kind: MessageType, key: &[u8]) -> Message {
    Message { r#type: kind.into(), key: Bytes::copy_from_slice(key), ..Message::default() }
}

/// The encoded form of a peer.
pub(super) fn peer(id: PeerId, addrs: &[Multiaddr]) -> Peer {
    let addrs = addrs.iter().map(|address| Bytes::from(address.to_vec())).collect();
    Peer { id: Bytes::from(id.to_bytes()), addrs, connection: 0 }
}

/// The valid peers of a message; their addresses without `/p2p/…`.
pub(super) fn peers(list: &[Peer]) -> impl Iterator<Item = (PeerId, Vec<Multiaddr>)> + '_ {
    list.iter().take(MAX_PEERS).filter_map(|peer| {
        let id = PeerId::from_bytes(&peer.id).ok()?;
        let short = peer.addrs.iter().take(MAX_ADDRESSES).filter(|bytes| bytes.len() <= address::MAX_BYTES);
        let addrs = short.filter_map(|bytes| {
            let (address, named) = address::split(&Multiaddr::try_from(bytes.to_vec()).ok()?);
            named.is_none_or(|named| named == id).then_some(address)
        });
        Some((id, addrs.collect()))
    })
}

/// Writes messages in one piece and flushes.
pub(super) async fn write<W: AsyncWrite + Unpin>(io: &mut W, messages: &[Message]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for message in messages {
        message.encode_length_delimited(&mut bytes)?;
    }
    io.write_all(&bytes).await?;
    io.flush().await
}

/// Reads a message of up to `limit` bytes. Memory grows only with the bytes received, and `read_permits` bound the sum of
/// all reads.
pub(super) async fn read<R: AsyncRead + Unpin>(
    io: &mut R,
    limit: usize,
    read_permits: &Semaphore,
) -> io::Result<Message> {
    let len = unsigned_varint::aio::read_usize(&mut *io).await.map_err(invalid)?;
    if len > limit {
        return Err(invalid(format!("a DHT message of {len} bytes is over the limit of {limit}")));
    }
    let (mut bytes, mut permits) = (Vec::new(), Vec::new());
    while bytes.len() < len {
        let (from, more) = (bytes.len(), bytes.len().max(PIECE_BYTES).min(len - bytes.len()));
        if from > 0 {
            permits.push(read_permits.acquire_many(more.div_ceil(PIECE_BYTES) as u32).await.map_err(invalid)?);
        }
        bytes.reserve_exact(more);
        bytes.resize(from + more, 0);
        io.read_exact(&mut bytes[from..]).await?;
    }
    let each_peer = |peer: &[u8]| truncate_lists(peer, ADDRESSES, MAX_ADDRESSES, &|address| Ok(address.to_vec()));
    Message::decode(truncate_lists(&bytes, PEERS, MAX_PEERS, &each_peer)?.as_slice()).map_err(invalid)
}

fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

/// Copies an encoded message with at most `most` values in each of its `lists`, each mapped by `each`. Decoding
/// millions of tiny values would use many times the memory of their bytes.
fn truncate_lists(
    message: &[u8],
    lists: &[u32],
    most: usize,
    each: &dyn Fn(&[u8]) -> io::Result<Vec<u8>>,
) -> io::Result<Vec<u8>> {
    let (mut out, mut rest, mut seen) = (Vec::new(), message, vec![0; lists.len()]);
    while !rest.is_empty() {
        let field = rest;
        let (tag, wire_type) = decode_key(&mut rest).map_err(invalid)?;
        match lists.iter().position(|list| *list == tag) {
            Some(list) if wire_type == WireType::LengthDelimited => {
                let len = decode_varint(&mut rest).map_err(invalid)?;
                let split = usize::try_from(len).ok().and_then(|len| rest.split_at_checked(len));
                let (value, behind) = split.ok_or_else(|| invalid("a DHT message ends within a field"))?;
                rest = behind;
                seen[list] += 1;
                if seen[list] <= most {
                    let value = each(value)?;
                    encode_key(tag, wire_type, &mut out);
                    encode_varint(value.len() as u64, &mut out);
                    out.extend(value);
                }
            }
            _ => {
                skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(invalid)?;
                out.extend_from_slice(&field[..field.len() - rest.len()]);
            }
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use futures::{executor::block_on, io::Cursor};

    use super::*;

    #[test]
    fn messages_round_trip_and_oversized_ones_are_rejected() {
        let id = PeerId::random();
        let addrs: Vec<Multiaddr> = vec!["/ip4/127.0.0.1/tcp/4001".parse().unwrap()];
        let mut message = request(MessageType::GetProviders, b"key");
        message.provider_peers.push(peer(id, &addrs));
        message.provider_peers.push(Peer { id: Bytes::from_static(b"nonsense"), ..Peer::default() });
        let mut out = Cursor::new(Vec::new());
        block_on(write(&mut out, std::slice::from_ref(&message))).unwrap();
        let bytes = out.into_inner();
        let back = block_on(read(&mut &bytes[..], MAX_ANSWER_BYTES, &read_permits())).unwrap();
        assert_eq!(back, message);
        assert_eq!(peers(&back.provider_peers).collect::<Vec<_>>(), vec![(id, addrs)]);
        assert!(block_on(read(&mut &bytes[..bytes.len() - 1], MAX_ANSWER_BYTES, &read_permits())).is_err());
        assert!(block_on(read(&mut &[0xff, 0xff, 0xff, 0x7f][..], MAX_ANSWER_BYTES, &read_permits())).is_err());
        assert!(block_on(read(&mut &[0xff; 12][..], MAX_ANSWER_BYTES, &read_permits())).is_err());
    }

    #[test]
    fn large_responses_are_truncated_and_bounded_by_memory_permits() {
        let addrs: Vec<Multiaddr> = (1..60).map(|port| format!("/ip4/10.0.0.1/tcp/{port}").parse().unwrap()).collect();
        let mut message = request(MessageType::GetProviders, b"key");
        message.provider_peers = (0..4000).map(|_| peer(PeerId::random(), &addrs)).collect();
        let bytes = message.encode_length_delimited_to_vec();
        assert!(bytes.len() > 2 << 20 && bytes.len() < MAX_ANSWER_BYTES);
        let memory = read_permits();
        let back = block_on(read(&mut &bytes[..], MAX_ANSWER_BYTES, &memory)).unwrap();
        assert_eq!((back.provider_peers.len(), back.provider_peers[0].addrs.len()), (MAX_PEERS, MAX_ADDRESSES));
        assert_eq!(back.provider_peers[MAX_PEERS - 1].id, message.provider_peers[MAX_PEERS - 1].id);
        assert_eq!(memory.available_permits(), MAX_PIECES);
        // Without free permits a small response is read, a large one waits.
        let held = memory.try_acquire_many(MAX_PIECES as u32).unwrap();
        let small = request(MessageType::FindNode, b"key");
        assert_eq!(
            block_on(read(&mut &small.encode_length_delimited_to_vec()[..], MAX_ANSWER_BYTES, &memory)).unwrap(),
            small
        );
        let (mut large, mut waiting) = (&bytes[..], std::task::Context::from_waker(std::task::Waker::noop()));
        let mut reading = std::pin::pin!(read(&mut large, MAX_ANSWER_BYTES, &memory));
        assert!(reading.as_mut().poll(&mut waiting).is_pending());
        drop(held);
        assert_eq!(block_on(reading).unwrap(), back);
    }
}
