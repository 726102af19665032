//! [`Registry`]: the library's form of `ipfs-kit dataset` and `ipfs-kit model`.

use tokio_util::sync::CancellationToken;

use tokio::runtime::Handle;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use ipfs_kit_base::{Cid, Kind, spawn_blocking};
use ipfs_kit_config::DEFAULT_TIMEOUT;
use ipfs_kit_datasets::{Collection, Draft, List, Log, check_alias, check_name};
use ipfs_kit_server::http::rest::registry::{RegistryRemoval, RegistryTag};

use super::parse_cid;
use crate::{
    Client, ClientError,
    pull::{self, Existing, Source},
    push::{Pending, PushFiles},
    routes,
    survey::Survey,
};

/// The numbered versions of datasets, or of models. See `examples/12_datasets_and_jobs.rs`.
///
/// A *reference* is `NAME` (the latest version), `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID`.
#[derive(Clone)]
pub struct Registry {
    pub(super) client: Client,
    pub(super) kind: Collection,
}

/// A version of a dataset or model.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Version {
    /// The name of the dataset or model.
    pub name: String,
    /// The version number, from 1.
    pub number: u32,
    /// The full reference, such as `dataset:pets@3`, which is also a valid input of a job.
    pub reference: String,
    /// The CID of the version's manifest. `NAME@ID` always means this version.
    pub id: Cid,
    /// The CID of the files.
    pub cid: Cid,
    /// The description of the change.
    pub message: Option<String>,
    /// The aliases that point to this version.
    pub aliases: Vec<String>,
    /// Measured numbers, by name.
    pub metrics: BTreeMap<String, f64>,
    /// The settings that the version was made with, by name.
    pub params: BTreeMap<String, String>,
    /// The references or CIDs that the version was made from.
    pub sources: Vec<String>,
    /// Whether the cluster's leader was unreachable, so that later changes may be missing.
    pub stale: bool,
    /// Warnings for the user, such as missing copies, or hidden files that a push left out.
    pub warnings: Vec<String>,
}

/// The options of [`Registry::push`] and [`Registry::push_cid`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct PushOptions {
    message: Option<String>,
    metrics: BTreeMap<String, f64>,
    params: BTreeMap<String, String>,
    sources: Vec<String>,
    aliases: BTreeSet<String>,
    hidden: bool,
    rehash: bool,
    force: bool,
    chunker: Option<String>,
    copies: Option<u8>,
    cache_folder: Option<PathBuf>,
}

impl PushOptions {
    /// Describes the change.
    pub fn message(mut self, message: impl Into<String>) -> Self {
        self.message = Some(message.into());
        self
    }

    /// Adds a measured number, which must be finite.
    pub fn metric(mut self, name: impl Into<String>, value: f64) -> Self {
        self.metrics.insert(name.into(), value);
        self
    }

    /// Adds a setting that the version was made with.
    pub fn param(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.params.insert(name.into(), value.into());
        self
    }

    /// Adds something that the version was made from: `dataset:NAME`, `model:NAME@3` or a CID.
    pub fn source(mut self, source: impl Into<String>) -> Self {
        self.sources.push(source.into());
        self
    }

    /// Moves an alias to the new version.
    pub fn alias(mut self, alias: impl Into<String>) -> Self {
        self.aliases.insert(alias.into());
        self
    }

    /// Includes files whose names start with a dot. Those of Zarr are always included.
    pub fn hidden(mut self, hidden: bool) -> Self {
        self.hidden = hidden;
        self
    }

    /// Reads all files, including those that seem unchanged since the last push.
    pub fn rehash(mut self, rehash: bool) -> Self {
        self.rehash = rehash;
        self
    }

    /// Pushes a folder even if that undoes versions or drops files which it has not pulled.
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Sets the chunker, such as `buzhash`, which the name remembers for its later pushes.
    pub fn chunker(mut self, chunker: impl Into<String>) -> Self {
        self.chunker = Some(chunker.into());
        self
    }

    /// Sets the number of copies in the cluster, which the name remembers for its later pushes.
    pub fn copies(mut self, copies: u8) -> Self {
        self.copies = Some(copies);
        self
    }

    /// Sets the folder in whose subfolder `ipfs_kit` the CIDs of pushed files and the versions of
    /// folders are kept. The default is `$XDG_CACHE_HOME` or `~/.cache`, as for the command.
    pub fn cache_folder(mut self, folder: impl Into<PathBuf>) -> Self {
        // The cache deletes old files, so it must not share a folder with the caller's.
        self.cache_folder = Some(folder.into().join("ipfs_kit"));
        self
    }

