//! Replaces the cluster's key, and with it the cluster's id. The log, the node ids and the copies
//! stay.
//!
//! One master records the new id in the log and switches to the key ([`prepare`]). A member that
//! meets the new key asks the masters that it knows for a certificate ([`until_replaced`]), and
//! restarts its services with it. Until then it is cut off from those that have switched.
//!
//! Invariant: an old certificate proves nothing, since a removed master can sign any. A master
//! [`serve`]s only the peers that its state lists, and only once that state has its own key, and so
//! every removal before it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{AsyncWriteExt, StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use ipfs_kit_base::{Kind, PeerId, Role, frame, random};
use ipfs_kit_net::{Class, Inbound};

use super::{facts, leechers, tokens};
use crate::link::{
    Link, Master, REQUEST_TIMEOUT,
    member_messages::Credentials,
    rpc::{Admission, MAX_CALL_BYTES},
    server::read,
    unexpected,
};
use crate::local::peer_limits::PeerLimits;
use crate::model::{Certificate, ClusterError, ClusterId, ClusterKey, Subject, refused, storage};
use crate::raft::State;
use crate::{
    link::ask,
    state::{
        StateError,
        admission::LeecherContacts,
        keys::{KeyHistory, Keys},
    },
};

pub(super) const PROTOCOL: &str = "/ipfs-kit/rekey/1.0.0";
const ACCEPT_BACKLOG: usize = 256;
/// The timeout of a question, with its answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a master waits for a leader before it answers.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two rounds of questions.
const COOLDOWN: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
pub struct Question {
    pub certificate: Certificate,
    pub storage_id: ByteArray<16>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The master has no newer key than the caller, or cannot hand it out yet.
    Unchanged,
    Replaced(Box<Credentials>),
    /// The key was replaced, and the caller is no member.
    Removed,
}

/// The public halves of cluster secrets.
type Secrets = BTreeSet<ByteArray<32>>;

/// Checks that the key can be replaced, and returns the secrets of all masters: one that stayed
/// valid could admit a removed master again. This master must have caught up with the log.
pub async fn survey(link: &Link) -> Result<Secrets, ClusterError> {
    let state = link.master("replace the cluster's key")?.raft.state();
    let all_facts = facts::list(link).await?;
    let mut masters = state.members().map_err(storage)?;
    masters.retain(|member| member.role == Role::Master);

    let mut secrets = Secrets::new();
    for master in masters {
        let facts = all_facts.get(&master.peer);
        let has_secret = facts.map(|facts| facts.place.is_some());
        let cause = match secrets_of(link, master.peer).await {
            Ok(found) if found.is_empty() && has_secret == Some(true) => {
                "it is still starting".to_owned()
            }
            Ok(found) => {
                secrets.extend(found);
                continue;
            }
            Err(_) if has_secret == Some(false) => continue,
            Err(error) => error.to_string(),
        };

        let name = facts.map_or_else(|| master.peer.to_string(), |facts| facts.name.clone());
        let message = format!(
            "the key is unchanged, because the cluster secrets of {name} cannot be retired: \
             {cause}; try again once that master works, or remove it first"
        );
        return Err(refused(Kind::Conflict, message));
    }
    Ok(secrets)
}

async fn secrets_of(link: &Link, master: PeerId) -> Result<Vec<ByteArray<32>>, ClusterError> {
    link.ask_member(master, ask::Secrets, CALL_TIMEOUT).await
}

/// Records a new key and retires `secrets`, and returns this master's credentials under that key.
pub async fn prepare(link: &Link, secrets: &Secrets) -> Result<Credentials, ClusterError> {
    let state = link.master("replace the cluster's key")?.raft.state();

    // They stop working anyway, and must not be listed as valid.
    tokens::revoke_all(link).await?;

    let key = ClusterKey::from_seed(random::bytes());
    let record = |row: &mut Option<KeyHistory>, _: &mut Vec<_>| {
        let history = row.get_or_insert_default();
        for id in [link.cluster, key.id()] {
            if !history.ids.contains(&id) {
                history.ids.push(id);
            }
        }
        for secret in secrets {
            if !history.retired_secrets.contains(secret) {
                history.retired_secrets.push(*secret);
            }
        }
        Ok(history.before(key.id()).to_vec())
    };
    let former = link.update::<Keys, _>("", REQUEST_TIMEOUT, record).await?;

    // This master can answer the others only with that row in its own state.
    link.catch_up(REQUEST_TIMEOUT).await?;
    credentials(link, state, &key, former, &link.certificate())
}

/// The successor of a member's certificate, and for a master the key.
fn credentials(
    link: &Link,
    state: &State,
    key: &ClusterKey,
    former: Vec<ClusterId>,
    old: &Certificate,
) -> Result<Credentials, ClusterError> {
    let peer_key = libp2p::identity::PublicKey::try_decode_protobuf(&old.peer_key);
    let subject = Subject {
        peer_key: peer_key.map_err(|_| unexpected(old.peer))?,
        node: old.node,
        role: old.role,
        epoch: old.epoch,
    };

    let mut masters = link.masters();
    masters.retain(|master| {
        let member = state.member_by_peer(&master.peer).ok().flatten();
        member.is_some_and(|member| member.role == Role::Master)
    });

    let admission = Admission {
        certificate: key.certify(subject, link.clock.now_ms()),
        masters,
        cluster_key: (old.role == Role::Master).then(|| ByteBuf::from(key.to_bytes())),
        timing: link.timing,
    };
    Ok(Credentials { admission, former })
}

