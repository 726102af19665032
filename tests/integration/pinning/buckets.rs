//! Copies that share the risk of one bucket.

use serde_json::json;

use super::{
    space::{data, pin, worker},
    *,
};
use crate::s3_server::{KEY, Server};

pub fn add_tier(daemon: &Daemon, name: &str, endpoint: &str) {
    let key = daemon.repo.with_extension("key");
    std::fs::write(&key, KEY).unwrap();
    daemon.json_line(&format!(
        "tier add {name} s3://bucket/{name} --endpoint {endpoint} --credentials-file {}",
        key.display()
    ));
}

fn buckets_of(status: &Value, member: &Daemon) -> Value {
    status["copies"]
        .as_array()
        .unwrap()
        .iter()
        .find(|copy| copy["peer"] == member.peer)
        .unwrap()["buckets"]
        .clone()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn copies_in_one_bucket_are_named_and_leave_the_cluster_healthy() {
    let folder = tempfile::tempdir().unwrap();
    let servers = [Server::start(), Server::start()];
    let [shared, other] = servers
        .each_ref()
        .map(|server| server.url.replace("http://", "s3://bucket at "));
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[]);
    let status = |cid: &str| worker.json_line(&format!("cluster pin status {cid}"));

    let [together, apart] = [add(&master, data(1, 1)), add(&master, "one block")];
    pin(&master, &together, 2);
    pin(&master, &apart, 2);
    assert_eq!(worker.json_line("cluster status")["notes"], json!([]));

    add_tier(&master, "one", &servers[0].url);
    add_tier(&worker, "two", &format!("{}/", servers[0].url));
    let cluster = worker.status_when("it has a note", |status| {
        status["notes"] != json!([]) && status["healthy"] == true
    });
    assert!(
        text(&cluster["notes"][0]).contains(&format!("2 members archive to one bucket, {shared}"))
    );
    assert!(
        worker
            .text(&["cluster", "status", "--check"])
            .contains("one bucket")
    );

    master.json_line("tier archive --all");
    let half = status(&together);
    assert_eq!(
        [buckets_of(&half, &master), buckets_of(&half, &worker)],
        [json!([shared]), json!([])]
    );
    assert_eq!(half["shared_buckets"], json!([]));

    worker.json_line(&format!("tier archive {together}"));
    assert_eq!(status(&together)["shared_buckets"], json!([shared]));
    for command in [
        &["cluster", "pin", "status", &together][..],
        &["why", &together],
    ] {
        let printed = master.text(command);
        assert_eq!(
            printed
                .matches(&format!("pinned, depends on {shared}"))
                .count(),
            2,
            "{printed}"
        );
        assert!(
            printed.contains("all 2 complete copies depend on one bucket"),
            "{printed}"
        );
    }

    add_tier(&worker, "three", &servers[1].url);
    worker.json_line(&format!("tier archive {apart}"));
    let spread = status(&apart);
    assert_eq!(
        [buckets_of(&spread, &master), buckets_of(&spread, &worker)],
        [json!([shared]), json!([other])]
    );
    assert_eq!(spread["notes"], json!([]));
}
