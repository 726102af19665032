//! Recovery from the loss of masters: a cluster continues with one master, from that master's repo
//! or from a backup.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, PeerId, Role, cbor, frame, time};
use ipfs_kit_store::{Repo, sync_dir};

use crate::link::Link;
use crate::local::member_file::{self, MemberFile};
use crate::model::{ClusterError, ClusterId, ClusterKey, MasterInfo, MemberInfo, Subject, storage};
use crate::raft;
use crate::raft::{NewEpoch, Timing};

/// The first bytes of a backup.
const MAGIC: &[u8; 8] = b"IPKCLUS1";
/// The size limit of a backup's [`Header`].
const MAX_HEADER_BYTES: usize = 4096;
/// The path of the Raft snapshot, relative to the repo.
const SNAPSHOT: &str = "raft/snapshots/current.snapshot";

/// The header of a backup, before the snapshot of the state.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    /// The cluster's private key.
    #[serde(with = "serde_bytes")]
    key: Vec<u8>,
    /// Raft's timers.
    timing: Option<Timing>,
}

/// A cluster that continues with one master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's new epoch.
    pub epoch: u16,
    /// The masters that are no longer members.
    pub removed: Vec<PeerId>,
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> ClusterError + '_ {
    |e| ClusterError::Storage {
        kind: HasKind::kind(&e),
        message: format!("{}: {e}", path.display()),
    }
}

fn damaged(path: &Path, reason: &str) -> ClusterError {
    let message = format!(
        "failed to restore {}: {reason}; use another backup",
        path.display()
    );
    ClusterError::Refused {
        kind: Kind::Corrupt,
        message,
    }
}

/// Saves the membership of the only master of the new epoch.
fn save(
    repo: &Repo,
    key: &ClusterKey,
    renewed: NewEpoch,
    me: MasterInfo,
    timing: Option<Timing>,
    predecessors: Vec<MasterInfo>,
) -> Result<Recovery, ClusterError> {
    let NewEpoch {
        epoch,
        node,
        removed,
        keys,
    } = renewed;
    let subject = Subject {
        peer_key: repo.keypair().public(),
        node: Some(node),
        role: Role::Master,
        epoch,
    };

    let mut file = MemberFile::new(key.certify(subject, time::unix_ms()), vec![me]);
    file.timing = timing;
    file.predecessors = predecessors;
    file.former = keys.before(key.id()).to_vec();
    member_file::save(repo.dir(), &file)?;

    Ok(Recovery {
        cluster: file.cluster,
        epoch,
        removed,
    })
}

fn member(repo: &Repo, me: &MasterInfo) -> MemberInfo {
    MemberInfo {
        peer: me.peer,
        storage_id: repo.storage_id(),
        role: Role::Master,
        addrs: me.addrs.clone(),
    }
}

fn unreadable(backup: &Path) -> impl Fn(io::Error) -> ClusterError + '_ {
    |error| match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged(backup, "the file is truncated"),
        _ => damaged(backup, &error.to_string()),
    }
}

/// Reads a backup up to its snapshot; returns its key and timers. Errors name it as `backup`.
pub fn read_header(
    from: &mut impl Read,
    backup: &Path,
) -> Result<(ClusterKey, Option<Timing>), ClusterError> {
    let mut start = [0; MAGIC.len() + size_of::<u32>()];
    from.read_exact(&mut start)
        .map_err(|_| damaged(backup, "the file is not a cluster backup"))?;
    let (magic, length) = start.split_at(MAGIC.len());
    let length = u32::from_be_bytes(length.try_into().unwrap_or_default()) as usize;
    if magic != MAGIC || length > MAX_HEADER_BYTES {
        return Err(damaged(
            backup,
            "the file is not a cluster backup, or was written by a newer ipfs-kit",
        ));
    }

    let mut header = vec![0; length];
    from.read_exact(&mut header).map_err(unreadable(backup))?;
    let header: Header =
        cbor::from_slice(&header, MAX_HEADER_BYTES).map_err(|e| damaged(backup, &e.to_string()))?;
    let key = ClusterKey::from_bytes(&header.key)
        .ok_or_else(|| damaged(backup, "its cluster key is invalid"))?;
    Ok((key, header.timing))
}

/// Puts a backup's snapshot into a repo; returns its key and timers.
fn unpack(repo: &Repo, backup: &Path) -> Result<(ClusterKey, Option<Timing>), ClusterError> {
    let mut from = File::open(backup).map_err(io_error(backup))?;
    let header = read_header(&mut from, backup)?;

    let to = repo.dir().join(SNAPSHOT);
    let mut write = || {
        fs::create_dir_all(to.parent().unwrap_or(&to))?;
        let mut out = File::create(&to)?;
        io::copy(&mut from, &mut out)?;
        out.sync_all()
    };
    write().map_err(io_error(&to))?;

    raft::check_snapshot(&to).map_err(unreadable(backup))?;
    Ok(header)
}

