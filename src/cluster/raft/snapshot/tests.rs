//! Tests of both formats of snapshot files.

use std::{collections::BTreeMap, fs, io, path::Path};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use ipfs_kit_base::cbor;
use ipfs_kit_store::{Batch, Durability, Kv, kv::MemoryKv};

use crate::{
    raft::{
        state_machine::{APPLIED, Applied, RAFT_TABLE},
        types::{CommittedLeaderId, LogIdOf, MasterNode, SnapshotMetaOf, StoredMembershipOf},
    },
    state::STATE_TABLES,
};

use super::format::{self, Format, TABLES_1};

/// A state with two tables and the record of the last applied entry.
fn state() -> MemoryKv {
    let id = |index| LogIdOf {
        leader_id: CommittedLeaderId {
            term: 3,
            node_id: 7,
        },
        index,
    };
    let masters = [(7, MasterNode::default()), (8, MasterNode::default())];
    let membership = openraft::Membership::new(vec![[7].into()], BTreeMap::from(masters)).unwrap();
    let applied = Applied {
        last: Some(id(12)),
        membership: StoredMembershipOf::new(Some(id(2)), membership),
    };

    let mut batch = Batch::new();
    batch.put(RAFT_TABLE, APPLIED, cbor::to_vec(&applied));
    batch.put("members", *b"one", *b"1");
    batch.put("members", *b"two", *b"2");
    batch.put("pins", *b"a", vec![9u8; 300_000]);
    let kv = MemoryKv::default();
    kv.commit(batch, Durability::Immediate).unwrap();
    kv
}

fn written(format: Format, live: &[&str], kv: &MemoryKv, path: &Path) -> bool {
    format::write_as(format, live, kv, path, &|| Ok(()))
        .unwrap()
        .is_some()
}

type Row = (&'static str, Vec<u8>, Vec<u8>);

/// Reads metadata and rows of the file as a version with the tables `live`.
fn read(path: &Path, live: &[&'static str]) -> io::Result<(SnapshotMetaOf, Vec<Row>)> {
    let mut rows = Vec::new();
    let bytes = fs::read(path)?;
    let meta = format::read_from(&mut &bytes[..], live, |table, key, value| {
        rows.push((table, key.into(), value.into()))
    })?;
    Ok((meta, rows))
}

#[test]
fn both_formats_hold_the_same_and_damage_shows_anywhere() {
    let dir = tempfile::tempdir().unwrap();
    let kv = state();
    let [one, two] = ["one", "two"].map(|name| dir.path().join(name));

    assert!(written(Format::One, &STATE_TABLES, &kv, &one));
    // The bytes of both formats are frozen.
    let digest = |path: &Path| HEXLOWER.encode(&Sha256::digest(fs::read(path).unwrap()));
    assert_eq!(
        digest(&one),
        "d339e60b65af266ae011a2079fd34f5de9e47f5631f3ae8d2862b317b8e58cce"
    );
    assert!(written(Format::Two, &TABLES_1, &kv, &two));
    assert_eq!(
        digest(&two),
        "9716a6645eda624f2df84e62d36dbab5d5c49ec1c6067056b0d873652080c451"
    );

    let found = read(&one, &STATE_TABLES).unwrap();
    assert_eq!((found.0.last_log_id.unwrap().index, found.1.len()), (12, 3));
    assert_eq!(read(&two, &STATE_TABLES).unwrap(), found);

    for path in [one, two] {
        let sound = fs::read(&path).unwrap();
        for at in (0..400)
            .step_by(7)
            .chain((sound.len() - 100..sound.len()).step_by(7))
        {
            let mut bytes = sound.clone();
            bytes[at] ^= 0x10;
            assert!(format::check_from(&mut &bytes[..]).is_err(), "byte {at}");
            assert!(
                format::check_from(&mut &sound[..at]).is_err(),
                "cut at {at}"
            );
        }
    }
}

#[test]
fn a_later_table_changes_no_older_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let kv = state();
    let path = dir.path().join("snapshot");
    let mut later = TABLES_1.to_vec();
    later.insert(3, "later");

    // Without rows in the new table the old format suffices, and its bytes do not change.
    assert!(written(Format::One, &TABLES_1, &kv, &path));
    let before = fs::read(&path).unwrap();
    assert!(written(Format::One, &later, &kv, &path));
    assert_eq!(fs::read(&path).unwrap(), before);
    assert_eq!(
        read(&path, &later).unwrap(),
        read(&path, &TABLES_1).unwrap()
    );

    // With rows in it the new format is needed, which versions without the table refuse.
    let mut batch = Batch::new();
    batch.put("later", *b"key", *b"value");
    kv.commit(batch, Durability::Immediate).unwrap();
    assert!(!written(Format::One, &later, &kv, &path) && written(Format::Two, &later, &kv, &path));
    let (_, rows) = read(&path, &later).unwrap();
    assert_eq!((rows.len(), rows[2].0), (4, "later"));
    let refused = read(&path, &TABLES_1).unwrap_err();
    assert!(refused.to_string().contains("newer ipfs-kit"), "{refused}");
}
