//! The masters' side of a membership: admits nodes, renews their certificates and refuses removed
//! ones.

use std::sync::Arc;

use ipfs_kit_base::{
    Kind, Multiaddr, NodeId, PeerId, Role, frame, random,
    retry::{self, Retry},
};
use ipfs_kit_net::Stream;

use super::{Members, leechers, readmission, tokens};
use crate::link::upgrade::OUTDATED;
use crate::link::{
    LOG_TIMEOUT, Link, Master, Response, RpcResponse,
    member_messages::Credentials,
    rpc::{Admission, JoinRequest, MAX_ADDRS},
    server::read,
};
use crate::model::{
    Certificate, ClusterError, MasterInfo, MemberInfo, Subject, cert::CERTIFICATE_MS,
    cluster_error::MemberName, refused, storage, token::TokenProof,
};
use crate::state::{Command, FIRST_EPOCH, OLDEST_LEVEL, Reply};

/// Serves a join: challenges the node to prove its token, admits it and issues its certificate.
pub async fn join(
    link: &Arc<Link>,
    peer: PeerId,
    level: u32,
    mut request: JoinRequest,
    stream: &mut Stream,
) -> Response {
    let Some(master) = &link.master else {
        return Ok(link.redirect());
    };

    let key = libp2p::identity::PublicKey::try_decode_protobuf(&request.peer_key).ok();
    let Some(peer_key) = key.filter(|key| key.to_peer_id() == peer) else {
        return Err(ClusterError::Protocol {
            peer,
            why: "its public key belongs to another peer".into(),
        });
    };

    let nonce: [u8; 32] = random::bytes();
    let challenge = RpcResponse::Challenge {
        certificate: link.certificate(),
        nonce,
        former: link.former.clone(),
    };
    frame::write(stream, &challenge).await?;

    let proof: TokenProof = read(stream, peer).await?;
    proof.verify(
        &master.key,
        &peer,
        &request.storage_id,
        &nonce,
        request.role,
        link.clock.now_ms(),
    )?;
    link.await_conversion().await?;
    tokens::check_admits(link, master.raft.state(), &proof.id, peer, request.role).await?;

    // A master with an older build could not read the log. If it is admitted just before the level
    // rises, it stops at that entry.
    let needed = master.raft.state().level().map_err(storage)?;
    if request.role == Role::Master && level < needed {
        return Err(ClusterError::Level {
            needed,
            supported: level,
        });
    }

    // Pubsub clients name no level.
    let is_client = level == 0 && request.role == Role::Leecher;
    if !is_client && level < OLDEST_LEVEL {
        return Err(refused(Kind::Denied, OUTDATED));
    }
    let must_be_private = link.net.filter().is_private() && !is_client;

    request.addrs.truncate(MAX_ADDRS);
    let JoinRequest {
        role,
        storage_id,
        addrs,
        ..
    } = request;
    let node = match role {
        Role::Leecher => {
            leechers::admit(link, master, &peer).await?;
            None
        }
        _ => {
            let member = MemberInfo {
                peer,
                storage_id,
                role,
                addrs,
            };
            let node = admit(link, member, proof.id).await?;
            readmission::withdraw(link, master.raft.state(), peer).await?;
            super::contacts::forget(link, master.raft.state(), peer).await?;
            Some(node)
        }
    };

    let epoch = node.map_or(FIRST_EPOCH, |n| n.epoch());
    let certificate = master.key.certify(
        Subject {
            peer_key,
            node,
            role,
            epoch,
        },
        link.clock.now_ms(),
    );
    let cluster_key =
        (role == Role::Master).then(|| serde_bytes::ByteBuf::from(master.key.to_bytes()));
    info!(%peer, %role, "admitted to the cluster");
    link.note_member(&certificate);

    let admission = Admission {
        certificate,
        masters: link.masters(),
        cluster_key,
        timing: link.timing,
    };
    if !link.former.is_empty() && !is_client {
        let former = link.former.clone();
        return Ok(RpcResponse::AdmittedRekeyed {
            credentials: Box::new(Credentials { admission, former }),
            is_private: must_be_private,
        });
    }

    Ok(if must_be_private {
        RpcResponse::AdmittedPrivately(Box::new(admission))
    } else {
        RpcResponse::Admitted(Box::new(admission))
    })
}

