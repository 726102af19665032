//! [`KuboFolder`]: the folder of a Kubo repo as the source of an import. It is locked against a
//! running Kubo, and never written.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use data_encoding::{BASE32_NOPAD, BASE64};
use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use rustix::fs::{FlockOperation, fcntl_lock};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, Keypair, OrderBy};
use ipfs_kit_store::{Pin, keys::check_key_name};

use super::{
    ImportSource, Skipped, SourceBlock, TransferError, filestore, flatfs::FlatFs,
    leveldb::Datastore, open, skipped_keys,
};
use crate::content::ContentError;

/// Maximum bytes of a version, settings or key file.
const MAX_SMALL_BYTES: u64 = 1 << 20;
/// Supported versions of Kubo repos: from the first that stores blocks by multihash to the newest
/// known.
const VERSIONS: std::ops::RangeInclusive<u32> = 12..=18;
/// The advice for an unsupported datastore.
pub(super) const USE_API_HINT: &str =
    "start Kubo on the repo and import from its API with `--from-kubo ADDRESS`";
const NOT_A_REPO: &str =
    "it has no datastore_spec; expected the folder of a Kubo repo, such as ~/.ipfs";

/// The folder of a Kubo repo.
pub struct KuboFolder {
    dir: PathBuf,
    blocks: FlatFs,
    datastore: Arc<Datastore>,
    keys_taken: bool,
    // Keeps Kubo from starting on the folder. `None` without a lock file, as after a clean exit of
    // Kubo.
    _lock: Option<File>,
}

/// Reads a small file; `None` when it is not there.
fn read_small_file(path: &Path) -> Result<Option<Vec<u8>>, ContentError> {
    let mut out = Vec::new();
    match open(path).and_then(|file| file.take(MAX_SMALL_BYTES).read_to_end(&mut out)) {
        Ok(_) => Ok(Some(out)),
        Err(e)
            if matches!(
                e.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(None)
        }
        Err(e) => Err(ContentError::io(path, e)),
    }
}

fn unusable(dir: &Path, reason: impl Into<String>) -> ContentError {
    TransferError::NotOne {
        dir: dir.into(),
        reason: reason.into(),
    }
    .into()
}

/// Takes a shared lock on the file that a running Kubo locks exclusively.
fn lock(dir: &Path) -> Result<Option<File>, ContentError> {
    let path = dir.join("repo.lock");
    let file = match open(&path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(ContentError::io(path, e)),
    };

    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => {
            Err(TransferError::KuboRuns { dir: dir.into() }.into())
        }
        Err(e) => Err(ContentError::io(path, e)),
    }
}

/// The folders of the block store and the LevelDB, as in its `datastore_spec`.
pub(super) fn datastore_paths(dir: &Path, spec: &[u8]) -> Result<(PathBuf, PathBuf), ContentError> {
    let spec: Value = serde_json::from_slice(spec)
        .map_err(|e| unusable(dir, format!("invalid datastore_spec: {e}")))?;
    let mounts = match spec["type"].as_str() {
        Some("mount") => spec["mounts"].as_array().cloned().unwrap_or_default(),
        other => {
            let kind = other.unwrap_or("unknown");
            return Err(unusable(
                dir,
                format!("its datastore is {kind:?}, not flatfs with leveldb; {USE_API_HINT}"),
            ));
        }
    };

    let find = |mountpoint: &str, kind: &str| -> Result<PathBuf, ContentError> {
        let mount = mounts
            .iter()
            .find(|mount| mount["mountpoint"] == mountpoint);
        let found = mount
            .and_then(|mount| mount["type"].as_str())
            .unwrap_or("nothing");
        if found != kind {
            return Err(unusable(
                dir,
                format!("its datastore at {mountpoint} is {found:?}, not {kind:?}; {USE_API_HINT}"),
            ));
        }

        let path = mount
            .and_then(|mount| mount["path"].as_str())
            .filter(|path| !path.is_empty());
        path.map(|path| dir.join(path)).ok_or_else(|| {
            unusable(
                dir,
                format!("its datastore_spec has no path for {mountpoint}"),
            )
        })
    };

    Ok((find("/blocks", "flatfs")?, find("/", "levelds")?))
}

impl KuboFolder {
    /// Opens the folder; copies of small files are made in `scratch`.
    pub async fn open(dir: &Path, scratch: PathBuf) -> Result<KuboFolder, ContentError> {
        let dir = dir.to_owned();
        let task = ipfs_kit_base::spawn_blocking(move || {
            let Some(spec) = read_small_file(&dir.join("datastore_spec"))? else {
                return Err(unusable(&dir, NOT_A_REPO));
            };
            let (blocks, datastore) = datastore_paths(&dir, &spec)?;

            let version = read_small_file(&dir.join("version"))?.unwrap_or_default();
            let version = String::from_utf8_lossy(&version).trim().to_owned();
            if !version
                .parse()
                .is_ok_and(|version: u32| VERSIONS.contains(&version))
            {
                let reason = format!(
                    "unsupported Kubo repo version {version:?}, expected {} to {}; run \
                     `ipfs repo migrate`, or {USE_API_HINT}",
                    VERSIONS.start(),
                    VERSIONS.end()
                );
                return Err(unusable(&dir, reason));
            }

            let lock = lock(&dir)?;
            let blocks = FlatFs::open(&blocks)?;
            let datastore = Arc::new(Datastore::copy(&datastore, &scratch)?);
            Ok(KuboFolder {
                dir,
                blocks,
                datastore,
                keys_taken: false,
                _lock: lock,
            })
        });
        task.await.map_err(ContentError::joined)?
    }

