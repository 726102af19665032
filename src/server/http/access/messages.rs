//! The rules for the messages of a WebSocket. Each counts as a request does: for its token's rate
//! limit, and in the audit log.

use std::{convert::Infallible, num::NonZeroU32};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use serde_json::Value;

use ipfs_kit_node::Node;

use super::{Caller, Scope, audit::MessageLog, refusal::Refusal};
use crate::http::{HttpError, route::Input};

/// The rules of one WebSocket.
#[derive(Clone, Default)]
pub(crate) struct MessageRules {
    pub(super) caller: Caller,
    pub(super) rate_limit: Option<NonZeroU32>,
    /// The request that has opened the WebSocket counts for its first message.
    pub(super) is_first: bool,
    pub(super) log: Option<MessageLog>,
}

impl MessageRules {
    /// Counts a message, unless it is over the rate limit.
    pub(crate) fn admit(&mut self) -> Result<(), HttpError> {
        let has_counted = std::mem::take(&mut self.is_first);
        let token = self.caller.0.as_deref().filter(|_| !has_counted);
        token
            .map_or(Ok(()), |token| super::check_rate(token, self.rate_limit))
            .map_err(|refusal: Refusal| refusal.error())
    }

    /// Logs that the caller has sent a list of `what`, which needs `scope`. Waits if the log is
    /// behind.
    pub(crate) async fn audit(
        &self,
        scope: Scope,
        what: &str,
        items: impl ExactSizeIterator<Item = Value>,
    ) {
        if let Some(log) = &self.log {
            let refusal = (!self.caller.has(scope)).then_some(StatusCode::FORBIDDEN);
            log.record(&self.caller, refusal, what, items);
            log.catch_up().await;
        }
    }
}

impl Input for MessageRules {}

impl FromRequestParts<Node> for MessageRules {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Node) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}
