//! The masters' side of a membership: admits nodes, renews their certificates and refuses removed
//! ones.

use std::{sync::Arc, time::Duration};

use super::{Members, leechers, readmission, tokens};
use crate::base::{Kind, NodeId, PeerId, Role, frame, random};
use crate::cluster::link::{
    LOG_TIMEOUT, Link, Master, Response, RpcResponse,
    rpc::{Admission, JoinRequest, MAX_ADDRS},
    server::read,
};
use crate::cluster::model::{
    Certificate, ClusterError, MasterInfo, MemberInfo, Subject, cert::CERTIFICATE_MS, refused,
    storage, token::TokenProof,
};
use crate::cluster::state::{Command, FIRST_EPOCH, PRIVACY_LEVEL, Reply};
use crate::net::Stream;

pub(crate) const OUTDATED: &str =
    "the cluster is private, and this release would serve every peer; upgrade it";

pub(crate) async fn join(
    link: &Arc<Link>,
    peer: PeerId,
    level: u32,
    mut request: JoinRequest,
    stream: &mut Stream,
) -> Response {
    let Some(side) = &link.master else {
        return Ok(link.redirect());
    };
    let key = libp2p::identity::PublicKey::try_decode_protobuf(&request.peer_key).ok();
    let Some(peer_key) = key.filter(|key| key.to_peer_id() == peer) else {
        return Err(ClusterError::Protocol {
            peer,
            why: "its public key is another peer's".into(),
        });
    };
    let nonce: [u8; 32] = random::bytes();
    frame::write(
        stream,
        &RpcResponse::Challenge {
            certificate: link.certificate(),
            nonce,
        },
    )
    .await?;
    let proof: TokenProof = read(stream, peer).await?;
    proof.verify(
        &side.key,
        &peer,
        &request.storage_id,
        &nonce,
        request.role,
        link.clock.now_ms(),
    )?;
    if tokens::is_revoked(link, side.raft.state(), &proof.id, request.role).await? {
        return Err(refused(
            Kind::Denied,
            "the join token was revoked; ask for a new one",
        ));
    }
    // Its build could not read the log. If it is admitted just before the level rises, it stops at
    // that entry.
    let needed = side.raft.state().level().map_err(storage)?;
    if request.role == Role::Master && level < needed {
        return Err(ClusterError::Level {
            needed,
            supported: level,
        });
    }

    // Pubsub clients name no level.
    let is_client = level == 0 && request.role == Role::Leecher;
    let must_close = link.net.filter().is_private() && !is_client;
    if must_close && level < PRIVACY_LEVEL {
        return Err(refused(Kind::Denied, OUTDATED));
    }

    request.addrs.truncate(MAX_ADDRS);
    let JoinRequest {
        role,
        storage_id,
        addrs,
        ..
    } = request;
    let node = match role {
        Role::Leecher => {
            leechers::admit(link, side, &peer).await?;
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
            readmission::withdraw(link, side.raft.state(), peer).await?;
            Some(node)
        }
    };
    let epoch = node.map_or(FIRST_EPOCH, |n| n.epoch());
    let certificate = side.key.certify(
        Subject {
            peer_key,
            node,
            role,
            epoch,
        },
        link.clock.now_ms(),
    );
    let cluster_key =
        (role == Role::Master).then(|| serde_bytes::ByteBuf::from(side.key.to_bytes()));
    tracing::info!(%peer, %role, "admitted to the cluster");
    link.note_member(&certificate);

    let admission = Box::new(Admission {
        certificate,
        masters: link.masters(),
        cluster_key,
        timing: link.timing,
    });
    Ok(if must_close {
        RpcResponse::AdmittedPrivately(admission)
    } else {
        RpcResponse::Admitted(admission)
    })
}

