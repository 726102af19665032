//! This node as a member of a cluster: starts the services of `cluster`, `pins` and `tasks`, passes
//! requests to them, and watches the cluster's health.
//!
//! The crates above use [`Cluster`], and implement [`DataPlane`], through which tasks run and
//! content is found. Start with `service`, then `api`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod api;
mod health;
mod service;
#[cfg(test)]
mod tests;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, oneshot, watch};

use ipfs_kit_base::{Multiaddr, Role, Tasks};
use ipfs_kit_cluster::{
    BoxFuture, ClusterError, ClusterId, ClusterOptions, ClusterStatus, DataPlane, Membership,
    Timing, Token,
    link::{
        self, Link, REQUEST_TIMEOUT,
        ask::{Answered, Ask},
        rpc,
    },
    local::{
        Dependencies,
        clock::Clock,
        member_file::{self, MemberFile, NextRole},
        member_values::MemberValues,
        metrics::ClusterMetrics,
    },
    membership::{discovery, join, manage, readmission, rekey},
    raft,
};
use ipfs_kit_net::Privacy;

use self::service::Services;
pub use self::{
    api::auto_role::{AutoRole, Credential},
    api::founding::Enrolment,
    api::{
        backup, batches, catalog, changes, holds, job_leader, parts, rollout, space, undo, versions,
    },
    health::alert_events::AlertEvent,
};

/// How long a joining node searches for masters.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The advice in the errors of a node that has lost its membership.
const HOW_TO_REJOIN: &str = "run `ipfs-kit cluster token create` on a master, then \
    `ipfs-kit daemon --join ADDR --token T` on this node";

/// This node's membership in a cluster, or the means to found or join one. Cheap to clone; clones
/// share their state.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    parts: Dependencies,
    /// Held while founding or joining, and after a removal, so that only one membership begins.
    beginning: Arc<tokio::sync::Mutex<()>>,
    services: Mutex<Option<Arc<Services>>>,
    /// Why a node that belongs to a cluster has no membership now.
    absence: Mutex<Option<String>>,
    /// The former cluster whose private content may enter another.
    brings_from: Mutex<Option<ClusterId>>,
    /// Whether this node is configured to create its cluster.
    founds_itself: AtomicBool,
    /// Set while the services restart with a new key.
    is_switching_key: AtomicBool,
    /// Whether this node has left a cluster since its start, so that its settings must not make it
    /// join.
    has_left: AtomicBool,
    role: watch::Sender<Option<Role>>,
    /// The sizes of new pins are not measured until this time, in milliseconds since boot.
    measures_paused_until: AtomicU64,
}

impl Cluster {
    /// Starts the cluster part of the node. A membership in the repo is resumed, and keeps trying
    /// to reach the other members. Ends when `tasks` are stopped.
    ///
    /// # Errors
    /// When the membership's files are damaged or Raft refuses this disk. Unreachable members are
    /// no error.
    pub async fn start(options: ClusterOptions, tasks: &Tasks) -> Result<Cluster, ClusterError> {
        Cluster::start_by(Clock::default(), options, tasks).await
    }

