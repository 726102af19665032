//! Client calls to export a node's repo to a local directory, and to import another repo.

use bytes::BytesMut;

use ipfs_kit_ipfs::content::repo_transfer::{ExportPiece, ExportWriter, Exported};
use ipfs_kit_node::state_transfer::StateSummary;
use ipfs_kit_server::http::model::moving::{ImportRequest, unframe};

use super::{Client, ClientError, Lines};
use crate::routes;

impl Client {
    /// Writes the state of an export, and verifies it.
    #[doc(hidden)]
    pub async fn export_state(
        &self,
        writer: &mut ExportWriter,
    ) -> Result<StateSummary, ClientError> {
        let mut reply = self.send(routes::REPO_EXPORT_STATE.request()).await?;
        while let Some(piece) = reply.next().await? {
            writer.state(&piece)?;
        }

        let summary = StateSummary::read(writer.end_state()?).await;
        let summary = summary.map_err(|error| ClientError::Broken {
            reason: format!("the state of the export: {error}"),
        })?;
        writer.note_failed_parts(&summary.failed);
        Ok(summary)
    }

    /// Writes the blocks and pins of an export.
    #[doc(hidden)]
    pub async fn export_content(
        &self,
        mut writer: ExportWriter,
        mut progress: impl FnMut(u64),
    ) -> Result<(ExportWriter, Exported), ClientError> {
        let mut reply = self.send(routes::REPO_EXPORT.request()).await?;
        let mut buffer = BytesMut::new();
        let mut bytes = 0;
        let mut done = None;

        while let Some(piece) = reply.next().await? {
            buffer.extend_from_slice(&piece);
            while let Some(frame) =
                unframe(&mut buffer).map_err(|reason| ClientError::Malformed { reason })?
            {
                match frame {
                    ExportPiece::Car(piece) => {
                        bytes += piece.len() as u64;
                        // It blocks while the disk is behind.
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
            _ => Err(ClientError::Broken {
                reason: "the export is incomplete".into(),
            }),
        }
    }

    /// Imports another repo into the node; one [`ipfs_kit_ipfs::content::repo_transfer::ImportEvent`] per
    /// line.
    pub async fn repo_import(&self, request: &ImportRequest) -> Result<Lines, ClientError> {
        Ok(self
            .send(routes::REPO_IMPORT.request().json(request))
            .await?
            .lines())
    }
}
