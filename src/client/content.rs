//! Client calls for files and directories: `add`, `cat`, `get`, `stat` and blocks.

use std::{
    io,
    path::{Path, PathBuf},
};

use axum::body::Body;
use futures::stream;
use parking_lot::Mutex;

use ipfs_kit_datasets::{Modes, split_reference};
use ipfs_kit_ipfs::content::{self, ExtractOptions, LeftOut, WalkOptions, Written};
use ipfs_kit_server::http::model::{AddEvent, BlockReply, NodeStatReply};

use super::{
    ApiRequest, Client, ClientError, Reply,
    args::WithArgs,
    origin::Base,
    upload::{self, Upload},
};
use crate::routes;

/// A callback for the event of each added file and folder.
pub(super) type OnAdded<'a> = Option<&'a mut (dyn FnMut(&AddEvent) + Send + Sync)>;

/// Options of `add`. `None` means the node's default, which is Kubo's unless configured otherwise.
#[derive(Clone, Debug)]
pub struct AddOptions {
    /// Which files of a directory are read.
    pub walk: WalkOptions,
    /// Resolves the given paths when they are symbolic links.
    pub dereference_args: bool,
    /// The file name of standard input.
    pub stdin_name: Option<String>,
    /// Adds empty directories too.
    pub empty_dirs: bool,
    /// Pins the roots.
    pub pin: bool,
    /// The name of the pins.
    pub pin_name: Option<String>,
    /// A path in the files tree to copy the roots to; a directory when it ends with a slash.
    pub to_files: Option<String>,
    /// Computes CIDs only; nothing is stored.
    pub only_hash: bool,
    /// Wraps everything in one directory, which is the only root.
    pub wrap: bool,
    /// An import profile of IPIP-499, which sets the options below.
    pub profile: Option<String>,
    /// The CID version, 0 or 1.
    pub cid_version: Option<u8>,
    /// The hash function, by its name in the multicodec table.
    pub hash: Option<String>,
    /// Raw leaves instead of UnixFS ones; the default depends on the CID version.
    pub raw_leaves: Option<bool>,
    /// The chunker: `size-N`, `rabin-MIN-AVG-MAX` or `buzhash`.
    pub chunker: Option<String>,
    /// The trickle DAG layout instead of the balanced one.
    pub trickle: Option<bool>,
    /// The most links of a file node.
    pub max_file_links: Option<usize>,
    /// The most links of a directory before it is sharded.
    pub max_directory_links: Option<usize>,
    /// The fanout of HAMT shards.
    pub max_hamt_fanout: Option<usize>,
    /// Embeds small blocks in identity CIDs.
    pub inline: bool,
    /// The size limit of embedded blocks, in bytes.
    pub inline_limit: Option<usize>,
    /// Stores the mode of files and directories.
    pub preserve_mode: bool,
    /// Stores the modification times of files and directories.
    pub preserve_mtime: bool,
    /// A mode to store for all files.
    pub mode: Option<u32>,
    /// A modification time to store for all files, in seconds since 1970 and nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl Default for AddOptions {
    fn default() -> Self {
        AddOptions {
            walk: WalkOptions::default(),
            dereference_args: false,
            stdin_name: None,
            empty_dirs: true,
            pin: true,
            pin_name: None,
            to_files: None,
            only_hash: false,
            wrap: false,
            profile: None,
            cid_version: None,
            hash: None,
            raw_leaves: None,
            chunker: None,
            trickle: None,
            max_file_links: None,
            max_directory_links: None,
            max_hamt_fanout: None,
            inline: false,
            inline_limit: None,
            preserve_mode: false,
            preserve_mtime: false,
            mode: None,
            mtime: None,
        }
    }
}

