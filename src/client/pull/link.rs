//! [`Link`]: the requests of a pull, which are repeated when the connection to the node breaks.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use crate::{Client, ClientError};
use ipfs_kit_base::{
    Kind,
    retry::{self, Retry},
    time,
};

pub(super) struct Link {
    pub client: Client,
    /// How long the node may be out of reach; `None` for no limit.
    patience: Option<Duration>,
    /// The first failure since data last arrived.
    broken_at: Cell<Option<Instant>>,
    has_given_up: Cell<bool>,
}

impl Link {
    pub(super) fn new(client: &Client, patience: Option<Duration>) -> Result<Link, ClientError> {
        Ok(Link {
            client: client.clone().without_cid_base().for_poor_link()?,
            patience,
            broken_at: Cell::new(None),
            has_given_up: Cell::new(false),
        })
    }

    /// Repeats a request that has no effect until it succeeds, or [`Link::recover`] gives up.
    pub(super) async fn call<T>(
        &self,
        request: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            match request(&self.client).await {
                Ok(reply) => {
                    self.data_arrived();
                    return Ok(reply);
                }
                Err(error) => self.recover(error).await?,
            }
        }
    }

    pub(super) fn data_arrived(&self) {
        self.broken_at.set(None);
    }

    /// Waits until the request that failed should be repeated, or returns its error.
    pub(super) async fn recover(&self, error: ClientError) -> Result<(), ClientError> {
        let broken_at = self.broken_at.get().unwrap_or_else(time::now);
        self.broken_at.set(Some(broken_at));

        let is_late = self
            .patience
            .is_some_and(|limit| broken_at.elapsed() >= limit);
        if is_late || !self.is_interruption(&error).await {
            let is_local = matches!(error, ClientError::Content(_) | ClientError::File { .. });
            self.has_given_up.set(!is_local);
            return Err(error);
        }

        info!(%error, "the pull was interrupted; will continue");
        Retry::new(retry::CONNECT).wait().await;
        Ok(())
    }

    /// Whether a request may succeed once the link or the daemon is back.
    async fn is_interruption(&self, error: &ClientError) -> bool {
        match error {
            _ if self.client.node_has_stopped() => false,
            ClientError::Broken { .. } | ClientError::Unreachable { .. } => true,
            ClientError::Refused {
                kind: Kind::Busy, ..
            } => true,
            // A daemon that stops has closed its port before it aborts requests.
            ClientError::Refused {
                kind: Kind::Offline,
                ..
            } => self.client.version().await.is_err(),
            _ => false,
        }
    }

    /// Whether the node or the link has ended the pull, so that a later one can continue it.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up.get()
    }
}
