//! Marker files that preserve a node's privacy level across restarts. The marker of a private node
//! outlasts its membership, as its blocks do, and then names the cluster that they are of.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ipfs_kit_net::{Net, Privacy};

use super::member_file;
use crate::model::{ClusterError, ClusterId};

const PRIVATE: &str = "private";
const MAX_BYTES: u64 = 1024;
/// The marker file of each level, strictest first.
const MARKS: [(Privacy, &str); 2] = [
    (Privacy::Private, PRIVATE),
    (Privacy::Topics, "private-topics"),
];

fn path(repo: &Path, name: &str) -> PathBuf {
    repo.join("cluster").join(name)
}

/// Reads the saved level. A marker that cannot be looked up counts as present.
pub fn load(repo: &Path) -> Privacy {
    let found = MARKS
        .iter()
        .find(|(_, name)| path(repo, name).try_exists().unwrap_or(true));
    found.map_or(Privacy::Open, |(privacy, _)| *privacy)
}

/// Saves the level. The new marker is written first, so that a crash never opens the node.
pub fn save(repo: &Path, privacy: Privacy) -> Result<(), ClusterError> {
    if load(repo) == privacy {
        return Ok(());
    }

    if let Some((_, name)) = MARKS.iter().find(|(marked, _)| *marked == privacy) {
        member_file::write(&path(repo, name), b"")?;
    }
    for (_, name) in MARKS.iter().filter(|(marked, _)| *marked != privacy) {
        let other = path(repo, name);
        match fs::remove_file(&other) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(member_file::storage(&other, error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Saves and enforces `privacy`. It is enforced even if saving fails.
pub fn apply(net: &Net, repo: &Path, privacy: Privacy) -> Result<(), ClusterError> {
    let saved = save(repo, privacy);
    net.filter().set_privacy(privacy);
    saved
}

/// Names the cluster in a private member's marker. It must precede the removal of the membership.
pub fn save_cluster(repo: &Path) -> Result<(), ClusterError> {
    match private_cluster(repo)? {
        Some(cluster) => member_file::write(&path(repo, PRIVATE), cluster.to_string().as_bytes()),
        None => Ok(()),
    }
}

/// The cluster of which this private node is a member, or was last.
pub fn private_cluster(repo: &Path) -> Result<Option<ClusterId>, ClusterError> {
    let marker = path(repo, PRIVATE);
    let Some(named) = member_file::read(&marker, MAX_BYTES)? else {
        return Ok(None);
    };
    if let Some(file) = member_file::load(repo)? {
        return Ok(Some(file.cluster));
    }

    match String::from_utf8_lossy(&named).trim() {
        "" => Ok(None),
        id => id
            .parse()
            .map(Some)
            .map_err(|error| member_file::damaged(&marker, error)),
    }
}