    /// As [`Cluster::start`], with a clock that tests can shift.
    pub async fn start_by(
        clock: Clock,
        options: ClusterOptions,
        tasks: &Tasks,
    ) -> Result<Cluster, ClusterError> {
        let ClusterOptions {
            repo,
            net,
            data,
            timing,
            founding_privacy,
        } = options;
        net.filter()
            .set_privacy(Cluster::privacy_on_disk(repo.dir()));

        let metrics = ClusterMetrics::new(&mut net.lock_metrics());
        let saved_values = MemberValues::load(repo.dir()).unwrap_or_else(|error| {
            warn!(%error, "failed to load the cluster's settings; asking a master");
            MemberValues::default()
        });
        let member_values = watch::Sender::new(saved_values);

        let tasks = tasks.child();
        let parts = Dependencies {
            repo,
            net,
            data,
            timing,
            founding_privacy,
            metrics,
            clock,
            member_values,
            tasks,
            secret_file: Arc::default(),
        };
        let cluster = Cluster {
            inner: Arc::new(Inner {
                parts,
                beginning: Arc::default(),
                services: Mutex::default(),
                absence: Mutex::default(),
                brings_from: Mutex::default(),
                founds_itself: AtomicBool::new(false),
                is_switching_key: AtomicBool::new(false),
                has_left: AtomicBool::new(false),
                role: watch::Sender::new(None),
                measures_paused_until: AtomicU64::new(0),
            }),
        };

        if let Some(file) = member_file::load(cluster.inner.parts.repo.dir())? {
            let Dependencies { net, clock, .. } = &cluster.inner.parts;
            match join::check_certificate(net, clock, &file).await {
                Ok(()) if file.next.as_ref().is_some_and(|next| next.removed) => {
                    cluster.resume_switch(file)
                }
                Ok(()) => cluster.begin(file).await?,
                // The members would refuse it; without this membership it can join again.
                Err(error) => {
                    warn!(%error, "this node is no longer a member of its cluster");
                    cluster.explain_absence(format!("{error}; {HOW_TO_REJOIN}"));
                }
            }
        }
        Ok(cluster)
    }

    /// Starts the services of a membership, and a task that cleans up when the membership ends.
    async fn begin(&self, file: MemberFile) -> Result<(), ClusterError> {
        let switching = file.next.is_some();
        let services = service::start(&self.inner.parts, file).await?;
        let link = &services.link;
        if switching {
            link.switching.cancel();
        }

        let member = services.clone();
        let cluster = Arc::downgrade(&self.inner);
        self.inner.parts.tasks.spawn("membership end", async move {
            let credentials = tokio::select! {
                biased;
                () = member.link.removed.cancelled() => None,
                () = member.link.switching.cancelled() => {
                    member.link.leave_to_switch().await;
                    None
                }
                credentials = rekey::until_replaced(&member.link) => Some(credentials),
            };

            let Some(cluster) = cluster.upgrade().map(|inner| Cluster { inner }) else {
                return;
            };
            match credentials {
                Some(credentials) => cluster.restart_with(member, credentials).await,
                None => cluster.on_membership_ended(member).await,
            }
        });

        *self.inner.services.lock() = Some(services.clone());
        *self.inner.absence.lock() = None;
        self.inner.is_switching_key.store(false, Ordering::Relaxed);
        self.inner.role.send_replace(Some(link.role));
        Ok(())
    }

    /// As [`Cluster::begin`], but completes even if the caller's future is dropped: services that
    /// were started halfway would run without a membership.
    async fn begin_detached(
        &self,
        file: MemberFile,
        guard: OwnedMutexGuard<()>,
    ) -> Result<(), ClusterError> {
        let cluster = self.clone();
        let (done, begun) = oneshot::channel();
        self.inner
            .parts
            .tasks
            .spawn("membership start", async move {
                let result = cluster.begin(file).await;
                drop((guard, cluster));
                let _ = done.send(result);
            });
        begun.await.map_err(|_| ClusterError::Stopped)?
    }

