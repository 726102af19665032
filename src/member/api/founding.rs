//! Makes this node a member by its static settings: joins the cluster, or founds it with the other
//! candidates.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ipfs_kit_base::{Kind, Role, random, retry, time};
use ipfs_kit_cluster::{
    BoxFuture, ClusterError, Token,
    founding::{Founding, FoundingOptions, Stage, ballot::Decision},
    link::REQUEST_TIMEOUT,
    local::member_file,
    membership::meeting::{Dialled, address_of},
    model::refused,
    state::{FEATURE_LEVEL, facts::MemberFacts},
};

use crate::Cluster;

/// The interval between rounds after a change. Founding takes several rounds of votes, so it is
/// short; it grows with the time for which nothing changes.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(30);
const MAX_ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How long an obstacle lasts before it is first logged.
const WARNING_DELAY: Duration = Duration::from_secs(1);
/// The interval between further warnings about the same obstacle.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit for a new cluster to reach this build's feature level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a member reports itself to another cluster that it finds at its join addresses.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// A node with static settings for its cluster.
#[derive(Clone)]
pub struct Enrolment {
    cluster: Cluster,
    founding: Arc<Founding>,
}

impl Cluster {
    /// Waits until a new cluster has this build's feature level, which takes its master a few syncs.
    /// Until then tokens have no records and pins no authors, and an admission would hold it back.
    pub(crate) async fn await_own_level(&self) {
        if let Some(raft) = self.raft() {
            let mut status = raft.watch();
            let raised = status.wait_for(|_| {
                raft.state()
                    .level()
                    .is_ok_and(|level| level == FEATURE_LEVEL)
            });
            let _ = tokio::time::timeout(LEVEL_TIMEOUT, raised).await;
        }
    }

    /// Prepares to join or found a cluster, and starts answering the nodes that prove the shared
    /// secret.
    pub fn enrolment(&self, options: FoundingOptions) -> Result<Enrolment, ClusterError> {
        let parts = &self.inner.parts;
        let cluster = self.clone();
        self.inner
            .founds_itself
            .store(options.expect.is_some(), Ordering::Relaxed);
        *self.inner.parts.secret_file.lock() = options.secret_file.clone();
        let founding = Arc::new(Founding::open(
            options,
            parts.net.clone(),
            parts.repo.dir(),
        )?);

        if founding.options.secret_file.is_some() {
            parts.tasks.spawn(
                "founding server",
                founding.clone().serve(move || cluster.link().ok()),
            );
            parts.tasks.spawn(
                "reports to another cluster",
                self.clone().report_stranding(founding.clone()),
            );
        }

        if self.membership().is_none() {
            self.explain_absence("it is still looking for its masters".into());
        }
        Ok(Enrolment {
            cluster: self.clone(),
            founding,
        })
    }

    async fn report_stranding(self, founding: Arc<Founding>) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            if let Ok(link) = self.link() {
                founding.report_stranding(&link).await;
            }
        }
    }

    /// Refuses an operator's `cluster init` where the masters found the cluster by themselves.
    pub fn check_may_init(&self) -> Result<(), ClusterError> {
        self.check_not_member()?;

        let reason = "`cluster.expect` is set, so the masters create the cluster automatically, \
            and this would create a second one; run `ipfs-kit cluster status` to see \
            what they are waiting for";
        if self.inner.founds_itself.load(Ordering::Relaxed) {
            Err(refused(Kind::Conflict, reason))
        } else {
            Ok(())
        }
    }
}

