//! The calls of a backup with content, and of its restore.

use axum::body::Body;
use serde::Serialize;

use ipfs_kit_base::cbor;
use ipfs_kit_node::backup::{BackupCall, RestoreCall, RestoreReply};
use ipfs_kit_server::http::rest::{
    backup::{BACKUP_STEP, RESTORE_STEP},
    uploads::UploadReply,
};

use crate::{ApiRequest, Client, ClientError, Reply, routes};

impl Client {
    #[doc(hidden)]
    pub async fn backup_step(&self, call: &BackupCall) -> Result<Reply, ClientError> {
        self.send(step(BACKUP_STEP, call)).await
    }

    pub(crate) async fn restore_step(
        &self,
        call: &RestoreCall,
    ) -> Result<RestoreReply, ClientError> {
        self.send(step(RESTORE_STEP, call)).await?.json().await
    }

    /// Sends a CAR to the upload with this id, which [`RestoreCall::Upload`] has begun.
    pub(crate) async fn restore_blocks(
        &self,
        id: &str,
        car: impl futures::Stream<Item = std::io::Result<bytes::Bytes>> + Send + 'static,
    ) -> Result<RestoreReply, ClientError> {
        let request = ApiRequest {
            body: Body::from_stream(car),
            content_type: Some("application/vnd.ipld.car".into()),
            ..routes::UPLOADS_BLOCKS.request().with("id", id)
        };

        let reply: UploadReply = self.send(request).await?.json().await?;
        Ok(RestoreReply {
            id: reply.id,
            wanted: reply.wanted,
            warnings: reply.warnings,
            ..RestoreReply::default()
        })
    }
}

fn step(path: &'static str, call: &impl Serialize) -> ApiRequest {
    ApiRequest {
        body: Body::from(cbor::to_vec(call)),
        content_type: Some("application/cbor".into()),
        ..ApiRequest::post(path)
    }
}
