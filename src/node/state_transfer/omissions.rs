//! Names what a node stores and its export leaves out: secrets, and what belongs to the machine or
//! to the cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_member::Cluster;
use ipfs_kit_store::pins::OwnerKind;

use crate::Node;

pub(super) const SWARM_KEY: &str = "the private network's key";

/// Files and folders of a repo that can be copied as they are.
const FILES: [(&str, &str); 11] = [
    ("config.yaml", "settings"),
    ("config.yml", "settings"),
    ("config.json", "settings"),
    ("bootstrap", "bootstrap peers"),
    ("filters", "address filters"),
    ("swarm.key", SWARM_KEY),
    ("denylists", "deny lists"),
    ("api-tokens.json", "API tokens"),
    ("pinning-services.json", "remote pinning services"),
    ("audit.log", "the audit log"),
    ("audit", "older lines of the audit log"),
];

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Omission {
    /// Something that the node stores and the export does not have
    pub what: String,
    /// How to keep it
    pub remedy: String,
}

impl Omission {
    pub fn new(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Omission {
            what: what.into(),
            remedy: remedy.into(),
        }
    }
}

impl Node {
    pub(super) fn omissions(&self) -> Vec<Omission> {
        let repo = self.repo().dir();
        let mut omissions = Vec::new();

        if !matches!(Cluster::role_on_disk(repo), Ok(None)) {
            let state = "the cluster's members, settings, tokens, pins, tasks and jobs";
            omissions.push(Omission::new(
                state,
                "run `ipfs-kit cluster backup` on a master",
            ));
            omissions.push(Omission::new(
                "content that only other members store",
                "export their repos too",
            ));
        }

        for (file, what) in FILES {
            let path = repo.join(file);
            if path.exists() {
                omissions.push(Omission::new(what, format!("copy {}", path.display())));
            }
        }

        if !self.tiering().tiers.list().is_empty() {
            let remedy = "repeat `ipfs-kit tier add`; the archived blocks are in the export";
            omissions.push(Omission::new("the list of tiers", remedy));
        }
        if self
            .repo()
            .pins()
            .holds_of(OwnerKind::Recovery)
            .is_ok_and(|holds| !holds.is_empty())
        {
            let remedy = "complete them with `ipfs-kit pin add`, or pin the paths that can be read";
            omissions.push(Omission::new(
                "the incomplete pins of `tier recover`",
                remedy,
            ));
        }
        omissions
    }
}
