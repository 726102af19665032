//! A mount's API calls, which are retried while the daemon restarts.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fuser::Errno;

use ipfs_kit_base::{
    HasKind, Kind,
    retry::{self, Retry},
    time,
};
use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_server::http::rest::entries::{EntryReply, EntrySelection};

use crate::cli::output::printable::printable;

#[derive(Clone)]
pub(super) struct Remote {
    pub client: Client,
    pub timeout: Duration,
}

impl Remote {
    pub(super) async fn entries(
        &self,
        address: &str,
        select: EntrySelection,
    ) -> Result<Vec<EntryReply>, Errno> {
        let started = time::now();
        let mut retry = Retry::new(retry::CONNECT);

        loop {
            match self.client.entries(address, select.clone()).await {
                Ok(entries) => return Ok(entries),
                Err(error) => {
                    self.check_retry(address, &error, started)?;
                    retry.wait().await;
                }
            }
        }
    }

    /// Passes exactly this range of a file to `on_data`, or fails.
    pub(super) async fn read(
        &self,
        address: &str,
        mut range: Range<u64>,
        mut on_data: impl FnMut(Bytes),
    ) -> Result<(), Errno> {
        let mut last_progress = time::now();
        let mut retry = Retry::new(retry::CONNECT);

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
                    retry.reset();
                    on_data(piece);
                }

                if range.is_empty() {
                    Ok(())
                } else {
                    Err(ClientError::Broken {
                        reason: "the file ended early".into(),
                    })
                }
            };

            if let Err(error) = attempt.await {
                self.check_retry(address, &error, last_progress)?;
                retry.wait().await;
            }
        }
        Ok(())
    }

    /// Fails unless a call that has made no progress since `since` should be retried. The cause is
    /// logged, because the reading program sees only `EIO`.
    fn check_retry(&self, address: &str, error: &ClientError, since: Instant) -> Result<(), Errno> {
        let retry_timeout = match error.kind() {
            Kind::Offline | Kind::Busy => self.timeout,
            _ => Duration::ZERO,
        };

        if since.elapsed() >= retry_timeout {
            warn!(
                "{}",
                printable(&format!("failed to read {address}: {error}"))
            );
            return Err(Errno::EIO);
        }
        Ok(())
    }
}
