//! Tests of Raft on real logs and state files, with several masters in one process over a
//! [`test_network`].

mod cluster;
mod disk;
mod golden;
mod masters;
mod membership;
mod network;
mod released;
mod scenarios;
mod simulation;
mod snapshot_kills;
mod snapshot_transfer;
mod snapshots;
mod succession;
mod suite;
mod test_network;

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use openraft::{EntryPayload, Membership};

use ipfs_kit_base::{Keypair, NodeId, PeerId, Role, Tasks};
use ipfs_kit_store::{
    Wal,
    kv::{RedbKv, WriteBehind},
};

use super::{
    CertifiedMasters, Raft, SnapshotPolicy, Timing,
    start::{RaftFiles, StartOptions, start_on},
};
use crate::model::{ClusterError, ClusterKey, MasterInfo, Subject};

/// Time limit of every wait.
const PATIENCE: Duration = Duration::from_secs(60);

/// Raft timers with which a leader outlasts the stalls of a busy machine.
const STEADY: Timing = Timing {
    election_min_ms: 5_000,
    election_max_ms: 6_000,
    ..Timing::LAN
};

fn key(n: u8) -> Keypair {
    Keypair::ed25519_from_bytes([n; 32]).unwrap()
}

fn peer(n: u8) -> PeerId {
    key(n).public().to_peer_id()
}

fn info(n: u8) -> MasterInfo {
    MasterInfo {
        peer: peer(n),
        addrs: vec![
            format!("/ip4/127.0.0.1/tcp/{}", 4000 + u16::from(n))
                .parse()
                .unwrap(),
        ],
    }
}

fn node(n: u8) -> NodeId {
    NodeId::new(1, u64::from(n))
}

fn masters(seed: u8, n: u8) -> CertifiedMasters {
    let cluster = ClusterKey::from_seed([seed; 32]);
    let subject = Subject {
        peer_key: key(n).public(),
        node: Some(node(n)),
        role: Role::Master,
        epoch: 1,
    };
    CertifiedMasters {
        cluster: cluster.id(),
        certificate: cluster.certify(subject, 0),
    }
}

fn disk_at(dir: &Path, storage_id: [u8; 16]) -> RaftFiles {
    let folder = dir.join("raft");
    std::fs::create_dir_all(folder.join("log")).unwrap();
    RaftFiles {
        wal: Wal::open(&folder.join("log"), 1 << 20, None).unwrap(),
        kv: Arc::new(WriteBehind::new(
            RedbKv::open(&dir.join("cluster.redb"), 4 << 20, None).unwrap(),
            2_048,
        )),
        storage_id,
        marker: dir.join("begun"),
        folder,
    }
}

async fn start(
    dir: &Path,
    n: u8,
    network: &test_network::TestNetwork,
    snapshots: SnapshotPolicy,
    timing: Timing,
    tasks: &Tasks,
) -> Result<Raft, ClusterError> {
    let settings = StartOptions {
        node: node(n),
        link: Arc::new(network.link(peer(n))),
        timing,
        snapshots,
        authorise: Arc::new(masters(9, n)),
    };
    start_on(disk_at(dir, [n; 16]), settings, tasks).await
}
