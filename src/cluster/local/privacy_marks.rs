//! Empty marker files that preserve a node's privacy level across restarts. The marker of a private
//! node outlasts its membership, as its blocks do.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::member_file;
use crate::cluster::model::ClusterError;
use crate::net::{Net, Privacy};

/// The marker file of each level, strictest first.
const MARKS: [(Privacy, &str); 2] = [
    (Privacy::Private, "private"),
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
