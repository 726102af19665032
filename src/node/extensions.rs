//! A node's datasets and models, and the plugins of its daemon.

use std::sync::OnceLock;

use super::Node;
use crate::{plugins::Plugins, registry::Registry};

#[derive(Default)]
pub(super) struct Extensions {
    registry_writes: tokio::sync::Mutex<()>,
    plugins: OnceLock<Plugins>,
}

impl Node {
    pub(crate) fn registry(&self) -> Registry<'_> {
        Registry {
            content: self.content(),
            metadata: self.metadata(),
            cluster: self.online().ok().map(|online| &online.cluster),
            writing: &self.inner.extensions.registry_writes,
        }
    }

    /// Set by the daemon once its API has an address.
    pub(crate) fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
