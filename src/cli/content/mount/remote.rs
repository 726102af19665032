//! A mount's API calls, which are retried while the daemon restarts.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fuser::Errno;

use crate::{
    base::{
        HasKind, Kind,
        retry::{self, Retry},
        time,
    },
    cli::output::printable::printable,
    http::{
        Client, ClientError,
        rest::entries::{EntryReply, EntrySelection},
    },
};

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
    pub async fn read(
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
            // An earlier release gives no kind for an error within a stream. A stopping daemon
            // sends it at once, a missing block after the timeout.
            Kind::Bug => self.timeout / 2,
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
