//! `/api/v2/uploads`: incremental uploads, in which the node asks for the blocks that it lacks.

use std::io;

use axum::extract::{Request, State};
use futures::{StreamExt, TryStreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, Hash, Kind, cid,
    dag::{Chunking, ImportParams, Layout, SizeEstimation, dir::check_name, unixfs::Attributes},
};
use ipfs_kit_cluster::Pool;
use ipfs_kit_datasets::Collection;
use ipfs_kit_ipfs::content::{AddOptions, ContentError, mfs::FilesPath};
use ipfs_kit_net::Audience;
use ipfs_kit_node::{
    Node,
    upload::{Received, Step, Supplier, Upload, UploadError},
};

use super::Json;
use crate::http::{HttpError, Route, Scope, params::Params, rpc::add};

pub(super) fn rows() -> Vec<Route> {
    const AS_ADD: &str = "The query has the options of `/api/v0/add`.";
    vec![
        Route::post(
            "/api/v2/uploads/terms",
            Scope::Write,
            "Ask how to build and send a DAG",
            terms,
        )
        .note(AS_ADD)
        .unaudited(),
        Route::post(
            "/api/v2/uploads",
            Scope::Write,
            "Begin an incremental upload",
            begin,
        )
        .arg("The CID of its root")
        .note(AS_ADD),
        Route::post(
            "/api/v2/uploads/blocks",
            Scope::Write,
            "Send the blocks that an upload wants",
            blocks,
        )
        .text("id", "`id` of the last reply")
        .required()
        .note("The body is a CAR. The upload ends if the next one does not begin within a minute.")
        .upload(),
    ]
}

/// The size and destination of an upload.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UploadRequest {
    /// Size of the content
    pub bytes: u64,
    /// Name of the content's root, for `to-files`
    pub name: String,
    /// CID of an earlier upload of the same files
    pub base: Option<String>,
    /// `dataset:NAME` or `model:NAME`, if the content will be pushed
    pub version_of: Option<String>,
    /// Whether the content may go to the cluster without staying on this node
    pub cluster: bool,
    /// Number of copies in the cluster
    pub copies: Option<u8>,
    /// Minimum number of copies
    pub min_copies: Option<u8>,
    /// Maximum number of copies
    pub max_copies: Option<u8>,
}

impl UploadRequest {
    fn pool(&self) -> Result<Option<Pool>, HttpError> {
        let given = self
            .copies
            .map(|target| Pool::new(self.min_copies, target, self.max_copies))
            .transpose()?;
        Ok(self.cluster.then(|| given.unwrap_or_default()))
    }

    fn version_of(&self) -> Result<Option<(Collection, String)>, HttpError> {
        let Some(text) = &self.version_of else {
            return Ok(None);
        };
        let (kind, name) = text
            .split_once(':')
            .ok_or_else(|| HttpError::invalid("invalid `version_of`: expected KIND:NAME"))?;
        Ok(Some((kind.parse()?, name.into())))
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UploadTerms {
    pub import: ImportTerms,
    /// Whether the node is a master or a worker
    pub member: bool,
    /// Bytes that the cluster can still store, if the content would be streamed to it in parts
    pub room: Option<u64>,
}

/// Everything that determines CIDs: the options of the request, with the node's defaults.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportTerms {
    chunker: String,
    trickle: bool,
    max_file_links: usize,
    raw_leaves: bool,
    cid_version: u8,
    /// Code of the hash function
    hash: u64,
    inline_limit: Option<usize>,
    max_directory_links: usize,
    hamt_fanout: usize,
    hamt_threshold_bytes: u64,
    /// Whether the threshold counts a directory's whole block, or only its names and CIDs; null if
    /// the size is ignored
    hamt_counts_block: Option<bool>,
    mode: Option<u32>,
    mtime: Option<i64>,
    mtime_nsecs: Option<u32>,
}

impl ImportTerms {
    fn of(AddOptions { params, set, .. }: &AddOptions) -> ImportTerms {
        let (mtime, mtime_nsecs) = set.mtime.unzip();
        ImportTerms {
            chunker: params.chunker.to_string(),
            trickle: params.layout == Layout::Trickle,
            max_file_links: params.max_file_links,
            raw_leaves: params.raw_leaves,
            cid_version: params.cid_version,
            hash: params.hash.code(),
            inline_limit: params.inline,
            max_directory_links: params.max_directory_links,
            hamt_fanout: params.hamt_fanout,
            hamt_threshold_bytes: params.hamt_threshold_bytes,
            hamt_counts_block: match params.size_estimation {
                SizeEstimation::Block => Some(true),
                SizeEstimation::Links => Some(false),
                SizeEstimation::Disabled => None,
            },
            mode: set.mode,
            mtime,
            mtime_nsecs,
        }
    }

