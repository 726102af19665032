//! The client side of joining a cluster: verifies the cluster's certificate before it proves the
//! token's secret.

use std::time::Duration;

use futures::StreamExt;

use ipfs_kit_base::{
    HasKind, Kind, Multiaddr, PeerId, Role, frame,
    retry::{self, Retry},
};
use ipfs_kit_net::{Net, NetError};

use super::discovery;
use crate::link::{
    RpcRequest, RpcResponse, clock,
    rpc::{self, Admission, Call, JoinRequest, read_answer},
    unexpected,
};
use crate::local::{clock::Clock, member_file::MemberFile};
use crate::model::{
    CertError, ClusterError, ClusterId, ClusterKey, MasterInfo, Token, TokenError,
    clocks::MAX_SKEW_MS, refused,
};

/// The timeout of a join. A process that has to exit after a failed join still does so within ten
/// seconds.
pub(crate) const JOIN_LIMIT: Duration = Duration::from_millis(6_500);
/// The timeout for dialling one address.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for the response of one member.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most members that a join contacts.
const MAX_CONTACTS: usize = 16;
/// The timeout of the search for other masters before an interrupted join is retried.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a join.
#[derive(Debug)]
pub struct Joined {
    /// The node's certificate and the list of masters.
    pub admission: Admission,
    /// The cluster's key, for masters only.
    pub key: Option<ClusterKey>,
    /// The ids that the cluster had under its earlier keys, the oldest first.
    pub former: Vec<ClusterId>,
    pub is_private: bool,
}

