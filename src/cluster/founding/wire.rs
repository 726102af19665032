//! `/ipfs-kit/founding/1.0.0`: a stream carries one question and one answer, each with a proof of
//! the cluster's secret.

use std::{sync::Arc, time::Duration};

use futures::{AsyncWriteExt, StreamExt};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Kind, PeerId, Role, frame, random};
use ipfs_kit_net::{Class, Inbound, NetError};

use super::{Founding, Stage, ballot::Ballot};
use crate::link::{
    Link, RpcRequest,
    member_messages::{MembersRequest, Outsider},
};
use crate::local::peer_limits::PeerLimits;
use crate::model::{
    ClusterError, Token, refused,
    secret::{MAX_SECRETS, Secret},
};

const PROTOCOL: &str = "/ipfs-kit/founding/1.0.0";
const MAX_MESSAGE_BYTES: usize = 2048;
const MAX_STREAMS_PER_PEER: usize = 8;
const MAX_STREAMS: usize = 256;
/// The limit of calling masters that are remembered for the next survey.
const MAX_CALLERS: usize = 64;
/// The timeout for reading a question and answering it.
const SERVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lifetime of the join token in an answer, in milliseconds.
const TOKEN_TTL_MS: u64 = 10 * 60_000;

#[derive(Serialize, Deserialize)]
struct Question {
    role: Role,
    /// One proof for each secret of the caller.
    proofs: Vec<ByteArray<32>>,
    #[serde(default)]
    outsider: Option<Outsider>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    Denied,
    Proved { signature: ByteBuf, answer: Answer },
}

/// The state of a node that holds the masters' secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The node is a master of the cluster, and admits the caller with this token.
    Master(Token),
    Candidate {
        expect: usize,
        place: u64,
        vote: Option<Ballot>,
    },
    /// The cluster exists, but the node is not one of its masters.
    Founded,
    /// The node knows of no cluster, and does not found one.
    Waiting,
}

impl Founding {
    /// Asks a connected peer; `secrets` are those of `role`.
    pub(super) async fn ask(
        &self,
        peer: PeerId,
        role: Role,
        secrets: &[Secret],
        outsider: Option<Outsider>,
    ) -> Result<Answer, ClusterError> {
        let own = self.net.local_peer();
        let (_, mut stream) = match self
            .net
            .streams()
            .open(peer, &[PROTOCOL], Class::Control)
            .await
        {
            Err(NetError::Unsupported { .. }) => {
                return Err(refused(
                    Kind::Offline,
                    "the node is still starting, or has no `cluster.secret_file`",
                ));
            }
            opened => opened?,
        };

        let proofs = secrets
            .iter()
            .map(|secret| ByteArray::new(secret.prove(&own, &peer)))
            .collect();
        let question = Question {
            role,
            proofs,
            outsider,
        };
        frame::write(&mut stream, &question).await?;

        match frame::read(&mut stream, MAX_MESSAGE_BYTES)
            .await?
            .ok_or(NetError::Closed { peer })?
        {
            Reply::Proved { signature, answer }
                if secrets
                    .iter()
                    .any(|s| s.is_countersigned(&signature, &own, &peer)) =>
            {
                Ok(answer)
            }
            _ => Err(refused(
                Kind::Denied,
                "the node has another secret, cannot read its secret file, or is not a master; or \
                 `ipfs-kit cluster rekey` has retired the secret",
            )),
        }
    }

