//! The wire format of the DHT (specs/kad-dht): protobuf messages, each after its length as an
//! unsigned varint.

use std::io;

use bytes::Bytes;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use prost::{
    Message as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::sync::Semaphore;

use ipfs_kit_base::{Multiaddr, PeerId, random};

use super::super::address;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
mod generated {
    include!("../proto/kad.rs");
}

pub(super) use generated::{
    Message,
    message::{MessageType, Peer, Record},
};

/// The largest answer that is read, in bytes: the limit of go-libp2p-kad-dht.
pub(super) const MAX_ANSWER_BYTES: usize = 4 << 20;
/// The largest request that is read. Answers of this node are smaller too, as some implementations
/// read no larger ones.
pub(super) const MAX_REQUEST_BYTES: usize = 64 * 1024;
/// Every response may use this much memory without a permit, in bytes; each further piece of this
/// size needs one.
const PIECE_BYTES: usize = 64 * 1024;
/// Permits for all responses being read: 32 MiB.
const MAX_PIECES: usize = 512;
/// The maximum number of addresses that are decoded for one peer.
const MAX_ADDRESSES: usize = 32;
/// The maximum number of peers of each kind that are decoded from a message: closer peers,
/// providers with addresses, and providers without.
const MAX_PEERS: usize = 64;

// Field numbers in `proto/kad.proto`.
const CLOSER_PEERS: u32 = 8;
const PROVIDERS: u32 = 9;
const ADDRESSES: u32 = 2;

/// The memory permits for large responses.
pub(super) fn read_permits() -> Semaphore {
    Semaphore::new(MAX_PIECES)
}

/// A request of a type about a key.
pub(super) fn request(kind: MessageType, key: &[u8]) -> Message {
    Message {
        r#type: kind.into(),
        key: Bytes::copy_from_slice(key),
        ..Message::default()
    }
}

/// The encoded form of a peer.
pub(super) fn peer(id: PeerId, addrs: &[Multiaddr]) -> Peer {
    let addrs = addrs
        .iter()
        .map(|address| Bytes::from(address.to_vec()))
        .collect();
    Peer {
        id: Bytes::from(id.to_bytes()),
        addrs,
        connection: 0,
    }
}

/// The valid peers of a message; their addresses without `/p2p/…`.
pub(super) fn peers(list: &[Peer]) -> impl Iterator<Item = (PeerId, Vec<Multiaddr>)> + '_ {
    list.iter().filter_map(|peer| {
        let id = PeerId::from_bytes(&peer.id).ok()?;
        let short = peer
            .addrs
            .iter()
            .take(MAX_ADDRESSES)
            .filter(|bytes| bytes.len() <= address::MAX_BYTES);
        let addrs = short.filter_map(|bytes| {
            let (address, named) = address::split(&Multiaddr::try_from(bytes.to_vec()).ok()?);
            named.is_none_or(|named| named == id).then_some(address)
        });
        Some((id, addrs.collect()))
    })
}

/// Writes messages in one piece and flushes.
pub(super) async fn write<W: AsyncWrite + Unpin>(
    io: &mut W,
    messages: &[Message],
) -> io::Result<()> {
    let mut bytes = Vec::new();
    for message in messages {
        message.encode_length_delimited(&mut bytes)?;
    }
    io.write_all(&bytes).await?;
    io.flush().await
}

/// Reads a message of up to `limit` bytes. Memory grows only with the bytes received, and
/// `read_permits` bound the sum of all reads.
pub(super) async fn read<R: AsyncRead + Unpin>(
    io: &mut R,
    limit: usize,
    read_permits: &Semaphore,
) -> io::Result<Message> {
    let len = unsigned_varint::aio::read_usize(&mut *io)
        .await
        .map_err(invalid)?;
    if len > limit {
        return Err(invalid(format!(
            "a DHT message of {len} bytes is over the limit of {limit}"
        )));
    }

    let mut bytes = Vec::new();
    let mut permits = Vec::new();
    while bytes.len() < len {
        let from = bytes.len();
        let more = from.max(PIECE_BYTES).min(len - from);
        if from > 0 {
            let pieces = more.div_ceil(PIECE_BYTES) as u32;
            permits.push(read_permits.acquire_many(pieces).await.map_err(invalid)?);
        }

        bytes.reserve_exact(more);
        bytes.resize(from + more, 0);
        io.read_exact(&mut bytes[from..]).await?;
    }

    Message::decode(truncated(&bytes)?.as_slice()).map_err(invalid)
}

fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

/// Calls `visit` for each field of an encoded message, with the tag and value if the field is
/// length-delimited, and with the field's whole encoding.
fn for_each_field<'a>(
    mut rest: &'a [u8],
    mut visit: impl FnMut(Option<(u32, &'a [u8])>, &'a [u8]) -> io::Result<()>,
) -> io::Result<()> {
    while !rest.is_empty() {
        let field = rest;
        let (tag, wire_type) = decode_key(&mut rest).map_err(invalid)?;
        let mut value = rest;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(invalid)?;

        let is_delimited =
            wire_type == WireType::LengthDelimited && decode_varint(&mut value).is_ok();
        visit(
            is_delimited.then(|| (tag, &value[..value.len() - rest.len()])),
            &field[..field.len() - rest.len()],
        )?;
    }
    Ok(())
}

