//! The role `auto`: measures this node, and moves it between worker and leecher.
//!
//! A worker drains itself first, and steps down only when the leader has taken every copy and task
//! from it.

use std::{path::Path, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;

use super::founding::Enrolment;
use crate::base::{Kind, Role};
use crate::cluster::link::{Link, REQUEST_TIMEOUT, RpcRequest, member_messages::MembersRequest};
use crate::cluster::local::{
    member_file::{self, NextRole},
    resources,
};
use crate::cluster::membership::{
    auto_role::{RolePolicy, SAMPLES},
    manage,
};
use crate::cluster::model::{MemberState, refused};
use crate::cluster::state::admission::Tokens;
use crate::cluster::{Cluster, ClusterError, Token};
use crate::store::pins::OwnerKind;

/// Exists while this worker has drained itself. An operator's drain is never reverted.
const DRAIN_MARKER: &str = "cluster/drained";
/// A token must outlast the switch, in milliseconds.
const TOKEN_LEFT_MS: u64 = 60_000;

/// What a worker needs, in bytes, and for how long the node is observed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AutoRole {
    pub memory: u64,
    pub disk: u64,
    pub window: Duration,
}

impl AutoRole {
    /// The node's own blocks and tasks do not count against it: being a worker must not be the
    /// reason to step down.
    fn share(&self, repo: &Path, stored: u64, storage_max: Option<u64>, tasks: u32) -> f64 {
        let has = resources::measure(
            repo.ancestors()
                .find(|dir| dir.exists())
                .unwrap_or(Path::new(".")),
            tasks,
        );
        let memory = if tasks > 0 {
            has.memory_total
        } else {
            has.memory_free
        };
        let disk = has
            .disk_free
            .saturating_add(stored)
            .min(storage_max.unwrap_or(u64::MAX));
        (memory as f64 / self.memory as f64).min(disk as f64 / self.disk as f64)
    }

    /// The role in which a new node joins.
    pub fn first_role(&self, repo: &Path, storage_max: Option<u64>) -> Role {
        if self.share(repo, 0, storage_max, 0) >= 1.0 {
            Role::Worker
        } else {
            Role::Leecher
        }
    }
}

/// What admits a node to its next role.
pub(crate) enum Credential {
    Secret(Enrolment),
    Token(Box<dyn Fn() -> Option<Token> + Send + Sync>),
}

impl Credential {
    /// The token must admit a worker in both directions, or the node could not come back.
    async fn admit(&self, link: &Link, role: Role) -> Result<NextRole, ClusterError> {
        let token = match self {
            Credential::Secret(enrolment) => enrolment.token(Role::Worker).await,
            Credential::Token(read) => read(),
        };
        let token = token.ok_or_else(|| {
            refused(
                Kind::Denied,
                "no master admits it as a worker by a secret or token",
            )
        })?;
        token.check(Role::Worker, link.clock.now_ms() + TOKEN_LEFT_MS)?;
        if link
            .row::<Tokens>(&HEXLOWER.encode(&token.id), REQUEST_TIMEOUT)
            .await?
            .is_some_and(|row| row.revoked)
        {
            return Err(refused(Kind::Denied, "its join token was revoked"));
        }
        manage::checked(link, role, token)
    }
}

impl Cluster {
    /// Follows this node's resources until it stops. A master stays one.
    pub(crate) async fn follow_resources(
        self,
        needs: AutoRole,
        credential: Credential,
        storage_max: impl Fn() -> Option<u64>,
    ) {
        let mut policy = None;
        let mut logged = None;
        loop {
            tokio::time::sleep(needs.window / SAMPLES as u32).await;
            let Some(link) = self
                .link()
                .ok()
                .filter(|link| link.role != Role::Master && link.next_role().is_none())
            else {
                continue;
            };
            let dir = link.repo.dir();
            let stored = link.repo.blocks().stat().disk_bytes;
            let begin =
                || RolePolicy::new(link.role == Role::Worker && !dir.join(DRAIN_MARKER).exists());
            let works = policy.get_or_insert_with(begin).sample(needs.share(
                dir,
                stored,
                storage_max(),
                link.metrics.attempts(),
            ));
            let role = if works { Role::Worker } else { Role::Leecher };
            let obstacle = Box::pin(self.approach(&link, role, &credential))
                .await
                .err()
                .map(|e| e.to_string());
            if let Some(why) = obstacle.as_ref().filter(|_| obstacle != logged) {
                tracing::warn!("by its resources this node should be a {role}, but {why}");
            }
            logged = obstacle;
        }
    }

    /// Takes the next step towards `role`.
    async fn approach(
        &self,
        link: &Arc<Link>,
        role: Role,
        credential: &Credential,
    ) -> Result<(), ClusterError> {
        if link.role == role {
            return undrain(link).await;
        }
        if let Some(node) = link.node {
            let marker = link.repo.dir().join(DRAIN_MARKER);
            let has_copies = !self
                .data()
                .kept(OwnerKind::ClusterCopy.prefix().into())
                .await
                .is_empty();
            let draining = MemberState::Draining.to_string();
            if !self
                .status()
                .await?
                .members
                .iter()
                .any(|member| member.node == node && member.state == draining)
            {
                credential.admit(link, role).await?;
                member_file::write(&marker, b"")?;
                let drained = link
                    .call_leader(
                        RpcRequest::Members(MembersRequest::Drain { has_copies }),
                        REQUEST_TIMEOUT,
                    )
                    .await;
                if matches!(
                    drained,
                    Err(ClusterError::Refused {
                        kind: Kind::Conflict,
                        ..
                    })
                ) {
                    let _ = std::fs::remove_file(marker);
                }
                return drained
                    .map(|_| tracing::info!("this worker lacks resources, and drains itself"));
            }
            if !marker.exists() || has_copies || link.metrics.attempts() > 0 {
                return Ok(());
            }
            manage::check_copies_elsewhere(link, node).await?;
        }
        let next = credential.admit(link, role).await?;
        tracing::info!(%role, "this node switches its role by its resources");
        link.switch_role(next).await
    }
}

async fn undrain(link: &Link) -> Result<(), ClusterError> {
    let marker = link.repo.dir().join(DRAIN_MARKER);
    if marker.exists() {
        if link.role == Role::Worker {
            link.call_leader(
                RpcRequest::Members(MembersRequest::Undrain),
                REQUEST_TIMEOUT,
            )
            .await?;
        }
        std::fs::remove_file(&marker).map_err(|error| member_file::damaged(&marker, error))?;
    }
    Ok(())
}