/// Joins through the first of `addrs` that admits the node; all are dialled at once. Other members
/// redirect to the masters. If a member fails during the join, the join is retried until
/// [`JOIN_LIMIT`], also with the masters that the DHT knows. A node that is `confined_to` a cluster
/// joins no other.
pub async fn join(
    net: &Net,
    clock: &Clock,
    addrs: Vec<Multiaddr>,
    token: &Token,
    request: JoinRequest,
    confined_to: Option<ClusterId>,
) -> Result<Joined, ClusterError> {
    // An expired token is an error only if no master finds this node's clock wrong.
    let expired = match token.check(request.role, clock.own_ms()) {
        Err(e @ TokenError::Expired { .. }) => Some(e),
        Err(e) => return Err(e.into()),
        Ok(()) => None,
    };

    let mut joining = Joining {
        net,
        clock,
        token,
        request,
        confined_to,
        errors: Vec::new(),
        interrupted: false,
    };
    let joined = tokio::time::timeout(JOIN_LIMIT, joining.run(addrs))
        .await
        .unwrap_or_else(|_| {
            joining.record_error(format!(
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
    confined_to: Option<ClusterId>,
    errors: Vec<String>,
    /// Whether a member has failed after it was reached. Then the address is right, and a retry may
    /// succeed.
    interrupted: bool,
}

impl Joining<'_> {
    async fn run(&mut self, given: Vec<Multiaddr>) -> Result<Joined, ClusterError> {
        let mut found = Vec::new();
        let mut retry = Retry::new(retry::CONNECT);
        loop {
            if let Some(joined) = self.ask_all([&given[..], &found].concat()).await? {
                return Ok(joined);
            }
            if !self.interrupted {
                return Err(self.failure());
            }

            let search = discovery::find(self.net, &self.token.cluster, SEARCH_TIMEOUT);
            (found, ()) = tokio::join!(search, retry.wait());
        }
    }

    /// Asks each member once; `None` if none has admitted or finally refused this node.
    async fn ask_all(&mut self, addrs: Vec<Multiaddr>) -> Result<Option<Joined>, ClusterError> {
        let Joining {
            net, clock, token, ..
        } = *self;
        let mut contacted: Vec<PeerId> = Vec::new();
        let mut masters: Vec<MasterInfo> = Vec::new();

        let dial = async |addr: Multiaddr| {
            (
                tokio::time::timeout(DIAL_TIMEOUT, net.peers().connect(addr.clone())).await,
                addr,
            )
        };
        let mut dials = futures::stream::iter(addrs)
            .map(dial)
            .buffer_unordered(MAX_CONTACTS);

        while let Some((dialled, addr)) = dials.next().await {
            match dialled {
                Ok(Ok(peer)) => masters.insert(
                    0,
                    MasterInfo {
                        peer,
                        addrs: vec![],
                    },
                ),
                Ok(Err(e)) => self.record_error(format!("{addr}: {e}")),
                Err(_) => self.record_error(format!("{addr}: no answer within {DIAL_TIMEOUT:?}")),
            }

            while let Some(at) = masters.iter().position(|m| !contacted.contains(&m.peer)) {
                let MasterInfo { peer, addrs } = masters.swap_remove(at);
                if contacted.len() == MAX_CONTACTS {
                    break;
                }
                contacted.push(peer);
                if !addrs.is_empty() {
                    net.peers().add_address(peer, addrs);
                }

                let attempt = async {
                    check_clock(net, clock, peer, token, self.request.role).await?;
                    ask(net, clock, peer, token, &self.request, self.confined_to).await
                };
                match tokio::time::timeout(ADMIT_TIMEOUT, attempt).await {
                    Ok(Ok(Attempt::Joined(joined))) => return Ok(Some(*joined)),
                    Ok(Ok(Attempt::Redirected(more))) => masters.extend(more),
                    Ok(Err(e)) if is_final_refusal(&e) => return Err(e),
                    Ok(Err(e)) => {
                        self.interrupted |= e.kind() == Kind::Offline
                            && !matches!(e, ClusterError::JoinFailed { .. });
                        self.record_error(format!("{peer}: {e}"));
                    }
                    Err(_) => {
                        self.record_error(format!("{peer}: no answer within {ADMIT_TIMEOUT:?}"))
                    }
                }
            }
        }
        Ok(None)
    }

    fn record_error(&mut self, error: String) {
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
    let Ok(Some(reading)) = clock::request_time(net, peer).await else {
        return Ok(());
    };

    let local_ms = clock.own_ms();
    let cluster_ms = reading.cluster_ms;
    let is_skewed = local_ms.abs_diff(cluster_ms) > MAX_SKEW_MS;
    let ahead_ms =
        local_ms.saturating_sub(cluster_ms) as i64 - cluster_ms.saturating_sub(local_ms) as i64;

    match (token.check(role, local_ms), token.check(role, cluster_ms)) {
        (Err(_), Ok(())) if is_skewed => Err(ClusterError::Clock {
            ahead_ms,
            what: "the join token is still valid",
        }),
        (Ok(()), Err(_)) if is_skewed => Err(ClusterError::Clock {
            ahead_ms,
            what: "the join token has expired and a new one is needed",
        }),
        (_, by_cluster) => Ok(by_cluster?),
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

    let requests = file.masters.iter().map(async |master| {
        net.peers().add_address(master.peer, master.addrs.clone());
        clock::request_time(net, master.peer).await
    });
    let reading = futures::future::join_all(requests)
        .await
        .into_iter()
        .find_map(|reading| reading.ok().flatten());
    reading.map_or(checked, |reading| check(reading.cluster_ms))
}

/// The error for a node that would bring the content of its former private cluster into another.
pub fn refusal_of_content_from(former: ClusterId) -> ClusterError {
    let message = format!(
        "this repo has content of the private cluster {former}, which the members of another \
         cluster could read. Use a new repo, or allow it with \
         `ipfs-kit config set cluster.bring_from {former}` and start the daemon again"
    );
    refused(Kind::Conflict, message)
}

/// Whether every other member would refuse the join as well.
fn is_final_refusal(e: &ClusterError) -> bool {
    match e {
        ClusterError::Token(_) | ClusterError::Clock { .. } | ClusterError::Removed { .. } => true,
        ClusterError::Refused { kind, .. } => {
            matches!(kind, Kind::Denied | Kind::Invalid | Kind::Conflict)
        }
        _ => false,
    }
}

/// The outcome of a join request that has not failed.
enum Attempt {
    Joined(Box<Joined>),
    Redirected(Vec<MasterInfo>),
}

/// Runs the join protocol with one member.
async fn ask(
    net: &Net,
    clock: &Clock,
    peer: PeerId,
    token: &Token,
    request: &JoinRequest,
    confined_to: Option<ClusterId>,
) -> Result<Attempt, ClusterError> {
    let call = Call {
        certificate: None,
        ask: RpcRequest::Join(request.clone()),
    };
    let mut stream = match rpc::send_call(net, peer, &call).await {
        Err(ClusterError::Net(e)) if matches!(*e, NetError::Unsupported { .. }) => {
            let reason = format!("{peer} is not in a cluster");
            return Err(ClusterError::JoinFailed { reason });
        }
        sent => sent?,
    };
    let (certificate, nonce, former_ids) = match read_answer(&mut stream, peer).await? {
        RpcResponse::Challenge {
            certificate,
            nonce,
            former,
        } => (certificate, nonce, former),
        RpcResponse::Elsewhere { masters, .. } => return Ok(Attempt::Redirected(masters)),
        _ => return Err(unexpected(peer)),
    };

    // The master has to prove its cluster before this node proves the token.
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
    if let Some(own) = confined_to.filter(|own| *own != cluster && !former_ids.contains(own)) {
        return Err(refusal_of_content_from(own));
    }

    let proof = token.prove(&net.local_peer(), &request.storage_id, &nonce);
    frame::write(&mut stream, &proof).await?;
    let (mut admission, former, is_private) = match read_answer(&mut stream, peer).await? {
        RpcResponse::Admitted(admission) => (*admission, Vec::new(), false),
        RpcResponse::AdmittedPrivately(admission) => (*admission, Vec::new(), true),
        RpcResponse::AdmittedRekeyed {
            credentials,
            is_private,
        } => (credentials.admission, credentials.former, is_private),
        _ => return Err(unexpected(peer)),
    };

    let own = &admission.certificate;
    // It was just issued, so `issued_ms` is the cluster's time.
    own.verify_shown_by(net.local_peer(), &token.cluster, own.issued_ms)?;
    own.require(request.role)?;

    let key = admission.key();
    if request.role == Role::Master && key.as_ref().map(ClusterKey::id) != Some(token.cluster) {
        return Err(ClusterError::Protocol {
            peer,
            why: "it sent the wrong cluster key".into(),
        });
    }

    if admission.masters.is_empty() {
        admission.masters.push(MasterInfo {
            peer,
            addrs: net.peers().addresses_of(&peer),
        });
    }
    Ok(Attempt::Joined(Box::new(Joined {
        admission,
        key,
        former,
        is_private,
    })))
}