/// Copies an encoded peer with at most [`MAX_ADDRESSES`]; also returns whether it has any.
fn truncated_peer(peer: &[u8]) -> io::Result<(Vec<u8>, bool)> {
    let mut out = Vec::new();
    let mut addresses = 0;
    for_each_field(peer, |value, field| {
        let is_address = matches!(value, Some((ADDRESSES, _)));
        addresses += usize::from(is_address);
        if !is_address || addresses <= MAX_ADDRESSES {
            out.extend_from_slice(field);
        }
        Ok(())
    })?;
    Ok((out, addresses > 0))
}

/// A reservoir sample of [`MAX_PEERS`] encoded providers. Taking the first ones could yield the
/// same departed providers from every answer.
#[derive(Default)]
struct Sample {
    kept: Vec<Vec<u8>>,
    seen: usize,
    rng: Option<StdRng>,
}

impl Sample {
    fn offer(&mut self, peer: Vec<u8>) {
        self.seen += 1;
        if self.seen <= MAX_PEERS {
            return self.kept.push(peer);
        }

        let rng = self
            .rng
            .get_or_insert_with(|| StdRng::from_seed(random::bytes()));
        if let Some(slot) = self.kept.get_mut(rng.random_range(0..self.seen)) {
            *slot = peer;
        }
    }
}

/// Copies an encoded message with a bounded number of peers. Decoding millions of tiny values would
/// use many times the memory of their bytes.
fn truncated(message: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let mut closer = Vec::new();
    let mut with_address = Sample::default();
    let mut without_address = Sample::default();

    for_each_field(message, |value, field| {
        match value {
            Some((CLOSER_PEERS, peer)) if closer.len() < MAX_PEERS => {
                closer.push(truncated_peer(peer)?.0)
            }
            Some((CLOSER_PEERS, _)) => {}
            Some((PROVIDERS, peer)) => match truncated_peer(peer)? {
                (peer, true) => with_address.offer(peer),
                (peer, false) => without_address.offer(peer),
            },
            _ => out.extend_from_slice(field),
        }
        Ok(())
    })?;

    for (tag, peers) in [
        (CLOSER_PEERS, closer),
        (PROVIDERS, with_address.kept),
        (PROVIDERS, without_address.kept),
    ] {
        prost::encoding::bytes::encode_repeated(tag, &peers, &mut out);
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
        message.provider_peers.push(Peer {
            id: Bytes::from_static(b"nonsense"),
            ..Peer::default()
        });

        let mut out = Cursor::new(Vec::new());
        block_on(write(&mut out, std::slice::from_ref(&message))).unwrap();
        let bytes = out.into_inner();
        let back = block_on(read(&mut &bytes[..], MAX_ANSWER_BYTES, &read_permits())).unwrap();
        assert_eq!(back, message);
        assert_eq!(
            peers(&back.provider_peers).collect::<Vec<_>>(),
            vec![(id, addrs)]
        );

        assert!(
            block_on(read(
                &mut &bytes[..bytes.len() - 1],
                MAX_ANSWER_BYTES,
                &read_permits()
            ))
            .is_err()
        );
        assert!(
            block_on(read(
                &mut &[0xff, 0xff, 0xff, 0x7f][..],
                MAX_ANSWER_BYTES,
                &read_permits()
            ))
            .is_err()
        );
        assert!(
            block_on(read(
                &mut &[0xff; 12][..],
                MAX_ANSWER_BYTES,
                &read_permits()
            ))
            .is_err()
        );
    }

    #[test]
    fn large_responses_are_truncated_and_bounded_by_memory_permits() {
        let addrs: Vec<Multiaddr> = (1..60)
            .map(|port| format!("/ip4/10.0.0.1/tcp/{port}").parse().unwrap())
            .collect();
        let mut message = request(MessageType::GetProviders, b"key");
        message.provider_peers = (0..4000).map(|_| peer(PeerId::random(), &addrs)).collect();
        let bytes = message.encode_length_delimited_to_vec();
        assert!(bytes.len() > 2 << 20 && bytes.len() < MAX_ANSWER_BYTES);

        let memory = read_permits();
        let back = block_on(read(&mut &bytes[..], MAX_ANSWER_BYTES, &memory)).unwrap();
        assert_eq!(
            (
                back.provider_peers.len(),
                back.provider_peers[0].addrs.len()
            ),
            (MAX_PEERS, MAX_ADDRESSES)
        );
        assert!(
            back.provider_peers
                .iter()
                .zip(&message.provider_peers)
                .any(|(kept, first)| kept.id != first.id)
        );
        assert_eq!(memory.available_permits(), MAX_PIECES);

        // Without free permits a small response is read, a large one waits.
        let held = memory.try_acquire_many(MAX_PIECES as u32).unwrap();
        let small = request(MessageType::FindNode, b"key");
        assert_eq!(
            block_on(read(
                &mut &small.encode_length_delimited_to_vec()[..],
                MAX_ANSWER_BYTES,
                &memory
            ))
            .unwrap(),
            small
        );

        let mut large = &bytes[..];
        let mut waiting = std::task::Context::from_waker(std::task::Waker::noop());
        let mut reading = std::pin::pin!(read(&mut large, MAX_ANSWER_BYTES, &memory));
        assert!(reading.as_mut().poll(&mut waiting).is_pending());
        drop(held);
        assert_eq!(block_on(reading).unwrap().provider_peers.len(), MAX_PEERS);
    }
}
