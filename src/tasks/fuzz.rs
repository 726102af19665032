//! The entry point of the fuzz target for the topics of tasks.

use ipfs_kit_cluster::model::ClusterKey;

use crate::topics::{read_batch, read_refusals};

/// Unsigned messages must not verify.
pub(crate) fn topics(data: &[u8]) {
    let cluster = ClusterKey::from_seed([1; 32]).id();
    assert!(read_refusals(data, &cluster, 1).is_err());
    assert!(read_batch(data, &cluster, 1).is_err());
}