/// Writes an admission to the log, and returns the member's node number.
async fn admit(
    link: &Link,
    member: MemberInfo,
    token_id: [u8; 16],
) -> Result<NodeId, ClusterError> {
    let command = Command::Admit { member, token_id };
    let admitting = async {
        let mut retry = Retry::new(retry::LOCAL);
        loop {
            match link.propose_one(command.clone(), LOG_TIMEOUT).await {
                Ok(Reply::Admitted { node, .. }) => return Ok(node),
                Ok(_) => {
                    return Err(ClusterError::Raft {
                        reason: "the reply to an admission has no node id".into(),
                    });
                }
                // An entry admits one node only, so a busy reply means to try again, unless the
                // cluster is full.
                Err(ClusterError::Refused {
                    kind: Kind::Busy, ..
                }) if !link.is_full() => {
                    retry.wait().await;
                }
                Err(e) => return Err(e),
            }
        }
    };

    let limit = LOG_TIMEOUT;
    match tokio::time::timeout(limit, admitting).await {
        Ok(node) => node,
        Err(_) => Err(ClusterError::Timeout {
            what: "the admission".into(),
            limit,
        }),
    }
}

/// On a master, refuses the verified certificate of a removed member. Other members are recorded
/// for the roster.
pub async fn refuse_removed(link: &Arc<Link>, from: &Certificate) -> Result<(), ClusterError> {
    let removed = match (&link.master, from.node) {
        (Some(master), Some(node)) => {
            let state = master.raft.state();
            if state.is_current(&from.peer, node).map_err(storage)? {
                false
            } else {
                state.was_removed(&from.peer, node).map_err(storage)?
                    || is_of_another_log(master, node).await?
            }
        }
        (Some(master), None) => leechers::is_removed(link, master, from).await?,
        (None, _) => false,
    };
    if removed {
        let member = MemberName::Peer(from.peer);
        return Err(ClusterError::Removed { member });
    }

    link.note_member(from);
    Ok(())
}

/// Whether `node` was admitted after another restoration of the same backup. Only a confirmed
/// leader can tell that from an admission that it has not applied yet.
async fn is_of_another_log(master: &Master, node: NodeId) -> Result<bool, ClusterError> {
    let is_unknown = || master.raft.state().is_unknown(node).map_err(storage);
    let leads = master.raft.watch().borrow().is_leader;
    Ok(leads && is_unknown()? && master.raft.read_barrier().await.is_ok() && is_unknown()?)
}

/// Answers a member's heartbeat with the list of masters, and with a new certificate if one is due.
pub fn hello(
    link: &Arc<Link>,
    members: &Members,
    from: &Certificate,
    level: u32,
    mut addrs: Vec<Multiaddr>,
    storage_id: [u8; 16],
) -> Response {
    addrs.truncate(MAX_ADDRS);
    if from.role == Role::Worker {
        link.learn_own_addr(&from.peer);
    }

    let master = link.master("renew certificates")?;
    if let (Role::Master, Some(node)) = (from.role, from.node) {
        if !master.raft.watch().borrow().is_leader {
            return Ok(link.redirect());
        }
        if let Some(member) = master.raft.state().member(node).map_err(storage)?
            && member.storage_id != storage_id
        {
            let reason = "another repo was admitted with this node number".into();
            return Err(ClusterError::Identity { node, reason });
        }

        members.heard_master(
            node,
            MasterInfo {
                peer: from.peer,
                addrs,
            },
            level,
        );
    }

    let certificate = renewed_certificate(master, from, link.clock.now_ms()).map(Box::new);
    if let Some(renewed) = &certificate {
        link.note_member(renewed);
    }

    Ok(RpcResponse::Hello {
        leader: link.leader(),
        masters: link.masters(),
        certificate,
    })
}

/// The successor of a certificate that is in the second half of its lifetime.
fn renewed_certificate(master: &Master, current: &Certificate, now_ms: u64) -> Option<Certificate> {
    if current.expires_ms?.saturating_sub(now_ms) >= CERTIFICATE_MS / 2 {
        return None;
    }

    let subject = Subject {
        peer_key: libp2p::identity::PublicKey::try_decode_protobuf(&current.peer_key).ok()?,
        node: current.node,
        role: current.role,
        epoch: current.epoch,
    };
    Some(master.key.certify(subject, now_ms))
}
