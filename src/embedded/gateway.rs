//! Starts the gateway of an embedded node.

use std::{error::Error, net::SocketAddr, sync::Arc};

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_client::ClientError;
use ipfs_kit_config::{AccessOptions, Settings, gateway::Serve};
use ipfs_kit_server::{gateway::TokenCheck, http::access::Access};

use super::Node;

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
    /// a private node requires an API token or a [link](crate::api::Gateway::link), as a daemon's does.
    ///
    /// # Errors
    /// If the node is offline, its gateway is running already, or the address cannot be bound.
    pub async fn start_gateway(&self, options: GatewayOptions) -> Result<String, ClientError> {
        let node = &self.services;
        // An offline node has not loaded its deny lists.
        if node.online().is_err() || node.tasks().is_stopped() {
            return Err(ClientError::Refused {
                kind: Kind::Offline,
                message: "failed to start the gateway: the node is offline or stopped".into(),
            });
        }

        let mut running = node.embedded_gateway_url().lock().await;
        if let Some(url) = &*running {
            return Err(ClientError::Refused {
                kind: Kind::Conflict,
                message: format!("the gateway is already running at {url}"),
            });
        }

        let address = options.address;
        let mut settings = Settings::default().gateway(node.config(), None)?;
        settings.address = Some(address);
        settings.is_default_address = false;
        if options.local_only {
            settings.serve = Serve::Local;
            settings.routing = false;
        }

        let access = Access::open(node, AccessOptions::default()).map_err(ClientError::refused)?;
        let local_callers = access.local_callers();
        let starting = ipfs_kit_server::gateway::start(
            node,
            settings,
            token_check(access),
            local_callers,
            |server, handler| server.spawn(handler, node.tasks()),
        );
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
fn token_check(access: Access) -> TokenCheck {
    let access = Arc::new(access);
    Arc::new(move |headers| {
        let access = access.clone();
        Box::pin(async move { access.check_reader(&headers).await })
    })
}