/// Answers the members that have an old key, on masters. Streams are accepted before the first poll.
pub fn serve(link: Arc<Link>) -> impl Future<Output = ()> {
    let streams = link.net.streams();
    let mut inbound = streams.accept(&[PROTOCOL], Class::Control, ACCEPT_BACKLOG);
    let limits = PeerLimits::unauthenticated();

    async move {
        while let Some(call) = inbound.recv().await {
            let peer = call.peer;
            let Some(permit) = limits.try_acquire(peer, link.is_member(&peer)) else {
                continue;
            };

            let own = link.clone();
            link.tasks.spawn("question about the key", async move {
                let serving = tokio::time::timeout(CALL_TIMEOUT, serve_one(&own, call));
                if let Ok(Err(error)) = serving.await {
                    debug!(%peer, %error, "failed to answer a question about the key");
                }
                drop(permit);
            });
        }
    }
}

async fn serve_one(link: &Link, mut call: Inbound) -> Result<(), ClusterError> {
    let master = link.master("hand out the cluster's key")?;
    let question: Question = read(&mut call.stream, call.peer).await?;
    let answer = answer(link, master, call.peer, &question).await?;

    frame::write(&mut call.stream, &answer).await?;
    Ok(call.stream.close().await.map_err(frame::FrameError::Io)?)
}

pub async fn answer(
    link: &Link,
    master: &Master,
    peer: PeerId,
    question: &Question,
) -> Result<Answer, ClusterError> {
    let state = master.raft.state();
    let history = state.key_history().map_err(storage)?;
    let former = history.before(link.cluster);

    let old = &question.certificate;
    if !former.contains(&old.cluster()) {
        return Ok(Answer::Unchanged);
    }
    old.verify_shown_by(peer, &old.cluster(), link.clock.now_ms())?;

    // Masters need the key to elect a leader. The others wait for that, so that none switches to a
    // key that is then lost with its only master.
    let is_listed = || is_listed(link, state, question).map_err(storage);
    let is_master = old.role == Role::Master && is_listed()?;
    if !is_master && link.catch_up(LEADER_TIMEOUT).await.is_err() {
        return Ok(Answer::Unchanged);
    }
    if !is_listed()? {
        return Ok(Answer::Removed);
    }

    let credentials = credentials(link, state, &master.key, former.to_vec(), old)?;
    link.note_member(&credentials.admission.certificate);
    Ok(Answer::Replaced(Box::new(credentials)))
}

/// Whether the state lists the caller with the role and the node id of its certificate.
fn is_listed(link: &Link, state: &State, question: &Question) -> Result<bool, StateError> {
    let Certificate {
        peer, node, role, ..
    } = question.certificate;

    let Some(node) = node else {
        let contact = state.row::<LeecherContacts>(&peer.to_string())?;
        return Ok(role == Role::Leecher
            && contact.is_some_and(|contact| contact.is_author(link.clock.now_ms()))
            && leechers::removed_at(state, &peer)?.is_none());
    };

    let member = state.member(node)?;
    Ok(state.is_current(&peer, node)?
        && member.is_some_and(|it| it.role == role && it.storage_id == *question.storage_id))
}

/// Returns this member's credentials under a new key, once there is one.
pub async fn until_replaced(link: &Link) -> Credentials {
    loop {
        link.key_in_doubt.notified().await;
        if link.new_credentials.lock().is_none() && !ask_masters(link).await {
            tokio::time::sleep(COOLDOWN).await;
        }

        if let Some(credentials) = link.new_credentials.lock().take() {
            return credentials;
        }
    }
}

/// Asks the known masters for a newer key. Returns whether there is one, so that this member is
/// about to restart with it, or to end its membership.
pub async fn ask_masters(link: &Link) -> bool {
    let mut masters = link.master_peers();
    masters.retain(|master| *master != link.peer);
    let mut calls: FuturesUnordered<_> = masters
        .into_iter()
        .map(|master| tokio::time::timeout(CALL_TIMEOUT, ask(link, master)))
        .collect();

    while let Some(answer) = calls.next().await {
        match answer {
            Ok(Ok(Answer::Replaced(credentials))) => link.switch_key(*credentials),
            Ok(Ok(Answer::Removed)) => link.removed.cancel(),
            _ => continue,
        }
        return true;
    }
    false
}

async fn ask(link: &Link, master: PeerId) -> Result<Answer, ClusterError> {
    let question = Question {
        certificate: link.certificate(),
        storage_id: ByteArray::new(link.repo.storage_id()),
    };

    let streams = link.net.streams();
    let (_, mut stream) = streams.open(master, &[PROTOCOL], Class::Control).await?;
    frame::write(&mut stream, &question).await?;

    match frame::read(&mut stream, MAX_CALL_BYTES).await? {
        Some(Answer::Replaced(credentials)) if !continue_membership(link, &credentials) => {
            Err(unexpected(master))
        }
        answer => answer.ok_or_else(|| unexpected(master)),
    }
}

/// Whether these are valid credentials for the same member of the same cluster.
fn continue_membership(link: &Link, credentials: &Credentials) -> bool {
    let new = &credentials.admission.certificate;
    let id = new.cluster();
    let key = credentials.admission.key().map(|key| key.id());

    credentials.former.contains(&link.cluster)
        && new.verify_shown_by(link.peer, &id, new.issued_ms).is_ok()
        && (new.role, new.node) == (link.role, link.node)
        && key == (link.role == Role::Master).then_some(id)
}
