//! Part of a fuzz target: requests to a server that only records its dials.

use std::net::{IpAddr, Ipv4Addr};

use futures::{executor::block_on, future::BoxFuture};
use parking_lot::Mutex;
use tokio_util::compat::TokioAsyncReadCompatExt;

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    dial_back::is_testable,
    requests::{Client, Outcome, Prober, answer_v1, answer_v2},
};
use crate::address;

const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));
const CLIENT_ID: [u8; 2] = [0, 0];

/// A prober that records its dials, and reaches TCP addresses only.
#[derive(Default)]
struct Recorder(Mutex<Vec<Multiaddr>>);

impl Prober for Recorder {
    fn can_dial(&self, address: &Multiaddr) -> bool {
        is_testable(address, false)
    }

    fn dial(&self, _: PeerId, address: Multiaddr, _: Option<u64>) -> BoxFuture<'_, Outcome> {
        let outcome = if address::is_tcp(&address) {
            Outcome::Reached
        } else {
            Outcome::Unreachable
        };
        self.0.lock().push(address);
        Box::pin(std::future::ready(outcome))
    }
}

/// Serves one request. Returns the bytes that the server wrote, and the addresses that it dialled.
fn run(version: u8, input: &[u8]) -> (Vec<u8>, Vec<Multiaddr>) {
    let client = Client {
        peer: PeerId::from_bytes(&CLIENT_ID).expect("the empty identity"),
        ip: Some(CLIENT_IP),
    };
    let mut output = Vec::new();
    let prober = Recorder::default();

    let io = &mut tokio::io::join(input, &mut output).compat();
    let _ = if version == 1 {
        block_on(answer_v1(io, client, &prober))
    } else {
        block_on(answer_v2(io, client, &prober))
    };
    (output, prober.0.into_inner())
}

/// Without dial data no other host than the client is dialled.
pub(crate) fn requests(data: &[u8]) {
    for version in [1, 2] {
        let (_, dialled) = run(version, &data[..data.len().min(20_000)]);
        assert!(
            dialled
                .iter()
                .all(|address| address::ip(address) == Some(CLIENT_IP))
        );
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{
        super::wire::{v1, v2},
        *,
    };

    const TCP: &str = "/ip4/198.51.100.1/tcp/1";
    const QUIC: &str = "/ip4/198.51.100.1/udp/1/quic-v1";
    const WEBRTC: &str = "/ip4/198.51.100.1/udp/1/webrtc-direct";
    const OTHER_HOST: &str = "/ip4/198.51.100.2/tcp/1";

    fn encoded(addrs: &[&str]) -> Vec<Vec<u8>> {
        addrs
            .iter()
            .map(|address| address.parse::<Multiaddr>().unwrap().to_vec())
            .collect()
    }

    fn request(addrs: &[&str]) -> Vec<u8> {
        let request = Some(v2::DialRequest {
            addrs: encoded(addrs),
            nonce: 1,
        });
        v2::Message {
            request,
            ..Default::default()
        }
        .encode_length_delimited_to_vec()
    }

    #[test]
    fn the_first_address_that_can_be_dialled_is_tested_and_others_are_refused() {
        let answer = |addrs: &[&str]| {
            let message =
                v2::Message::decode_length_delimited(&run(2, &request(addrs)).0[..]).unwrap();
            message
                .response
                .map(|response| (response.status, response.addr_idx, response.dial_status))
                .unwrap()
        };

        assert_eq!(answer(&[WEBRTC, TCP, QUIC]), (v2::OK, 1, v2::OK));
        assert_eq!(answer(&[QUIC, TCP]), (v2::OK, 0, v2::E_DIAL_ERROR));

        let browser = format!("{QUIC}/webtransport");
        let relayed = format!("{TCP}/p2p-circuit");
        let others = [
            WEBRTC,
            &browser,
            &relayed,
            "/ip4/10.0.0.1/tcp/1",
            "/ip4/0.0.0.0/tcp/1",
            "/dns/a.test/tcp/1",
        ];
        assert_eq!(answer(&others), (v2::E_DIAL_REFUSED, 0, 0));
    }

    #[test]
    fn another_host_is_dialled_only_after_all_dial_data() {
        let data_response = Some(v2::DialDataResponse {
            data: vec![0; 4096],
        });
        let data = v2::Message {
            data_response,
            ..Default::default()
        }
        .encode_length_delimited_to_vec();

        assert_eq!(
            [7, 8].map(
                |parts| run(2, &[request(&[OTHER_HOST]), data.repeat(parts)].concat())
                    .1
                    .len()
            ),
            [0, 1]
        );
    }

    #[test]
    fn version_1_dials_the_ports_of_the_client_at_the_address_of_its_connection() {
        let answer = |id: &[u8], addrs: &[&str]| {
            let dial = Some(v1::Dial {
                peer: Some(v1::PeerInfo {
                    id: id.to_vec(),
                    addrs: encoded(addrs),
                }),
            });
            let (output, _) = run(
                1,
                &v1::Message {
                    dial,
                    ..Default::default()
                }
                .encode_length_delimited_to_vec(),
            );
            v1::Message::decode_length_delimited(&output[..])
                .unwrap()
                .response
                .unwrap()
        };

        let reached = answer(&CLIENT_ID, &[QUIC, OTHER_HOST]);
        assert_eq!(
            (reached.status, vec![reached.addr]),
            (Some(v1::OK), encoded(&[TCP]))
        );
        assert_eq!(answer(&CLIENT_ID, &[QUIC]).status, Some(v1::E_DIAL_ERROR));
        assert_eq!(
            answer(&CLIENT_ID, &[WEBRTC]).status,
            Some(v1::E_DIAL_REFUSED)
        );
        assert_eq!(answer(b"another", &[TCP]).status, Some(v1::E_BAD_REQUEST));
    }
}
