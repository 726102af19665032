//! Chooses the privacy of a new cluster, and reports to `doctor` who can read this node's content.

use ipfs_kit_base::Kind;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Privacy;
use ipfs_kit_node::Online;

use super::doctor::{Finding, finding};
use crate::http::HttpError;

/// The privacy of a cluster whose founder has chosen `is_private`, or nothing.
pub(super) fn of_new_cluster(
    Online { cluster, net, .. }: &Online,
    is_private: Option<bool>,
) -> Result<Privacy, HttpError> {
    let is_node_private = cluster.privacy() == Privacy::Private;
    let default = cluster.founding_privacy();

    match is_private {
        Some(true) => Ok(Privacy::Private),
        Some(false) if is_node_private => Err(HttpError::new(
            Kind::Conflict,
            "this node is private, and a public cluster would serve its content to any peer; if \
             that is intended, run `ipfs-kit config set cluster.private false`, and restart the \
             daemon",
        )),
        Some(false) => Ok(Privacy::Topics),
        // The node's users may rely on it to serve the public network.
        None if default == Privacy::Private && !is_node_private && net.peers().is_public() => {
            Err(HttpError::invalid(
                "this node is in the public IPFS network, so choose who reads the cluster's \
                 content: run `ipfs-kit cluster init --private` for members only, or \
                 `ipfs-kit cluster init --public` for any peer that knows a CID",
            ))
        }
        None => Ok(default),
    }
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
