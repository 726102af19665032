//! A node's datasets and models, its running uploads, its embedded gateway, and its plugins.

use std::sync::{Arc, OnceLock};

use tokio::sync::Mutex;

use super::{Node, upload::Sessions};
use crate::{plugins::Plugins, registry::Registry};

pub(super) struct Extensions {
    registry: Arc<Registry>,
    uploads: Sessions,
    plugins: OnceLock<Plugins>,
    gateway_url: Mutex<Option<String>>,
}

impl Extensions {
    pub fn new(registry: Arc<Registry>) -> Self {
        Extensions {
            registry,
            uploads: Sessions::default(),
            plugins: OnceLock::new(),
            gateway_url: Mutex::default(),
        }
    }
}

impl Node {
    pub(crate) fn registry(&self) -> &Arc<Registry> {
        &self.inner.extensions.registry
    }

    pub(crate) fn uploads(&self) -> &Sessions {
        &self.inner.extensions.uploads
    }

    /// The URL of the gateway that the embedding program has started. Locked while it starts.
    pub(crate) fn embedded_gateway_url(&self) -> &Mutex<Option<String>> {
        &self.inner.extensions.gateway_url
    }

    /// The plugins, which the daemon sets once its API has an address.
    #[doc(hidden)]
    pub fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