impl Enrolment {
    /// Returns when this node is a member; fails only if trying again cannot help.
    pub fn complete(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let mut dialled = Dialled::new();
            let mut last_obstacle = String::new();
            let mut since = time::now();
            let mut warn_after = WARNING_DELAY;

            while self.cluster.membership().is_none() {
                let obstacle = match self.round(&mut dialled).await {
                    Ok(()) | Err(ClusterError::AlreadyMember { .. }) => continue,
                    Err(error) if retry::is_transient(&error) => error.to_string(),
                    Err(error) => return Err(error),
                };

                if obstacle != last_obstacle {
                    self.cluster.explain_absence(obstacle.clone());
                    last_obstacle = obstacle;
                    since = time::now();
                    warn_after = WARNING_DELAY;
                } else if since.elapsed() >= warn_after {
                    warn!("{obstacle}; trying again");
                    warn_after += WARNING_INTERVAL;
                }

                let interval = (since.elapsed() / 4)
                    .clamp(MIN_ROUND_INTERVAL, MAX_ROUND_INTERVAL)
                    .mul_f64(0.5 + random::fraction());
                let _ = tokio::time::timeout(interval, self.founding.called.notified()).await;
            }

            self.founding.save(Stage::Founded)
        })
    }

    /// Surveys the join addresses once, then joins, votes or founds. A transient error names the
    /// obstacle.
    async fn round(&self, dialled: &mut Dialled) -> Result<(), ClusterError> {
        let Enrolment { cluster, founding } = self;
        let next = member_file::load(cluster.inner.parts.repo.dir())?.and_then(|file| file.next);
        let role = match next {
            // A restart has interrupted a switch of roles.
            Some(next) => next.role,
            None => founding.options.role()?,
        };

        let survey = founding.survey(role, dialled).await?;
        if let Some((master, token)) = &survey.master {
            founding.save(Stage::Founded)?;
            return cluster.join(vec![address_of(*master)], token, role).await;
        }

        let obstacle = match (
            founding.stage(),
            founding.options.expect.filter(|_| role == Role::Master),
        ) {
            (Stage::Voting(vote), Some(expect)) if !survey.is_founded => {
                let view = founding.view(&survey, expect, vote);
                match view.decide(random::u64()) {
                    Decision::Found => return self.found().await,
                    Decision::Vote(vote) if vote == view.own.vote => {}
                    Decision::Vote(vote) => {
                        founding.save(Stage::Voting(vote.clone()))?;
                        if let Some(vote) = vote {
                            info!(founder = %vote.founder, "voting for a founder");
                        }
                    }
                }
                view.obstacle()
            }
            (_, Some(_)) => {
                "the cluster was founded before, and none of its masters answers".into()
            }
            (_, None) => "no master of a cluster answers yet".into(),
        };

        let mut reasons = vec![obstacle];
        reasons.extend(survey.errors);
        Err(refused(Kind::Offline, reasons.join("; ")))
    }

    async fn found(&self) -> Result<(), ClusterError> {
        info!("this master founds the cluster");
        let result = self.cluster.init_with(self.founding.options.timing).await;
        if let Err(error) = result
            && self.cluster.membership().is_none()
        {
            // The error is permanent, because another round could withdraw the ballot of a cluster
            // that is already on disk.
            let message = format!("failed to create the cluster: {error}; restart to continue");
            return Err(refused(Kind::Conflict, message));
        }
        Ok(())
    }

    /// Joins again if this node was removed while it was offline. Returns once a leader has
    /// accepted the node, so a later removal is not undone.
    pub async fn confirm(self) {
        let mut retry = retry::Retry::new(retry::SERVICE);
        while !self.cluster.inner.has_left.load(Ordering::Relaxed) {
            if let Err(error) = self.complete().await {
                return error!(%error, "failed to rejoin the cluster");
            }

            if let Ok(link) = self.cluster.link() {
                let own = link.peer.to_string();
                tokio::select! {
                    row = link.row::<MemberFacts>(&own, REQUEST_TIMEOUT) => if row.is_ok() { return },
                    () = link.tasks.stopped() => {}
                }
            }
            retry.wait().await;
        }
    }

    /// A join token for `role`, if the secret admits that and a master answers.
    pub(super) async fn token(&self, role: Role) -> Option<Token> {
        let masters = self.cluster.link().ok()?.candidates(None);
        self.founding.token(role, masters).await
    }
}
