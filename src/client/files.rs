//! Client calls for the files tree (MFS).

use std::path::Path;

use ipfs_kit_ipfs::content::{ContentError, mfs::CpOptions};
use ipfs_kit_server::http::model::files::{FlushReply, LsEntry, LsReply, StatReply};

use super::{
    AddOptions, ApiRequest, Client, ClientError, Reply,
    args::WithArgs,
    content::stalled,
    upload::{self, Upload},
};
use crate::routes;

/// The format of new nodes in the files tree; `None` means the node's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesStyle {
    /// The CID version, 0 or 1.
    pub cid_version: Option<u8>,
    /// The hash function's name.
    pub hash: Option<String>,
}

impl FilesStyle {
    fn apply_to(&self, mut request: ApiRequest) -> ApiRequest {
        if let Some(version) = self.cid_version {
            request = request.with("cid-version", version);
        }
        if let Some(hash) = &self.hash {
            request = request.with("hash", hash);
        }
        request
    }
}

/// Mode and modification time to store for a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesAttributes {
    /// Permission bits.
    pub mode: Option<u32>,
    /// Modification time: seconds since 1970 and nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl FilesAttributes {
    fn apply_to(&self, mut request: ApiRequest) -> ApiRequest {
        if let Some(mode) = self.mode {
            request = request.with("mode", format!("{mode:04o}"));
        }
        if let Some((seconds, nanos)) = self.mtime {
            request = request.with("mtime", seconds).with("mtime-nsecs", nanos);
        }
        request
    }
}

/// Options of [`Client::files_write`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesWrite {
    /// The offset of the first byte.
    pub offset: u64,
    /// The maximum number of bytes to write.
    pub count: Option<u64>,
    /// Create the file when missing.
    pub create: bool,
    /// Create missing parent directories.
    pub parents: bool,
    /// Truncate the file first.
    pub truncate: bool,
    /// Raw leaves instead of UnixFS ones; `None` depends on the file's CID version.
    pub raw_leaves: Option<bool>,
    /// The format of new nodes.
    pub style: FilesStyle,
    /// The new mode and modification time.
    pub attributes: FilesAttributes,
}

impl Client {
    /// The metadata of a path in the tree or of an `/ipfs/…` path; with `local` also how much of it
    /// is stored locally.
    pub async fn files_stat(&self, path: &str, local: bool) -> Result<StatReply, ClientError> {
        self.send(
            routes::FILES_STAT
                .request()
                .arg(path)
                .with("with-local", local),
        )
        .await?
        .json()
        .await
    }

    /// Lists a directory in its order; with `long` also types, sizes and CIDs.
    pub async fn files_ls(&self, path: &str, long: bool) -> Result<Vec<LsEntry>, ClientError> {
        let reply: LsReply = self
            .send(routes::FILES_LS.request().arg(path).with("long", long))
            .await?
            .json()
            .await?;
        Ok(reply.entries.unwrap_or_default())
    }

    /// Streams the bytes of a file.
    pub async fn files_read(
        &self,
        path: &str,
        offset: u64,
        count: Option<u64>,
    ) -> Result<Reply, ClientError> {
        let mut request = routes::FILES_READ
            .request()
            .arg(path)
            .with("offset", offset);
        if let Some(count) = count {
            request = request.with("count", count);
        }
        self.send(request).await
    }

