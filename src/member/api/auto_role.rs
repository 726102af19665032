//! The role `auto`: measures this node, and moves it between worker and leecher.
//!
//! A worker drains itself first, and steps down only when the leader has taken every copy and task
//! from it.

use std::{path::Path, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;

use ipfs_kit_base::{Kind, NodeId, Role};
use ipfs_kit_cluster::{
    ClusterError, Token,
    link::{Link, REQUEST_TIMEOUT, ask},
    local::{
        member_file::{self, NextRole},
        resources,
    },
    membership::{
        auto_role::{RolePolicy, SAMPLES},
        manage,
    },
    model::{MemberState, refused},
    state::admission::Tokens,
};
use ipfs_kit_store::pins::OwnerKind;

use super::founding::Enrolment;
use crate::Cluster;

/// This file exists while the worker is drained at its own request. An operator's drain is never
/// reverted.
const DRAIN_MARKER: &str = "cluster/drained";
/// How long a token must remain valid to outlast the switch, in milliseconds.
const MIN_TOKEN_TTL_MS: u64 = 60_000;

/// The memory and disk space that a worker needs, in bytes, and the window over which they are
/// sampled.
#[derive(Clone, Copy, Debug)]
pub struct AutoRole {
    pub memory: u64,
    pub disk: u64,
    pub window: Duration,
}

impl AutoRole {
    /// The node's scarcer resource as a fraction of what a worker needs; 1.0 is just enough.
    ///
    /// The node's own blocks and tasks do not count against it: being a worker must not be the
    /// reason to step down.
    fn resource_ratio(
        &self,
        repo: &Path,
        stored: u64,
        storage_max: Option<u64>,
        tasks: u32,
    ) -> f64 {
        let existing_dir = repo.ancestors().find(|dir| dir.exists());
        let measured = resources::measure(existing_dir.unwrap_or(Path::new(".")), tasks);

        let memory = if tasks > 0 {
            measured.memory_total
        } else {
            measured.memory_free
        };
        let disk = measured
            .disk_free
            .saturating_add(stored)
            .min(storage_max.unwrap_or(u64::MAX));
        (memory as f64 / self.memory as f64).min(disk as f64 / self.disk as f64)
    }

    /// The role in which a new node joins.
    pub fn first_role(&self, repo: &Path, storage_max: Option<u64>) -> Role {
        if self.resource_ratio(repo, 0, storage_max, 0) >= 1.0 {
            Role::Worker
        } else {
            Role::Leecher
        }
    }
}

/// The source of the join token for a node's next role.
pub enum Credential {
    Secret(Enrolment),
    Token(Box<dyn Fn() -> Option<Token> + Send + Sync>),
}

impl Credential {
    /// Obtains and checks a token for `role`. It must admit a worker even when the node steps down,
    /// or the node could not come back.
    async fn admit(&self, link: &Link, role: Role) -> Result<NextRole, ClusterError> {
        let token = match self {
            Credential::Secret(enrolment) => enrolment.token(Role::Worker).await,
            Credential::Token(read) => read(),
        };
        let token = token.ok_or_else(|| {
            refused(
                Kind::Denied,
                "it has no secret or token that a master accepts for a worker",
            )
        })?;
        token.check(Role::Worker, link.clock.now_ms() + MIN_TOKEN_TTL_MS)?;

        let id = HEXLOWER.encode(&token.id);
        let record = link.row::<Tokens>(&id, REQUEST_TIMEOUT).await?;
        if record.is_some_and(|record| record.revoked) {
            return Err(refused(Kind::Denied, "its join token was revoked"));
        }
        manage::checked(link, role, token)
    }
}

impl Cluster {
    /// Adjusts this node's role to its resources until it stops. A master stays a master.
    pub async fn follow_resources(
        self,
        needs: AutoRole,
        credential: Credential,
        storage_max: impl Fn() -> Option<u64>,
    ) {
        let mut policy = None;
        let mut logged = None;
        loop {
            tokio::time::sleep(needs.window / SAMPLES as u32).await;
            let Ok(link) = self.link() else { continue };
            if link.role == Role::Master || link.next_role().is_some() {
                continue;
            }

            let dir = link.repo.dir();
            let stored = link.repo.blocks().stat().disk_bytes;
            let policy = policy.get_or_insert_with(|| {
                RolePolicy::new(link.role == Role::Worker && !dir.join(DRAIN_MARKER).exists())
            });
            let ratio = needs.resource_ratio(dir, stored, storage_max(), link.metrics.attempts());
            let role = if policy.sample(ratio) {
                Role::Worker
            } else {
                Role::Leecher
            };

            let obstacle = Box::pin(self.step_towards(&link, role, &credential))
                .await
                .err()
                .map(|e| e.to_string());
            if obstacle != logged
                && let Some(reason) = &obstacle
            {
                warn!("given its resources this node should be a {role}, but {reason}");
            }
            logged = obstacle;
        }
    }

    /// Takes the next step towards `role`.
    async fn step_towards(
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
            if !self.is_draining(node).await? {
                // Draining is pointless if the switch would be refused afterwards.
                credential.admit(link, role).await?;
                return drain(link, has_copies).await;
            }

            if !marker.exists() || has_copies || link.metrics.attempts() > 0 {
                return Ok(());
            }
            manage::check_copies_elsewhere(link, node).await?;
        }

        let next = credential.admit(link, role).await?;
        info!(%role, "switching this node's role to match its resources");
        link.switch_role(next).await
    }

    async fn is_draining(&self, node: NodeId) -> Result<bool, ClusterError> {
        // The released status type has the state as text.
        let draining = MemberState::Draining.to_string();
        let members = self.status().await?.members;
        Ok(members
            .iter()
            .any(|member| member.node == node && member.state == draining))
    }
}

/// Asks the leader to drain this worker, and records that the drain is the worker's own.
async fn drain(link: &Link, has_copies: bool) -> Result<(), ClusterError> {
    let marker = link.repo.dir().join(DRAIN_MARKER);
    member_file::write(&marker, b"")?;

    let response = link
        .ask_leader(ask::Drain(has_copies), REQUEST_TIMEOUT)
        .await;
    if let Err(ClusterError::Refused {
        kind: Kind::Conflict,
        ..
    }) = &response
    {
        let _ = std::fs::remove_file(marker);
    }
    response?;

    info!("this worker lacks resources; draining it");
    Ok(())
}

/// Reverts a [`drain`], if there was one.
async fn undrain(link: &Link) -> Result<(), ClusterError> {
    let marker = link.repo.dir().join(DRAIN_MARKER);
    if marker.exists() {
        if link.role == Role::Worker {
            link.ask_leader(ask::Undrain, REQUEST_TIMEOUT).await?;
        }
        std::fs::remove_file(&marker).map_err(|error| member_file::damaged(&marker, error))?;
    }
    Ok(())
}