impl AddOptions {
    pub(super) fn request(&self) -> ApiRequest {
        let mut request = routes::ADD
            .request()
            .with("pin", self.pin)
            .with("progress", false);

        let flags = [
            ("only-hash", self.only_hash),
            ("wrap-with-directory", self.wrap),
            ("inline", self.inline),
            ("preserve-mode", self.preserve_mode),
            ("preserve-mtime", self.preserve_mtime),
        ];
        for (name, _) in flags.into_iter().filter(|(_, on)| *on) {
            request = request.with(name, true);
        }
        if !self.empty_dirs {
            request = request.with("empty-dirs", false);
        }

        let values = [
            ("pin-name", self.pin_name.clone()),
            ("to-files", self.to_files.clone()),
            ("profile", self.profile.clone()),
            ("cid-version", self.cid_version.map(|v| v.to_string())),
            ("hash", self.hash.clone()),
            ("raw-leaves", self.raw_leaves.map(|on| on.to_string())),
            ("chunker", self.chunker.clone()),
            ("trickle", self.trickle.map(|on| on.to_string())),
            ("max-file-links", self.max_file_links.map(|n| n.to_string())),
            (
                "max-directory-links",
                self.max_directory_links.map(|n| n.to_string()),
            ),
            (
                "max-hamt-fanout",
                self.max_hamt_fanout.map(|n| n.to_string()),
            ),
            ("inline-limit", self.inline_limit.map(|n| n.to_string())),
            ("mode", self.mode.map(|mode| format!("0{mode:o}"))),
            ("mtime", self.mtime.map(|(seconds, _)| seconds.to_string())),
            (
                "mtime-nsecs",
                self.mtime.map(|(_, nanos)| nanos.to_string()),
            ),
        ];
        for (name, value) in values {
            if let Some(value) = value {
                request = request.with(name, value);
            }
        }
        request
    }
}

/// The archive format of [`Client::get_archive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Archive {
    /// As a tar archive.
    pub tar: bool,
    /// The gzip level, 1 to 9.
    pub compression: Option<u32>,
}

/// The result of an `add`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Added {
    /// The root's CID.
    pub cid: String,
    /// The last segment of the path; empty for standard input.
    pub name: String,
    /// The bytes of all files.
    pub size: u64,
    /// The number of files and symlinks.
    pub files: u64,
    /// The hidden and ignored files and folders that were not added.
    pub left_out: LeftOut,
}

impl Client {
    /// Adds local files and directories (`-` = standard input): one result for each, or a single
    /// one with [`AddOptions::wrap`]. Calls `progress` with the bytes read so far.
    pub async fn add_all(
        &self,
        paths: &[PathBuf],
        options: &AddOptions,
        mut progress: impl FnMut(u64),
    ) -> Result<Vec<Added>, ClientError> {
        let groups: Vec<&[PathBuf]> = if options.wrap {
            vec![paths]
        } else {
            paths.chunks(1).collect()
        };

        let mut results = Vec::new();
        let mut previous_bytes = 0;
        for paths in groups {
            let added = self
                .add_form(paths, options, |bytes| progress(previous_bytes + bytes))
                .await?;
            previous_bytes += added.size;
            results.push(added);
        }
        Ok(results)
    }

    /// Adds one file or directory, as [`Client::add_all`] does.
    pub async fn add(
        &self,
        path: &Path,
        options: &AddOptions,
        progress: impl FnMut(u64),
    ) -> Result<Added, ClientError> {
        self.add_form(&[path.to_owned()], options, progress).await
    }

