//! Jobs over pubsub, with the messages of `proto/job.cddl`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use ipfs_kit_base::{Role, cbor, random, time};
use ipfs_kit_cluster::Certificate;
use ipfs_kit_node::Node;

use super::world::World;
use crate::common::{eventually, text_at};

#[derive(Serialize)]
struct Call<'a> {
    certificate: &'a Certificate,
    id: u64,
    time_ms: u64,
    request: String,
}

#[derive(Deserialize)]
struct Reply {
    certificate: Certificate,
    id: u64,
    response: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_runs_a_job_over_pubsub_and_old_or_forged_calls_do_nothing() {
    let world = World::new();
    world.write("in/a", "wait here\n");
    let master = world.master();
    let token = master.join_token("leecher").parse().unwrap();

    let builder = Node::builder()
        .repo(world.path("client"))
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
    let node = builder.start().await.unwrap();
    let cluster = &node.online().unwrap().cluster;
    let gossip = node.online().unwrap().net.gossip();
    cluster
        .join(
            vec![master.address().parse().unwrap()],
            &token,
            Role::Leecher,
        )
        .await
        .unwrap();

    let own = cluster.membership().unwrap();
    let topic = format!("ipfs-kit/{}/jobs", own.cluster);
    let mut replies = gossip
        .subscribe(&format!("{topic}/{}", node.peer_id()), 64)
        .await
        .unwrap();

    let publish = async |certificate: &Certificate, id, age_ms: u64, request: &Value| {
        let call = Call {
            certificate,
            id,
            time_ms: time::unix_ms() - age_ms,
            request: request.to_string(),
        };
        gossip.publish(&topic, cbor::to_vec(&call)).await.is_ok()
    };

    let mut call = async |age_ms, request: Value| {
        let id = random::u64();
        for _ in 0..60 {
            publish(&own.certificate, id, age_ms, &request).await;
            while let Ok(Some(message)) =
                tokio::time::timeout(Duration::from_secs(1), replies.recv()).await
            {
                let reply: Reply = cbor::from_slice(&message.data, 1 << 16).unwrap();
                assert_eq!(
                    (reply.certificate.peer, reply.certificate.role),
                    (message.author, Role::Master)
                );
                if reply.id == id {
                    return (
                        serde_json::from_str::<Value>(&reply.response).unwrap(),
                        reply.certificate,
                    );
                }
            }
        }
        panic!("no reply to {request}");
    };

    let submit = |key| {
        json!({
            "submit": {"key": key, "job": {"kind": "copy", "over": world.add(&master)}, "wait_ms": 20_000},
        })
    };
    let (old, of_master) = call(120_000, submit("old")).await;
    assert_eq!(old["error"]["kind"], "invalid");
    assert!(publish(&of_master, 0, 0, &submit("forged")).await);

    let (cached, _) = call(0, json!({"remember_joined": []})).await;
    assert!(
        text_at(&cached["error"], "message").contains("cannot be cached over pubsub"),
        "{cached}"
    );

    let id = text_at(&call(0, submit("new")).await.0["ok"], "id");
    eventually("a line", || master.ok(&["job", "logs", &id]).pop());
    let logs = call(0, json!({"logs": {"id": id}})).await.0;
    assert_eq!(logs["ok"]["logs"][0]["text"], "a waits\n", "{logs}");
    assert_eq!(
        call(0, json!({"cancel": {"id": id}})).await.0["ok"]["state"],
        "cancelled"
    );

    call(0, json!({"retry": {"id": id}})).await;
    world.write("open", "");
    master.ok(&["job", "wait", &id]);
    let job = &call(0, json!({"status": {"id": id}})).await.0["ok"];
    assert!(
        job["cid"] == job["over"] && job["author"] == node.peer_id().to_string(),
        "{job}"
    );
    assert_eq!(
        call(0, json!({"list": {}})).await.0["ok"]["jobs"],
        json!([job])
    );

    node.stop().await;
}
