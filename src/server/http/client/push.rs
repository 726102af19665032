//! The two steps of pushing a dataset or model, shared by the command and the library: upload the
//! files, then commit the version.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{
    AddOptions, Added, Client, ClientError,
    executables::Executables,
    incremental::{Incremental, Uploaded},
    origin::{Base, Origin, STAGING},
    survey::{Survey, cache_folder},
};
use crate::{
    base::Kind,
    content::local::{ListedFile, Scan},
    http::rest::{entries::escape, registry::RegistryPush, uploads::UploadRequest},
    jobs::name_some,
    registry::{Collection, Draft, Location, MAX_EXECUTABLES_BYTES, MAX_LEFT_OUT, Version},
};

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
    /// Set if the content is a folder of which no version of the name is known for certain.
    pub is_unchecked: bool,
    pub executables: Executables,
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
            is_unchecked: false,
            executables: Executables::default(),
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

impl Client {
    /// Looks up `NAME[@VERSION][/PATH]`, with or without its prefix.
    #[doc(hidden)]
    pub async fn locate_version(
        &self,
        kind: Collection,
        text: &str,
    ) -> Result<Location, ClientError> {
        let client = self.clone().without_cid_base();
        let prefix = format!("{kind}:");
        let text = text.strip_prefix(&prefix).unwrap_or(text);

        // Daemons of earlier releases have only the second route.
        if text.contains('/') {
            let query = [("arg", &*format!("{prefix}{text}"))];
            match client.get_json("/api/v1/registry/locate", &query).await {
                Err(error) if error.is_unknown_to_daemon() => {}
                located => return located,
            }
        }

        let query = [("kind", kind.name()), ("arg", text)];
        Ok(Location {
            version: client.get_json("/api/v1/registry/version", &query).await?,
            path: String::new(),
        })
    }

    /// The chunker of a push: the draft's, or else the one that its name remembers.
    #[doc(hidden)]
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
        match self.get_json("/api/v1/registry/version", &query).await {
            Ok(latest) => Ok(Some(latest)),
            Err(ClientError::Refused { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Uploads the files of a version. They are protected from garbage collection until
    /// [`Client::commit_version`].
    #[doc(hidden)]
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
        let mut executables = Executables::default();
        let mut left_out = Vec::new();
        let mut left_out_count = 0;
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
            executables = check_modes(&survey.scan, &mut warnings);
            left_out = first_paths(survey.hidden.iter().chain(&survey.ignored));
            left_out_count = survey.hidden.len() + survey.ignored.len();
            options.walk = survey.walk.clone();
        }

        // Content that is too large for the node goes to the cluster before the commit, so the
        // upload needs the version's number of copies already.
        let latest = self.latest_version(kind, &draft.name).await?;
        let copies = draft.copies.or_else(|| latest.as_ref()?.copies);
        options.chunker = draft.chunker.clone().or_else(|| latest?.chunker);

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
        if based_on.is_none() {
            left_out.clear();
        } else if left_out.len() < left_out_count {
            uploaded.warnings.push(format!(
                "only {} of {left_out_count} hidden or ignored paths were checked, so this push \
                 may drop others that the previous version has; compare the two versions",
                left_out.len()
            ));
        }
        Ok(Pending {
            uploaded,
            origin,
            based_on,
            left_out,
            is_unchecked,
            executables,
        })
    }

    /// Makes content the next version of a name, and records it as its folder's. Waits for the
    /// cluster's copies unless `no_wait`.
    #[doc(hidden)]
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
                executables: pending.executables.to_texts(),
                ..draft
            },
            no_wait,
        };
        let mut version = self.send_push(request).await?;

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

    /// Sends a push. A daemon of an earlier release gets it without the fields that it refuses.
    async fn send_push(&self, mut request: RegistryPush) -> Result<Version, ClientError> {
        const ROUTE: &str = "/api/v1/registry/push";
        let has_new_options = request.version.chunker.is_some() || request.version.copies.is_some();
        match self.post_json(ROUTE, &request).await {
            Err(error) if error.is_unknown_to_daemon() && !has_new_options => {}
            reply => return reply,
        }

        request.version.based_on = None;
        request.version.left_out.clear();
        request.version.executables.clear();
        let mut version: Version = self.post_json(ROUTE, &request).await?;
        version.warnings.push(
            "the daemon is of an earlier release, which keeps no run bits, and does not check \
             whether a push undoes the changes of others"
                .into(),
        );
        Ok(version)
    }

    /// Removes the pins of a streamed upload, once something else keeps its content. The error is
    /// only a warning for the user, because the pins expire.
    #[doc(hidden)]
    pub async fn end_lease(&self, owner: &str) -> Result<(), String> {
        let request = json!({"cids": [], "owner": owner, "all": true});
        self.post_json::<Value>("/api/v1/cluster/pins/rm", &request)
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
fn first_paths<'a>(paths: impl Iterator<Item = &'a Vec<u8>>) -> Vec<String> {
    const MAX_BYTES: usize = 48 * 1024;

    let mut bytes = 0;
    let encoded = paths.take(MAX_LEFT_OUT).map(|path| escape(path));
    let fitting = encoded.take_while(|path| {
        bytes += path.len();
        bytes <= MAX_BYTES
    });
    fitting.collect()
}

/// Lists the executable files, and warns of what a version does not keep of the files' modes.
fn check_modes(scan: &Scan, warnings: &mut Vec<String>) -> Executables {
    if scan.files.is_empty() {
        warnings.push("this version has no files".into());
    }

    // A single file keeps its name in the version.
    let files = scan.files.iter().map(|file| match file.path_below_root() {
        [] => (&file.name[..], file.mode()),
        path => (path, file.mode()),
    });

    let private = files.clone().filter(|(_, mode)| mode & 0o044 == 0);
    let private = Vec::from_iter(private.map(|(path, _)| path));
    if !private.is_empty() {
        warnings.push(format!(
            "everyone who can read the version can read these files, which only their owner may \
             read here: {}",
            name_some(&private)
        ));
    }

    let executables = Executables::of(files);
    let quoted = executables.to_texts().into_iter().map(|text| json!(text));
    if quoted.map(|text| text.to_string().len() + 1).sum::<usize>() > MAX_EXECUTABLES_BYTES {
        warnings.push(format!(
            "the version keeps no run bits: the paths of its executable files have more than \
             {MAX_EXECUTABLES_BYTES} bytes"
        ));
        return Executables::default();
    }
    executables
}
