//! A node's datasets and models, its running uploads, its embedded gateway, and its plugins.

use std::sync::{Arc, OnceLock};

use tokio::sync::Mutex;

use ipfs_kit_datasets::Registry;

use super::{Node, upload::Sessions};
use crate::plugins::Plugins;

pub(super) struct Extensions {
    registry: Arc<Registry>,
    uploads: Sessions,
    plugins: OnceLock<Plugins>,
    gateway_url: Mutex<Option<String>>,
}

impl Extensions {
    pub(crate) fn new(registry: Arc<Registry>) -> Self {
        Extensions {
            registry,
            uploads: Sessions::default(),
            plugins: OnceLock::new(),
            gateway_url: Mutex::default(),
        }
    }
}

impl Node {
    pub fn registry(&self) -> &Arc<Registry> {
        &self.inner.extensions.registry
    }

    pub fn uploads(&self) -> &Sessions {
        &self.inner.extensions.uploads
    }

    /// The URL of the gateway that the embedding program has started. Locked while it starts.
    pub fn embedded_gateway_url(&self) -> &Mutex<Option<String>> {
        &self.inner.extensions.gateway_url
    }

    /// The plugins, which the daemon sets once its API has an address.
    pub fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
