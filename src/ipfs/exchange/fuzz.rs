//! Entry points of fuzz targets: Bitswap messages and their framing.

use bytes::Bytes;
use futures::executor::block_on;

use ipfs_kit_base::fuzz::Input;

use super::{
    frame,
    message::{self, Reply, Version},
};

/// The body of an encoded message, without its length.
fn body(segments: &[Bytes]) -> Bytes {
    block_on(async {
        let whole = segments.concat();
        let mut stream = &whole[..];
        let len = frame::read_length(&mut stream)
            .await
            .expect("the length is valid")
            .expect("the message is not empty");
        let body = frame::read_body(&mut stream, len)
            .await
            .expect("the body has the declared length");
        assert!(stream.is_empty());
        body
    })
}

/// A decoded message survives encoding and decoding in every version; blocks match their prefix.
/// The first byte of the input selects one message or a stream of them.
pub(crate) fn bitswap(data: &[u8]) {
    let mut input = Input(data);
    if input.byte() & 1 == 0 {
        message(Bytes::copy_from_slice(input.0));
        return;
    }

    let mut stream = input.0;
    while let Ok(Some(len)) = block_on(frame::read_length(&mut stream)) {
        let Ok(body) = block_on(frame::read_body(&mut stream, len)) else {
            break;
        };
        assert_eq!(body.len(), len);
        message(body);
    }
}

fn message(bytes: Bytes) {
    let Ok(incoming) = message::decode(bytes) else {
        return;
    };

    if !incoming.entries.is_empty() || incoming.full {
        let decoded = message::decode(body(&[message::encode_wants(
            &incoming.entries,
            incoming.full,
            Version::V1_2,
        )]));
        let decoded = decoded.expect("an encoded wantlist decodes");
        assert_eq!(
            (decoded.entries, decoded.full),
            (incoming.entries, incoming.full)
        );
    }

    let blocks: Vec<_> = incoming
        .blocks
        .into_iter()
        .filter_map(|block| block.hash().ok())
        .collect();
    let reply = Reply {
        blocks: blocks
            .iter()
            .map(|block| (*block.cid(), block.data().clone()))
            .collect(),
        presences: incoming.presences,
        pending_bytes: 0,
    };

    for version in [Version::V1_0, Version::V1_1, Version::V1_2] {
        let decoded =
            message::decode(body(&reply.encode(version))).expect("an encoded reply decodes");
        let data: Vec<_> = decoded
            .blocks
            .iter()
            .map(|block| block.data.clone())
            .collect();
        assert_eq!(
            data,
            blocks
                .iter()
                .map(|block| block.data().clone())
                .collect::<Vec<_>>()
        );

        if version == Version::V1_2 {
            assert_eq!(decoded.presences, reply.presences);
            let hashed: Vec<_> = decoded
                .blocks
                .into_iter()
                .map(|block| block.hash().expect("an encoded prefix is valid"))
                .collect();
            assert_eq!(hashed, blocks);
        }
    }
}
