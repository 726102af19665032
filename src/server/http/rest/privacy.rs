//! Creates a private cluster, and reports to `doctor` who can read this node's content.

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Json,
    cluster::{self, InitRequest, StatusReply},
    doctor::{Finding, finding},
};
use crate::{cluster::Cluster, http::HttpError, net::Privacy, node::Node};

/// The request body of `POST /api/v1/cluster/init`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "InitRequest")]
pub(super) struct InitOptions {
    /// Raft's timers: `lan` or `wan`; by default `lan`.
    timing: Option<String>,
    /// Whether only members get the cluster's content.
    private: Option<bool>,
}

pub(super) async fn init(
    State(node): State<Node>,
    Json(options): Json<InitOptions>,
) -> Result<axum::Json<StatusReply>, HttpError> {
    let request = InitRequest {
        timing: options.timing,
    };
    if options.private == Some(true) {
        // A refused request must leave the node as it was.
        cluster::timing_of(&request)?;
        node.online()?.cluster.check_may_init()?;
        node.online()?.cluster.raise_privacy(Privacy::Private)?;
    }

    cluster::init(State(node), Json(request)).await
}

pub(super) fn findings(cluster: &Cluster) -> Vec<Finding> {
    let (found, advice) = match (cluster.privacy(), cluster.membership().is_some()) {
        (Privacy::Open | Privacy::Topics, false) => return Vec::new(),
        (Privacy::Private, false) => (
            "This node is private and in no cluster, so it serves no peer. To publish its content, \
             restart it with the setting `cluster.private: false`.",
            None,
        ),
        (Privacy::Private, true) => (
            "This node serves content and the cluster's topics to members only.",
            None,
        ),
        (Privacy::Topics, true) => (
            "Only members receive the cluster's topics. Any peer that knows a CID can read its \
             content.",
            cluster
                .outdated_members()
                .first()
                .map(|peer| format!("Upgrade {peer}, which forwards the topics to other peers.")),
        ),
        (Privacy::Open, true) => (
            "Any connected peer can see the cluster's file names, CIDs and task parameters, and \
             read the content.",
            Some(
                "On a master, run: ipfs-kit cluster config propose cluster.private_topics true"
                    .into(),
            ),
        ),
    };

    let mut findings = vec![finding("privacy", found, advice)];
    if cluster.awaits_roster() {
        let found = "No leader has sent the member list since this node started, so it treats all \
            peers except masters as outsiders.";
        findings.push(finding(
            "privacy",
            found,
            Some("Start a majority of the masters.".into()),
        ));
    }
    for warning in cluster.privacy_warnings() {
        findings.push(finding(
            "privacy",
            "The privacy is incomplete.",
            Some(format!("The cause: {warning}.")),
        ));
    }
    findings
}