    /// Validates the options, so that a mistake is reported before the upload.
    fn into_draft(self, name: &str) -> Result<Draft, ClientError> {
        for alias in &self.aliases {
            check_alias(alias).map_err(ClientError::refused)?;
        }
        if let Some((metric, value)) = self.metrics.iter().find(|(_, value)| !value.is_finite()) {
            return Err(ClientError::Refused {
                kind: Kind::Invalid,
                message: format!("invalid metric `{metric}={value}`: expected a finite number"),
            });
        }

        Ok(Draft {
            name: check_name(name).map_err(ClientError::refused)?,
            message: self.message,
            metrics: self.metrics,
            params: self.params,
            sources: self.sources,
            aliases: self.aliases,
            chunker: self.chunker,
            copies: self.copies,
            ..Draft::default()
        })
    }
}

impl Registry {
    /// Stores a local folder or file as the next version of `name`, and waits for the cluster's
    /// copies. A push that equals the latest version returns that version.
    ///
    /// Symbolic links are followed, and a folder's `.ipfsignore` applies. Unchanged files are not
    /// read again. A folder whose last pull or push is not the latest version is refused, and so
    /// is one without a recorded pull or push that lacks files of the latest version, unless you set
    /// [`PushOptions::force`]. Check [`Version::warnings`].
    pub async fn push(
        &self,
        name: &str,
        path: impl AsRef<Path>,
        options: PushOptions,
    ) -> Result<Version, ClientError> {
        if self.client.node_has_stopped() {
            return Err(ClientError::Refused {
                kind: Kind::Offline,
                message: format!("cannot push `{name}`: the node has stopped; start a new one"),
            });
        }

        let PushOptions {
            hidden,
            rehash,
            force,
            ..
        } = options;
        let cache_folder = options.cache_folder.clone();
        let draft = options.into_draft(name)?;

        // To the upload, a bare `-` would mean standard input.
        let path = match path.as_ref() {
            path if path.as_os_str() == "-" => Path::new("./-"),
            path => path,
        };
        let files = PushFiles {
            path: path.to_owned(),
            survey: Some(Survey::for_push(path, hidden, &[]).await?),
            rehash,
            force,
            cache_folder,
            is_local: self.client.is_local(),
        };

        let client = self.client.for_transfer();
        let uploaded = client
            .upload_version(self.kind, &draft, files, |_| ())
            .await?;
        self.commit(uploaded, draft).await
    }

    /// As [`Registry::push`], for a folder or file that is in IPFS already.
    pub async fn push_cid(
        &self,
        name: &str,
        cid: Cid,
        options: PushOptions,
    ) -> Result<Version, ClientError> {
        let draft = options.into_draft(name)?;
        self.commit(Pending::already_stored(cid.to_string()), draft)
            .await
    }

    async fn commit(&self, content: Pending, draft: Draft) -> Result<Version, ClientError> {
        let client = self.client.for_transfer();
        let no_wait = false;
        let is_unchecked = content.is_unchecked;
        let committing = client.commit_version(self.kind, content, draft, no_wait);
        let mut version = committing.await?;

        if is_unchecked && version.version > 1 {
            version.warnings.push(
                "no pull or push of this name is recorded for this folder, so it was not checked \
                 for changes that others have made to its files"
                    .into(),
            );
        }
        Version::from_reply(version)
    }

    /// Looks up a version. An alias or the latest version is an error while the cluster's leader is
    /// out of reach, also for a pull.
    pub async fn get(&self, reference: &str) -> Result<Version, ClientError> {
        let query = [("kind", self.kind.name()), ("arg", reference)];
        let reply = self.client.call(routes::REGISTRY_VERSION, &query);
        Version::from_reply(reply.await?)
    }

    /// Writes the files of a version to a folder, which must be new or empty, and records that
    /// version for the folder's next push. The files are on the disk when this returns. A pull that
    /// was interrupted, or whose future was dropped, continues when you repeat it.
    pub async fn pull(
        &self,
        reference: &str,
        folder: impl AsRef<Path>,
    ) -> Result<Version, ClientError> {
        let folder = folder.as_ref();
        if !pull::can_fill(folder) {
            return Err(ClientError::File {
                path: folder.display().to_string(),
                kind: Kind::Conflict,
                reason: "expected a new or empty folder, so that versions do not mix".into(),
            });
        }
        self.update(reference, folder).await
    }

