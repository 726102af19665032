//! Names, the gateway, datasets, models and detached jobs, for a [`Node`] and a [`Client`] alike.
//!
//! Each subject has one handle: [`Names`], [`Gateway`], [`Registry`] and [`Jobs`]. A handle calls
//! the same routes as the command line, in this process for a `Node` and over HTTP for a `Client`.
//! All fail with a [`ClientError`], whose [`kind`](crate::base::HasKind::kind) tells the cases
//! apart.
//!
//! Handles are cheap to clone. One of a `Node` builds a router when it is created, so keep it for
//! repeated calls. Like a clone of the node, it must be dropped before the repo is opened again.

mod gateway;
mod jobs;
mod names;
mod registry;

pub use self::{
    gateway::{Gateway, GatewayOptions},
    jobs::{JobState, JobStatus, Jobs},
    names::{Key, Names, PublishOptions, Published},
    registry::{PushOptions, Registry, Version},
};
use crate::{
    base::{Cid, HasKind, cid},
    http::{Client, ClientError},
    node::Node,
    registry::Collection,
};

impl Client {
    /// The node's IPNS names and their keys.
    pub fn names(&self) -> Names {
        Names {
            client: self.clone(),
        }
    }

    /// The node's HTTP gateway.
    pub fn gateway(&self) -> Gateway {
        Gateway {
            client: self.clone(),
        }
    }

    /// The versioned datasets of the node or its cluster.
    pub fn datasets(&self) -> Registry {
        Registry {
            client: self.clone(),
            kind: Collection::Dataset,
        }
    }

    /// The versioned models of the node or its cluster.
    pub fn models(&self) -> Registry {
        Registry {
            client: self.clone(),
            kind: Collection::Model,
        }
    }

    /// The detached jobs of the node's cluster.
    pub fn jobs(&self) -> Jobs {
        Jobs {
            client: self.clone(),
        }
    }

    /// The client for a call that waits for the cluster's copies. As in the commands, it has a time
    /// limit only if the caller has set one.
    fn for_transfer(&self) -> Client {
        self.clone().with_timeout(self.timeout()).without_cid_base()
    }
}

impl Node {
    /// This node's IPNS names and their keys.
    pub fn names(&self) -> Names {
        Client::in_process(self.clone()).names()
    }

    /// This node's HTTP gateway, which is off until [`Node::start_gateway`].
    pub fn gateway(&self) -> Gateway {
        Client::in_process(self.clone()).gateway()
    }

    /// The versioned datasets of this node or its cluster.
    pub fn datasets(&self) -> Registry {
        Client::in_process(self.clone()).datasets()
    }

    /// The versioned models of this node or its cluster.
    pub fn models(&self) -> Registry {
        Client::in_process(self.clone()).models()
    }

    /// The detached jobs of this node's cluster. [`Node::run_job`] runs a job in the foreground.
    pub fn jobs(&self) -> Jobs {
        Client::in_process(self.clone()).jobs()
    }
}

/// Converts an error as a route would, so that its type stays private.
fn refused(error: impl HasKind) -> ClientError {
    ClientError::Refused {
        kind: error.kind(),
        message: error.to_string(),
    }
}

/// Parses a CID in a response.
fn parse_cid(text: &str) -> Result<Cid, ClientError> {
    cid::parse(text).map_err(|error| ClientError::Malformed {
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compiler makes this check: programs must be able to spawn the calls.
    #[test]
    fn futures_are_send() {
        fn assert_send<F: Future + Send>(_: impl FnOnce(Node, GatewayOptions) -> F) {}

        assert_send(|node, options| async move {
            node.start_gateway(options).await?;
            node.gateway().link("", None).await?;
            node.names().publish("", PublishOptions::default()).await?;
            node.datasets().push("", "", PushOptions::default()).await?;
            node.datasets().pull("", "").await?;
            node.jobs().submit(&Default::default()).await?;
            node.jobs().list().await?;
            node.jobs().cancel("").await?;
            node.jobs().wait("").await
        });
    }
}