    /// Writes a local file (`-` = standard input) into a file of the tree.
    pub async fn files_write(
        &self,
        path: &str,
        from: &Path,
        options: &FilesWrite,
        flush: bool,
    ) -> Result<(), ClientError> {
        // Follows symbolic links.
        let from = match from.to_str() {
            Some("-") => from.to_owned(),
            _ => from.canonicalize().map_err(|error| {
                // A pipe of the shell (`/dev/fd/N`) exists but has no canonical path.
                if from.exists() {
                    ContentError::UnsupportedFile { path: from.into() }.into()
                } else {
                    ClientError::file(from, &error)
                }
            })?,
        };
        let Upload {
            body,
            boundary,
            mut counted,
            failure,
            ..
        } = upload::start(&[from], &AddOptions::default(), upload::Stamps::new())?;

        let mut request = routes::FILES_WRITE
            .request()
            .arg(path)
            .with("offset", options.offset);
        for (name, value) in [
            ("create", options.create),
            ("parents", options.parents),
            ("truncate", options.truncate),
            ("flush", flush),
        ] {
            request = request.with(name, value);
        }
        if let Some(count) = options.count {
            request = request.with("count", count);
        }
        if let Some(raw) = options.raw_leaves {
            request = request.with("raw-leaves", raw);
        }
        request = options.attributes.apply_to(options.style.apply_to(request));
        request.body = body;
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));

        let sending = async { self.send_unbounded(request).await?.bytes().await };
        tokio::pin!(sending);
        let mut watching = true;
        let outcome = loop {
            tokio::select! {
                outcome = &mut sending => break outcome,
                changed = counted.changed(), if watching => watching = changed.is_ok(),
                error = stalled(self.limit) => break Err(error),
            }
        };

        match failure.lock().take() {
            Some(error) => Err(error),
            None => outcome.map(drop),
        }
    }

    /// Creates a directory; with `parents` also missing parents.
    pub async fn files_mkdir(
        &self,
        path: &str,
        parents: bool,
        style: &FilesStyle,
        attributes: &FilesAttributes,
        flush: bool,
    ) -> Result<(), ClientError> {
        let request = routes::FILES_MKDIR
            .request()
            .arg(path)
            .with("parents", parents)
            .with("flush", flush);
        self.send_without_reply(attributes.apply_to(style.apply_to(request)))
            .await
    }

    /// Copies an `/ipfs/…` path or a path of the tree.
    pub async fn files_cp(
        &self,
        from: &str,
        to: &str,
        options: &CpOptions,
        flush: bool,
    ) -> Result<(), ClientError> {
        let request = routes::FILES_CP
            .request()
            .arg(from)
            .arg(to)
            .with("parents", options.parents)
            .with("force", options.force)
            .with("lazy", options.lazy)
            .with("flush", flush);
        self.send_without_reply(request).await
    }

    /// Moves a file or directory.
    pub async fn files_mv(&self, from: &str, to: &str, flush: bool) -> Result<(), ClientError> {
        self.send_without_reply(
            routes::FILES_MV
                .request()
                .arg(from)
                .arg(to)
                .with("flush", flush),
        )
        .await
    }

    /// Removes paths.
    pub async fn files_rm(
        &self,
        paths: &[String],
        recursive: bool,
        force: bool,
    ) -> Result<(), ClientError> {
        let request = routes::FILES_RM
            .request()
            .with("recursive", recursive)
            .with("force", force);
        self.send_without_reply(request.args(paths)).await
    }

    /// Makes all changes durable; returns the CID of the path.
    pub async fn files_flush(&self, path: &str) -> Result<String, ClientError> {
        let reply: FlushReply = self
            .send(routes::FILES_FLUSH.request().arg(path))
            .await?
            .json()
            .await?;
        Ok(reply.cid)
    }

    /// Changes the CID version or hash function of a directory.
    pub async fn files_chcid(
        &self,
        path: &str,
        style: &FilesStyle,
        flush: bool,
    ) -> Result<(), ClientError> {
        self.send_without_reply(
            style.apply_to(routes::FILES_CHCID.request().arg(path).with("flush", flush)),
        )
        .await
    }

    /// Sets permission bits.
    pub async fn files_chmod(&self, mode: u32, path: &str, flush: bool) -> Result<(), ClientError> {
        let request = routes::FILES_CHMOD
            .request()
            .arg(format!("{mode:04o}"))
            .arg(path);
        self.send_without_reply(request.with("flush", flush)).await
    }

    /// Sets the modification time; `None` = now.
    pub async fn files_touch(
        &self,
        path: &str,
        mtime: Option<(i64, u32)>,
        flush: bool,
    ) -> Result<(), ClientError> {
        let request = routes::FILES_TOUCH.request().arg(path).with("flush", flush);
        self.send_without_reply(FilesAttributes { mode: None, mtime }.apply_to(request))
            .await
    }

    /// Replaces the root of the tree (`None` = an empty directory); returns the CID of the old one.
    pub async fn files_chroot(&self, root: Option<&str>) -> Result<String, ClientError> {
        let request = routes::FILES_CHROOT.request().with("confirm", true);
        let request = if let Some(root) = root {
            request.arg(root)
        } else {
            request
        };
        let reply: FlushReply = self.send(request).await?.json().await?;
        Ok(reply.cid)
    }

    async fn send_without_reply(&self, request: ApiRequest) -> Result<(), ClientError> {
        self.send(request).await?.bytes().await.map(drop)
    }
}
