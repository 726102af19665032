//! A node's datasets and models, its running uploads, and the plugins of its daemon.

use std::sync::{Arc, OnceLock};

use super::{Node, upload::Sessions};
use crate::{plugins::Plugins, registry::Registry};

pub(super) struct Extensions {
    registry: Arc<Registry>,
    uploads: Sessions,
    plugins: OnceLock<Plugins>,
}

impl Extensions {
    pub fn new(registry: Arc<Registry>) -> Self {
        Extensions {
            registry,
            uploads: Sessions::default(),
            plugins: OnceLock::new(),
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

    /// The plugins, which the daemon sets once its API has an address.
    pub(crate) fn plugins(&self) -> &OnceLock<Plugins> {
        &self.inner.extensions.plugins
    }
}