/// Starts a new epoch with this stopped master as the only one. `timing` replaces Raft's timers.
pub async fn recover_timed(repo: &Repo, timing: Option<Timing>) -> Result<Recovery, ClusterError> {
    let file = member_file::load(repo.dir())?.ok_or(ClusterError::NotMember)?;
    let key = member_file::load_key(repo.dir())?.filter(|_| file.role == Role::Master);
    let Some(key) = key else {
        let message = format!(
            "this is the repo of a {}, which does not have the cluster's state; use a master's repo",
            file.role
        );
        return Err(ClusterError::Refused {
            kind: Kind::Invalid,
            message,
        });
    };

    let known = file
        .masters
        .iter()
        .find(|master| master.peer == repo.peer_id());
    let me = MasterInfo {
        peer: repo.peer_id(),
        addrs: known.map(|me| me.addrs.clone()).unwrap_or_default(),
    };

    let (renewed, _) = raft::renew(repo, member(repo, &me), file.node, None).await?;
    save(repo, &key, renewed, me, timing.or(file.timing), Vec::new())
}

/// Writes the cluster's key and a fresh snapshot to a new file, and returns the file's size.
pub async fn backup(link: &Link, to: &Path) -> Result<u64, ClusterError> {
    let master = link.master("make backups of the cluster")?;
    link.catch_up(crate::link::REQUEST_TIMEOUT).await?;
    tokio::select! {
        biased;
        built = master.raft.snapshot_now() => built.map_err(storage)?,
        error = master.raft.snapshot_failure() => return Err(ClusterError::Storage {
            kind: HasKind::kind(&error),
            message: format!("failed to write a snapshot of the state in this master's repo: {error}"),
        }),
    }

    let header = Header {
        key: master.key.to_bytes(),
        timing: link.timing,
    };
    let snapshot = link.repo.dir().join(SNAPSHOT);
    let to = to.to_owned();

    let writing = ipfs_kit_base::spawn_blocking(move || {
        let mut out = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&to)
            .map_err(io_error(&to))?;
        let mut write = || {
            out.write_all(MAGIC)?;
            out.write_all(&frame::encode(&header).map_err(io::Error::other)?)?;
            io::copy(&mut File::open(&snapshot)?, &mut out)?;
            out.sync_all()?;
            std::path::absolute(&to)?
                .parent()
                .map_or(Ok(()), sync_dir)?;
            out.metadata().map(|metadata| metadata.len())
        };

        // Delete a partial backup, which could be mistaken for a complete one.
        write()
            .inspect_err(|_| drop(fs::remove_file(&to)))
            .map_err(io_error(&to))
    });
    writing.await.map_err(|_| ClusterError::Stopped)?
}

/// Restores a backup into a repo without a membership, which becomes the only master's.
/// With `new_key`, it is the master of another cluster, which no member of the saved one follows.
pub async fn restore(
    repo: &Repo,
    backup: &Path,
    new_key: Option<ClusterKey>,
) -> Result<Recovery, ClusterError> {
    match member_file::load(repo.dir())? {
        // That master has never served.
        Some(file) if file.refused_for.is_some() => member_file::remove(repo.dir())?,
        Some(MemberFile { cluster, role, .. }) => {
            return Err(ClusterError::AlreadyMember { cluster, role });
        }
        None => {}
    }

    let target = repo.clone();
    let backup = backup.to_owned();
    let reading = ipfs_kit_base::spawn_blocking(move || {
        // The repo may have the log of an ended membership, or of an interrupted restore.
        target.remove_raft("cluster").map_err(storage)?;
        unpack(&target, &backup)
    });
    let (saved_key, timing) = reading.await.map_err(|_| ClusterError::Stopped)??;
    let new_id = new_key.as_ref().map(ClusterKey::id);
    let key = new_key.unwrap_or(saved_key);

    if member_file::is_log_ended(repo.dir()) {
        member_file::unmark_log_ended(repo.dir())?;
    }
    member_file::save_key(repo.dir(), &key)?;

    let me = MasterInfo {
        peer: repo.peer_id(),
        addrs: Vec::new(),
    };
    let (renewed, mut predecessors) = raft::renew(repo, member(repo, &me), None, new_id).await?;
    if new_id.is_some() {
        predecessors.clear();
    }
    save(repo, &key, renewed, me, timing, predecessors)
}
