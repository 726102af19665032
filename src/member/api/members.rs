//! Drains and removes members, changes their roles and passes the leadership on.

use std::time::Duration;

use ipfs_kit_base::{
    HasKind, Kind, PeerId, Role, id_text,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    ClusterError,
    link::LOG_TIMEOUT,
    local::{
        member_file::{self, NextRole},
        privacy_marks,
    },
    membership::{
        leechers::{self, answers, set_removed},
        manage::{
            HAND_OVER_TIMEOUT, SWITCH_TIMEOUT, ask_to_switch, await_lost_vote,
            check_copies_elsewhere, check_other_master, find, no_hand_over, no_switch, remove,
            transfer_leader,
        },
        meeting::address_of,
        readmission, tokens,
    },
    model::{MasterInfo, Member, MemberState, refused},
    state::Command,
};

use crate::Cluster;

/// Time limit for a change of the voters to end before a leader stops.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for another master to take the leadership from one that stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Lifetime of the token for a switch of roles. A node that is off for longer has to join with a
/// new one.
const SWITCH_TOKEN_TTL: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Whether this node has founded its cluster, and no master or worker has ever joined it.
    pub fn is_lone_founder(&self) -> bool {
        self.link().is_ok_and(|link| link.is_lone_founder())
    }

    /// The masters in the log, as far as this node has applied it; none unless it is a master.
    pub fn logged_masters(&self) -> Vec<PeerId> {
        let members = self
            .link()
            .ok()
            .and_then(|link| link.master.as_ref()?.raft.state().members().ok());
        members
            .into_iter()
            .flatten()
            .filter(|member| member.role == Role::Master)
            .map(|master| master.peer)
            .collect()
    }

    /// Ends the membership of the member with this peer id or node id. Its tasks run elsewhere, and
    /// its node id is never used again. Only a new join token admits it again, and those that a
    /// master has created are revoked. On masters only. For leechers see [`Cluster::remove_leecher`].
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for unknown members, for the only
    /// master and, without `force`, for a member that is not lost and has the only copy of a pin.
    pub async fn remove(&self, member: &str, force: bool) -> Result<Member, ClusterError> {
        let link = self.link()?;
        let side = link.master("remove members")?;
        let member = match (find(&link, side, member).await, id_text::decode(member)) {
            // The leader may have evicted the member already, which would allow it to rejoin.
            (Err(unknown), Ok(peer)) if unknown.kind() == Kind::NotFound => {
                let evicted = readmission::withdraw(&link, side.raft.state(), peer)
                    .await?
                    .ok_or(unknown)?;
                Box::pin(tokens::revoke_created_by(&link, evicted.node)).await?;
                Box::pin(tokens::spend_for(&link, peer)).await?;
                return Ok(evicted);
            }
            (found, _) => found?,
        };
        readmission::withdraw(&link, side.raft.state(), member.peer).await?;

        let is_self = Some(member.node) == link.node;
        if is_self {
            check_other_master(side, member.node)?;
        }
        if !force {
            check_copies_elsewhere(&link, member.node).await?;
        }
        // These precede the removal, so that the command can be repeated if it fails.
        Box::pin(tokens::spend_for(&link, member.peer)).await?;
        if member.role == Role::Master {
            Box::pin(tokens::revoke_created_by(&link, member.node)).await?;
        }

        if is_self {
            self.leave(force).await?;
        } else {
            remove(&link, member.node).await?;
            await_lost_vote(side, member.node).await?;
        }

        Ok(Member {
            state: MemberState::Removed,
            ..member
        })
    }

    /// Stops (`true`) or resumes assigning tasks to a member. A drained master also gives up its
    /// vote as soon as another master can take it. On masters only.
    ///
    /// # Errors
    /// As [`Cluster::remove`].
    pub async fn drain(&self, member: &str, draining: bool) -> Result<Member, ClusterError> {
        let link = self.link()?;
        let member = find(&link, link.master("drain members")?, member).await?;

        let node = member.node;
        let command = if draining {
            Command::Drain { node }
        } else {
            Command::Undrain { node }
        };
        link.propose_one(command, LOG_TIMEOUT).await?;

        let state = match (member.state, draining) {
            (MemberState::Lost, _) => MemberState::Lost,
            (_, true) => MemberState::Draining,
            (_, false) => MemberState::Alive,
        };
        Ok(Member { state, ..member })
    }

    /// Passes the leadership to the master with this peer id or node id, or to the voter that
    /// answers first; returns the new leader. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] when that master does not vote or answer, or no other does;
    /// [`ClusterError::Timeout`].
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<PeerId, ClusterError> {
        let link = self.link()?;
        let side = link.master("transfer the leadership")?;
        let to = match to {
            Some(name) => match find(&link, side, name).await? {
                Member {
                    node,
                    role: Role::Master,
                    ..
                } => Some(node),
                Member { role, .. } => {
                    let reason = format!(
                        "{name} is a {role}, and only masters lead; promote it with \
                         `ipfs-kit cluster set-role`"
                    );
                    return Err(refused(Kind::Conflict, reason));
                }
            },
            None => None,
        };

        let former_leader = side.raft.status().leader;
        transfer_leader(&link, to).await?;

        let mut status = side.raft.watch();
        let elected = status.wait_for(|status| {
            let is_transferred = match to {
                Some(to) => status.leader == Some(to),
                None => status.leader != former_leader,
            };
            status.leader_info.is_some() && is_transferred
        });
        let elected = tokio::time::timeout(HAND_OVER_TIMEOUT, elected)
            .await
            .map_err(|_| no_hand_over("lead"))?;
        let leader = elected
            .map_err(|_| ClusterError::Stopped)?
            .leader_info
            .as_ref()
            .map(|info| info.peer);
        leader.ok_or(ClusterError::Stopped)
    }

    /// Lets this node's attempts run for their grace, reports their outcomes, and returns its other
    /// tasks to the leader. The node takes no task afterwards.
    pub async fn finish_tasks(&self) {
        let Ok(services) = self.services() else {
            return;
        };

        services.worker.stopping.cancel();
        if services.link.role != Role::Leecher {
            tokio::select! {
                () = services.worker.tasks_returned.cancelled() => {}
                () = services.link.tasks.stopped() => {}
            }
        }
    }

    /// [Finishes this node's tasks](Cluster::finish_tasks) and passes the leadership on, before the
    /// node stops; otherwise the others would wait for its leases and heartbeats.
    pub async fn hand_over(&self) {
        self.finish_tasks().await;
        let Ok(link) = self.link() else {
            return;
        };

        let Some(side) = &link.master else { return };
        let status = side.raft.status();
        if !status.is_leader || status.voters.len() < 2 {
            return;
        }

        if !matches!(
            tokio::time::timeout(SETTLE_TIMEOUT, side.raft.settled()).await,
            Ok(Ok(()))
        ) {
            warn!(
                "a change of the voting masters is not complete; the others may need this master \
                 to elect a leader"
            );
        }

        match tokio::time::timeout(STOP_TIMEOUT, transfer_leader(&link, None)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "failed to transfer the leadership"),
            Err(_) => debug!("the leadership transfer timed out"),
        }
    }

    /// Gives a member another role while it runs: it is removed and admitted again under a new
    /// node id, with its content. On masters only; a leecher has to be reachable from this one.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for unknown members, for the only master, and for a future leecher
    /// with the only copy of a pin; errors of the member's node.
    pub async fn set_role(&self, member: &str, role: Role) -> Result<Member, ClusterError> {
        let link = self.link()?;
        let side = link.master("change roles")?;
        let member = match (find(&link, side, member).await, id_text::decode(member)) {
            (Err(unknown), Ok(peer)) if unknown.kind() == Kind::NotFound => {
                if !leechers::answers(&link, peer).await {
                    return Err(refused(
                        Kind::NotFound,
                        format!("{unknown}, and no leecher of that name answers"),
                    ));
                }
                if role == Role::Leecher {
                    return Err(refused(
                        Kind::Conflict,
                        format!("{peer} is already a leecher"),
                    ));
                }

                let token = self.token_create(role, SWITCH_TOKEN_TTL).await?;
                return ask_to_switch(&link, peer, role, token, None).await;
            }
            (found, _) => found?,
        };

        if member.role == role {
            return Ok(member);
        }
        if role == Role::Leecher {
            check_other_master(side, member.node)?;
            check_copies_elsewhere(&link, member.node).await?;
        }

        let token = self.token_create(role, SWITCH_TOKEN_TTL).await?;
        if member.peer == link.peer {
            link.switch_role(NextRole {
                role,
                token,
                removed: false,
            })
            .await?;
            // The new membership begins when nothing holds the old one any more.
            drop(link);
            return self.wait_for_own_role(member, role).await;
        }

        let peer = member.peer;
        // Leechers are not in the table of members.
        let unlisted = (role == Role::Leecher).then_some(Member {
            role,
            state: MemberState::Alive,
            ..member
        });
        ask_to_switch(&link, peer, role, token, unlisted).await
    }

    /// Waits until this node, formerly `member`, has joined again in `role`.
    async fn wait_for_own_role(&self, member: Member, role: Role) -> Result<Member, ClusterError> {
        let mut roles = self.watch_role();
        let switching = roles.wait_for(|current| *current == Some(role));
        tokio::time::timeout(SWITCH_TIMEOUT, switching)
            .await
            .map_err(|_| no_switch(member.peer, role))?
            .map_err(|_| ClusterError::Stopped)?;

        let node = self.membership().and_then(|new| new.certificate.node);
        Ok(Member {
            role,
            node: node.unwrap_or(member.node),
            state: MemberState::Alive,
            ..member
        })
    }

    /// Completes a switch of roles or a readmission after the old membership has ended: joins with
    /// the token until that expires.
    pub(crate) async fn join_again(&self, masters: Vec<MasterInfo>, next: NextRole) {
        let repo = &self.inner.parts.repo;
        let own = self.inner.parts.net.local_peer();
        // A master may be connected at another address than the saved ones.
        let others = masters.into_iter().filter(|master| master.peer != own);
        let addrs: Vec<_> = others
            .flat_map(|m| m.addrs.into_iter().chain([address_of(m.peer)]))
            .collect();

        let mut retry = Retry::new(retry::SERVICE);
        loop {
            match self.join(addrs.clone(), &next.token, next.role).await {
                Ok(()) => return info!(role = %next.role, "this node has joined again"),
                Err(ClusterError::AlreadyMember { .. } | ClusterError::Stopped) => return,
                Err(error) if error.kind() == Kind::Offline => {
                    debug!(%error, "no master admits this node yet")
                }
                Err(error) => {
                    error!(%error, role = %next.role, "failed to rejoin; join with a new token");
                    let removed = privacy_marks::save_cluster(repo.dir())
                        .and_then(|()| member_file::remove(repo.dir()));
                    if let Err(error) = removed {
                        error!(%error, "failed to remove the former membership's files");
                    }
                    return;
                }
            }
            retry.wait().await;
        }
    }

    /// Ends the membership of a leecher: masters refuse its calls and its new tasks until it joins
    /// again. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for a master or worker and, without
    /// `force`, for a peer that does not answer as a member, as one whose ID is mistyped.
    pub async fn remove_leecher(&self, peer: PeerId, force: bool) -> Result<(), ClusterError> {
        let link = self.link()?;
        link.master("remove members")?;

        if link.is_member(&peer) {
            return Err(ClusterError::Refused {
                kind: Kind::Conflict,
                message: format!("{peer} is not a leecher"),
            });
        }
        if !force && !answers(&link, peer).await {
            let message = format!(
                "{peer} is no master or worker (`ipfs-kit cluster peers` lists them), and does \
                 not answer as a leecher; if it is an offline leecher, pass `--force`"
            );
            return Err(ClusterError::Refused {
                kind: Kind::NotFound,
                message,
            });
        }

        Box::pin(tokens::spend_for(&link, peer)).await?;
        set_removed(&link, &peer, true).await
    }
}
