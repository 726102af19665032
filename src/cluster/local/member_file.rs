//! The files of a membership in the repo: `cluster/member.cbor` and, on masters, the cluster's key
//! in `cluster/key`, or in `cluster/next-key` while it is being replaced.
//!
//! Both are replaced atomically and readable by the owner only.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, NodeId, PeerId, Role, cbor};

use super::member_values::MemberValues;
use crate::model::{
    Certificate, ClusterError, ClusterId, ClusterKey, MasterInfo, Token, timing::Timing,
};

/// The largest membership file, in bytes.
const MAX_BYTES: usize = 256 * 1024;
const VERSION: u8 = 1;

/// The content of `member.cbor`: the membership across restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFile {
    /// The file's version, 1.
    pub v: u8,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's id in the cluster; leechers have none.
    pub node: Option<NodeId>,
    /// This node's role.
    pub role: Role,
    /// This node's newest certificate.
    pub certificate: Certificate,
    /// The last known masters and their addresses.
    pub masters: Vec<MasterInfo>,
    /// Raft's timers, chosen when the cluster was founded; `None` = those of the node's options.
    #[serde(default)]
    pub timing: Option<Timing>,
    /// The role that this node is switching to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<NextRole>,
    /// Set from the admission of a master or worker until `/settled` first succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The ids that the cluster had under its earlier keys, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<ClusterId>,
    /// On a restored master, until its first start: the masters of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<MasterInfo>,
    /// On a restored master: a leader of the saved cluster that has kept it from starting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_for: Option<PeerId>,
    /// Masters that have contradicted this member's leader, the latest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rivals: Vec<PeerId>,
}

/// A switch of roles that is not complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextRole {
    /// The new role.
    pub role: Role,
    /// The join token for the new role.
    pub token: Token,
    /// Whether the old membership has ended: its Raft log must not be used again.
    pub removed: bool,
}

impl MemberFile {
    /// Creates the record of a membership.
    pub fn new(certificate: Certificate, masters: Vec<MasterInfo>) -> Self {
        MemberFile {
            v: VERSION,
            cluster: certificate.cluster(),
            node: certificate.node,
            role: certificate.role,
            certificate,
            masters,
            timing: None,
            next: None,
            is_new: false,
            former: Vec::new(),
            predecessors: Vec::new(),
            refused_for: None,
            rivals: Vec::new(),
        }
    }
}

fn folder(repo: &Path) -> PathBuf {
    repo.join("cluster")
}

fn member_path(repo: &Path) -> PathBuf {
    folder(repo).join("member.cbor")
}

fn key_path(repo: &Path) -> PathBuf {
    folder(repo).join("key")
}

fn next_key_path(repo: &Path) -> PathBuf {
    folder(repo).join("next-key")
}

/// The error for a damaged file.
pub fn damaged(path: &Path, reason: impl ToString) -> ClusterError {
    ClusterError::Membership {
        path: path.display().to_string(),
        reason: reason.to_string(),
    }
}

pub(super) fn storage(path: &Path, e: io::Error) -> ClusterError {
    ClusterError::Storage {
        kind: HasKind::kind(&e),
        message: format!("{}: {e}", path.display()),
    }
}

/// Reads a file of at most `max_bytes`; `None` if it does not exist.
pub fn read(path: &Path, max_bytes: u64) -> Result<Option<Vec<u8>>, ClusterError> {
    match fs::metadata(path) {
        Ok(meta) if meta.len() > max_bytes => return Err(damaged(path, "it is too large")),
        Ok(_) => {}
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(storage(path, e)),
    }
    fs::read(path).map(Some).map_err(|e| storage(path, e))
}

/// Replaces the file atomically and durably: after a power cut it has the old content or the new.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), ClusterError> {
    let attempt = || -> io::Result<()> {
        let folder = path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(folder)?;

        let new = path.with_extension("new");
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;

        fs::rename(&new, path)?;
        fs::File::open(folder)?.sync_all()
    };
    attempt().map_err(|e| storage(path, e))
}

/// Reads the membership saved in `repo`, if there is one.
pub fn load(repo: &Path) -> Result<Option<MemberFile>, ClusterError> {
    let path = member_path(repo);
    let Some(bytes) = read(&path, MAX_BYTES as u64)? else {
        return Ok(None);
    };

    let file: MemberFile = cbor::from_slice(&bytes, MAX_BYTES).map_err(|e| damaged(&path, e))?;
    if file.v != VERSION {
        return Err(damaged(&path, format!("unsupported version {}", file.v)));
    }

    let certificate = &file.certificate;
    // Other members check whether it has expired; here its fields only have to be consistent.
    match certificate.verify(&file.cluster, certificate.issued_ms) {
        Ok(()) if certificate.role == file.role && certificate.node == file.node => Ok(Some(file)),
        Ok(()) => Err(damaged(
            &path,
            "its role or node number does not match its certificate",
        )),
        Err(e) => Err(damaged(&path, e)),
    }
}

/// Saves a membership in `repo`.
pub fn save(repo: &Path, file: &MemberFile) -> Result<(), ClusterError> {
    write(&member_path(repo), &cbor::to_vec(file))
}

