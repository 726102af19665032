//! The identity file, which binds the Raft log to one node id and one repo.

use std::{
    fs,
    io::{self, Write},
    path::Path,
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, NodeId, cbor};

use crate::model::ClusterError;

const FILE: &str = "identity";
const MAX_BYTES: usize = 1024;
const VERSION: u8 = 1;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    version: u8,
    node: NodeId,
    #[serde(with = "serde_bytes")]
    storage_id: [u8; 16],
}

/// Checks that the log in `dir` belongs to `node` and the repo `storage_id`; writes the file for an
/// empty log.
pub(super) fn bind(
    dir: &Path,
    node: NodeId,
    storage_id: [u8; 16],
    empty: bool,
) -> Result<(), ClusterError> {
    let refuse = |reason: String| ClusterError::Identity { node, reason };
    let io_error = |action: &str, error: io::Error| ClusterError::Storage {
        kind: Kind::Bug,
        message: format!("failed to {action} the Raft identity file: {error}"),
    };

    let bytes = match fs::read(dir.join(FILE)) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(io_error("read", e)),
        Err(_) if empty => {
            let identity = Identity {
                version: VERSION,
                node,
                storage_id,
            };
            return write(dir, &identity).map_err(|e| io_error("write", e));
        }
        Err(_) => {
            return Err(refuse(
                "its Raft log has no identity file and may belong to another member".into(),
            ));
        }
    };

    let stored: Identity = cbor::from_slice(&bytes, MAX_BYTES)
        .map_err(|e| refuse(format!("its identity file is damaged ({e})")))?;
    if stored.version != VERSION {
        return Err(refuse(format!(
            "its identity file has version {}; use a newer ipfs-kit",
            stored.version
        )));
    }
    if stored.node != node {
        return Err(refuse(format!("its log belongs to member {}", stored.node)));
    }
    if stored.storage_id != storage_id {
        return Err(refuse("its log was copied here from another repo".into()));
    }
    Ok(())
}

/// Checks the identity of a log that is not empty, without writing.
pub fn check(dir: &Path, node: NodeId, storage_id: [u8; 16]) -> Result<(), ClusterError> {
    bind(dir, node, storage_id, false)
}

fn write(dir: &Path, identity: &Identity) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let temporary = dir.join("identity.new");
    let mut file = fs::File::create(&temporary)?;
    file.write_all(&cbor::to_vec(identity))?;
    file.sync_all()?;

    fs::rename(&temporary, dir.join(FILE))?;
    fs::File::open(dir)?.sync_all()
}

/// Fuzzes the decoder of the identity file.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(file: &[u8]) {
    crate::model::check_round_trip::<Identity>(file);
}