async fn admit(
    link: &Link,
    member: MemberInfo,
    token_id: [u8; 16],
) -> Result<crate::base::NodeId, ClusterError> {
    let command = Command::Admit { member, token_id };
    let admitting = async {
        loop {
            match link.propose_one(command.clone(), LOG_TIMEOUT).await {
                Ok(Reply::Admitted { node, .. }) => return Ok(node),
                Ok(_) => {
                    return Err(ClusterError::Raft {
                        reason: "an admission without a node id".into(),
                    });
                }
                // An entry admits one node only, so a busy reply means to try again, unless the
                // cluster is full.
                Err(ClusterError::Refused {
                    kind: Kind::Busy, ..
                }) if !link.is_full() => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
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

/// Fails, in a private cluster, for a daemon that would pass CIDs on. Calls of the first protocol
/// name no level.
pub(crate) fn refuse_outdated(link: &Link, level: u32) -> Result<(), ClusterError> {
    if (1..PRIVACY_LEVEL).contains(&level) && link.net.filter().is_private() {
        return Err(refused(Kind::Denied, OUTDATED));
    }
    Ok(())
}

/// Fails, on a master, for the verified certificate of a removed member. Any other is noted for the
/// roster.
pub(crate) async fn refuse_removed(
    link: &Arc<Link>,
    from: &Certificate,
) -> Result<(), ClusterError> {
    let removed = match (&link.master, from.node) {
        (Some(side), Some(node))
            if side
                .raft
                .state()
                .is_current(&from.peer, node)
                .map_err(storage)? =>
        {
            false
        }
        (Some(side), Some(node)) => {
            side.raft
                .state()
                .was_removed(&from.peer, node)
                .map_err(storage)?
                || is_of_another_log(side, node).await?
        }
        (Some(side), None) => leechers::is_removed(link, side, from).await?,
        (None, _) => false,
    };
    if removed {
        return Err(refused(
            Kind::Denied,
            format!("{} was removed from the cluster", from.peer),
        ));
    }
    link.note_member(from);
    Ok(())
}

/// Whether `node` was admitted after another restoration of the same backup. Only a confirmed
/// leader can tell that from an admission that it has not applied yet.
async fn is_of_another_log(side: &Master, node: NodeId) -> Result<bool, ClusterError> {
    let is_unknown = || side.raft.state().is_unknown(node).map_err(storage);
    let leads = side.raft.watch().borrow().is_leader;
    Ok(leads && is_unknown()? && side.raft.read_barrier().await.is_ok() && is_unknown()?)
}

pub(crate) fn hello(
    link: &Arc<Link>,
    members: &Members,
    from: &Certificate,
    level: u32,
    mut addrs: Vec<crate::base::Multiaddr>,
    storage_id: [u8; 16],
) -> Response {
    addrs.truncate(MAX_ADDRS);
    if from.role == Role::Worker {
        link.learn_own_addr(&from.peer);
    }
    let side = link.master("renew certificates")?;
    if let (Role::Master, Some(node)) = (from.role, from.node) {
        if !side.raft.watch().borrow().is_leader {
            return Ok(link.redirect());
        }
        if let Some(member) = side.raft.state().member(node).map_err(storage)?
            && member.storage_id != storage_id
        {
            let reason = "another disk was admitted under this number".into();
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
    let now = link.clock.now_ms();
    // A certificate is renewed in the second half of its life.
    let old = from
        .expires_ms
        .is_some_and(|end| end.saturating_sub(now) < CERTIFICATE_MS / 2);
    let certificate = old
        .then(|| libp2p::identity::PublicKey::try_decode_protobuf(&from.peer_key).ok())
        .flatten();
    let certificate = certificate.map(|peer_key| {
        let subject = Subject {
            peer_key,
            node: from.node,
            role: from.role,
            epoch: from.epoch,
        };
        Box::new(side.key.certify(subject, now))
    });
    Ok(RpcResponse::Hello {
        leader: link.leader(),
        masters: link.masters(),
        certificate,
    })
}