/// Saves a membership under a new key, which masters pass. A crash leaves both the old or both the
/// new: [`load_key`] takes the key that belongs to the saved membership.
pub(crate) fn save_with_key(
    repo: &Path,
    file: &MemberFile,
    key: Option<&ClusterKey>,
) -> Result<(), ClusterError> {
    let Some(key) = key else {
        return save(repo, file);
    };

    // After a crash, the current key may be only in the file that is about to be replaced.
    if let Some(current) = load_key(repo)? {
        save_key(repo, &current)?;
    }
    write(&next_key_path(repo), &key.to_bytes())?;
    save(repo, file)?;

    if let Err(error) = fs::rename(next_key_path(repo), key_path(repo)) {
        warn!(%error, "failed to delete the cluster's old key");
    }
    Ok(())
}

/// Removes the membership, the cluster's key and its settings from `repo`; missing ones are no
/// error.
pub fn remove(repo: &Path) -> Result<(), ClusterError> {
    let paths = [
        member_path(repo),
        key_path(repo),
        next_key_path(repo),
        MemberValues::path(repo),
        super::saved_time::path(repo),
    ];
    for path in paths {
        match fs::remove_file(&path).and_then(|()| fs::File::open(folder(repo))?.sync_all()) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(storage(&path, e)),
            _ => {}
        }
    }
    Ok(())
}

fn ended_path(repo: &Path) -> PathBuf {
    folder(repo).join("ended")
}

/// Notes that this master's membership has ended, so that its Raft log may be deleted.
pub fn mark_log_ended(repo: &Path) -> Result<(), ClusterError> {
    write(&ended_path(repo), b"")
}

/// Whether the Raft log in `repo` is that of a membership that has ended.
pub(crate) fn is_log_ended(repo: &Path) -> bool {
    ended_path(repo).exists()
}

/// Removes the marker of [`mark_log_ended`], once the log is deleted.
pub(crate) fn unmark_log_ended(repo: &Path) -> Result<(), ClusterError> {
    let path = ended_path(repo);
    fs::remove_file(&path)
        .and_then(|()| fs::File::open(folder(repo))?.sync_all())
        .map_err(|e| storage(&path, e))
}

/// Reads the cluster's key, which only masters have.
pub fn load_key(repo: &Path) -> Result<Option<ClusterKey>, ClusterError> {
    if let Some(next) = read_key(&next_key_path(repo))?
        && load(repo)?.is_some_and(|file| file.cluster == next.id())
    {
        return Ok(Some(next));
    }
    read_key(&key_path(repo))
}

fn read_key(path: &Path) -> Result<Option<ClusterKey>, ClusterError> {
    match read(path, MAX_BYTES as u64)? {
        Some(bytes) => ClusterKey::from_bytes(&bytes)
            .map(Some)
            .ok_or_else(|| damaged(path, "it does not contain a valid key")),
        None => Ok(None),
    }
}

/// Saves the cluster's key.
pub fn save_key(repo: &Path, key: &ClusterKey) -> Result<(), ClusterError> {
    write(&key_path(repo), &key.to_bytes())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use ipfs_kit_base::Keypair;

    use super::*;
    use crate::model::Subject;

    fn sample() -> (ClusterKey, MemberFile) {
        let key = ClusterKey::from_seed([3; 32]);
        let peer_key = Keypair::ed25519_from_bytes([1; 32]).unwrap().public();
        let master = MasterInfo {
            peer: peer_key.to_peer_id(),
            addrs: vec!["/ip4/127.0.0.1/tcp/1".parse().unwrap()],
        };
        let subject = Subject {
            peer_key,
            node: Some(NodeId::new(1, 5)),
            role: Role::Worker,
            epoch: 1,
        };
        (
            key.clone(),
            MemberFile::new(key.certify(subject, 1_000), vec![master]),
        )
    }

    #[test]
    fn the_files_are_read_back_and_private() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()).unwrap(), None);
        assert!(load_key(dir.path()).unwrap().is_none());

        let (key, file) = sample();
        save_key(dir.path(), &key).unwrap();
        save(dir.path(), &file).unwrap();
        save(dir.path(), &file).unwrap();

        assert_eq!(load(dir.path()).unwrap(), Some(file));
        assert_eq!(load_key(dir.path()).unwrap().unwrap().id(), key.id());
        for path in [member_path(dir.path()), key_path(dir.path())] {
            assert_eq!(
                fs::metadata(path).unwrap().permissions().mode() & 0o777,
                0o600
            );
        }
    }

    #[test]
    fn damaged_files_are_errors_that_name_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let (_, file) = sample();
        save(dir.path(), &file).unwrap();
        let path = member_path(dir.path());
        let good = fs::read(&path).unwrap();

        for bad in [&good[..good.len() / 2], b"", &vec![0u8; MAX_BYTES + 1]] {
            fs::write(&path, bad).unwrap();
            let error = load(dir.path()).unwrap_err();
            assert!(matches!(error, ClusterError::Membership { .. }), "{error}");
        }

        let mut promoted = file.clone();
        promoted.role = Role::Master;
        save(dir.path(), &promoted).unwrap();
        assert!(load(dir.path()).is_err());

        fs::write(key_path(dir.path()), b"no key").unwrap();
        assert!(load_key(dir.path()).is_err());
    }
}
