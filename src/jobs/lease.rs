//! A cluster pin that lasts until its [`Lease`] is dropped, and expires if this process dies.

use std::time::Duration;

use futures::FutureExt;
use tokio::{sync::oneshot, time::timeout};

use ipfs_kit_base::{
    Cid, random,
    retry::{self, Retry, is_transient},
};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_member::{
    Cluster,
    catalog::{Change, Entry, EntryId, Owner},
};

use super::{Error, Jobs};

const LEASE_TTL: Duration = Duration::from_secs(3_600);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct Lease {
    _release: oneshot::Sender<()>,
}

impl Lease {
    /// Pins `root` under a new lease, and retries while the cluster is unreachable.
    pub(crate) async fn new(jobs: &Jobs, owner: &Owner, root: Cid) -> Result<Lease, Error> {
        let cluster = jobs.cluster()?;
        let owner = owner.to_string();
        // The key is unique, so that releasing an earlier lease on this root does not end this one.
        let id = EntryId::new(&owner, format!("lease/{:x}", random::u64()));
        let entry = Entry {
            id,
            ..Entry::new(&owner, root)
        };

        let (_release, released) = oneshot::channel();
        jobs.tasks.spawn(
            "lease of a job",
            renew_until_released(cluster.clone(), entry.clone(), released).boxed(),
        );

        let mut retry = Retry::new(retry::SERVICE);
        loop {
            match renew(cluster, &entry).await {
                Ok(()) => return Ok(Lease { _release }),
                Err(error) if !is_transient(&error) => return Err(error.into()),
                Err(_) => retry.wait().await,
            }
        }
    }
}

async fn renew_until_released(cluster: Cluster, entry: Entry, mut released: oneshot::Receiver<()>) {
    while timeout(RENEWAL_INTERVAL, &mut released).await.is_err() {
        if let Err(error) = renew(&cluster, &entry).await {
            warn!(%error, "failed to renew the lease on a job's results; retrying later");
        }
    }

    if let Err(error) = cluster
        .change_catalog(Change::Remove(vec![entry.id]))
        .boxed()
        .await
    {
        debug!(%error, "failed to release the lease on a job's results; it will expire");
    }
}

async fn renew(cluster: &Cluster, entry: &Entry) -> Result<(), ClusterError> {
    let entry = Entry {
        expires_ms: Some(cluster.expiry_in(LEASE_TTL).await?),
        ..entry.clone()
    };
    cluster.put_entries(vec![entry], None).boxed().await
}