    /// Answers questions until the node stops; `link` returns the link of the current membership.
    pub async fn serve(self: Arc<Self>, link: impl Fn() -> Option<Arc<Link>> + Send + Sync) {
        let inbound = ReceiverStream::new(self.net.streams().accept(
            &[PROTOCOL],
            Class::Control,
            MAX_STREAMS,
        ));
        let founding = &self;
        let link = &link;
        let limits = &PeerLimits::new(MAX_STREAMS_PER_PEER, MAX_STREAMS);

        let serve_one = |Inbound {
                             peer, mut stream, ..
                         }| async move {
            let Some(_permit) = limits.try_acquire(peer, false) else {
                return;
            };

            let serving = async {
                let question: Question =
                    frame::read(&mut stream, MAX_MESSAGE_BYTES).await.ok()??;
                let reply = founding.reply(peer, &question, link());
                frame::write(&mut stream, &reply).await.ok()?;
                let closed = stream.close().await.ok();

                if let Reply::Proved {
                    answer: Answer::Master(_),
                    ..
                } = &reply
                    && let Some(link) = link()
                {
                    note_outsider(&link, peer, &question).await;
                }
                closed
            };

            if !matches!(
                tokio::time::timeout(SERVE_TIMEOUT, serving).await,
                Ok(Some(()))
            ) {
                debug!(%peer, "failed to answer a founding request");
            }
        };

        inbound.for_each_concurrent(MAX_STREAMS, serve_one).await;
    }

    fn reply(&self, peer: PeerId, question: &Question, link: Option<Arc<Link>>) -> Reply {
        let role = question.role;
        let own = self.net.local_peer();
        let mut secrets = self.admitting_secrets();
        secrets.retain(|secret| link.as_ref().is_none_or(|link| !is_retired(link, secret)));
        let check = |proof: &ByteArray<32>| {
            secrets
                .iter()
                .find_map(|secret| secret.countersign(role, proof, &peer, &own))
        };
        let Some(signature) = question.proofs.iter().take(MAX_SECRETS).find_map(check) else {
            return Reply::Denied;
        };

        let expect = self
            .options
            .expect
            .filter(|_| self.options.role.is_none_or(|own| own == Role::Master));
        let answer = match (self.stage(), expect) {
            (Stage::Voting(vote), Some(expect)) => {
                let mut callers = self.callers.lock();
                if role == Role::Master && callers.len() < MAX_CALLERS && callers.insert(peer) {
                    self.called.notify_one();
                }
                Answer::Candidate {
                    expect,
                    place: self.options.place,
                    vote,
                }
            }
            (Stage::Voting(_), None) if link.is_none() => Answer::Waiting,
            _ => link
                .and_then(|link| token(&link, role))
                .map_or(Answer::Founded, Answer::Master),
        };

        Reply::Proved {
            signature: signature.into(),
            answer,
        }
    }
}

/// Forwards the self-description of a caller with a valid proof. Leechers are ignored, so that
/// their secret cannot open an alert.
async fn note_outsider(link: &Link, peer: PeerId, question: &Question) {
    let Some(outsider) = question.outsider else {
        return;
    };
    let request = RpcRequest::Members(MembersRequest::Outsider(peer, outsider));

    // The caller repeats its question, so a failure needs no retry.
    let _ = match (outsider, question.role) {
        (Outsider::MasterAt(_), Role::Master) => link.call_any_master(request, SERVE_TIMEOUT).await,
        (Outsider::MemberOf(_), Role::Master | Role::Worker) => {
            link.call_leader(request, SERVE_TIMEOUT).await
        }
        _ => return,
    };
}

/// Whether a secret was retired with an old key. A master whose state lacks its own key cannot tell
/// yet, and admits no node.
fn is_retired(link: &Link, secret: &Secret) -> bool {
    let Some(master) = link.master.as_ref().filter(|_| !link.former.is_empty()) else {
        return false;
    };
    let Ok(history) = master.raft.state().key_history() else {
        return true;
    };

    let public = ByteArray::new(secret.public());
    !history.ids.contains(&link.cluster) || history.retired_secrets.contains(&public)
}

fn token(link: &Link, role: Role) -> Option<Token> {
    Some(Token::create(
        &link.master.as_ref()?.key,
        random::bytes(),
        role,
        link.clock.now_ms() + TOKEN_TTL_MS,
    ))
}
