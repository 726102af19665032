//! Fuzz target: DHT messages and value records.

use futures::executor::block_on;
use prost::Message as _;

use super::{values, wire};

/// A peer id with an Ed25519 key.
const PEER: &[u8] = &[
    0, 36, 8, 1, 18, 32, 59, 106, 39, 188, 206, 182, 164, 45, 98, 163, 168, 208, 42, 111, 13, 115,
    101, 50, 21, 119, 29, 226, 67, 166, 58, 192, 72, 161, 139, 89, 218, 41,
];

/// A decoded message survives a round trip, and so do its peers.
pub(crate) fn message(data: &[u8]) {
    for key in [&b"/ipns/"[..], b"/pk/"] {
        let _ = values::validate(&[key, PEER].concat(), data, 0);
    }

    let mut stream = data;
    let memory = wire::read_permits();
    let Ok(message) = block_on(wire::read(&mut stream, wire::MAX_ANSWER_BYTES, &memory)) else {
        return;
    };

    let written = message.encode_length_delimited_to_vec();
    assert_eq!(
        block_on(wire::read(
            &mut &written[..],
            wire::MAX_ANSWER_BYTES,
            &memory
        ))
        .expect("an encoded message decodes"),
        message
    );

    for list in [&message.closer_peers, &message.provider_peers] {
        for (peer, addresses) in wire::peers(list) {
            let again = wire::peer(peer, &addresses);
            assert_eq!(
                wire::peers(&[again]).collect::<Vec<_>>(),
                [(peer, addresses)]
            );
        }
    }
}
