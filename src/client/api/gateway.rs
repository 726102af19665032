//! Makes links to content at a node's gateway.

use std::{num::NonZeroU64, time::Duration};

use serde::Deserialize;

use ipfs_kit_base::Kind;
use ipfs_kit_server::http::rest::share::{ShareRequest, SharedLink};

use crate::{Client, ClientError, routes};

/// The HTTP gateway of a node. See `examples/11_names_and_gateway.rs`.
#[derive(Clone)]
pub struct Gateway {
    pub(super) client: Client,
}

impl Gateway {
    /// The URL at which programs on the node's machine reach the gateway; `None` if it is off.
    pub async fn url(&self) -> Result<Option<String>, ClientError> {
        #[derive(Deserialize)]
        struct Session {
            gateway: Option<String>,
        }

        let session: Session = self.client.call(routes::SESSION.read_as(), &[]).await?;
        Ok(session.gateway)
    }

    /// Returns a URL for a CID or a path below one, as `ipfs-kit share` does. It starts with
    /// [`Gateway::url`], and does not pin the content.
    ///
    /// The link of a private node is signed, and anyone who has it can read the content for `ttl`:
    /// from a second to 30 days. The default is a day, or an hour without the scope `write`.
    ///
    /// # Errors
    /// [`Kind::Conflict`] if the gateway is off, or if `ttl` is set on a public node, whose links
    /// cannot expire.
    pub async fn link(&self, path: &str, ttl: Option<Duration>) -> Result<String, ClientError> {
        let request = ShareRequest {
            path: path.into(),
            ttl_seconds: ttl.map(|ttl| NonZeroU64::new(ttl.as_secs()).unwrap_or(NonZeroU64::MIN)),
        };
        let link: SharedLink = self.client.post(routes::SHARE, &request).await?;

        link.url.ok_or_else(|| ClientError::Refused {
            kind: Kind::Conflict,
            message: "the gateway is off; call `Node::start_gateway`, or set the daemon's \
                      `gateway.address`"
                .into(),
        })
    }
}
