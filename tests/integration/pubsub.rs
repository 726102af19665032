//! Users' own topics, beside those of a cluster.

use serde_json::json;

use crate::{
    common::{Cluster, Daemon, http, until},
    events::Follower,
};

fn file(daemon: &Daemon, bytes: &[u8]) -> String {
    let path = daemon.repo.with_extension("message");
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().into()
}

#[test]
fn a_message_reaches_all_subscribers_and_a_topic_ends_with_the_last() {
    const TOPIC: &str = "news/\"Zürich\" & more";
    let cluster = Cluster::start(1, 0);
    let here = &cluster.masters[0];
    let there = &cluster.leecher;
    let peers_are = |peers| {
        until("the topic's peers", || {
            here.json(&["pubsub", "peers", TOPIC])["peers"] == peers
        })
    };

    here.ok(&["pubsub", "pub", TOPIC, &file(here, b"unheard")]);
    for data in [&b""[..], &[0xff; 64 << 10]] {
        let followers =
            [here, there, there].map(|node| Follower::start(node, &["pubsub", "sub", TOPIC]));
        peers_are(json!([there.peer]));
        assert_eq!(there.json(&["pubsub", "ls"])["topics"], json!([TOPIC]));

        here.ok(&["pubsub", "pub", TOPIC, &file(here, data)]);
        for mut follower in followers {
            // Gossip may deliver a message of the last seconds to a new subscriber.
            let wanted = data_encoding::BASE64.encode(data);
            let message = std::iter::repeat_with(|| follower.item())
                .find(|message| message["data"] == wanted)
                .unwrap();
            assert_eq!(
                (&message["from"], &message["text"]),
                (&json!(here.peer), &json!(str::from_utf8(data).ok()))
            );
        }

        peers_are(json!([]));
        assert_eq!(there.ok(&["pubsub", "ls"]), b"");
    }

    assert_eq!(
        here.json(&["pubsub", "peers"])["peers"],
        json!([there.peer])
    );
}

#[test]
fn the_topics_of_the_cluster_and_wrong_messages_are_refused() {
    let cluster = Cluster::start(1, 0);
    let node = &cluster.leecher;
    let tasks = format!(
        "ipfs-kit/{}/tasks",
        node.json(&["cluster", "status"])["cluster"]
            .as_str()
            .unwrap()
    );

    for command in ["pub", "sub", "peers"] {
        assert!(
            node.fails(&["pubsub", command, &tasks])
                .contains("belong to the cluster"),
            "{command}"
        );
        assert!(
            node.fails(&["pubsub", command, &"x".repeat(513)])
                .contains("1 to 512 bytes"),
            "{command}"
        );
    }

    assert!(
        node.fails(&["pubsub", "pub", "news", &file(node, &[0; (64 << 10) + 1])])
            .contains("65536")
    );
    assert!(
        node.fails(&["pubsub", "pub", "news", "hello"])
            .contains("pipe it in")
    );
    assert!(
        http(node, "POST /api/v0/pubsub/sub?arg=news", &[], "")
            .2
            .contains("multibase")
    );

    assert_eq!(
        node.json(&["task", "submit", "noop", "--wait"])["state"],
        "completed"
    );
}
