//! `cluster pin import`.

use serde_json::json;

use super::*;

#[test]
fn a_pin_set_of_ipfs_cluster_is_imported_whole_or_not_at_all() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let file = folder.path().join("pins.json");
    let pins = [
        json!({
            "cid": inline(0),
            "name": "Größe",
            "metadata": {"k": "v"},
            "expire_at": "2100-01-01T01:00:00+01:00",
            "replication_factor_min": 2,
            "replication_factor_max": 3,
            "type": "pin",
            "allocations": [],
        }),
        json!({
            "cid": {"/": inline(1)},
            "name": "",
            "metadata": null,
            "expire_at": "0001-01-01T00:00:00Z",
            "replication_factor_min": -1,
            "replication_factor_max": -1,
            "type": 2,
            "mode": "direct",
        }),
        json!({"cid": inline(2), "expire_at": "2020-01-01T00:00:00Z"}),
        json!({"cid": inline(3), "type": "shard-pin"}),
    ];
    let lines = pins.each_ref().map(Value::to_string).join("\r\n");
    let command = format!("cluster pin import {}", file.display());

    for (last, why) in [
        (r#"{"cid": "x"}"#, "pin 5"),
        (r#"{"cid": "#, "line 5"),
        ("{}", "`cid`"),
    ] {
        std::fs::write(&file, format!("{lines}\n{last}")).unwrap();
        assert!(master.fails_line(&command).contains(why), "{last}");
    }
    assert!(listed(&master, "").is_empty());

    let marked = format!("\u{feff}{lines}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [
        lines.into_bytes(),
        marked.into_bytes(),
        utf16,
        serde_json::to_vec_pretty(&pins).unwrap(),
    ] {
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(
            master.json_line(&command),
            json!({
                "imported": 2,
                "direct": 1,
                "fewer_copies": 1,
                "owned": 0,
                "expired": 1,
                "shards": 1,
            })
        );
        let pin = &master.json_line("cluster pin ls --name Größe --label k=v")["pins"][0];
        assert_eq!(
            [&pin["expires_ms"], &pin["target"]],
            [4_102_444_800_000u64, 3]
        );
    }

    // More than one request, log entry and page.
    let many =
        Vec::from_iter((10..2_110).map(|n| json!({"cid": inline(n), "name": format!("n{n:04}")})));
    std::fs::write(&file, json!(many).to_string()).unwrap();
    master.json_line(&command);
    assert_eq!(listed(&master, "--name n*"), column(&json!(many), "cid"));
    assert_eq!(listed(&master, "").len(), many.len() + 2);
}
