//! A hold of the cluster that lasts as long as a value in this process, and expires if the process
//! dies.

use std::time::Duration;

use futures::FutureExt;
use tokio::{sync::oneshot, time::timeout};

use super::{Error, Jobs, run::is_transient};
use crate::{
    base::{Cid, random},
    cluster::{
        Cluster, ClusterError,
        catalog::{Change, Entry, EntryId, Owner},
    },
};

const LIFETIME: Duration = Duration::from_secs(3_600);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub struct Lease {
    _release: oneshot::Sender<()>,
}

impl Lease {
    /// Waits while the cluster cannot be reached.
    pub async fn new(jobs: &Jobs, owner: &Owner, root: Cid) -> Result<Lease, Error> {
        let cluster = jobs.cluster()?;
        let owner = owner.to_string();
        // A key of its own, so that the end of an earlier lease on this root does not end this one.
        let id = EntryId::new(&owner, format!("lease/{:x}", random::u64()));
        let entry = Entry {
            id,
            ..Entry::new(&owner, root)
        };

        let (_release, released) = oneshot::channel();
        jobs.tasks.spawn(
            "lease of a job",
            keep(cluster.clone(), entry.clone(), released).boxed(),
        );

        loop {
            match renew(cluster, &entry).await {
                Ok(()) => return Ok(Lease { _release }),
                Err(error) if !is_transient(&error) => return Err(error.into()),
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

async fn keep(cluster: Cluster, entry: Entry, mut released: oneshot::Receiver<()>) {
    while timeout(RENEWAL_INTERVAL, &mut released).await.is_err() {
        if let Err(error) = renew(&cluster, &entry).await {
            tracing::warn!(%error, "the lease on a job's results is renewed later");
        }
    }

    if let Err(error) = cluster
        .change_catalog(Change::Remove(vec![entry.id]))
        .boxed()
        .await
    {
        tracing::debug!(%error, "the lease on a job's results is left to expire");
    }
}

async fn renew(cluster: &Cluster, entry: &Entry) -> Result<(), ClusterError> {
    let entry = Entry {
        expires_ms: Some(cluster.time_in(LIFETIME)),
        ..entry.clone()
    };
    cluster.put_entries(vec![entry], None).boxed().await
}
