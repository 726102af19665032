//! Client calls for pins.

use ipfs_kit_server::http::model::{PinEvent, PinsReply};

use super::{Client, ClientError, Lines, args::WithArgs};
use crate::routes;

/// A filter for [`Client::pins`]. The default is all pins, without names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PinQuery {
    /// `recursive`, `direct`, `indirect` or `all`; empty = `all`.
    pub kind: String,
    /// Only the pins of these paths; a path that is not pinned is an error.
    pub paths: Vec<String>,
    /// Includes names.
    pub names: bool,
    /// Only pins whose name contains this.
    pub name: Option<String>,
}

impl Client {
    /// Pins CIDs or paths and fetches missing blocks; returns the CIDs in the same order. Calls
    /// `progress` with the blocks and bytes processed so far.
    pub async fn pin(
        &self,
        paths: &[String],
        recursive: bool,
        name: Option<&str>,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Vec<String>, ClientError> {
        let mut request = routes::PIN_ADD
            .request()
            .args(paths)
            .with("recursive", recursive);
        // Progress events keep the time limit from expiring while the daemon traverses a large DAG.
        request = request.with("progress", true);
        if let Some(name) = name {
            request = request.with("name", name);
        }

        let mut lines = self.send(request).await?.lines();
        let mut pins = Vec::new();
        while let Some(event) = lines.next::<PinEvent>().await? {
            if event.pins.is_empty() {
                progress(event.progress, event.bytes);
            }
            pins.extend(event.pins);
        }

        if pins.len() != paths.len() {
            let reason = "the daemon closed the response before all pins were added; it may have \
             been stopped";
            return Err(ClientError::Broken {
                reason: reason.into(),
            });
        }
        Ok(pins)
    }

    /// Removes pins: all of them, or none when one does not exist. Without `recursive` only direct
    /// ones.
    pub async fn unpin(
        &self,
        paths: &[String],
        recursive: bool,
    ) -> Result<Vec<String>, ClientError> {
        let request = routes::PIN_RM
            .request()
            .args(paths)
            .with("recursive", recursive)
            .with("explain", true);
        Ok(self.send(request).await?.json::<PinsReply>().await?.pins)
    }

    /// Pins `to` recursively in place of `from`, whose pin is removed if `unpin`. Returns both
    /// CIDs.
    pub async fn pin_update(
        &self,
        from: &str,
        to: &str,
        unpin: bool,
    ) -> Result<Vec<String>, ClientError> {
        let request = routes::PIN_UPDATE
            .request()
            .arg(from)
            .arg(to)
            .with("unpin", unpin);
        Ok(self.send(request).await?.json::<PinsReply>().await?.pins)
    }

    /// Checks that the DAGs of `paths`, or without any those of all recursive pins, are complete:
    /// one [`ipfs_kit_server::http::model::PinVerifyLine`] for each incomplete one, and with `verbose` for
    /// complete ones too.
    pub async fn pin_verify(&self, paths: &[String], verbose: bool) -> Result<Lines, ClientError> {
        let request = routes::PIN_VERIFY
            .request()
            .args(paths)
            .with("verbose", verbose);
        Ok(self.send(request).await?.lines())
    }

    /// Lists pins, one [`ipfs_kit_server::http::model::PinLine`] per line.
    pub async fn pins(&self, query: &PinQuery) -> Result<Lines, ClientError> {
        let mut request = routes::PIN_LS
            .request()
            .with("stream", true)
            .with("names", query.names);
        if !query.kind.is_empty() {
            request = request.with("type", &query.kind);
        }
        if let Some(name) = &query.name {
            request = request.with("name", name);
        }
        Ok(self.send(request.args(&query.paths)).await?.lines())
    }
}
