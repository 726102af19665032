//! Tests of lookups on loopback, against a mock DHT server.

mod internet;
mod simulation;

use std::{collections::HashMap, sync::Arc};

use futures::{AsyncReadExt, AsyncWriteExt, future::select_all};
use tokio::sync::mpsc;

use ipfs_kit_base::Keypair;

use super::{
    super::tests::{Node, soon},
    wire::{self, Message, MessageType},
    *,
};
use crate::{Class, NetOptions};

/// The responses of the mock server by request type and key; of other requests it answers
/// `FIND_NODE` only, and names no peer.
type Answers = HashMap<(MessageType, Vec<u8>), Message>;

/// A mock DHT server. Returns the streams of requests without a response.
async fn server(answers: Answers) -> (Node, mpsc::Receiver<crate::Stream>) {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.kad_server = false;
    let node = Node::with(options, Arc::new(MemoryDhtStore::default())).await;

    let mut inbound = node
        .net
        .streams()
        .accept(&["/ipfs/lan/kad/1.0.0"], Class::Bulk, 256);
    let (silent, unanswered) = mpsc::channel(256);

    node.tasks.spawn("dht server", async move {
        while let Some(inbound) = inbound.recv().await {
            let mut stream = inbound.stream;
            let request = wire::read(&mut stream, wire::MAX_REQUEST_BYTES, &wire::read_permits())
                .await
                .unwrap();
            let answer = answers
                .get(&(request.r#type(), request.key.to_vec()))
                .cloned();
            // As in the refresh of a routing table.
            let unknown = || (request.r#type() == MessageType::FindNode).then(|| request.clone());
            match answer.or_else(unknown) {
                Some(answer) => {
                    let bytes = prost::Message::encode_length_delimited_to_vec(&answer);
                    // A node that rejects the size closes the stream.
                    if stream.write_all(&bytes).await.is_ok() {
                        let _ = stream.close().await;
                    }
                }
                None => silent.send(stream).await.unwrap(),
            }
        }
    });
    (node, unanswered)
}

fn providers(list: impl IntoIterator<Item = wire::Peer>) -> Message {
    Message {
        provider_peers: list.into_iter().collect(),
        ..wire::request(MessageType::GetProviders, b"key")
    }
}

fn at(port: u16) -> Multiaddr {
    format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()
}

#[tokio::test]
async fn responses_of_several_megabytes_are_read() {
    let provider = PeerId::random();
    let departed = vec![wire::peer(PeerId::random(), &[]); 60_000];
    let answer = providers(departed.into_iter().chain([wire::peer(provider, &[at(7)])]));
    assert!(prost::Message::encoded_len(&answer) > 1 << 20);
    let (server, _unanswered) =
        server([((MessageType::GetProviders, b"key".to_vec()), answer)].into()).await;

    let node = Node::new().await;
    node.meet(&server).await;

    let record = soon(
        "a provider",
        node.net.dht().find_providers(b"key", 1).await.recv(),
    )
    .await;
    assert_eq!(
        record,
        Some(ProviderRecord {
            peer: provider,
            addrs: vec![at(7)],
            from: server.id()
        })
    );
}

#[tokio::test]
async fn providers_without_addresses_are_looked_up() {
    let live = Node::new().await;
    let provider = live.id();
    let addrs = live.net.peers().listen_addrs();
    let lost = PeerId::random();

    let named = providers([wire::peer(provider, &[]), wire::peer(lost, &[])]);
    let request = |peer: PeerId| (MessageType::FindNode, peer.to_bytes());
    let mut closest = wire::request(MessageType::FindNode, &provider.to_bytes());
    let no_providers = closest.clone();
    closest.closer_peers.push(wire::peer(provider, &addrs));
    let answers = [
        ((MessageType::GetProviders, b"key".to_vec()), named),
        (request(provider), closest),
        (request(lost), no_providers),
    ];

    let (server, _unanswered) = server(answers.into()).await;
    let node = Node::new().await;
    node.meet(&server).await;

    let mut found = node.net.dht().find_providers(b"key", 10).await;
    let mut records = HashMap::new();
    while let Some(record) = soon("a provider", found.recv()).await {
        assert!(
            records.insert(record.peer, record.addrs).is_none(),
            "named once"
        );
    }
    assert_eq!(records, HashMap::from([(provider, addrs), (lost, vec![])]));
}

#[tokio::test]
async fn answers_have_the_addresses_that_browsers_need() {
    let announce: Vec<Multiaddr> = ["quic-v1/webtransport", "webrtc-direct"]
        .map(|transport| {
            format!("/ip4/127.0.0.1/udp/4001/{transport}")
                .parse()
                .unwrap()
        })
        .into();
    let options = NetOptions {
        announce: announce.clone(),
        ..NetOptions::new(Keypair::generate_ed25519())
    };
    let peer = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    let server = Node::new().await;
    peer.meet(&server).await;

    let request = wire::request(MessageType::FindNode, b"key");
    let answer = server.net.dht().dhts[0]
        .answer(PeerId::random(), &request)
        .unwrap()
        .unwrap();

    let (_, named) = wire::peers(&answer.closer_peers).next().unwrap();
    assert!(
        announce.iter().all(|address| named.contains(address)),
        "{named:?}"
    );
    assert_eq!(
        server.net.peers().addresses_of(&peer.id()),
        peer.net.peers().listen_addrs()
    );
}

#[tokio::test]
async fn a_provider_is_not_named_to_itself() {
    let server = Node::new().await;
    let dht = server.net.dht().dhts[0].clone();
    let provider = PeerId::random();
    let mut record = wire::request(MessageType::AddProvider, b"key");
    record.provider_peers.push(wire::peer(provider, &[at(7)]));
    dht.answer(provider, &record).unwrap();

    let request = wire::request(MessageType::GetProviders, b"key");
    let named_to = |asker: PeerId| {
        dht.answer(asker, &request)
            .unwrap()
            .unwrap()
            .provider_peers
            .len()
    };
    assert_eq!(named_to(PeerId::random()), 1);
    assert_eq!(named_to(provider), 0);
}

#[tokio::test]
async fn stalled_searches_do_not_block_others_and_end_with_their_callers() {
    let provider = wire::peer(PeerId::random(), &[at(7)]);
    let answers = [(
        (MessageType::GetProviders, b"key".to_vec()),
        providers([provider]),
    )];
    let (server, mut unanswered) = server(answers.into()).await;
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.kad_server = false;
    let node = Node::with(options, Arc::new(MemoryDhtStore::default())).await;
    node.meet(&server).await;

    let dht = node.net.dht();
    let mut hanging = Vec::new();
    for i in 0..40u8 {
        hanging.push(dht.find_providers(&[i], 1).await);
    }
    let mut stuck = Vec::new();
    while stuck.len() < MAX_SEARCHES {
        stuck.push(soon("a request", unanswered.recv()).await.unwrap());
    }

    // Another caller does not wait for these searches.
    {
        let other = dht.separate();
        let mut found = other.find_providers(b"key", 1).await;
        let hanging = select_all(hanging.iter_mut().map(|hanging| Box::pin(hanging.recv())));
        tokio::select! {
            biased;
            record = found.recv() => assert!(record.is_some()),
            _ = hanging => panic!("it had to wait until a search had ended"),
        }
    }

    // A search ends with its caller, long before its time limit.
    drop(hanging);
    for mut stream in stuck {
        assert!(!matches!(
            soon("the end", stream.read(&mut [0])).await,
            Ok(1..)
        ));
    }
    assert!(
        soon("a provider", dht.find_providers(b"key", 1).await.recv())
            .await
            .is_some()
    );
}

/// The records of ipfs/gateway-conformance.
#[test]
#[ignore = "needs published vectors; .ci/run vectors runs it"]
fn published_records_are_judged_as_by_others() {
    let folder = test_support::published("ipns");

    let mut judged = Vec::new();
    for file in std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let name = file.file_name().unwrap().to_str().unwrap().to_owned();
        let Some((id, about)) = name
            .strip_suffix(".ipns-record")
            .and_then(|name| name.split_once('_'))
        else {
            continue;
        };
        let cid = ipfs_kit_base::cid::parse(id).unwrap();
        let key = [b"/ipns/", &cid.hash().to_bytes()[..]].concat();
        // Before they expire.
        judged.push((
            about.to_owned(),
            values::validate(&key, &std::fs::read(file).unwrap(), 1_700_000_000_000).is_ok(),
        ));
    }

    judged.sort();
    let judged: Vec<_> = judged
        .iter()
        .map(|(about, valid)| (about.as_str(), *valid))
        .collect();
    let expected = [
        ("v1", false),
        ("v1-v2", true),
        ("v1-v2-broken-signature-v1", true),
        ("v1-v2-broken-signature-v2", false),
        ("v1-v2-broken-v1-value", false),
        ("v2", true),
    ];
    assert_eq!(judged, expected);
}

#[tokio::test]
async fn an_older_value_is_refused_and_costs_no_server_its_place() {
    let client = async || {
        let options = NetOptions {
            kad_server: false,
            ..NetOptions::new(Keypair::generate_ed25519())
        };
        Node::with(options, Arc::new(MemoryDhtStore::default())).await
    };
    let server = Node::new().await;
    let author = client().await;
    let other = client().await;

    let keypair = Keypair::generate_ed25519();
    let [(key, old), (_, new)] =
        [1, 2].map(|sequence| values::tests::record(&keypair, sequence, "2100-01-01T00:00:00Z"));
    for node in [&author, &other] {
        node.meet(&server).await;
    }

    soon("put", author.net.dht().put_value(&key, new))
        .await
        .unwrap();

    for node in [&author, &other, &other, &other] {
        let error = soon("put", node.net.dht().put_value(&key, old.clone()))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("newer record"), "{error}");
        assert_eq!(node.net.dht().routing_table_size(), 1);
    }
}
