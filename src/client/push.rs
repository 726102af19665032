//! The two steps of pushing a dataset or model, shared by the command and the library: upload the
//! files, then commit the version.

use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_datasets::{Collection, Draft, Location, Log, MAX_LEFT_OUT, Modes, Version};
use ipfs_kit_ipfs::content::local::ListedFile;
use ipfs_kit_server::http::rest::{
    entries::{EntrySelection, escape, unescape},
    pin_changes::RemoveRequest,
    registry::RegistryPush,
    uploads::UploadRequest,
};

use super::{
    AddOptions, Added, Client, ClientError,
    incremental::{Incremental, Uploaded},
    modes,
    origin::{Base, Origin, STAGING},
    survey::{Survey, cache_folder},
};
use crate::routes;

const CONCURRENT_LISTINGS: usize = 16;
/// The time for listing a folder of the latest version, which may be lost.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// The local files of a new version.
pub struct PushFiles {
    pub path: PathBuf,
    /// The files below `path`; `None` for standard input.
    pub survey: Option<Survey>,
    /// Reads every file, whatever the cache says.
    pub rehash: bool,
    /// Pushes even if that undoes the changes of others.
    pub force: bool,
    /// Replaces the folder `ipfs_kit` in the user's cache.
    pub cache_folder: Option<PathBuf>,
    /// Whether the node runs on this machine.
    pub is_local: bool,
}

/// Content that the node has, and that waits to become a version.
pub struct Pending {
    uploaded: Uploaded,
    /// Set if the content is a local folder.
    origin: Option<Origin>,
    /// The id of the version that the folder had.
    pub based_on: Option<String>,
    left_out: Vec<String>,
    /// Whether the push must have all files of the latest version.
    keeps_files: bool,
    /// Set if the content is a folder of which no version of the name is known for certain.
    pub is_unchecked: bool,
    pub modes: Modes,
}

impl Pending {
    /// Content that needs no upload, by its CID or path.
    pub fn already_stored(cid: String) -> Self {
        let added = Added {
            cid,
            ..Added::default()
        };
        Pending {
            uploaded: added.into(),
            origin: None,
            based_on: None,
            left_out: Vec::new(),
            keeps_files: false,
            is_unchecked: false,
            modes: Modes::default(),
        }
    }

    /// Adds warnings to those of the version.
    pub fn with_warnings(mut self, warnings: Vec<String>) -> Self {
        self.uploaded.warnings.extend(warnings);
        self
    }

    /// The files of a folder with their CIDs, if the upload has learned all of them.
    pub fn take_files(&mut self) -> Option<Vec<ListedFile>> {
        self.uploaded.files.take()
    }
}

#[doc(hidden)]
impl Client {
    /// Looks up `NAME[@VERSION][/PATH]`, with or without its prefix.
    pub async fn locate_version(
        &self,
        kind: Collection,
        text: &str,
    ) -> Result<Location, ClientError> {
        let prefix = format!("{kind}:");
        let text = format!("{prefix}{}", text.strip_prefix(&prefix).unwrap_or(text));

        let client = self.clone().without_cid_base();
        let query = [("arg", text.as_str())];
        client.call(routes::REGISTRY_LOCATE, &query).await
    }

    /// The chunker of a push: the draft's, or else the one that its name remembers.
    pub async fn chunker_of(
        &self,
        kind: Collection,
        draft: &Draft,
    ) -> Result<Option<String>, ClientError> {
        if draft.chunker.is_some() {
            return Ok(draft.chunker.clone());
        }

        let latest = self.latest_version(kind, &draft.name).await?;
        Ok(latest.and_then(|latest| latest.chunker))
    }