    /// Adds bytes as one file named [`AddOptions::stdin_name`].
    pub async fn add_bytes(&self, data: &[u8], options: &AddOptions) -> Result<Added, ClientError> {
        let name = options.stdin_name.clone().unwrap_or_default();
        let (boundary, body) = upload::single(&name, data);

        let mut request = options.request().with("roots-only", true);
        request.body = Body::from(body);
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));
        let cid = last_root(self.send(request).await?, None).await?;
        Ok(Added {
            cid,
            name,
            size: data.len() as u64,
            files: 1,
            left_out: LeftOut::default(),
        })
    }

    /// The total bytes of the files to add; `None` when unknown, as for standard input.
    pub async fn add_total(&self, paths: &[PathBuf], options: &AddOptions) -> Option<u64> {
        let paths = paths.to_vec();
        let options = options.clone();
        ipfs_kit_base::spawn_blocking(move || upload::total(&paths, &options))
            .await
            .ok()?
    }

    /// Adds `paths` in one request, as a multipart form that has all their bytes.
    #[doc(hidden)]
    pub async fn add_form(
        &self,
        paths: &[PathBuf],
        options: &AddOptions,
        progress: impl FnMut(u64),
    ) -> Result<Added, ClientError> {
        let upload = upload::start(paths, options, upload::Stamps::new())?;
        self.send_form(upload, options, None, progress).await
    }

    pub(super) async fn send_form(
        &self,
        upload: Upload,
        options: &AddOptions,
        on_added: OnAdded<'_>,
        mut progress: impl FnMut(u64),
    ) -> Result<Added, ClientError> {
        let Upload {
            body,
            boundary,
            mut counted,
            failure,
            left_out,
            name,
        } = upload;

        let name = if options.wrap { String::new() } else { name };
        let mut request = options.request().with("roots-only", on_added.is_none());
        request.body = body;
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));

        let sending = async { last_root(self.send_unbounded(request).await?, on_added).await };
        tokio::pin!(sending);
        let mut watching = true;
        let outcome = loop {
            let seen = *counted.borrow_and_update();
            progress(seen.bytes);
            tokio::select! {
                outcome = &mut sending => break outcome,
                changed = counted.changed(), if watching => watching = changed.is_ok(),
                error = stalled(self.limit) => break Err(error),
            }
        };

        // A local read error is the cause of the broken request.
        if let Some(error) = failure.lock().take() {
            return Err(error);
        }

        let seen = *counted.borrow();
        progress(seen.bytes);
        let left_out = std::mem::take(&mut *left_out.lock());
        Ok(Added {
            cid: outcome?,
            name,
            size: seen.bytes,
            files: seen.files,
            left_out,
        })
    }

    /// Sends a request without a time limit, for uploads that watch their own progress.
    pub(super) async fn send_unbounded(
        &self,
        mut request: ApiRequest,
    ) -> Result<Reply, ClientError> {
        request.query.extend(self.common_query.iter().cloned());
        self.transport.send(request).await
    }

    /// Streams the bytes of a file at a CID or path.
    pub async fn cat(
        &self,
        path: &str,
        offset: u64,
        length: Option<u64>,
    ) -> Result<Reply, ClientError> {
        self.cat_all(&[path.to_owned()], offset, length).await
    }

    /// Streams the concatenated bytes of files; `offset` and `length` apply to the whole.
    pub async fn cat_all(
        &self,
        paths: &[String],
        offset: u64,
        length: Option<u64>,
    ) -> Result<Reply, ClientError> {
        let mut request = routes::CAT.request().args(paths);
        if offset > 0 {
            request = request.with("offset", offset);
        }
        if let Some(length) = length {
            request = request.with("length", length);
        }
        self.send(request).await
    }

    /// The metadata of the node at a path.
    pub async fn stat(&self, path: &str) -> Result<NodeStatReply, ClientError> {
        self.send(routes::STAT.request().arg(path))
            .await?
            .json()
            .await
    }

    /// Streams a file or directory as a tar archive, or a single file compressed.
    pub async fn get_archive(&self, path: &str, archive: Archive) -> Result<Reply, ClientError> {
        let mut request = routes::GET.request().arg(path).with("archive", archive.tar);
        if let Some(level) = archive.compression {
            request = request
                .with("compress", true)
                .with("compression-level", level);
        }
        self.send(request).await
    }

    /// Writes a file or directory to `out` with its stored modes and times; when `out` is a
    /// directory, a file goes into it. Never writes outside it. The files are on the disk when this
    /// returns.
    pub async fn get(
        &self,
        path: &str,
        out: &Path,
        progress: impl FnMut(u64) + Send,
    ) -> Result<Written, ClientError> {
        let mut address = path.to_owned();
        let mut modes = Modes::default();
        if let Some((kind, reference)) = split_reference(path) {
            let base = Base::of(&self.locate_version(kind, reference).await?);
            modes = self.modes(&base).await?;
            address = base.address();
        }

        self.extract(&address, last_name(path), out, modes, progress, None)
            .await
    }

    /// As [`Client::get`], for the files of a version with their modes.
    pub(crate) async fn get_version(
        &self,
        base: &Base,
        modes: Modes,
        out: &Path,
        progress: impl FnMut(u64) + Send,
        observer: Option<content::FileObserver>,
    ) -> Result<Written, ClientError> {
        let address = base.address();
        self.extract(
            &address,
            last_name(&address),
            out,
            modes,
            progress,
            observer,
        )
        .await
    }

    /// A single file gets the `name` if `out` is a directory.
    async fn extract(
        &self,
        path: &str,
        name: PathBuf,
        out: &Path,
        modes: Modes,
        progress: impl FnMut(u64) + Send,
        observer: Option<content::FileObserver>,
    ) -> Result<Written, ClientError> {
        let reply = self
            .send(
                routes::GET
                    .request()
                    .arg(path)
                    .with("archive", true)
                    .with("recorded", true),
            )
            .await?;

        // Keeps the original connection error, which the tar reader would only wrap.
        let failure = Mutex::new(None);
        let failed = &failure;
        let pieces = stream::unfold(
            (reply, progress, 0),
            |(mut reply, mut progress, mut done)| async move {
                match reply.next().await {
                    Ok(None) => None,
                    Ok(Some(piece)) => {
                        done += piece.len() as u64;
                        progress(done);
                        Some((Ok(piece), (reply, progress, done)))
                    }
                    Err(error) => {
                        let text = error.to_string();
                        *failed.lock() = Some(error);
                        Some((Err(io::Error::other(text)), (reply, progress, done)))
                    }
                }
            },
        );

        let options = ExtractOptions {
            observer,
            // The kernel applies the umask.
            mode_of: Some(Box::new(move |path: &[u8]| modes.of_file(path).bits(0))),
            is_durable: true,
        };
        let written = content::extract_tar_with(pieces, out, name, options).await;
        match failure.lock().take() {
            Some(error) => Err(error),
            None => Ok(written?),
        }
    }

    /// Returns the bytes of a block.
    pub async fn block_get(&self, cid: &str) -> Result<Vec<u8>, ClientError> {
        self.send(routes::BLOCK_GET.request().arg(cid))
            .await?
            .bytes()
            .await
    }

    /// Stores a raw block.
    pub async fn block_put(&self, data: &[u8]) -> Result<BlockReply, ClientError> {
        let (boundary, body) = upload::single("", data);
        let mut request = routes::BLOCK_PUT.request();
        request.body = Body::from(body);
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));
        self.send(request).await?.json().await
    }
}

