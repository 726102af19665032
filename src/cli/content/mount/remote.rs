//! The calls of a mount to the API, which are repeated while the daemon restarts.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fuser::Errno;

use crate::{
    base::{HasKind, Kind, time},
    cli::output::printable::printable,
    http::{
        Client, ClientError,
        rest::entries::{EntryReply, EntrySelection},
    },
};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Remote {
    pub client: Client,
    pub timeout: Duration,
}

impl Remote {
    pub async fn entries(
        &self,
        address: &str,
        select: EntrySelection,
    ) -> Result<Vec<EntryReply>, Errno> {
        let began = time::now();
        loop {
            match self.client.entries(address, select.clone()).await {
                Ok(entries) => return Ok(entries),
                Err(error) => self.wait_for_retry(address, error, began).await?,
            }
        }
    }

    /// Passes on exactly this range of a file, or fails.
    pub async fn read(
        &self,
        address: &str,
        mut range: Range<u64>,
        mut take: impl FnMut(Bytes),
    ) -> Result<(), Errno> {
        let mut last_progress = time::now();
        while !range.is_empty() {
            let attempt = async {
                let mut reply = self
                    .client
                    .cat(address, range.start, Some(range.end - range.start))
                    .await?;
                while let Some(mut piece) = reply.next().await? {
                    piece.truncate((range.end - range.start) as usize);
                    range.start += piece.len() as u64;
                    last_progress = time::now();
                    take(piece);
                }

                match range.is_empty() {
                    true => Ok(()),
                    false => Err(ClientError::Broken {
                        reason: "the file ended early".into(),
                    }),
                }
            };

            if let Err(error) = attempt.await {
                self.wait_for_retry(address, error, last_progress).await?;
            }
        }
        Ok(())
    }

    /// Logs the error when it gives up: the reading program learns only that there was one.
    async fn wait_for_retry(
        &self,
        address: &str,
        error: ClientError,
        since: Instant,
    ) -> Result<(), Errno> {
        let patience = match error.kind() {
            Kind::Offline | Kind::Busy => self.timeout,
            // An error within a stream has no kind. A stopping daemon sends it at once, a missing
            // block after the timeout.
            Kind::Bug => self.timeout / 2,
            _ => Duration::ZERO,
        };

        if since.elapsed() >= patience {
            tracing::warn!("{}", printable(&format!("cannot read {address}: {error}")));
            return Err(Errno::EIO);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}
