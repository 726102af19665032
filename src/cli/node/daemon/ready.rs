//! The output that the daemon prints when it is ready.

use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::Multiaddr;
use ipfs_kit_node::Node;

use crate::cli::{Context, node::ui::dashboard_url};

#[derive(Serialize, JsonSchema)]
pub(super) struct ReadyOutput {
    /// Always true: the object is printed once, when the daemon is ready
    ready: bool,
    /// Peer ID of the node
    id: String,
    /// Multiaddress on which the swarm listens
    swarm: Vec<String>,
    /// Multiaddress on which the API listens
    api: String,
    /// URL of the gateway; null without one
    gateway: Option<String>,
}

impl ReadyOutput {
    fn text(&self) -> String {
        let swarm: String = self
            .swarm
            .iter()
            .map(|address| format!("Swarm listening on {address}\n"))
            .collect();
        let gateway = self
            .gateway
            .as_ref()
            .map(|url| format!("Gateway server listening on {url}\n"));
        format!(
            "{swarm}API server listening on {}\n{}Daemon is ready",
            self.api,
            gateway.unwrap_or_default()
        )
    }
}

/// Whether the user has chosen neither a profile nor a cluster, and so may expect public content.
fn is_local_by_default(node: &Node, context: &Context) -> bool {
    let has_profile = context
        .settings()
        .is_ok_and(|settings| settings.is_set("network.profile"));
    let is_member = node
        .online()
        .is_ok_and(|online| online.cluster.membership().is_some());
    !has_profile && !is_member && !node.is_private()
}

pub(super) fn print(node: &Node, api: &Multiaddr, gateway: Option<String>, context: &Context) {
    if let Ok(url) = dashboard_url(&api.to_string()) {
        context.note(&format!("Dashboard at {url}"));
    }
    if is_local_by_default(node, context) {
        context.note(
            "This node stays in the local network; `--profile public` joins the public IPFS \
             network",
        );
    }

    let swarm = node
        .swarm_addresses()
        .iter()
        .map(ToString::to_string)
        .collect();
    let output = ReadyOutput {
        ready: true,
        id: node.peer_id().to_string(),
        swarm,
        api: api.to_string(),
        gateway,
    };

    if let Err(failure) = context.show(&output, || output.text()) {
        // The daemon serves even when standard output is closed.
        let why = failure.text().unwrap_or("the pipe is closed");
        warn!(why, "failed to write to standard output");
    }
}