fn last_name(path: &str) -> PathBuf {
    let mut names = path.trim_end_matches('/').rsplit('/');
    names.next().unwrap_or(path).into()
}

/// The last root in the response to `add`.
pub(super) async fn last_root(
    reply: Reply,
    mut on_added: OnAdded<'_>,
) -> Result<String, ClientError> {
    let mut lines = reply.lines();
    let mut root = None;
    while let Some(event) = lines.next::<AddEvent>().await? {
        if let Some(on_added) = &mut on_added {
            on_added(&event);
        }
        if event.hash.is_some() {
            root = event.hash;
        }
    }

    let reason = "the daemon closed the response before it sent the CID; it may have been stopped";
    root.ok_or_else(|| ClientError::Broken {
        reason: reason.into(),
    })
}

/// Waits for the time limit of an upload that makes no progress, and returns its error. Never
/// resolves without a limit.
pub(super) async fn stalled(limit: Option<std::time::Duration>) -> ClientError {
    let Some(limit) = limit else {
        return std::future::pending().await;
    };

    tokio::time::sleep(limit).await;
    ClientError::Timeout {
        seconds: limit.as_secs_f64(),
        what: "the daemon to accept the upload",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_add_ends_with_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let node = ipfs_kit_node::Node::builder()
            .repo(dir.path())
            .offline()
            .start()
            .await
            .unwrap();
        node.tasks().stop();

        let client = Client::in_process(node.clone());
        let refused = client
            .add_bytes(b"a file", &Default::default())
            .await
            .unwrap_err()
            .to_string();

        assert!(refused.contains("stopping"), "{refused}");
        node.stop().await;
    }
}
