//! Gives the cluster a new key, and restarts this member's services with it. `membership::rekey`
//! has the protocol.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{StreamExt, future::BoxFuture, stream};

use ipfs_kit_base::{
    Kind, PeerId,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    ClusterError,
    link::{Link, REQUEST_TIMEOUT, member_messages::Credentials, rpc},
    local::member_file,
    membership::{contacts, rekey},
    model::{ClusterId, refused, storage},
};

use crate::Cluster;
use crate::service::Services;

/// How long the command waits for this master to restart its services.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the command waits after the last member that has taken the key.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const CONCURRENT_PROBES: usize = 128;

/// The outcome of [`Cluster::rekey`].
pub struct Rekeyed {
    /// The cluster's new id.
    pub cluster: ClusterId,
    /// The members that have taken the new key.
    pub switched: Vec<PeerId>,
    /// The masters and workers that still trust the old one.
    pub missing: Vec<PeerId>,
    /// The leechers that do, or are clients that have to join again.
    pub missing_leechers: Vec<PeerId>,
    pub has_retired_secrets: bool,
}

impl Cluster {
    /// Replaces the cluster's key, and waits for the members to take the new one. On masters only.
    pub fn rekey(&self) -> BoxFuture<'_, Result<Rekeyed, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            let state = link.master("replace the cluster's key")?.raft.state();
            link.catch_up(REQUEST_TIMEOUT).await?;
            let secrets = rekey::survey(&link).await?;
            let (leechers, _) = contacts::list(&link).await?;
            let credentials = rekey::prepare(&link, &secrets).await?;

            let members = state.members().map_err(storage)?;
            let members = Vec::from_iter(members.iter().map(|member| member.peer));
            let cluster = credentials.admission.certificate.cluster();
            link.switch_key(credentials);
            let link = self.until_restarted(&link, cluster).await?;

            // Leechers may be off for long, and pubsub clients serve no calls.
            let daemons = link.net.peers().speaking(rpc::CLIENT_PROTOCOL);
            let running = daemons.into_iter().filter(|it| leechers.contains_key(it));
            let awaited = members.iter().copied().chain(running).collect();
            let switched = until_switched(&link, awaited).await;

            if link.superseded.is_cancelled() {
                let message = "another command has replaced the key once more; see \
                    `ipfs-kit cluster status`";
                return Err(refused(Kind::Conflict, message));
            }

            // The command has shown nothing unless the masters work together again.
            link.catch_up(REQUEST_TIMEOUT).await.map_err(|error| {
                let message = format!(
                    "this master has the new key, and the others take it when they reach it; \
                     until then, {error}"
                );
                refused(Kind::Offline, message)
            })?;

            let is_missing = |peer: &PeerId| !switched.contains(peer);
            Ok(Rekeyed {
                cluster,
                missing: members.into_iter().filter(is_missing).collect(),
                missing_leechers: leechers.into_keys().filter(is_missing).collect(),
                switched,
                has_retired_secrets: !secrets.is_empty(),
            })
        })
    }

    /// Waits until the services of `old` have been replaced, and returns the new link.
    async fn until_restarted(
        &self,
        old: &Link,
        cluster: ClusterId,
    ) -> Result<Arc<Link>, ClusterError> {
        let _ = tokio::time::timeout(RESTART_TIMEOUT, self.outlast(old)).await;

        let link = self.link().ok().filter(|link| link.has_had_id(cluster));
        link.ok_or_else(|| {
            let message = "this master has not restarted with the new key; its log has the cause";
            refused(Kind::Conflict, message)
        })
    }

    /// Waits until the services of this link have ended, and have been replaced or cleaned up.
    async fn outlast(&self, link: &Link) {
        link.tasks.stopped().await;
        drop(self.inner.beginning.lock().await);
    }

    /// Takes a new key that this member has missed, unless it knows the id `wanted` already.
    pub async fn follow_key_to(&self, wanted: ClusterId) {
        if let Ok(link) = self.link()
            && !link.has_had_id(wanted)
            && Box::pin(rekey::ask_masters(&link)).await
        {
            self.outlast(&link).await;
        }
    }

    /// The ids of this member's cluster, the oldest first; none without a membership. The first
    /// names the cluster in what must outlast its key.
    pub fn ids(&self) -> Vec<ClusterId> {
        let ids = |link: Arc<Link>| [&link.former[..], &[link.cluster]].concat();
        self.link().map(ids).unwrap_or_default()
    }

    /// Restarts the services with a new key, or with the old one if the new one cannot be saved.
    /// Boxed, because the next services may end in the same way.
    pub(crate) fn restart_with(
        self,
        services: Arc<Services>,
        credentials: Credentials,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _guard = self.inner.beginning.lock().await;
            let link = services.link.clone();
            if services.leaving.load(Ordering::Relaxed) {
                return;
            }

            self.inner.is_switching_key.store(true, Ordering::Relaxed);
            link.superseded.cancel();
            // This also syncs the state, by which a master answers the others after a crash.
            if let Some(master) = &link.master {
                master.raft.shutdown_for_restart().await;
            }
            self.stop_services(&link);

            match link.save_new_key(credentials) {
                Ok(()) => info!("the cluster has a new key; restarting this member's services"),
                Err(error) => error!(%error, "failed to save the cluster's new key"),
            }
            drop((link, services));

            let mut retry = Retry::new(retry::REQUEST);
            let mut last_warning = time::now();
            while let Err(error) = self.resume().await {
                if last_warning.elapsed() >= WARNING_INTERVAL {
                    warn!(%error, "failed to restart this member's services; trying again");
                    last_warning = time::now();
                }
                retry.wait().await;
            }
        })
    }

    /// On a master, this fails for the moment in which the old log is still open.
    async fn resume(&self) -> Result<(), ClusterError> {
        match member_file::load(self.inner.parts.repo.dir())? {
            Some(file) => self.begin(file).await,
            None => {
                self.inner.is_switching_key.store(false, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// As [`Cluster::services`], but waits while they restart with a new key.
    pub(super) async fn settled_services(&self) -> Result<Arc<Services>, ClusterError> {
        if self.inner.is_switching_key.load(Ordering::Relaxed) {
            let _ = tokio::time::timeout(RESTART_TIMEOUT, self.inner.beginning.lock()).await;
        }
        self.services()
    }
}

/// Calls each member until it accepts this master's certificate, and returns those that did. The
/// refused calls are what makes them ask for the key.
async fn until_switched(link: &Link, mut pending: Vec<PeerId>) -> Vec<PeerId> {
    let mut switched = vec![link.peer];
    let mut last_progress = time::now();
    pending.retain(|peer| *peer != link.peer);

    while !pending.is_empty() && last_progress.elapsed() < IDLE_TIMEOUT {
        let mut probes = stream::iter(std::mem::take(&mut pending))
            .map(|peer| async move { (peer, link.probe(peer).await.is_some()) })
            .buffer_unordered(CONCURRENT_PROBES);

        while let Some((peer, has_answered)) = probes.next().await {
            if has_answered {
                switched.push(peer);
                last_progress = time::now();
            } else {
                pending.push(peer);
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    switched
}
