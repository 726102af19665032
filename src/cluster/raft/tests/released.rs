//! Reads logs, states and snapshots of the first release: every record is decoded and encoded to
//! the same bytes.

use std::process::Command;

use openraft::EntryPayload;

use ipfs_kit_store::{Repo, StoreOptions};

use super::*;
use crate::{
    raft::{
        check_snapshot,
        state_machine::{APPLIED, Applied, RAFT_TABLE},
        stored::{self, Stored},
        types::{LogIdOf, VoteOf, decode_entry, encode_entry},
    },
    state::{Entry, KvTables, STATE_TABLES, StateReader, records::reencode},
};

fn same_bytes<T: Stored>(bytes: &[u8]) -> T {
    let value = stored::decode(bytes).unwrap();
    assert_eq!(stored::encode(&value), bytes);
    value
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn everything_the_first_release_wrote_is_read_and_written_alike() {
    let archive = test_support::checkout().join("tests/fixtures/released/7db4378.tar.xz");
    let dir = tempfile::tempdir().unwrap();
    let masters = ["m1", "m2", "m3"];
    let unpacking = Command::new("tar")
        .arg("-xJf")
        .arg(archive)
        .arg("-C")
        .arg(dir.path())
        .args(masters)
        .status();
    if !unpacking.unwrap().success() {
        // tests/integration/released.rs reports it.
        return;
    }

    let mut hashes = Vec::new();
    for master in masters {
        let path = dir.path().join(master);
        let repo = Repo::open(&path, StoreOptions::default()).unwrap();
        let RaftFiles {
            wal: (wal, recovered),
            kv,
            ..
        } = RaftFiles::open(&repo).unwrap();
        same_bytes::<VoteOf>(&recovered.vote.unwrap());
        same_bytes::<LogIdOf>(&recovered.committed.unwrap());
        same_bytes::<LogIdOf>(&recovered.purged.unwrap().1);

        let first = recovered.first.unwrap();
        let last = recovered.last.unwrap();
        let mut next = first;
        while next <= last {
            for (index, bytes) in wal.read(next, last + 1, 1 << 20).await.unwrap() {
                let entry = decode_entry(bytes.clone()).unwrap();
                assert_eq!(encode_entry(&entry), bytes);
                if let EntryPayload::Normal(logged) = entry.payload {
                    let entry = Entry::decode_logged(index, &logged.0).unwrap();
                    assert!(
                        entry.requests.iter().all(|r| r.command.is_known()),
                        "{entry:?}"
                    );
                    assert_eq!(entry.encode(), logged.0);
                }
                next = index + 1;
            }
        }
        assert!(last - first > 500, "entries {first} to {last}");

        let applied: Applied = same_bytes(&kv.get(RAFT_TABLE, APPLIED).unwrap().unwrap());
        let mut rows = 0;
        let each = &mut |table: &str, _: &[u8], row: &[u8]| {
            assert_eq!(reencode(table, row).unwrap(), row, "{table}");
            rows += 1;
            Ok(())
        };
        kv.dump(&STATE_TABLES, each).unwrap();
        assert!(rows > 6_000, "{rows} rows");

        check_snapshot(&path.join("raft/snapshots/current.snapshot")).unwrap();
        let state = StateReader::new(KvTables(kv));
        assert_eq!(state.level().unwrap(), 0);
        hashes.push((applied.last, state.state_hash().unwrap()));
    }

    // The master that was killed may lag.
    assert!(
        hashes
            .iter()
            .all(|(last, hash)| *last != hashes[0].0 || *hash == hashes[0].1)
    );
}
