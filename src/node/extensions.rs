//! A node's datasets and models, and the plugins of its daemon.

use std::sync::{Arc, OnceLock};

use super::Node;
use crate::{plugins::Plugins, registry::Registry};

pub(super) struct Extensions {
    registry: Arc<Registry>,
    plugins: OnceLock<Plugins>,
}

impl Extensions {
    pub fn new(registry: Arc<Registry>) -> Self {
        Extensions { registry, plugins: OnceLock::new() }
    }
}

impl Node {
    pub(crate) fn registry(&self) -> &Arc<Registry> {
        &self.inner.extensions.registry
    }

    /// Set by the daemon once its API has an address.
    pub(crate) fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
