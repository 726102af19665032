//! The client side of joining a cluster: verifies the cluster's certificate before it proves the
//! token's secret.

use std::time::Duration;

use futures::StreamExt;

use super::discovery;
use crate::base::{HasKind, Kind, Multiaddr, PeerId, Role, frame};
use crate::cluster::link::{
    RpcRequest, RpcResponse, clock,
    rpc::{self, Admission, Call, JoinRequest, read_answer},
    unexpected,
};
use crate::cluster::local::{clock::Clock, member_file::MemberFile};
use crate::cluster::model::{
    CertError, ClusterError, ClusterKey, MasterInfo, Token, TokenError, clocks::MAX_SKEW_MS,
};
use crate::net::{Net, NetError};

/// Time limit of a join, so that a process that has to stop after it still ends within ten seconds.
pub const JOIN_LIMIT: Duration = Duration::from_millis(6_500);
/// Time limit for dialling one address.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the response of one member.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most members that a join contacts.
const MAX_TRIES: usize = 16;
/// The pause before an interrupted join is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Time limit of the search for other masters during that pause.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a join.
#[derive(Debug)]
pub struct Joined {
    /// Its certificate and the masters.
    pub admission: Admission,
    /// The cluster's key, for masters only.
    pub key: Option<ClusterKey>,
    pub is_private: bool,
}

/// Joins through the first of `addrs` that admits the node; all are dialled at once. Members that
/// are no masters redirect to the masters. If a member fails during the join, it is repeated until
/// [`JOIN_LIMIT`], also with the masters that the DHT knows.
pub async fn join(
    net: &Net,
    clock: &Clock,
    addrs: Vec<Multiaddr>,
    token: &Token,
    request: JoinRequest,
) -> Result<Joined, ClusterError> {
    // An expired token is an error only if no master finds this node's clock wrong.
    let expired = match token.check(request.role, clock.own_ms()) {
        Err(e @ TokenError::Expired { .. }) => Some(e),
        checked => checked.map(|()| None)?,
    };
    let mut joining = Joining {
        net,
        clock,
        token,
        request,
        errors: Vec::new(),
        interrupted: false,
    };
    let joined = tokio::time::timeout(JOIN_LIMIT, joining.run(addrs))
        .await
        .unwrap_or_else(|_| {
            joining.note(format!(
                "no member admitted this node within {} s",
                JOIN_LIMIT.as_secs_f32()
            ));
            Err(joining.failure())
        });
    match (joined, expired) {
        (Err(ClusterError::JoinFailed { .. }), Some(expired)) => Err(expired.into()),
        (joined, _) => joined,
    }
}

/// A join in progress.
struct Joining<'a> {
    net: &'a Net,
    clock: &'a Clock,
    token: &'a Token,
    request: JoinRequest,
    errors: Vec<String>,
    /// Whether a member has failed after it was reached, so that the address was right.
    interrupted: bool,
}

impl Joining<'_> {
    async fn run(&mut self, given: Vec<Multiaddr>) -> Result<Joined, ClusterError> {
        let mut found = Vec::new();
        loop {
            if let Some(joined) = self.ask_all([&given[..], &found].concat()).await? {
                return Ok(joined);
            }
            if !self.interrupted {
                return Err(self.failure());
            }
            let search = discovery::find(self.net, &self.token.cluster, SEARCH_TIMEOUT);
            (found, ()) = tokio::join!(search, tokio::time::sleep(RETRY_PAUSE));
        }
    }

    /// Asks each member once; `None` if none has admitted or finally refused this node.
    async fn ask_all(&mut self, addrs: Vec<Multiaddr>) -> Result<Option<Joined>, ClusterError> {
        let Joining {
            net, clock, token, ..
        } = *self;
        let mut asked: Vec<PeerId> = Vec::new();
        let mut masters: Vec<MasterInfo> = Vec::new();
        let dial = async |addr: Multiaddr| {
            (
                tokio::time::timeout(DIAL_TIMEOUT, net.peers().connect(addr.clone())).await,
                addr,
            )
        };
        let mut dials = futures::stream::iter(addrs)
            .map(dial)
            .buffer_unordered(MAX_TRIES);
        while let Some((dialled, addr)) = dials.next().await {
            match dialled {
                Ok(Ok(peer)) => masters.insert(
                    0,
                    MasterInfo {
                        peer,
                        addrs: vec![],
                    },
                ),
                Ok(Err(e)) => self.note(format!("{addr}: {e}")),
                Err(_) => self.note(format!("{addr}: no answer within {DIAL_TIMEOUT:?}")),
            }
            while let Some(at) = masters.iter().position(|m| !asked.contains(&m.peer)) {
                let MasterInfo { peer, addrs } = masters.swap_remove(at);
                if asked.len() == MAX_TRIES {
                    break;
                }
                asked.push(peer);
                if !addrs.is_empty() {
                    net.peers().add_address(peer, addrs);
                }
                let asked = async {
                    check_clock(net, clock, peer, token, self.request.role).await?;
                    ask(net, clock, peer, token, &self.request).await
                };
                match tokio::time::timeout(ADMIT_TIMEOUT, asked).await {
                    Ok(Ok(Attempt::Joined(joined))) => return Ok(Some(*joined)),
                    Ok(Ok(Attempt::Redirected(more))) => masters.extend(more),
                    Ok(Err(e)) if final_refusal(&e) => return Err(e),
                    Ok(Err(e)) => {
                        self.interrupted |= e.kind() == Kind::Offline
                            && !matches!(e, ClusterError::JoinFailed { .. });
                        self.note(format!("{peer}: {e}"));
                    }
                    Err(_) => self.note(format!("{peer}: no answer within {ADMIT_TIMEOUT:?}")),
                }
            }
        }
        Ok(None)
    }

    fn note(&mut self, error: String) {
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    fn failure(&self) -> ClusterError {
        let reason = if self.errors.is_empty() {
            "no address was given".to_owned()
        } else {
            self.errors.join("; ")
        };
        ClusterError::JoinFailed { reason }
    }
}

