//! Client calls to export a node's repo to a local directory, and to import another repo.

use std::path::Path;

use bytes::BytesMut;

use super::{Client, ClientError, Lines, transport::ApiRequest};
use crate::{
    content::repo_transfer::{ExportPiece, ExportWriter, Exported},
    http::model::moving::{ImportRequest, unframe},
};

impl Client {
    /// Writes the node's repo to a new directory; calls `progress` with the bytes received so far. Returns the writer,
    /// which the caller has to finish, and a summary.
    pub async fn repo_export(
        &self,
        to: &Path,
        mut progress: impl FnMut(u64),
    ) -> Result<(ExportWriter, Exported), ClientError> {
        let mut writer = ExportWriter::begin(to)?;
        let mut reply = self.send(ApiRequest::post("/api/v1/repo/export")).await?;
        let (mut buffer, mut bytes) = (BytesMut::new(), 0);
        let mut done = None;
        while let Some(piece) = reply.next().await? {
            buffer.extend_from_slice(&piece);
            while let Some(frame) = unframe(&mut buffer).map_err(|reason| ClientError::Malformed { reason })? {
                match frame {
                    ExportPiece::Car(piece) => {
                        bytes += piece.len() as u64;
                        // Blocking, but short: pieces are small.
                        writer.car(&piece)?;
                        progress(bytes);
                    }
                    ExportPiece::Pins(rows) => writer.pins(&rows)?,
                    ExportPiece::Again => writer.again()?,
                    ExportPiece::Done(exported) => done = Some(exported),
                }
            }
        }
        match done {
            Some(done) if buffer.is_empty() => Ok((writer, done)),
            _ => Err(ClientError::Broken { reason: "the export ended before it was whole".into() }),
        }
    }

    /// Brings another repo into the node; one [`crate::content::moving::MoveEvent`] a line.
    pub async fn repo_import(&self, request: &ImportRequest) -> Result<Lines, ClientError> {
        Ok(self.send(ApiRequest::post("/api/v1/repo/import").json(request)).await?.lines())
    }
}
