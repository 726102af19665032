//! Starts the gateway of an embedded node, and makes links to content at a node's gateway.

use std::{error::Error, net::SocketAddr, num::NonZeroU64, sync::Arc, time::Duration};

use serde::Deserialize;

use super::refused;
use crate::{
    base::{HasKind, Kind},
    config::{AccessOptions, Settings, gateway::Serve},
    gateway::TokenCheck,
    http::{
        Client, ClientError,
        access::Access,
        rest::share::{ShareRequest, SharedLink},
    },
    node::Node,
};

/// The HTTP gateway of a node. See `examples/11_names_and_gateway.rs`.
#[derive(Clone)]
pub struct Gateway {
    pub(super) client: Client,
}

/// The options of [`Node::start_gateway`]. All others are the daemon's defaults.
#[derive(Clone, Debug)]
#[must_use]
pub struct GatewayOptions {
    address: SocketAddr,
    local_only: bool,
}

impl GatewayOptions {
    /// A gateway that listens on `address`. Port 0 chooses a free port.
    pub fn new(address: SocketAddr) -> Self {
        GatewayOptions {
            address,
            local_only: false,
        }
    }

    /// Serves only the blocks that the node stores, as `gateway.serve: local` does. By default the
    /// gateway fetches any content that it is asked for.
    pub fn local_only(mut self, local_only: bool) -> Self {
        self.local_only = local_only;
        self
    }
}

impl Node {
    /// Starts the HTTP gateway, and returns its URL. It serves until the node stops. The gateway of
    /// a private node requires an API token or a [link](Gateway::link), as a daemon's does.
    ///
    /// # Errors
    /// If the node is offline, its gateway is running already, or the address cannot be bound.
    pub async fn start_gateway(&self, options: GatewayOptions) -> Result<String, ClientError> {
        // An offline node has not loaded its deny lists.
        if self.online().is_err() || self.tasks().is_stopped() {
            return Err(ClientError::Refused {
                kind: Kind::Offline,
                message: "failed to start the gateway: the node is offline or stopped".into(),
            });
        }

        let mut running = self.embedded_gateway_url().lock().await;
        if let Some(url) = &*running {
            return Err(ClientError::Refused {
                kind: Kind::Conflict,
                message: format!("the gateway is already running at {url}"),
            });
        }

        let address = options.address;
        let mut settings = Settings::default().gateway(self.config(), None)?;
        settings.address = Some(address);
        settings.is_default_address = false;
        if options.local_only {
            settings.serve = Serve::Local;
            settings.routing = false;
        }

        let starting =
            crate::gateway::start(self, settings, token_check(self)?, |server, handler| {
                server.spawn(handler, self.tasks())
            });
        let url = starting.await.map_err(|error| {
            // The error's own text recommends flags of the daemon.
            let cause = error.source().unwrap_or(&error);
            ClientError::Refused {
                kind: error.kind(),
                message: format!("failed to start the gateway on {address}: {cause}"),
            }
        })?;

        let url = url.expect("a gateway with an explicit address starts or fails");
        *running = Some(url.clone());
        Ok(url)
    }
}

/// Accepts the API tokens of the node and of its cluster.
fn token_check(node: &Node) -> Result<TokenCheck, ClientError> {
    let access = Arc::new(Access::open(node, AccessOptions::default()).map_err(refused)?);
    Ok(Arc::new(move |headers| {
        let access = access.clone();
        Box::pin(async move { access.check_reader(&headers).await })
    }))
}

impl Gateway {
    /// The URL at which programs on the node's machine reach the gateway; `None` if it is off.
    pub async fn url(&self) -> Result<Option<String>, ClientError> {
        #[derive(Deserialize)]
        struct Session {
            gateway: Option<String>,
        }

        let session: Session = self.client.get_json("/api/v1/session", &[]).await?;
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
        let link: SharedLink = self.client.post_json("/api/v1/share", &request).await?;

        link.url.ok_or_else(|| ClientError::Refused {
            kind: Kind::Conflict,
            message: "the gateway is off; call `Node::start_gateway`, or set the daemon's \
                      `gateway.address`"
                .into(),
        })
    }
}
