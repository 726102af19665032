//! A running Kubo as the source of a repo import: reads pins, the files tree and single blocks over
//! its RPC API.
//!
//! Each block is requested by its CID over pooled connections. So shared blocks are transferred
//! once, an interrupted import resumes at the block, and `offline` keeps Kubo from fetching missing
//! blocks.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderValue, Method, Request, StatusCode, header},
};
use bytes::BytesMut;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt;
use serde::{Deserialize, de::DeserializeOwned};

use crate::http::{
    error::ErrorBody,
    model::{IdReply, PinLine, files::StatReply},
};
use ipfs_kit_base::{Cid, Kind, MAX_BLOCK_BYTES, cid};
use ipfs_kit_ipfs::content::{
    ContentError,
    repo_transfer::{ImportSource, Skipped, SourceBlock, TransferError},
};
use ipfs_kit_store::{Pin, PinKind, pins::fitting_name};

use super::{ApiRequest, ClientError, Link, Pool, Transport, transport::unexpected_response};

/// The time limit of a response, and of each further line of it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The size limit of an error response.
const MAX_ERROR_BYTES: usize = 64 * 1024;

/// The RPC API of a running Kubo.
pub(crate) struct KuboApi {
    transport: Transport,
    pool: Pool,
}

/// The response of `key/list`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyList {
    #[serde(default)]
    keys: Vec<KeyEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyEntry {
    name: String,
}

impl KuboApi {
    /// A client for the API at `url`; sends no request yet.
    pub(crate) fn connect(url: &str) -> Result<KuboApi, ClientError> {
        let pool = Pool::new(url)?;
        let transport = Transport::new(Link::Remote(Box::new(pool.clone())));
        Ok(KuboApi { transport, pool })
    }

    async fn json<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T, ClientError> {
        self.transport.send(request).await?.json().await
    }

    /// The identity of the Kubo node.
    pub(crate) async fn id(&self) -> Result<IdReply, ContentError> {
        self.with_timeout(self.json(ApiRequest::post("/api/v0/id")))
            .await
    }

    /// The names of the keys in Kubo's keystore.
    async fn key_names(&self) -> Result<Vec<String>, ClientError> {
        let list: KeyList = self.json(ApiRequest::post("/api/v0/key/list")).await?;
        Ok(list.keys.into_iter().map(|key| key.name).collect())
    }

    fn source_error(&self, reason: impl ToString) -> ContentError {
        TransferError::origin(self.name(), reason).into()
    }

    /// Applies the time limit, and converts errors.
    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ContentError> {
        match tokio::time::timeout(RESPONSE_TIMEOUT, work).await {
            Ok(Err(ClientError::Unreachable { reason, .. })) => Err(self.source_error(format!(
                "failed to connect ({reason}); start Kubo with `ipfs daemon`, or correct the address"
            ))),
            Ok(done) => done.map_err(|e| self.source_error(e)),
            Err(_) => {
                Err(self.source_error(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())))
            }
        }
    }

    async fn get(&self, cid: &Cid) -> Result<SourceBlock, ClientError> {
        match self.request_block(cid).await {
            // An idle connection may close just when it is used again.
            Err(ClientError::Broken { .. }) => self.request_block(cid).await,
            answer => answer,
        }
    }

    async fn request_block(&self, cid: &Cid) -> Result<SourceBlock, ClientError> {
        let mut request = Request::new(Body::empty());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = ApiRequest::post("/api/v0/block/get")
            .arg(cid)
            .with("offline", true)
            .uri()?;
        let agent = HeaderValue::from_static(concat!("ipfs-kit/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);

        let response = self.pool.send(request).await?;
        let is_ok = response.status() == StatusCode::OK;
        let limit = if is_ok {
            MAX_BLOCK_BYTES
        } else {
            MAX_ERROR_BYTES
        };
        let status = response.status();

        let mut body = response.into_body();
        let mut data = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| ClientError::Broken {
                reason: e.to_string(),
            })?;
            let Ok(piece) = frame.into_data() else {
                continue;
            };
            if data.len() + piece.len() > limit {
                // The rest stays unread, so the connection cannot be reused.
                return if is_ok {
                    Ok(SourceBlock::Bad(format!(
                        "the block exceeds the limit of {MAX_BLOCK_BYTES} bytes"
                    )))
                } else {
                    Err(ClientError::Malformed {
                        reason: format!("{status}, with a body of over {MAX_ERROR_BYTES} bytes"),
                    })
                };
            }
            data.extend_from_slice(&piece);
        }
        if is_ok {
            return Ok(SourceBlock::Bytes(data.freeze()));
        }

        let text = match serde_json::from_slice::<ErrorBody>(&data) {
            Ok(body) => body.message,
            Err(_) => return Err(unexpected_response(status, &data)),
        };

        Ok(parse_block_error(text))
    }

    fn parse_pin(&self, line: PinLine, kind: PinKind) -> Result<Pin, ContentError> {
        let cid =
            cid::parse(&line.cid).map_err(|e| self.source_error(format!("invalid pin: {e}")))?;
        Ok(Pin {
            cid,
            kind,
            name: fitting_name(Some(line.name)),
        })
    }
}

