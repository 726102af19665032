//! The two steps of pushing a dataset or model, shared by the command and the library: upload the
//! files, then commit the version.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{
    AddOptions, Added, Client, ClientError,
    incremental::{Incremental, Uploaded},
    survey::{Survey, walk_options},
};
use crate::{
    http::rest::{registry::RegistryPush, uploads::UploadRequest},
    registry::{Collection, Draft, Version},
};

/// The local files of a new version.
pub struct PushFiles {
    pub path: PathBuf,
    /// The files below `path`; `None` for standard input.
    pub survey: Option<Survey>,
    pub with_hidden: bool,
    /// Reads every file, whatever the cache says.
    pub rehash: bool,
    /// Replaces the user's cache folder.
    pub cache_folder: Option<PathBuf>,
    /// Whether the node runs on this machine.
    pub is_local: bool,
}

impl Uploaded {
    /// Content that needs no upload, by its CID or path.
    pub fn already_stored(cid: String) -> Self {
        Uploaded::from(Added {
            cid,
            ..Added::default()
        })
    }
}

impl Client {
    /// Uploads the files of a version of `name`. They are protected from garbage collection until
    /// [`Client::commit_version`].
    #[doc(hidden)]
    pub async fn upload_version(
        &self,
        kind: Collection,
        name: &str,
        files: PushFiles,
        progress: impl FnMut(u64),
    ) -> Result<Uploaded, ClientError> {
        let hidden_warning = files.survey.as_ref().and_then(Survey::warning);
        let is_empty = files
            .survey
            .as_ref()
            .is_some_and(|survey| survey.scan.files.is_empty());
        let scan = files.survey.map(|survey| survey.scan);

        let options = AddOptions {
            walk: walk_options(files.with_hidden),
            // A folder around a single file keeps its name.
            wrap: files.path.is_file(),
            pin: false,
            ..AddOptions::default()
        };
        let request = UploadRequest {
            version_of: Some(format!("{kind}:{name}")),
            cluster: true,
            ..UploadRequest::default()
        };
        let mut incremental = Incremental::new(files.rehash, files.is_local, request);
        incremental.cache_folder = files.cache_folder.or(incremental.cache_folder);

        let client = self.clone().for_push();
        let mut uploaded = client
            .add_incremental(&[files.path], &options, &incremental, scan, progress)
            .await?;
        uploaded.warnings.extend(hidden_warning);
        if is_empty {
            uploaded.warnings.push("this version has no files".into());
        }
        Ok(uploaded)
    }

    /// Makes content the next version of a name. Waits for the cluster's copies unless `no_wait`.
    #[doc(hidden)]
    pub async fn commit_version(
        &self,
        kind: Collection,
        content: Uploaded,
        draft: Draft,
        no_wait: bool,
    ) -> Result<Version, ClientError> {
        let request = RegistryPush {
            kind,
            content: content.added.cid,
            version: draft,
            no_wait,
        };
        let mut version: Version = self.post_json("/api/v1/registry/push", &request).await?;

        if let Some(owner) = content.lease_owner
            && let Err(warning) = self.end_lease(&owner).await
        {
            version.warnings.push(warning);
        }
        version.warnings.extend(content.warnings);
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
