//! Client calls to export a node's repo to a local directory, and to import another repo.

use std::{fs::File, io::Write};

use bytes::BytesMut;

use ipfs_kit_ipfs::content::repo_transfer::{ExportPiece, ExportWriter, Exported};
use ipfs_kit_node::state_transfer::StateSummary;
use ipfs_kit_server::http::model::moving::{ImportRequest, unframe};

use super::{Client, ClientError, Lines};
use crate::routes;

impl Client {
    /// Writes the state file of an export, and verifies it.
    #[doc(hidden)]
    pub async fn export_state(&self, writer: &ExportWriter) -> Result<StateSummary, ClientError> {
        let mut reply = self.send(routes::REPO_EXPORT_STATE.request()).await?;

        let path = writer.state_path();
        let failed = |error| ClientError::file(&path, &error);
        let mut file = File::create_new(&path).map_err(failed)?;
        while let Some(piece) = reply.next().await? {
            file.write_all(&piece).map_err(failed)?;
        }
        file.sync_all().map_err(failed)?;

        let summary = StateSummary::read(&path).await;
        summary.map_err(|error| ClientError::Broken {
            reason: format!("{}: {error}", path.display()),
        })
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
