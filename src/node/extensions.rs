//! A node's datasets and models, and the plugins of its daemon.

use std::sync::{Arc, OnceLock};

use super::Node;
use crate::{plugins::Plugins, registry::Registry};

#[derive(Default)]
pub(super) struct Extensions {
    registry: OnceLock<Arc<Registry>>,
    plugins: OnceLock<Plugins>,
}

impl Node {
    pub(crate) fn registry(&self) -> &Arc<Registry> {
        self.inner.extensions.registry.get_or_init(|| {
            let cluster = self.online().ok().map(|online| online.cluster.clone());
            Arc::new(Registry::new(self.content().clone(), self.metadata().clone(), cluster))
        })
    }

    /// Set by the daemon once its API has an address.
    pub(crate) fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
