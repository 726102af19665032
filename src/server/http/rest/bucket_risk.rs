//! Finds the copies and members that depend on the same S3 bucket.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_member::Cluster;

use super::cluster_pins::CopyReply;

/// The maximum number of members listed in a note.
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct BucketRisk {
    /// The buckets on which every complete copy depends
    #[serde(default)]
    pub shared_buckets: Vec<String>,
    /// Risks such as a shared bucket or zone, and the members that did not report their buckets
    #[serde(default)]
    pub notes: Vec<String>,
}

/// Asks the holders of the complete copies for their buckets, and records them in `copies`.
pub(super) async fn of_copies(
    cluster: &Cluster,
    root: Cid,
    copies: &mut [CopyReply],
) -> BucketRisk {
    let complete = copies.iter_mut().filter(|copy| copy.is_pinned());
    let complete: Vec<(PeerId, _)> = complete
        .filter_map(|copy| Some((copy.peer.parse().ok()?, copy)))
        .collect();
    let holders = complete.iter().map(|(peer, _)| *peer).collect();
    let reported = cluster.buckets_of_copies(root, holders).await;

    let subject = match complete.len() {
        1 => "the only complete copy depends".to_owned(),
        count => format!("all {count} complete copies depend"),
    };
    let mut shared_buckets = reported.values().next().cloned().unwrap_or_default();
    let mut notes = Vec::new();
    for (peer, copy) in complete {
        copy.buckets = reported.get(&peer).cloned();
        shared_buckets.retain(|bucket| {
            copy.buckets
                .as_ref()
                .is_some_and(|own| own.contains(bucket))
        });
        if copy.buckets.is_none() {
            notes.push(format!(
                "{peer} did not say whether its copy depends on a bucket"
            ));
        }
    }

    for bucket in &shared_buckets {
        notes.push(format!(
            "{subject} on one bucket, {bucket}; losing it can lose the content"
        ));
    }
    BucketRisk {
        shared_buckets,
        notes,
    }
}

/// A sentence for each bucket to which several members archive.
pub(super) async fn of_members(cluster: &Cluster) -> Vec<String> {
    let mut notes = Vec::new();
    for (bucket, members) in cluster.shared_buckets().await.unwrap_or_default() {
        let mut named =
            Vec::from_iter(members.iter().take(MAX_NAMED).map(PeerId::to_string)).join(", ");
        if members.len() > MAX_NAMED {
            named += " and others";
        }
        notes.push(format!(
            "{} members archive to one bucket, {bucket}, so their archived copies can be lost \
             together: {named}",
            members.len()
        ));
    }
    notes
}
