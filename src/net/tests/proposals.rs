//! Streams whose first message does not wait for the negotiation.

use super::*;

async fn pair(listen: &str) -> (Node, Node) {
    let node = || {
        let mut options = NetOptions::new(Keypair::generate_ed25519());
        options.listen = vec![listen.parse().unwrap()];
        Node::with(options, Arc::new(MemoryDhtStore::default()))
    };
    let a = node().await;
    let b = node().await;
    b.echo(&[ECHO], Class::Bulk, 4);
    a.meet(&b).await;
    (a, b)
}

const TRANSPORTS: [&str; 2] = ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"];

#[tokio::test]
async fn a_message_behind_an_accepted_proposal_arrives_once() {
    for listen in TRANSPORTS {
        let (a, b) = pair(listen).await;
        let mut stream = soon("propose", a.net.streams().propose(b.id(), ECHO, None))
            .await
            .unwrap();

        stream.write_all(b"early").await.unwrap();
        soon("confirm", stream.confirm()).await.unwrap();
        soon("confirm again", stream.confirm()).await.unwrap();
        stream.write_all(b", late").await.unwrap();
        stream.close().await.unwrap();

        let mut back = String::new();
        soon("echo", stream.read_to_string(&mut back))
            .await
            .unwrap();
        assert_eq!(back, "early, late", "{listen}");
    }
}

#[tokio::test]
async fn a_refusal_shows_at_the_confirmation_and_leaves_the_connection_usable() {
    for listen in TRANSPORTS {
        for message in [&b""[..], b"\x02\x08\x01"] {
            let (a, b) = pair(listen).await;

            // It would fail here if it waited for the peer.
            let mut stream = soon("propose", a.net.streams().propose(b.id(), OLD_ECHO, None))
                .await
                .unwrap();
            let sent = async {
                stream.write_all(message).await?;
                stream.confirm().await
            };
            assert!(soon("refusal", sent).await.is_err(), "{listen}");

            let (_, mut stream) = soon("open", a.net.streams().open(b.id(), &[ECHO], Class::Bulk))
                .await
                .unwrap();
            assert_eq!(
                soon("echo", ask(&mut stream, b"still")).await.unwrap(),
                b"still"
            );
        }
    }
}
