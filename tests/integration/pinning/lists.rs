//! `cluster pin import` of plain lists and of `cluster pin ls`, and what an add says about an
//! expiry.

use super::*;
use crate::common::ABSENT;

#[test]
fn a_list_of_cids_is_imported_and_an_empty_one_refused() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let file = folder.path().join("pins");
    let command = format!("cluster pin import {}", file.display());

    let list = format!(
        "\u{feff}# ours\r\n{}\r\n\r\n /ipfs/{} \r\n",
        inline(0),
        inline(1)
    );
    for (content, why) in [
        ("", "no pins"),
        (" \n", "no pins"),
        ("[]", "no pins"),
        (r#"{"pins": []}"#, "no pins"),
        (&format!("{list}nonsense"), "line 5"),
        (&format!("{list}{ABSENT} indirect"), "more than one word"),
        (&"a".repeat(5_000), "4096 bytes"),
    ] {
        std::fs::write(&file, content).unwrap();
        assert!(master.fails_line(&command).contains(why), "{content}");
    }
    assert!(listed(&master, "").is_empty());

    std::fs::write(&file, list).unwrap();
    assert_eq!(master.json_line(&command)["imported"], 2);
    assert_eq!(listed(&master, "").len(), 2);
}

#[test]
fn the_list_of_one_cluster_is_imported_into_another() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| founder(&folder.path().join(name), &[]));
    old.json_line(&format!(
        "cluster pin add {} --name a --label k=v --expire-in 1h --copies 3",
        inline(0)
    ));
    old.json_line(&format!("cluster pin add {} --owner ci", inline(1)));

    let file = folder.path().join("pins.json");
    std::fs::write(&file, old.ok(&["cluster", "pin", "ls", "--format", "json"])).unwrap();
    let output = new.json_line(&format!("cluster pin import {}", file.display()));
    assert_eq!([&output["imported"], &output["owned"]], [2, 1]);

    let [before, after] =
        [&old, &new].map(|master| master.json_line("cluster pin ls --name a")["pins"][0].clone());
    for key in ["cid", "labels", "expires_ms", "target"] {
        assert!(
            !after[key].is_null() && after[key] == before[key],
            "{key} of {after}"
        );
    }
}

#[test]
fn an_add_that_ends_an_expiry_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let says_so = |options: &[&str]| {
        let output = master.run(&[&["cluster", "pin", "add", ABSENT], options].concat());
        assert!(output.status.success());
        String::from_utf8(output.stderr)
            .unwrap()
            .contains("was to expire at")
    };

    assert!(!says_so(&["--expire-in", "1h"]));
    assert!(!says_so(&["--label", "a=1", "--expire-in", "1h"]));
    assert!(!says_so(&["--label", "a=1", "--owner", "other"]));
    assert!(says_so(&["--label", "b=2"]));
    assert!(!says_so(&["--label", "c=3"]));
}
