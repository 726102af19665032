//! Founds or finds a cluster from static settings: a secret, the masters' addresses, and their
//! expected number.
//!
//! A node asks every address ([`survey`]) and proves its secret ([`wire`]). A master of an existing
//! cluster answers with a join token. Otherwise the candidates agree on a founder ([`ballot`]).
//! Invariants: a vote is on disk before another node reads it, and a repo that has heard of a
//! cluster never votes again.

pub mod ballot;
pub mod survey;
#[cfg(test)]
mod tests;
pub mod wire;

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use ipfs_kit_base::{Kind, Multiaddr, PeerId, Role, cbor};
use ipfs_kit_net::Net;

use super::local::member_file;
use super::model::{ClusterError, refused, secret::Secret, timing::Timing};
use ballot::Ballot;

/// The size limit of the secret file and of the saved vote.
const MAX_FILE_BYTES: usize = 16 * 1024;

/// The settings by which a node founds or finds its cluster.
#[derive(Clone, Debug)]
pub struct FoundingOptions {
    /// The file with the cluster's secrets, read at each use. A master that founds alone needs
    /// none.
    pub secret_file: Option<PathBuf>,
    pub join: Vec<Multiaddr>,
    /// How many masters found the cluster; without it this node only joins.
    pub expect: Option<usize>,
    pub timing: Timing,
    /// The role to join in; `None` for the secret's role.
    pub role: Option<Role>,
    /// Whether the node accepts a lesser role if its secret does not admit `role`.
    pub or_lesser: bool,
    /// An id that a node shares with its successor after its disk is wiped.
    pub place: u64,
}

/// As [`FoundingOptions::secrets`].
pub fn secrets_in(file: Option<&Path>) -> Result<Vec<Secret>, ClusterError> {
    let Some(path) = file else {
        return Ok(Vec::new());
    };

    let read = File::open(path).and_then(|mut file| read_secrets(&mut file));
    read.map_err(|error| {
        let kind = if error.kind() == io::ErrorKind::NotFound {
            Kind::Offline
        } else {
            Kind::Invalid
        };
        let path = path.display();
        refused(
            kind,
            format!("failed to read `cluster.secret_file` {path}: {error}"),
        )
    })
}

impl FoundingOptions {
    /// Reads the secret file. A missing or empty file is an error of the kind `Offline`, since it
    /// may still be written.
    pub fn secrets(&self) -> Result<Vec<Secret>, ClusterError> {
        secrets_in(self.secret_file.as_deref())
    }

    /// The role to join in.
    pub fn role(&self) -> Result<Role, ClusterError> {
        let highest = self
            .secrets()?
            .iter()
            .map(|secret| secret.role)
            .min()
            .unwrap_or(Role::Master);

        match self.role.unwrap_or(highest) {
            role if role >= highest || self.or_lesser => Ok(role.max(highest)),
            role => Err(refused(
                Kind::Denied,
                format!(
                    "`cluster.secret_file` has a {highest}'s secret, which does not admit a {role}"
                ),
            )),
        }
    }
}

/// Reads a file of secrets; one without any counts as missing.
pub fn read_secrets(file: &mut dyn Read) -> io::Result<Vec<Secret>> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "the file is larger than {} KiB",
            MAX_FILE_BYTES / 1024
        )));
    }

    let secrets = Secret::parse_all(&bytes).map_err(io::Error::other)?;
    if secrets.is_empty() {
        Err(io::Error::new(io::ErrorKind::NotFound, "the file is empty"))
    } else {
        Ok(secrets)
    }
}

/// The content of `cluster/founding.cbor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The node knows of no cluster, and has cast this vote.
    Voting(Option<Ballot>),
    /// The cluster exists.
    Founded,
}

/// This node's part in founding.
pub struct Founding {
    pub options: FoundingOptions,
    net: Net,
    path: PathBuf,
    stage: Mutex<Stage>,
    /// Masters that have proved the secret here; the join list need not name them.
    callers: Mutex<BTreeSet<PeerId>>,
    /// Notified when a master is added to `callers`.
    pub called: Notify,
    /// The last logged error of the file of secrets.
    secrets_error: Mutex<Option<String>>,
}

impl Founding {
    /// Reads the stage from the repo.
    pub fn open(options: FoundingOptions, net: Net, repo: &Path) -> Result<Self, ClusterError> {
        let path = repo.join("cluster/founding.cbor");
        let stage = match member_file::read(&path, MAX_FILE_BYTES as u64)? {
            Some(bytes) => cbor::from_slice(&bytes, MAX_FILE_BYTES)
                .map_err(|e| member_file::damaged(&path, e))?,
            None => Stage::Voting(None),
        };

        let founding = Founding {
            options,
            net,
            path,
            stage: stage.into(),
            callers: Mutex::default(),
            called: Notify::new(),
            secrets_error: Mutex::default(),
        };

        if member_file::load(repo)?.is_some() || member_file::is_log_ended(repo) {
            founding.save(Stage::Founded)?;
        }
        Ok(founding)
    }

    /// The secrets that admit callers. An error is logged once, because any peer can cause this
    /// call.
    fn admitting_secrets(&self) -> Vec<Secret> {
        let secrets = self.options.secrets();
        let error = secrets.as_ref().err().map(ToString::to_string);
        let previous = std::mem::replace(&mut *self.secrets_error.lock(), error.clone());
        if let Some(error) = error.filter(|error| previous.as_ref() != Some(error)) {
            warn!("nodes cannot join through this master with a secret: {error}");
        }
        secrets.unwrap_or_default()
    }

    pub fn stage(&self) -> Stage {
        self.stage.lock().clone()
    }

    /// Makes the stage durable, and then visible.
    pub fn save(&self, stage: Stage) -> Result<(), ClusterError> {
        if self.stage() != stage {
            member_file::write(&self.path, &cbor::to_vec(&stage))?;
            *self.stage.lock() = stage;
        }
        Ok(())
    }
}