    pub fn options(&self) -> Result<AddOptions, ContentError> {
        let params = ImportParams {
            chunker: Chunking::parse(&self.chunker)?,
            layout: if self.trickle {
                Layout::Trickle
            } else {
                Layout::Balanced
            },
            max_file_links: self.max_file_links,
            raw_leaves: self.raw_leaves,
            cid_version: self.cid_version,
            hash: Hash::from_code(self.hash)?,
            inline: self.inline_limit,
            max_directory_links: self.max_directory_links,
            hamt_fanout: self.hamt_fanout,
            hamt_threshold_bytes: self.hamt_threshold_bytes,
            size_estimation: match self.hamt_counts_block {
                Some(true) => SizeEstimation::Block,
                Some(false) => SizeEstimation::Links,
                None => SizeEstimation::Disabled,
            },
        };
        params.validate()?;

        let set = Attributes {
            mode: self.mode,
            mtime: self.mtime.zip(self.mtime_nsecs),
        };
        Ok(AddOptions {
            params,
            set,
            ..AddOptions::default()
        })
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct UploadReply {
    pub id: String,
    /// CIDs of the blocks to send next; empty when the upload is complete
    pub wanted: Vec<String>,
    /// Set if only the cluster has the content: the owner of a pin that keeps it for a day
    pub lease_owner: Option<String>,
    pub warnings: Vec<String>,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

async fn terms(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<UploadRequest>,
) -> Reply<UploadTerms> {
    let options = add::options(&params, &node.config().import)?;
    let streaming = node
        .streaming(request.bytes, request.pool()?, options.pin)
        .await
        .map_err(refusal)?;

    Ok(axum::Json(UploadTerms {
        import: ImportTerms::of(&options),
        member: node.as_member().is_some(),
        room: streaming.map(|streaming| streaming.room),
    }))
}

async fn begin(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<UploadRequest>,
) -> Reply<UploadReply> {
    let options = add::options(&params, &node.config().import)?;
    let to_files = add::to_files(&params, &options)?;
    if options.only_hash || (request.cluster && to_files.is_some()) {
        return Err(HttpError::invalid(
            "an upload supports neither `only-hash`, nor `to-files` together with `cluster`",
        ));
    }

    if to_files.is_some() {
        check_name(request.name.as_bytes())?;
    }

    let is_for_push = params.flag("for-push")?.unwrap_or(false);
    let upload = Upload {
        audience: if is_for_push {
            Audience::Members
        } else {
            Audience::Everyone
        },
        root: cid::parse(params.arg("root")?)?,
        bytes: request.bytes,
        options,
        pool: request.pool()?,
        base: request.base.as_deref().map(cid::parse).transpose()?,
        version_of: request.version_of()?,
    };
    let task = UploadTask {
        node: node.clone(),
        upload,
        is_for_push,
        to_files,
        name: request.name,
    };

    let (id, mut supplier, first_step) = node.uploads().open().map_err(refusal)?;
    node.tasks().spawn("upload", async move {
        let outcome = Box::pin(task.run(&mut supplier)).await;
        supplier.finish(outcome);
    });
    reply(id, first_step.await)
}

async fn blocks(State(node): State<Node>, params: Params, request: Request) -> Reply<UploadReply> {
    let id = params.text("id").unwrap_or_default();
    let car = request
        .into_body()
        .into_data_stream()
        .map_err(io::Error::other)
        .boxed();
    reply(id.into(), node.uploads().supply(id, car).await)
}

/// The receiving side of an upload, which runs in the background across its requests.
struct UploadTask {
    node: Node,
    upload: Upload,
    is_for_push: bool,
    to_files: Option<FilesPath>,
    name: String,
}

impl UploadTask {
    async fn run(&self, supplier: &mut Supplier) -> Result<Step, UploadError> {
        let UploadTask { node, upload, .. } = self;
        let _hold = match Box::pin(node.receive(upload, supplier)).await? {
            Received::Whole(hold) => hold,
            Received::Streamed {
                lease_owner,
                warnings,
            } => {
                return Ok(Step::Done {
                    lease_owner: Some(lease_owner),
                    warnings,
                });
            }
        };

        if self.is_for_push {
            node.registry()
                .expect_push(upload.root, node.tasks())
                .await?;
        }
        if let Some(to) = &self.to_files {
            let copied = Box::pin(add::copy_to_files(
                node.content(),
                upload.root,
                &self.name,
                to,
            ))
            .await;
            copied.map_err(|error| UploadError::new(error.kind, error.message))?;
        }

        Ok(Step::Done {
            lease_owner: None,
            warnings: Vec::new(),
        })
    }
}

fn reply(id: String, step: Result<Step, UploadError>) -> Reply<UploadReply> {
    match step {
        Ok(Step::Wanted(cids)) => {
            let wanted = cids.iter().map(Cid::to_string).collect();
            Ok(axum::Json(UploadReply {
                id,
                wanted,
                ..UploadReply::default()
            }))
        }
        Ok(Step::Done {
            lease_owner,
            warnings,
        }) => Ok(axum::Json(UploadReply {
            id,
            wanted: Vec::new(),
            lease_owner,
            warnings,
        })),
        Err(error) => Err(refusal_of_step(error)),
    }
}

/// A client repeats a request that was refused as busy, but this upload has ended.
pub(super) fn refusal_of_step(error: UploadError) -> HttpError {
    match error.kind {
        Kind::Busy => HttpError::new(Kind::Conflict, error.message),
        _ => refusal(error),
    }
}

pub(super) fn refusal(error: UploadError) -> HttpError {
    HttpError::new(error.kind, error.message)
}
