//! The largest values of every codec, and DAGs that take long to read.

use serde_json::Value;

use ipfs_kit_base::{MAX_BLOCK_BYTES, dag::codec::MAX_INPUT_BYTES};

use super::{
    base58,
    watched::{Leave, Request, Watched},
};

/// Stores a block; returns its CID.
fn put(daemon: &Watched, codec: &str, block: impl AsRef<[u8]>) -> String {
    let target = format!("/api/v0/block/put?cid-codec={codec}&allow-big-block=true");
    let reply = daemon.call(&Request::api("POST", &target).file(block));
    assert_eq!(reply.status, 200, "{}", reply.text);

    let line = reply
        .text
        .lines()
        .find(|line| line.starts_with('{'))
        .unwrap();
    serde_json::from_str::<Value>(line).unwrap()["Key"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn cbor_list(item: &[u8], bytes: usize) -> Vec<u8> {
    let count = bytes / item.len();
    [
        &[0x9a][..],
        &(count as u32).to_be_bytes(),
        &item.repeat(count),
    ]
    .concat()
}

fn json_list(item: &str, bytes: usize) -> String {
    format!("[{}0]", format!("{item},").repeat(bytes / (item.len() + 1)))
}

/// A value of nearly `bytes`, made of many small items.
fn dense_value(codec: &str, bytes: usize) -> Vec<u8> {
    let bytes = bytes - 64;
    match codec {
        "raw" => vec![0; bytes],
        // Nested lists take the most memory for their size.
        "dag-cbor" => cbor_list(b"\x81\x81\x81\x00", bytes),
        "cbor" => cbor_list(b"\xa1\x62ab\x63abc", bytes),
        "dag-jose" => [
            &b"\xa2\x67payload\x40\x6asignatures"[..],
            &cbor_list(b"\xa1\x69signature\x41a", bytes),
        ]
        .concat(),
        "json" => json_list(r#"{"key":"text"}"#, bytes).into(),
        // Long links in base58 take the most time.
        "dag-json" => {
            let cid = [&[1, 0x55, 0, 127][..], &[0xff; 127]].concat();
            let link = format!(
                r#"{{"/":"{}"}}"#,
                multibase::encode(multibase::Base::Base58Btc, cid)
            );
            json_list(&link, bytes).into()
        }
        // The most links that a node may have, with names that fill the rest.
        "dag-pb" => {
            let count = ipfs_kit_base::dag::pb::MAX_LINKS;
            let name = vec![b'a'; bytes / count - 10];
            let head = [
                0x12,
                name.len() as u8 + 8,
                0x0a,
                4,
                1,
                0x55,
                0,
                0,
                0x12,
                name.len() as u8,
            ];
            [&head[..], &name].concat().repeat(count)
        }
        other => panic!("add a value for the codec {other}"),
    }
}

fn codecs(daemon: &Watched) -> Vec<String> {
    let reply = daemon.call(&Request::api("POST", "/api/v0/cid/codecs?supported=true"));
    let codecs: Vec<Value> = serde_json::from_str(&reply.text).unwrap();
    assert!(codecs.len() >= 7, "{codecs:?}");
    codecs
        .iter()
        .map(|codec| codec["Name"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn every_codec_bears_its_largest_block() {
    let daemon = Watched::start();
    for codec in codecs(&daemon) {
        let cid = put(&daemon, &codec, dense_value(&codec, MAX_BLOCK_BYTES));
        let reply = daemon.call(&Request::api(
            "POST",
            &format!("/api/v0/dag/get?arg={cid}&output-codec={codec}"),
        ));
        assert_eq!(reply.status, 200, "{codec}: {}", reply.text);
    }
    daemon.finish();
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn every_codec_bears_the_largest_input_of_dag_put() {
    let daemon = Watched::start();
    for codec in codecs(&daemon) {
        let bytes = if codec == "dag-pb" {
            MAX_BLOCK_BYTES
        } else {
            MAX_INPUT_BYTES
        };

        // The value is decoded as a whole, and only then found to be no raw block.
        let request = Request::api(
            "POST",
            &format!("/api/v0/dag/put?input-codec={codec}&store-codec=raw"),
        );
        let reply = daemon.call(&request.file(dense_value(&codec, bytes)));
        let expected = if codec == "raw" {
            "block"
        } else {
            "is not bytes"
        };
        assert!(reply.text.contains(expected), "{codec}: {}", reply.text);
    }
    daemon.finish();
}

#[test]
fn a_block_with_an_overlong_link_is_refused() {
    let daemon = Watched::start();
    let cid = put(
        &daemon,
        "dag-json",
        format!(r#"{{"a":{{"/":"{}"}}}}"#, base58(MAX_BLOCK_BYTES - 16)),
    );

    let reply = daemon.call(&Request::gateway("GET", &format!("/ipfs/{cid}/a")));
    assert_eq!(reply.status, 422, "{}", reply.text);
    assert!(
        reply.text.contains("longer than 1200 bytes"),
        "{}",
        reply.text
    );
    daemon.finish();
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn reading_a_dag_ends_when_the_client_leaves() {
    let daemon = Watched::start();

    // Each node links a hundred times to the one below, so that a walk with repeats has no end in
    // sight.
    let mut root = put(&daemon, "dag-json", json_list("0", 300_000));
    let leaf = root.clone();
    for _ in 0..5 {
        root = put(
            &daemon,
            "dag-json",
            json_list(&format!(r#"{{"/":"{root}"}}"#), 7000),
        );
    }

    for request in [
        Request::gateway("GET", &format!("/ipfs/{root}?format=car&car-dups=y")),
        Request::api(
            "POST",
            &format!("/api/v0/refs?arg={root}&recursive=true&format=%3Clinkname%3E"),
        ),
        // These send nothing before their end, so no failed write tells the daemon that the client
        // has left.
        Request::api("POST", "/api/v0/refs").file(format!("{leaf}/0\n").repeat(10_000)),
        Request::api("POST", "/api/v0/ls").file(format!("{leaf}\n").repeat(10_000)),
    ] {
        assert!(
            daemon.send(&request, Leave::After(0.7)).is_none(),
            "{} ended by itself",
            request.summary()
        );
    }
    daemon.finish();
}