    /// As [`Registry::pull`], and also brings a folder with another version to this one, by writing
    /// only the differences. Local changes stay; if the version changes the same files, it fails
    /// with [`Kind::Conflict`] and changes nothing.
    pub async fn update(
        &self,
        reference: &str,
        folder: impl AsRef<Path>,
    ) -> Result<Version, ClientError> {
        let patience = self.client.timeout().unwrap_or(DEFAULT_TIMEOUT);
        let source = Source::find(&self.client, self.kind, reference, Some(patience)).await?;
        let mut version = source.location.version.clone();

        let folder = folder.as_ref().to_owned();
        let stop = CancellationToken::new();
        let _stops_when_dropped = stop.clone().drop_guard();
        let runtime = Handle::current();
        let pulling = spawn_blocking(move || {
            runtime.block_on(source.pull(&folder, Existing::KeepChanges, &(), &stop))
        });

        let outcome = pulling.await.map_err(|error| ClientError::Refused {
            kind: Kind::Bug,
            message: error.to_string(),
        })??;
        version.warnings.extend(outcome.warnings);
        Version::from_reply(version)
    }

    /// Lists the latest version of each name.
    pub async fn list(&self) -> Result<Vec<Version>, ClientError> {
        let query = [("kind", self.kind.name())];
        let list: List = self.client.call(routes::REGISTRY, &query).await?;
        from_list(list.versions, list.stale, &list.warnings)
    }

    /// Lists the versions of a name, newest first.
    pub async fn versions(&self, name: &str) -> Result<Vec<Version>, ClientError> {
        let query = [("kind", self.kind.name()), ("arg", name)];
        let log: Log = self.client.call(routes::REGISTRY_LOG, &query).await?;
        from_list(log.versions, log.stale, &log.warnings)
    }

    /// Points an alias, such as `production`, to a version.
    pub async fn tag(&self, reference: &str, alias: &str) -> Result<Version, ClientError> {
        self.move_alias(reference, alias, false).await
    }

    /// Removes an alias of a name. If the reference names a version, such as `pets@3`, it fails
    /// unless the alias still points to that one.
    pub async fn untag(&self, reference: &str, alias: &str) -> Result<(), ClientError> {
        self.move_alias(reference, alias, true).await.map(drop)
    }

    async fn move_alias(
        &self,
        reference: &str,
        alias: &str,
        remove: bool,
    ) -> Result<Version, ClientError> {
        let request = RegistryTag {
            kind: self.kind,
            reference: reference.into(),
            alias: alias.into(),
            remove,
            expected: None,
        };
        let reply = self.client.post(routes::REGISTRY_TAG, &request);
        Version::from_reply(reply.await?)
    }

    /// Removes one version, such as `pets@3`, and releases its files. Fails if it has an alias.
    pub async fn remove(&self, reference: &str) -> Result<(), ClientError> {
        let request = RegistryRemoval {
            kind: self.kind,
            reference: reference.into(),
            all: false,
            force: false,
        };
        self.client
            .post(routes::REGISTRY_RM, &request)
            .await
            .map(drop)
    }
}

/// Converts a list, whose staleness and warnings apply to each of its versions. An empty stale list
/// is an error, because it would look like proof that there are no versions.
fn from_list(
    mut versions: Vec<ipfs_kit_datasets::Version>,
    stale: bool,
    warnings: &[String],
) -> Result<Vec<Version>, ClientError> {
    if stale && versions.is_empty() {
        return Err(ClientError::Refused {
            kind: Kind::Offline,
            message: "failed to list versions: the cluster's leader is unreachable".into(),
        });
    }

    for version in &mut versions {
        version.stale |= stale;
        version.warnings.extend_from_slice(warnings);
    }
    versions.into_iter().map(Version::from_reply).collect()
}

impl Version {
    fn from_reply(reply: ipfs_kit_datasets::Version) -> Result<Self, ClientError> {
        let sources = reply
            .sources
            .into_iter()
            .map(|source| source.reference.unwrap_or(source.cid));

        Ok(Version {
            name: reply.name,
            number: reply.version,
            reference: reply.reference,
            id: parse_cid(&reply.id)?,
            cid: parse_cid(&reply.cid)?,
            message: reply.message,
            aliases: reply.aliases,
            metrics: reply.metrics,
            params: reply.params,
            sources: sources.collect(),
            stale: reply.stale,
            warnings: reply.warnings,
        })
    }
}
