//! Shares metadata with the other members of the cluster, or else with the nodes that name the same
//! space.

use std::{collections::BTreeSet, sync::Arc};

use ipfs_kit_base::{PeerId, Role, cbor};
use ipfs_kit_cluster::{Certificate, ClusterId};
use ipfs_kit_member::Cluster;
use ipfs_kit_metadata::{
    Metadata,
    sync::{self, Members},
};
use ipfs_kit_net::Net;

/// The longest certificate, in bytes.
const MAX_CERTIFICATE_BYTES: usize = 4096;

/// A space in which nodes that are in no cluster share metadata records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataSpace {
    /// The name of the space. It is not a password: any node that knows it can read.
    pub name: String,
    /// The nodes whose records are accepted and forwarded.
    pub authors: BTreeSet<PeerId>,
}

impl Members for MetadataSpace {
    fn credential(&self) -> Option<Vec<u8>> {
        Some(Vec::new())
    }

    fn allows(&self, peer: &PeerId, _: &[u8], _: u64, publish: bool) -> bool {
        !publish || self.authors.contains(peer)
    }
}

struct ClusterMembers {
    cluster: Cluster,
    id: ClusterId,
    /// That id, and those of the cluster's earlier keys.
    all_ids: Vec<ClusterId>,
}

impl Members for ClusterMembers {
    fn credential(&self) -> Option<Vec<u8>> {
        self.cluster
            .membership()
            .map(|member| cbor::to_vec(&member.certificate))
    }

    fn allows(&self, peer: &PeerId, credential: &[u8], at_ms: u64, publish: bool) -> bool {
        let certificate = cbor::from_slice::<Certificate>(credential, MAX_CERTIFICATE_BYTES);
        certificate.is_ok_and(|certificate| {
            certificate.verify_shown_by(*peer, &self.id, at_ms).is_ok()
                && !(publish && certificate.role == Role::Leecher)
        })
    }

    /// Records outlast the key under which their authors were members.
    fn allows_stored(&self, author: &PeerId, credential: &[u8], at_ms: u64) -> bool {
        let certificate = cbor::from_slice::<Certificate>(credential, MAX_CERTIFICATE_BYTES);
        certificate.is_ok_and(|certificate| {
            let id = certificate.cluster();
            self.all_ids.contains(&id)
                && certificate.verify_shown_by(*author, &id, at_ms).is_ok()
                && certificate.role != Role::Leecher
        })
    }
}

/// Synchronises records until the node stops, and starts over when its membership changes.
pub(crate) async fn share(
    metadata: Metadata,
    net: Net,
    cluster: Cluster,
    space: Option<MetadataSpace>,
) {
    let mut role = cluster.watch_role();
    loop {
        role.borrow_and_update();
        let (name, members): (String, Arc<dyn Members>) = match (cluster.membership(), &space) {
            (Some(member), _) => (
                member.cluster.to_string(),
                Arc::new(ClusterMembers {
                    cluster: cluster.clone(),
                    id: member.cluster,
                    all_ids: cluster.ids(),
                }),
            ),
            // A cluster's id has no dot.
            (None, Some(space)) => (format!("space.{}", space.name), Arc::new(space.clone())),
            (None, None) => match role.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            },
        };

        tokio::select! {
            changed = role.changed() => if changed.is_err() { return },
            () = sync::run(name, metadata.clone(), net.clone(), members) => return,
        }
    }
}