/// Classifies an error of `block/get`, for which Kubo sends only a text. For a missing block, Kubo
/// says "ipld: could not find CID", and ipfs-kit "CID was not found locally".
fn parse_block_error(message: String) -> SourceBlock {
    if message.contains("not find") || message.contains("not found") {
        SourceBlock::Missing
    } else {
        SourceBlock::Bad(message)
    }
}

impl ImportSource for KuboApi {
    fn name(&self) -> String {
        format!("the Kubo at {}", self.pool.authority)
    }

    fn pins(&self) -> BoxStream<'_, Result<Pin, ContentError>> {
        // In this order, a pin that becomes recursive between the two listings is in both;
        // otherwise in neither.
        let kinds = [
            ("direct", PinKind::Direct),
            ("recursive", PinKind::Recursive),
        ];

        let listings = stream::iter(kinds).then(move |(name, kind)| async move {
            let request = ApiRequest::post("/api/v0/pin/ls")
                .with("stream", true)
                .with("names", true)
                .with("type", name);
            let lines = self
                .with_timeout(self.transport.send(request))
                .await?
                .lines();
            Ok::<_, ContentError>(stream::try_unfold(lines, move |mut lines| async move {
                let line = self.with_timeout(lines.next::<PinLine>()).await?;
                line.map(|line| Ok((self.parse_pin(line, kind)?, lines)))
                    .transpose()
            }))
        });
        listings.try_flatten().boxed()
    }

    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>> {
        async {
            let request = ApiRequest::post("/api/v0/files/stat").arg("/");
            let stat: StatReply = self.with_timeout(self.json(request)).await?;
            cid::parse(&stat.hash)
                .map(Some)
                .map_err(|e| self.source_error(format!("invalid root of the files tree: {e}")))
        }
        .boxed()
    }

    fn block(&self, cid: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>> {
        async move { self.with_timeout(self.get(&cid)).await }.boxed()
    }

    fn left(&self) -> BoxFuture<'_, Result<Vec<Skipped>, ContentError>> {
        async {
            let list = async {
                match self.key_names().await {
                    // An ipfs-kit node, which has no `key/list`.
                    Err(ClientError::Refused {
                        kind: Kind::NotFound,
                        ..
                    }) => Ok(Vec::new()),
                    other => other,
                }
            };
            let names = self.with_timeout(list).await?;

            let reason = "Kubo's API does not export keys; stop Kubo and import its folder with \
             `--with-keys`, or use `ipfs key export`";
            let skipped = |name| Skipped {
                what: "key".into(),
                name,
                reason: reason.into(),
            };
            Ok(names
                .into_iter()
                .filter(|name| name != "self")
                .map(skipped)
                .collect())
        }
        .boxed()
    }
}