    /// The version that shows what a name remembers. `None` if the name is new or ambiguous, or if
    /// the token may only write.
    async fn latest_version(
        &self,
        kind: Collection,
        name: &str,
    ) -> Result<Option<Version>, ClientError> {
        let query = [("kind", kind.name()), ("arg", name)];
        match self.call(routes::REGISTRY_VERSION, &query).await {
            Ok(latest) => Ok(Some(latest)),
            // The leader may be back by the end of the upload.
            Err(ClientError::Refused {
                kind: Kind::Offline,
                ..
            }) => {
                let log: Log = self.call(routes::REGISTRY_LOG, &query).await?;
                Ok(log.versions.into_iter().next())
            }
            Err(ClientError::Refused { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Uploads the files of a version. They are protected from garbage collection until
    /// [`Client::commit_version`].
    pub async fn upload_version(
        &self,
        kind: Collection,
        draft: &Draft,
        files: PushFiles,
        progress: impl FnMut(u64),
    ) -> Result<Pending, ClientError> {
        let in_cache = |name: &str| match &files.cache_folder {
            Some(folder) => Some(folder.join(name)),
            None => cache_folder(name),
        };
        let is_folder = files.survey.is_some() && files.path.is_dir();
        let origin = is_folder
            .then(|| Origin::load_from(in_cache("origins"), &files.path))
            .transpose()?;
        let base = origin
            .as_ref()
            .and_then(|origin| origin.of(kind, &draft.name).cloned());

        let mut warnings = Vec::new();
        let mut modes = Modes::default();
        let mut left_out = Vec::new();
        let mut options = AddOptions {
            // A folder around a single file keeps its name.
            wrap: files.path.is_file(),
            pin: false,
            ..AddOptions::default()
        };
        if let Some(survey) = &files.survey {
            if !files.force {
                check_folder(&files.path, base.as_ref())?;
            }
            warnings.extend(survey.warning());
            if survey.scan.files.is_empty() {
                warnings.push("this version has no files".into());
            }
            modes = modes::of_scan(&survey.scan, &mut warnings);
            if base.is_some() && !files.force {
                left_out = [&survey.hidden[..], &survey.ignored].concat();
            }
            options.walk = survey.walk.clone();
        }

        // Content that is too large for the node goes to the cluster before the commit, so the
        // upload needs the version's number of copies already.
        let latest = self.latest_version(kind, &draft.name).await?;
        let copies = draft.copies.or_else(|| latest.as_ref()?.copies);
        options.chunker = draft
            .chunker
            .clone()
            .or_else(|| latest.as_ref()?.chunker.clone());

        // A push has room for only some paths, so it names those that would be dropped.
        if let Some(latest) = &latest
            && first_paths(&left_out).len() < left_out.len()
        {
            left_out = self.paths_in(&latest.cid, &left_out).await?;
        }

        let request = UploadRequest {
            version_of: Some(format!("{kind}:{}", draft.name)),
            cluster: true,
            copies,
            ..UploadRequest::default()
        };
        let incremental = Incremental {
            cache_folder: in_cache("files"),
            lists_files: is_folder,
            ..Incremental::new(files.rehash, files.is_local, request)
        };

        let client = self.clone().for_push();
        let scan = files.survey.map(|survey| survey.scan);
        let mut uploaded = client
            .add_incremental(&[files.path], &options, &incremental, scan, progress)
            .await?;
        uploaded.warnings.extend(warnings);

        let is_unknown = |origin: &Origin| base.is_none() || origin.may_be_of_another_folder();
        let is_unchecked = !files.force && origin.as_ref().is_some_and(is_unknown);
        let based_on = base.filter(|_| !files.force).map(|base| base.id);
        let checked = first_paths(&left_out);
        Ok(Pending {
            uploaded,
            origin,
            based_on,
            // If not all paths are checked, no file may be missing.
            keeps_files: is_unchecked || checked.len() < left_out.len(),
            left_out: checked,
            is_unchecked,
            modes,
        })
    }

    /// Those of the paths that the folder `root` has, or that cannot be looked up by a text.
    async fn paths_in(&self, root: &str, paths: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, ClientError> {
        let mut by_folder = BTreeMap::<&[u8], Vec<Vec<u8>>>::new();
        for path in paths {
            let slash = path.iter().rposition(|byte| *byte == b'/');
            let folder = &path[..slash.map_or(0, |slash| slash + 1)];
            by_folder.entry(folder).or_default().push(path.clone());
        }

        let client = self.clone().with_timeout(Some(LISTING_TIMEOUT));
        let lookups = by_folder
            .into_iter()
            .map(|(folder, paths)| client.entries_among(root, folder, paths));
        let lookups = stream::iter(Vec::from_iter(lookups));
        lookups.buffered(CONCURRENT_LISTINGS).try_concat().await
    }

    /// As [`Client::paths_in`], for paths in one `folder`, which is empty or ends with a slash.
    async fn entries_among(
        &self,
        root: &str,
        folder: &[u8],
        mut paths: Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, ClientError> {
        let Ok(text) = str::from_utf8(folder) else {
            return Ok(paths);
        };

        let address = format!("{root}/{text}");
        let entries = match self.entries(&address, EntrySelection::Links).await {
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => Vec::new(),
            entries => entries?,
        };
        let names = HashSet::<_>::from_iter(entries.iter().map(|entry| unescape(&entry.name)));
        paths.retain(|path| names.contains(&path[folder.len()..]));
        Ok(paths)
    }

    /// Makes content the next version of a name, and records it as its folder's. Waits for the
    /// cluster's copies unless `no_wait`.
    pub async fn commit_version(
        &self,
        kind: Collection,
        pending: Pending,
        draft: Draft,
        no_wait: bool,
    ) -> Result<Version, ClientError> {
        let Pending { uploaded, .. } = pending;
        let request = RegistryPush {
            kind,
            content: uploaded.added.cid,
            version: Draft {
                based_on: pending.based_on,
                left_out: pending.left_out,
                keep_files: pending.keeps_files,
                executables: modes::to_texts(&pending.modes.executables),
                private: modes::to_texts(&pending.modes.private),
                ..draft
            },
            no_wait,
        };
        let mut version: Version = self.post(routes::REGISTRY_PUSH, &request).await?;

        if let Some(mut origin) = pending.origin {
            let location = Location {
                version: version.clone(),
                path: String::new(),
            };
            let saved = origin.save(Base {
                is_pushed: true,
                ..Base::of(&location)
            });
            version.warnings.extend(saved.err());
        }
        if let Some(owner) = uploaded.lease_owner
            && let Err(warning) = self.end_lease(&owner).await
        {
            version.warnings.push(warning);
        }
        version.warnings.extend(uploaded.warnings);
        Ok(version)
    }

    /// Removes the pins of a streamed upload, once something else keeps its content. The error is
    /// only a warning for the user, because the pins expire.
    pub async fn end_lease(&self, owner: &str) -> Result<(), String> {
        let request = RemoveRequest {
            owner: Some(owner.into()),
            all: Some(true),
            ..RemoveRequest::default()
        };
        self.post(routes::CLUSTER_PINS_RM, &request)
            .await
            .map(drop)
            .map_err(|error| format!("the pin of the owner {owner} stays for a day: {error}"))
    }
}

/// Fails if a push of the folder would drop files of its version that the user has not deleted.
fn check_folder(path: &Path, base: Option<&Base>) -> Result<(), ClientError> {
    let problem = match base {
        _ if path.join(STAGING).exists() => {
            "a pull into this folder is unfinished; repeat that pull".to_owned()
        }
        Some(base) if !base.path.is_empty() => format!(
            "this folder has only {} of {}, so a push would drop the rest; pull the whole version",
            base.path, base.reference
        ),
        _ => return Ok(()),
    };

    Err(ClientError::File {
        path: path.display().to_string(),
        kind: Kind::Conflict,
        reason: format!("{problem}, or force the push"),
    })
}

/// As many of these paths as fit into a push, encoded for it.
fn first_paths(paths: &[Vec<u8>]) -> Vec<String> {
    const MAX_BYTES: usize = 48 * 1024;

    let mut bytes = 0;
    let encoded = paths.iter().take(MAX_LEFT_OUT).map(|path| escape(path));
    let fitting = encoded.take_while(|path| {
        bytes += path.len();
        bytes <= MAX_BYTES
    });
    fitting.collect()
}