    /// Cleans up after a removal or a role switch, and joins again if this node has a token for
    /// that. Boxed, because the next membership may end in the same way.
    fn on_membership_ended(self, services: Arc<Services>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let link = services.link.clone();
            if services.leaving.load(Ordering::Relaxed) {
                return;
            }

            let mut next = link.next_role();
            if next.is_none()
                && let Some(readmission) = readmission::ask(&link).await
            {
                let reason = readmission.cause.explanation();
                warn!("the leader removed this node because {reason}; rejoining with its replicas");
                self.explain_absence(format!(
                    "it was removed because {reason}, and is joining again"
                ));
                next = Some(NextRole {
                    role: link.role,
                    token: readmission.token,
                    removed: true,
                });
            }

            if let Some(next) = next {
                let next = NextRole {
                    removed: true,
                    ..next
                };
                if let Err(error) = link.set_next_role(Some(next.clone())) {
                    error!(%error, "failed to save the role switch in the repo");
                }

                let masters = link.masters();
                self.close(&link).await;
                if next.role == Role::Leecher {
                    self.data().membership_ended().await;
                }

                drop((link, services));
                return self.join_again(masters, next).await;
            }

            // A join has to wait until the files are deleted.
            let _guard = self.inner.beginning.lock().await;
            self.explain_absence(format!("it was removed; {HOW_TO_REJOIN}"));
            self.end(&link).await;
            warn!(
                cluster = %link.cluster,
                "this node was removed from the cluster, either manually or after a long absence \
                 while the cluster was full; its replicas are now local pins named `cluster`. To \
                 rejoin, restart it with a secret or a new token"
            );
        })
    }

    /// Completes a switch of roles that a restart has interrupted after the old membership had
    /// ended.
    fn resume_switch(&self, file: MemberFile) {
        let Some(next) = file.next else { return };
        let cluster = Arc::downgrade(&self.inner);
        self.inner.parts.tasks.spawn("role switch", async move {
            let Some(cluster) = cluster.upgrade().map(|inner| Cluster { inner }) else {
                return;
            };

            // The restart may have come before these steps of `on_membership_ended`.
            if file.role == Role::Master {
                cluster.mark_log_ended();
            }
            if next.role == Role::Leecher {
                cluster.data().membership_ended().await;
            }
            cluster.join_again(file.masters, next).await;
        });
    }

    /// Ends the membership and deletes its files, so that this node can join or found a cluster
    /// again.
    async fn end(&self, link: &Link) {
        self.close(link).await;
        self.data().membership_ended().await;
        if let Err(error) = ipfs_kit_tasks::inputs::release_all(&link.repo).await {
            warn!(%error, "failed to release the inputs of this node's tasks");
        }
        if let Err(error) = link.forget().and_then(|()| self.reset_topics(None)) {
            error!(%error, "failed to remove the files of the former membership");
        }
        self.inner
            .parts
            .member_values
            .send_replace(MemberValues::default());
    }

    /// Gives up a master's vote and log, and stops the membership's services.
    async fn close(&self, link: &Link) {
        if let (Some(side), Some(node)) = (&link.master, link.node) {
            manage::give_up_vote(side, node).await;
            side.raft.shutdown().await;
            self.mark_log_ended();
        }
        self.stop_services(link);
    }

    fn stop_services(&self, link: &Link) {
        link.tasks.stop();
        link.net.filter().set_peers(Default::default());
        *self.inner.services.lock() = None;
        self.inner.role.send_replace(None);
    }

    /// Marks the Raft log as obsolete, so that the next join as a master discards it.
    fn mark_log_ended(&self) {
        if let Err(error) = member_file::mark_log_ended(self.inner.parts.repo.dir()) {
            error!(%error, "failed to retire the Raft log; cannot rejoin as a master");
        }
    }

    fn data(&self) -> &dyn DataPlane {
        &*self.inner.parts.data
    }

    /// The link to the other members; fails without a membership.
    pub fn link(&self) -> Result<Arc<Link>, ClusterError> {
        Ok(self.services()?.link.clone())
    }

    /// Asks the leader, or waits for its successor.
    async fn ask<A: Ask>(&self, call: A) -> Answered<A> {
        self.ask_within(call, REQUEST_TIMEOUT).await
    }

    async fn ask_within<A: Ask>(&self, call: A, timeout: Duration) -> Answered<A> {
        self.link()?.ask_next_leader(call, timeout).await
    }

    fn services(&self) -> Result<Arc<Services>, ClusterError> {
        let services = self.inner.services.lock();
        if self.inner.is_switching_key.load(Ordering::Relaxed) {
            return Err(link::keys::switching());
        }
        if let Some(services) = &*services {
            return Ok(services.clone());
        }

        match self.inner.absence.lock().clone() {
            Some(why) => Err(ClusterError::Absent { why }),
            None => Err(ClusterError::NotMember),
        }
    }

    /// Fails without a membership.
    pub fn check_member(&self) -> Result<(), ClusterError> {
        self.link().map(drop)
    }

    /// Until the next membership begins, errors give this reason instead of the advice to found a
    /// cluster.
    pub fn explain_absence(&self, why: String) {
        *self.inner.absence.lock() = Some(why);
    }

    fn check_not_member(&self) -> Result<(), ClusterError> {
        match self.link() {
            Ok(link) => Err(ClusterError::AlreadyMember {
                cluster: link.cluster,
                role: link.role,
            }),
            Err(_) => Ok(()),
        }
    }

    /// Creates a cluster with this node as its first master. It is private, unless the node was
    /// built with `private(false)`.
    ///
    /// # Errors
    /// [`ClusterError::AlreadyMember`]; errors of the disk and of Raft.
    pub async fn init(&self) -> Result<ClusterStatus, ClusterError> {
        self.init_with(self.inner.parts.timing).await
    }

    /// As [`Cluster::init`], with Raft timers, which joining masters adopt.
    ///
    /// # Errors
    /// As [`Cluster::init`].
    pub async fn init_with(&self, timing: Timing) -> Result<ClusterStatus, ClusterError> {
        self.init_as(timing, self.founding_privacy()).await
    }

    /// As [`Cluster::init_with`], for a cluster of at least this privacy.
    pub async fn init_as(
        &self,
        timing: Timing,
        privacy: Privacy,
    ) -> Result<ClusterStatus, ClusterError> {
        let guard = self.inner.beginning.clone().lock_owned().await;
        self.check_not_member()?;
        if let Some(former) = self.confining_cluster()? {
            return Err(join::refusal_of_content_from(former));
        }

        self.pin_foreign_copies(None).await?;
        self.raise_privacy(privacy.max(Privacy::Topics))?;
        let file = service::found(&self.inner.parts, timing).await?;
        self.begin_detached(file, guard).await?;
        self.await_own_level().await;
        self.status().await
    }

    /// Joins the cluster of `token` through any of `addrs` (with or without `/p2p/…`); returns when
    /// admitted, or after 10 s. Without an address, masters are searched in the DHT.
    ///
    /// # Errors
    /// [`ClusterError::Token`] when the token is expired, for another cluster or for a
    /// lesser role, [`ClusterError::Clock`] when this node's wrong clock misjudges the token's
    /// expiry, [`ClusterError::Refused`] when the members refuse this node,
    /// [`ClusterError::JoinFailed`] when none can be reached.
    pub async fn join(
        &self,
        addrs: Vec<Multiaddr>,
        token: &Token,
        role: Role,
    ) -> Result<(), ClusterError> {
        let guard = self.inner.beginning.clone().lock_owned().await;
        self.check_not_member()?;

        let Dependencies {
            repo, net, clock, ..
        } = &self.inner.parts;
        let addrs = if addrs.is_empty() {
            discovery::find(net, &token.cluster, SEARCH_TIMEOUT).await
        } else {
            addrs
        };
        if addrs.is_empty() {
            let reason = "no master of the cluster was found by mDNS or the DHT; pass a member's \
                address with `--join`";
            return Err(ClusterError::JoinFailed {
                reason: reason.into(),
            });
        }

        let request = rpc::JoinRequest {
            role,
            storage_id: repo.storage_id(),
            peer_key: repo.keypair().public().encode_protobuf(),
            addrs: net.peers().announce_addrs(),
        };
        let confined_to = self.confining_cluster()?;
        let joined = join::join(net, clock, addrs, token, request, confined_to).await?;

        self.reset_topics(Some(token.cluster))?;
        if joined.is_private {
            self.raise_privacy(Privacy::Private)?;
        }
        self.pin_foreign_copies(Some(token.cluster)).await?;

        if role == Role::Master {
            raft::discard_ended(repo).await?;
        }
        if let Some(key) = &joined.key {
            member_file::save_key(repo.dir(), key)?;
        }

        let mut file = MemberFile::new(joined.admission.certificate, joined.admission.masters);
        file.is_new = file.node.is_some();
        file.timing = joined.admission.timing;
        file.former = joined.former;
        member_file::save(repo.dir(), &file)?;

        self.begin_detached(file, guard).await?;
        if let Ok(services) = self.services() {
            services.roster.until_listed().await;
        }
        Ok(())
    }

    /// This node's membership, if it is in a cluster.
    pub fn membership(&self) -> Option<Membership> {
        let link = self.link().ok()?;
        Some(Membership {
            cluster: link.cluster,
            role: link.role,
            certificate: link.certificate(),
        })
    }

    /// The role in the membership file of the repo at `dir`, readable before the node starts;
    /// `None` without a membership.
    ///
    /// # Errors
    /// [`ClusterError::Membership`] when the file is damaged.
    pub fn role_on_disk(dir: &Path) -> Result<Option<Role>, ClusterError> {
        Ok(member_file::load(dir)?.map(|file| file.role))
    }

    /// The encoded certificate of the membership in the repo at `dir`.
    pub fn certificate_on_disk(dir: &Path) -> Result<Option<Vec<u8>>, ClusterError> {
        Ok(member_file::load(dir)?.map(|file| ipfs_kit_base::cbor::to_vec(&file.certificate)))
    }

    /// Whether the repo at `dir` has a membership whose certificate has expired, by this machine's
    /// clock.
    pub fn has_expired_on_disk(dir: &Path) -> Result<bool, ClusterError> {
        let expires_ms = member_file::load(dir)?.and_then(|file| file.certificate.expires_ms);
        Ok(expires_ms.is_some_and(|end| end <= ipfs_kit_base::time::unix_ms()))
    }

    /// Checks the cluster's files in the repo at `dir`; returns each damaged file with the reason.
    /// Blocks the thread.
    pub fn check_files(dir: &Path, storage_id: [u8; 16]) -> Vec<(String, String)> {
        let mut damaged = Vec::new();
        match member_file::load(dir) {
            Ok(Some(file)) if file.role == Role::Master => {
                match member_file::load_key(dir) {
                    Ok(Some(key)) if key.id() == file.cluster => {}
                    Ok(_) => damaged.push((
                        "cluster/key".into(),
                        "the key is missing or belongs to another cluster".into(),
                    )),
                    Err(error) => damaged.push(("cluster/key".into(), error.to_string())),
                }
                if let Some(node) = file.node
                    && dir.join("raft/cluster").is_dir()
                    && let Err(error) = raft::check_identity(&dir.join("raft"), node, storage_id)
                {
                    damaged.push(("raft/identity".into(), error.to_string()));
                }
            }
            Ok(_) => {}
            Err(error) => damaged.push(("cluster/member.cbor".into(), error.to_string())),
        }

        let snapshot = dir.join("raft/snapshots/current.snapshot");
        if snapshot.exists()
            && let Err(error) = raft::check_snapshot(&snapshot)
        {
            damaged.push(("raft/snapshots/current.snapshot".into(), error.to_string()));
        }
        damaged
    }

    /// Watches this node's role.
    pub fn watch_role(&self) -> watch::Receiver<Option<Role>> {
        self.inner.role.subscribe()
    }

    /// Watches the values that the cluster sets for settings of its members; none without a
    /// membership.
    pub fn watch_member_values(&self) -> watch::Receiver<MemberValues> {
        self.inner.parts.member_values.subscribe()
    }

    /// The Raft node, on masters only; for benchmarks and tools.
    pub fn raft(&self) -> Option<raft::Raft> {
        self.link()
            .ok()?
            .master
            .as_ref()
            .map(|side| side.raft.clone())
    }
}
