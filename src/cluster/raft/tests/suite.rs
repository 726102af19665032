//! openraft's own storage tests over our log and state.

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio::sync::broadcast;

use crate::raft::{
    log::LogStore, start::RaftFiles, state_machine::StateMachine, types::TypeConfig,
};

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let RaftFiles {
            folder,
            wal: (wal, recovered),
            kv,
            ..
        } = super::disk_at(dir.path(), [0; 16]);
        let log = LogStore::open(wal, recovered).await.unwrap();
        let machine =
            StateMachine::open(kv, &folder.join("snapshots"), broadcast::channel(16).0).unwrap();
        Ok((dir, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn openrafts_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
