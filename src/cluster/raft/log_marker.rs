//! A marker file outside the log's folder which shows that this master has a log: after the loss of
//! that folder, an empty log could vote twice in one term.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
};

use ipfs_kit_base::NodeId;

use crate::model::ClusterId;

/// The most bytes read of the marker.
const MAX_BYTES: u64 = 1024;

/// The marker's content. A repo that joins again gets a new node id and a new log.
fn content(cluster: &ClusterId, node: NodeId) -> String {
    format!("{cluster} {node}\n")
}

/// Whether the marker exists for this master.
pub(super) fn exists(path: &Path, cluster: &ClusterId, node: NodeId) -> io::Result<bool> {
    let mut found = Vec::new();
    match File::open(path) {
        Ok(file) => file.take(MAX_BYTES).read_to_end(&mut found)?,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(e),
    };
    Ok(found == content(cluster, node).as_bytes())
}

/// Writes the marker durably. The log must have a durable entry before: otherwise a crash in
/// between would leave a master that cannot start.
pub(super) fn write(path: &Path, cluster: &ClusterId, node: NodeId) -> io::Result<()> {
    if exists(path, cluster, node)? {
        return Ok(());
    }

    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(content(cluster, node).as_bytes())?;
    file.sync_all()?;

    fs::rename(&temporary, path)?;
    File::open(folder)?.sync_all()
}
