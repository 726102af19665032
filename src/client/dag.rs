//! Client calls for DAGs, blocks and CAR archives: `dag`, `block`, `refs`, `resolve`.

use std::path::PathBuf;

use ipfs_kit_server::http::model::{
    BlockReply,
    dag::{CidReply, PathReply, Removed, ResolveReply},
};

use super::{Client, ClientError, Lines, Reply, args::WithArgs};
use crate::routes;

/// Options of `dag import`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportOptions {
    /// Pins the roots of the archives.
    pub pin_roots: bool,
    /// Requests the number and bytes of imported blocks.
    pub stats: bool,
}

/// Options of `dag put`; `None` means the default (DAG-JSON input, DAG-CBOR storage, SHA2-256).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// The codec of the input.
    pub input_codec: Option<String>,
    /// The codec of the stored blocks.
    pub store_codec: Option<String>,
    /// The hash function.
    pub hash: Option<String>,
    /// Pins the stored blocks recursively.
    pub pin: bool,
}

/// Options of `block put`; `None` means raw, SHA2-256, CIDv1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockOptions {
    /// The codec of the CIDs.
    pub codec: Option<String>,
    /// The hash function.
    pub hash: Option<String>,
    /// The CID version; 0 implies DAG-PB.
    pub version: Option<u8>,
    /// Pins the stored blocks recursively.
    pub pin: bool,
}

/// Options of `refs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefsOptions {
    /// Follows links recursively.
    pub recursive: bool,
    /// Lists each CID once.
    pub unique: bool,
    /// Formats lines as `from -> to`.
    pub edges: bool,
    /// A line format with `<src>`, `<dst>` and `<linkname>`.
    pub format: Option<String>,
    /// The recursion limit.
    pub max_depth: Option<u32>,
}

impl Client {
    /// Streams the DAG at a CID or path as a CARv1. With `partial`, blocks missing at the node are
    /// skipped.
    pub async fn dag_export(&self, path: &str, partial: bool) -> Result<Reply, ClientError> {
        let mut request = routes::DAG_EXPORT.request().arg(path);
        if partial {
            request = request.with("local-only", true);
        }
        self.send(request).await
    }

    /// Imports CAR archives (`-` = standard input); one [`ipfs_kit_server::http::model::dag::ImportEvent`]
    /// per line. Calls `progress` with the bytes read so far.
    pub async fn dag_import(
        &self,
        paths: &[PathBuf],
        options: ImportOptions,
        progress: impl FnMut(u64),
    ) -> Result<Lines, ClientError> {
        let request = routes::DAG_IMPORT
            .request()
            .with("pin-roots", options.pin_roots)
            .with("stats", options.stats);
        Ok(self.send_files(request, paths, progress).await?.lines())
    }

    /// Stores IPLD values from files (`-` = standard input) and returns their CIDs.
    pub async fn dag_put(
        &self,
        paths: &[PathBuf],
        options: &PutOptions,
    ) -> Result<Vec<String>, ClientError> {
        let mut request = routes::DAG_PUT.request().with("pin", options.pin);
        for (name, value) in [
            ("input-codec", &options.input_codec),
            ("store-codec", &options.store_codec),
            ("hash", &options.hash),
        ] {
            if let Some(value) = value {
                request = request.with(name, value);
            }
        }

        let mut lines = self.send_files(request, paths, |_| ()).await?.lines();
        let mut out = Vec::new();
        while let Some(CidReply { cid }) = lines.next().await? {
            out.push(cid.cid);
        }
        Ok(out)
    }

    /// Returns the IPLD value at a path, encoded in a codec (`None` = DAG-JSON).
    pub async fn dag_get(&self, path: &str, codec: Option<&str>) -> Result<Reply, ClientError> {
        let mut request = routes::DAG_GET.request().arg(path);
        if let Some(codec) = codec {
            request = request.with("output-codec", codec);
        }
        self.send(request).await
    }

    /// Resolves a path to its last block and the remaining path in it.
    pub async fn dag_resolve(&self, path: &str) -> Result<ResolveReply, ClientError> {
        self.send(routes::DAG_RESOLVE.request().arg(path))
            .await?
            .json()
            .await
    }

    /// The sizes of DAGs: running totals, one [`ipfs_kit_server::http::model::dag::StatSummary`] per line,
    /// then the final ones.
    pub async fn dag_stat(&self, paths: &[String]) -> Result<Lines, ClientError> {
        Ok(self
            .send(routes::DAG_STAT.request().args(paths))
            .await?
            .lines())
    }

    /// Stores files as blocks (`-` = standard input); one result each.
    pub async fn block_put_files(
        &self,
        paths: &[PathBuf],
        options: &BlockOptions,
    ) -> Result<Vec<BlockReply>, ClientError> {
        let mut request = routes::BLOCK_PUT.request().with("pin", options.pin);
        for (name, value) in [("cid-codec", &options.codec), ("mhtype", &options.hash)] {
            if let Some(value) = value {
                request = request.with(name, value);
            }
        }
        if options.version == Some(0) {
            request = request.with("format", "v0");
        }

        let mut lines = self.send_files(request, paths, |_| ()).await?.lines();
        collect(&mut lines).await
    }

    /// The size of a block.
    pub async fn block_stat(&self, path: &str) -> Result<BlockReply, ClientError> {
        self.send(routes::BLOCK_STAT.request().arg(path))
            .await?
            .json()
            .await
    }

    /// Removes blocks that are not pinned.
    pub async fn block_rm(
        &self,
        paths: &[String],
        force: bool,
    ) -> Result<Vec<Removed>, ClientError> {
        let mut lines = self
            .send(routes::BLOCK_RM.request().args(paths).with("force", force))
            .await?
            .lines();
        collect(&mut lines).await
    }

    /// Lists the links of blocks, one [`ipfs_kit_server::http::model::dag::RefLine`] per line.
    pub async fn refs(
        &self,
        paths: &[String],
        options: &RefsOptions,
    ) -> Result<Lines, ClientError> {
        let mut request = routes::REFS
            .request()
            .args(paths)
            .with("recursive", options.recursive)
            .with("unique", options.unique);
        if let Some(format) = &options.format {
            request = request.with("format", format);
        }
        if options.edges {
            request = request.with("edges", true);
        }
        if let Some(depth) = options.max_depth {
            request = request.with("max-depth", depth);
        }

        Ok(self.send(request).await?.lines())
    }

    /// Lists all blocks of the node, one [`ipfs_kit_server::http::model::dag::RefLine`] per line.
    pub async fn refs_local(&self) -> Result<Lines, ClientError> {
        Ok(self.send(routes::REFS_LOCAL.request()).await?.lines())
    }

    /// Resolves a path to `/ipfs/CID`.
    pub async fn resolve(&self, path: &str) -> Result<String, ClientError> {
        let reply: PathReply = self
            .send(routes::RESOLVE.request().arg(path))
            .await?
            .json()
            .await?;
        Ok(reply.path)
    }
}

async fn collect<T: serde::de::DeserializeOwned>(lines: &mut Lines) -> Result<Vec<T>, ClientError> {
    let mut out = Vec::new();
    while let Some(line) = lines.next().await? {
        out.push(line);
    }
    Ok(out)
}