/// Checks the token by this node's clock and by the cluster's: where they disagree, the error names
/// the clock. A peer that serves no time passes, because it may redirect to the masters.
async fn check_clock(
    net: &Net,
    clock: &Clock,
    peer: PeerId,
    token: &Token,
    role: Role,
) -> Result<(), ClusterError> {
    let Ok(Some(found)) = clock::request_time(net, peer).await else {
        return Ok(());
    };
    let here = clock.own_ms();
    let there = found.cluster_ms;
    let wrong = here.abs_diff(there) > MAX_SKEW_MS;
    let ahead_ms = here.saturating_sub(there) as i64 - there.saturating_sub(here) as i64;
    match (token.check(role, here), token.check(role, there)) {
        (Err(_), Ok(())) if wrong => Err(ClusterError::Clock {
            ahead_ms,
            what: "the join token is still good",
        }),
        (Ok(()), Err(_)) if wrong => Err(ClusterError::Clock {
            ahead_ms,
            what: "the join token has expired and a new one is needed",
        }),
        (_, judged) => Ok(judged?),
    }
}

/// Checks the certificate of a saved membership. If it has expired by this node's clock, the
/// masters' time decides: a wrong clock after a start must not end the membership.
pub async fn check_certificate(
    net: &Net,
    clock: &Clock,
    file: &MemberFile,
) -> Result<(), CertError> {
    let check = |now_ms| {
        file.certificate
            .verify_shown_by(net.local_peer(), &file.cluster, now_ms)
    };
    let checked = check(clock.own_ms());
    if !matches!(checked, Err(CertError::Expired { .. })) {
        return checked;
    }
    let asked = file.masters.iter().map(async |master| {
        net.peers().add_address(master.peer, master.addrs.clone());
        clock::request_time(net, master.peer).await
    });
    let found = futures::future::join_all(asked)
        .await
        .into_iter()
        .find_map(|found| found.ok().flatten());
    found.map_or(checked, |found| check(found.cluster_ms))
}

/// Whether every other member would refuse the join as well.
fn final_refusal(e: &ClusterError) -> bool {
    match e {
        ClusterError::Token(_) | ClusterError::Clock { .. } => true,
        ClusterError::Refused { kind, .. } => {
            matches!(kind, Kind::Denied | Kind::Invalid | Kind::Conflict)
        }
        _ => false,
    }
}

enum Attempt {
    Joined(Box<Joined>),
    Redirected(Vec<MasterInfo>),
}

async fn ask(
    net: &Net,
    clock: &Clock,
    peer: PeerId,
    token: &Token,
    request: &JoinRequest,
) -> Result<Attempt, ClusterError> {
    let call = Call {
        certificate: None,
        ask: RpcRequest::Join(request.clone()),
    };
    let mut stream = match rpc::send_call(net, peer, &call).await {
        Err(ClusterError::Net(e)) if matches!(*e, NetError::Unsupported { .. }) => {
            let reason = format!("{peer} is in no cluster");
            return Err(ClusterError::JoinFailed { reason });
        }
        asked => asked?,
    };
    let (certificate, nonce) = match read_answer(&mut stream, peer).await? {
        RpcResponse::Challenge { certificate, nonce } => (certificate, nonce),
        RpcResponse::Elsewhere { masters, .. } => return Ok(Attempt::Redirected(masters)),
        _ => return Err(unexpected(peer)),
    };
    let cluster = certificate.cluster();
    if cluster != token.cluster {
        return Err(TokenError::Foreign {
            token: token.cluster,
            cluster,
        }
        .into());
    }
    certificate.verify_shown_by(peer, &token.cluster, clock.own_ms())?;
    certificate.require(Role::Master)?;
    let proof = token.prove(&net.local_peer(), &request.storage_id, &nonce);
    frame::write(&mut stream, &proof).await?;
    let (admission, is_private) = match read_answer(&mut stream, peer).await? {
        RpcResponse::Admitted(admission) => (admission, false),
        RpcResponse::AdmittedPrivately(admission) => (admission, true),
        _ => return Err(unexpected(peer)),
    };
    let own = &admission.certificate;
    // It was just issued, so `issued_ms` is the cluster's time.
    own.verify_shown_by(net.local_peer(), &token.cluster, own.issued_ms)?;
    own.require(request.role)?;
    let key = admission
        .cluster_key
        .as_ref()
        .and_then(|bytes| ClusterKey::from_bytes(bytes));
    if request.role == Role::Master && key.as_ref().map(ClusterKey::id) != Some(token.cluster) {
        return Err(ClusterError::Protocol {
            peer,
            why: "it gave a wrong cluster key".into(),
        });
    }
    let mut admission = *admission;
    if admission.masters.is_empty() {
        admission.masters.push(MasterInfo {
            peer,
            addrs: net.peers().addresses_of(&peer),
        });
    }
    Ok(Attempt::Joined(Box::new(Joined {
        admission,
        key,
        is_private,
    })))
}