    /// Set when the caller imports the keys, so that they are not reported as skipped.
    pub fn keys_taken(self, keys_taken: bool) -> KuboFolder {
        KuboFolder { keys_taken, ..self }
    }

    /// Whether Kubo is in a private network. A key that cannot be looked up counts as present.
    pub fn has_swarm_key(&self) -> bool {
        self.dir.join("swarm.key").try_exists().unwrap_or(true)
    }
}

impl ImportSource for KuboFolder {
    fn name(&self) -> String {
        self.dir.display().to_string()
    }

    fn pins(&self) -> BoxStream<'_, Result<Pin, ContentError>> {
        let (sender, pins) = mpsc::channel(256);
        let datastore = self.datastore.clone();
        let read = async move { datastore.pins(sender).await.err().map(Err) };
        let end = read.into_stream().filter_map(std::future::ready);
        stream::select(ReceiverStream::new(pins), end).boxed()
    }

    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>> {
        self.datastore.files_root().boxed()
    }

    fn block(&self, cid: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>> {
        let blocks = self.blocks.clone();
        let dir = self.dir.clone();
        async move {
            let stored = ipfs_kit_base::spawn_blocking(move || blocks.read(&cid))
                .await
                .map_err(ContentError::joined)?;
            if !matches!(stored, SourceBlock::Missing) {
                return Ok(stored);
            }

            let Some(record) = self.datastore.row(filestore::key(&cid)).await? else {
                return Ok(SourceBlock::Missing);
            };
            let read = move || filestore::read(&cid, &record, dir.parent().unwrap_or(&dir));
            ipfs_kit_base::spawn_blocking(read)
                .await
                .map_err(ContentError::joined)
        }
        .boxed()
    }

    fn left(&self) -> BoxFuture<'_, Result<Vec<Skipped>, ContentError>> {
        async {
            if self.keys_taken {
                return Ok(Vec::new());
            }

            let (keys, mut skipped) = KuboKeys {
                dir: self.dir.clone(),
            }
            .named()?;
            skipped.extend(skipped_keys(
                keys.into_iter().map(|(name, _)| name).collect(),
            ));
            Ok(skipped)
        }
        .boxed()
    }
}

/// A key's name, and the key in libp2p's protobuf encoding.
pub type NamedKey = (String, Vec<u8>);

/// The keys of a Kubo repo's folder.
pub struct KuboKeys {
    dir: PathBuf,
}

impl KuboKeys {
    /// The keys of the repo in `dir`; anything but a Kubo repo is refused.
    pub fn open(dir: &Path) -> Result<KuboKeys, ContentError> {
        if read_small_file(&dir.join("datastore_spec"))?.is_none() {
            return Err(unusable(dir, NOT_A_REPO));
        }
        Ok(KuboKeys { dir: dir.into() })
    }

    /// As [`KuboKeys::open`], but refuses a repo on which Kubo runs, as its import would.
    pub fn open_stopped(dir: &Path) -> Result<KuboKeys, ContentError> {
        lock(dir)?;
        KuboKeys::open(dir)
    }

    /// The keys sorted by name, and skipped files: invalid keys, and names that are not allowed
    /// here.
    pub fn named(&self) -> Result<(Vec<NamedKey>, Vec<Skipped>), ContentError> {
        let dir = self.dir.join("keystore");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok((Vec::new(), Vec::new())),
            Err(e) => return Err(ContentError::io(dir, e)),
        };

        let mut keys = Vec::new();
        let mut skipped = Vec::new();
        for entry in entries {
            let path = entry.map_err(|e| ContentError::io(&dir, e))?.path();
            let file = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            let name = file.strip_prefix("key_").and_then(|encoded| {
                let name = BASE32_NOPAD
                    .decode(encoded.to_uppercase().as_bytes())
                    .ok()?;
                String::from_utf8(name).ok()
            });

            let read = || {
                let name = name.clone().ok_or("invalid name for a key file")?;
                check_key_name(&name).map_err(|e| e.to_string())?;
                let bytes = read_small_file(&path)
                    .map_err(|e| e.to_string())?
                    .unwrap_or_default();
                Keypair::from_protobuf_encoding(&bytes).map_err(|e| e.to_string())?;
                Ok::<_, String>((name, bytes))
            };
            match read() {
                Ok(key) => keys.push(key),
                Err(reason) => skipped.push(Skipped {
                    what: Skipped::KEY.into(),
                    name: name.clone().unwrap_or(file),
                    reason,
                }),
            }
        }

        keys.order_by(|a, b| a.0.cmp(&b.0));
        Ok((keys, skipped))
    }

    /// The node's own key.
    pub fn identity(&self) -> Result<Keypair, ContentError> {
        let text = read_small_file(&self.dir.join("config"))?;
        let key = text
            .ok_or_else(|| "the file is missing".to_owned())
            .and_then(|text| identity_from_config(&text));
        key.map_err(|reason| {
            unusable(
                &self.dir,
                format!("its config has no identity to import: {reason}"),
            )
        })
    }
}

/// Decodes the private key in Kubo's config.
pub(super) fn identity_from_config(settings: &[u8]) -> Result<Keypair, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Settings {
        identity: Identity,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Identity {
        #[serde(default)]
        priv_key: String,
    }

    let settings: Settings = serde_json::from_slice(settings).map_err(|e| e.to_string())?;
    let bytes = BASE64
        .decode(settings.identity.priv_key.as_bytes())
        .map_err(|e| e.to_string())?;
    Keypair::from_protobuf_encoding(&bytes).map_err(|e| e.to_string())
}
