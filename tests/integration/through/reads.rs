//! Reading a spread pin stores nothing, and finds the holders of its parts.

use super::*;
use crate::common::http_bytes;

/// Writes 40 MiB into the folder `in`; returns the file `deep/large`, which has half of them.
fn write_folder(rig: &Rig) -> Vec<u8> {
    for number in 0..40 {
        rig.write(&format!("in/{number}"), number, MIB / 2);
    }
    rig.write("in/deep/large", 99, 20 * MIB)
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn reads_store_nothing_and_keep_no_copy_after_the_removal() {
    let rig = Rig::start(3, "");
    let large = write_folder(&rig);
    let root = rig.spread();
    let path = format!("{root}/deep/large");

    for (name, reader) in [("small", &rig.master), ("holder", &rig.workers[0])] {
        let before = received(reader);
        reader.ok(&["get", &root, "-o", &rig.path(name)]);
        rig.assert_same("in", name);
        assert!(
            received(reader) - before < 60 * MIB,
            "blocks that were fetched ahead are not fetched again"
        );

        assert!(
            reader.ok(&["cat", &path, "-o", "9000000", "-l", "700000"])
                == large[9_000_000..9_700_000]
        );
        assert!(http_bytes(reader, &format!("POST /api/v0/cat?arg={path}"), &[], "").2 == large);
        assert!(gateway(reader, &path).1 == large);
        assert_eq!(
            gateway(reader, &format!("{root}?format=tar")).1.len() as u64 / MIB,
            40
        );
        assert_eq!(reader.ok(&["dag", "export", &root]).len() as u64 / MIB, 40);

        // As a mount reads.
        assert!(
            reader.ok(&["cat", &cid_of(reader, &root, "7")]) == fs::read(rig.path("in/7")).unwrap()
        );
        for command in [
            "ls",
            "refs -r",
            "dag stat",
            "dag get",
            "block stat",
            "files stat",
        ] {
            reader.ok(&Vec::from_iter(
                format!("{command} /ipfs/{root}").split(' '),
            ));
        }
    }

    rig.master.json_line(&format!("cluster pin rm {root}"));
    until("every member is empty", || {
        rig.members().all(|member| blocks(member) == 0)
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_new_leecher_of_a_private_cluster_finds_the_holders() {
    let rig = Rig::start(3, "--private");
    write_folder(&rig);
    let root = rig.spread();

    let leecher = rig.join("leecher", "leecher", 8);
    leecher.ok(&["get", &root, "-o", &rig.path("out")]);
    rig.assert_same("in", "out");
    assert_eq!(blocks(&leecher), 0);

    // A pin stores what has passed through.
    let file = cid_of(&leecher, &root, "deep/large");
    let leaf = leecher
        .text(&["refs", &file])
        .lines()
        .last()
        .unwrap()
        .to_owned();
    leecher.ok(&["pin", "add", &leaf]);
    assert_eq!(leecher.ok(&["--offline", "cat", &leaf]).len(), 256 << 10);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_gateway_serves_a_part_only_if_a_user_has_pinned_above_it() {
    let rig = Rig::start(3, "");
    write_folder(&rig);
    let (source, root) = rig.source();
    let part = cid_of(&source, &root, "deep/large");

    // The leader measures this input for the leecher's quota, and has no space for it.
    let id = text(&source.json_line(&format!("job run hash --over {root} --detach"))["id"]);
    drop(source);
    assert_eq!(
        rig.master.json_line(&format!("job wait {id}"))["state"],
        "completed"
    );
    until("the file is a part", || rig.is_spread(&part));
    assert_eq!(gateway(&rig.master, &part).0, 404);

    rig.master.json_line(&format!("cluster pin add {root}"));
    until("the part is served", || {
        gateway(&rig.master, &part).0 == 200
    });
}
