//! A copy that is still being fetched is no upload.

use serde_json::json;

use super::{
    space::{data, disk, pin, source},
    *,
};
use crate::common::until;

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_second_add_does_not_hold_the_part_of_an_oversized_pin() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(
        &folder.path().join("master"),
        &[("IPFS_KIT_STORAGE_MAX", "8MiB")],
    );
    let source = source(&[&master]);
    master.json_line("cluster config set pins.copy_rate 1MB");

    let node = folder.path().join("node.json");
    let link = json!({"Hash": {"/": add(&source, data(1, 12))}, "Name": "small", "Tsize": 10});
    std::fs::write(&node, json!({"Links": [link]}).to_string()).unwrap();
    let liar = source.text(&[
        "dag",
        "put",
        "--store-codec",
        "dag-pb",
        node.to_str().unwrap(),
    ]);

    master.json_line(&format!("cluster pin add {liar}"));
    until("the copy has begun", || disk(&master) > 1 << 20);
    assert!(
        master
            .fails_line(&format!("cluster pin add {liar} --wait --timeout 40s"))
            .contains("storage.max")
    );

    pin(&master, &add(&source, data(2, 3)), 1);
}
