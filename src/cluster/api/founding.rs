//! Makes this node a member by its static settings: joins the cluster, or founds it with the other
//! candidates.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use crate::base::{HasKind, Kind, Role, random, time};
use crate::cluster::founding::{Founding, FoundingOptions, Stage, ballot::Decision};
use crate::cluster::link::REQUEST_TIMEOUT;
use crate::cluster::local::member_file;
use crate::cluster::membership::meeting::{Dialled, address_of};
use crate::cluster::model::refused;
use crate::cluster::state::{FEATURE_LEVEL, facts::MemberFacts};
use crate::cluster::{BoxFuture, Cluster, ClusterError, Token};

/// The pause between rounds grows from the first to the second while nothing changes.
const PAUSE: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(2));
/// An obstacle is logged when it has lasted for the first time, and again after each second one.
const REMINDER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Time limit for a new cluster to reach this build's feature level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a member tells another cluster at its join addresses of itself.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// A node with static settings for its cluster.
#[derive(Clone)]
pub(crate) struct Enrolment {
    cluster: Cluster,
    founding: Arc<Founding>,
}

impl Cluster {
    /// Answers nodes that prove the secret from now on.
    pub(crate) fn enrolment(&self, options: FoundingOptions) -> Result<Enrolment, ClusterError> {
        let parts = &self.inner.parts;
        let cluster = self.clone();
        self.inner
            .founds_itself
            .store(options.expect.is_some(), Ordering::Relaxed);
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
    pub(crate) fn check_may_init(&self) -> Result<(), ClusterError> {
        self.check_not_member()?;
        let why = "cluster.expect is set, so the masters found the cluster by themselves, and this would make a second \
                   one; 'ipfs-kit cluster status' says what they wait for";
        if self.inner.founds_itself.load(Ordering::Relaxed) {
            Err(refused(Kind::Conflict, why))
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
            let mut last = String::new();
            let mut since = time::now();
            let mut due = REMINDER.0;
            while self.cluster.membership().is_none() {
                let obstacle = match self.round(&mut dialled).await {
                    Ok(()) | Err(ClusterError::AlreadyMember { .. }) => continue,
                    Err(e) if matches!(e.kind(), Kind::Offline | Kind::Timeout | Kind::Busy) => {
                        e.to_string()
                    }
                    Err(error) => return Err(error),
                };
                if obstacle != last {
                    self.cluster.explain_absence(obstacle.clone());
                    (last, since, due) = (obstacle, time::now(), REMINDER.0);
                } else if since.elapsed() >= due {
                    tracing::warn!("{obstacle}; trying again");
                    due += REMINDER.1;
                }
                let pause = (since.elapsed() / 4)
                    .clamp(PAUSE.0, PAUSE.1)
                    .mul_f64(0.5 + random::fraction());
                let _ = tokio::time::timeout(pause, self.founding.called.notified()).await;
            }
            self.founding.save(Stage::Founded)
        })
    }

    async fn round(&self, dialled: &mut Dialled) -> Result<(), ClusterError> {
        let Enrolment { cluster, founding } = self;
        let next = member_file::load(cluster.inner.parts.repo.dir())?.and_then(|file| file.next);
        // A restart has interrupted a switch of roles.
        let role = next.map_or_else(|| founding.options.role(), |next| Ok(next.role))?;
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
                        vote.inspect(|vote| tracing::info!(founder = %vote.founder, "this master votes for a founder"));
                    }
                }
                view.obstacle()
            }
            (_, Some(_)) => {
                "the cluster was founded before, and none of its masters answers".into()
            }
            (_, None) => "no master of a cluster answers yet".into(),
        };
        Err(refused(
            Kind::Offline,
            [obstacle]
                .into_iter()
                .chain(survey.errors)
                .collect::<Vec<_>>()
                .join("; "),
        ))
    }

    async fn found(&self) -> Result<(), ClusterError> {
        tracing::info!("this master founds the cluster");
        // Another round could withdraw the ballot of a cluster that is on disk already.
        let fatal = |error| {
            refused(
                Kind::Conflict,
                format!("the founding continues at the next start: {error}"),
            )
        };
        if let (Err(error), None) = (
            self.cluster.init_with(self.founding.options.timing).await,
            self.cluster.membership(),
        ) {
            return Err(fatal(error));
        }
        // Alone it takes a few syncs; each admission would interrupt it.
        if let Some(raft) = self.cluster.raft() {
            let mut status = raft.watch();
            let raised = status.wait_for(|_| {
                raft.state()
                    .level()
                    .is_ok_and(|level| level == FEATURE_LEVEL)
            });
            let _ = tokio::time::timeout(LEVEL_TIMEOUT, raised).await;
        }
        Ok(())
    }

    /// Joins again if this node was removed while it was off. Ends when a leader has accepted it: a
    /// later removal holds.
    pub async fn confirm(self) {
        while !self.cluster.inner.has_left.load(Ordering::Relaxed) {
            if let Err(error) = self.complete().await {
                return tracing::error!(%error, "this node cannot join its cluster again");
            }
            if let Ok(link) = self.cluster.link() {
                let own = link.peer.to_string();
                tokio::select! {
                    row = link.row::<MemberFacts>(&own, REQUEST_TIMEOUT) => if row.is_ok() { return },
                    () = link.tasks.stopped() => {}
                }
            }
            tokio::time::sleep(PAUSE.1).await;
        }
    }

    /// A join token for `role`, if the secret admits that and a master answers.
    pub(super) async fn token(&self, role: Role) -> Option<Token> {
        let masters = self.cluster.link().ok()?.candidates(None);
        self.founding.token(role, masters).await
    }
}
