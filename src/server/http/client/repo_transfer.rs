//! Client calls to export a node's repo to a local directory, and to import another repo.

use std::{fs::File, io::Write, path::Path};

use bytes::BytesMut;

use super::{Client, ClientError, Lines, transport::ApiRequest};
use crate::{
    base::Kind,
    content::repo_transfer::{ExportPiece, ExportWriter, Exported},
    http::model::moving::{ImportRequest, unframe},
    node::state_transfer::{Omission, StateSummary},
};

impl Client {
    /// Writes the node's repo to a new directory; calls `progress` with the bytes received so far.
    /// Returns the writer, which the caller has to finish, and a summary, in which an unreadable
    /// table counts as one damaged block.
    pub async fn repo_export(
        &self,
        to: &Path,
        progress: impl FnMut(u64),
    ) -> Result<(ExportWriter, Exported), ClientError> {
        let writer = ExportWriter::begin(to)?;
        let state = self.export_state(&writer).await?;
        let (writer, mut done) = self.export_content(writer, progress).await?;

        for failure in state.failed {
            warn!("{failure}");
            done.damaged += 1;
        }
        Ok((writer, done))
    }

    /// The first half of [`Client::repo_export`]: writes the state file, and verifies it.
    #[doc(hidden)]
    pub async fn export_state(&self, writer: &ExportWriter) -> Result<StateSummary, ClientError> {
        let mut reply = match self
            .send(ApiRequest::post("/api/v1/repo/export/state"))
            .await
        {
            Err(ClientError::Refused {
                kind: Kind::NotFound,
                ..
            }) => {
                let what = "metadata, datasets, models, pin requests and names";
                let omitted = vec![Omission::new(what, "upgrade the daemon, and export again")];
                return Ok(StateSummary {
                    omitted,
                    ..StateSummary::default()
                });
            }
            reply => reply?,
        };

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

    /// The second half of [`Client::repo_export`]: writes blocks and pins.
    #[doc(hidden)]
    pub async fn export_content(
        &self,
        mut writer: ExportWriter,
        mut progress: impl FnMut(u64),
    ) -> Result<(ExportWriter, Exported), ClientError> {
        let mut reply = self.send(ApiRequest::post("/api/v1/repo/export")).await?;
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

    /// Imports another repo into the node; one [`crate::content::repo_transfer::ImportEvent`] per
    /// line.
    pub async fn repo_import(&self, request: &ImportRequest) -> Result<Lines, ClientError> {
        Ok(self
            .send(ApiRequest::post("/api/v1/repo/import").json(request))
            .await?
            .lines())
    }
}
