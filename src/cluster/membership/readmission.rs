//! Lets members rejoin that the leader has removed automatically. The leader cannot know that a
//! silent member is gone for good, so it records why it removes one. That member can then exchange
//! its old certificate for a join token.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};

use ipfs_kit_base::{
    Kind, PeerId, random,
    retry::{self, Retry},
};

use super::admission::refuse_removed;
use crate::link::{
    LOG_TIMEOUT, Link, Response, RpcRequest, RpcResponse,
    member_messages::{MembersRequest, Readmission},
};
use crate::model::{Certificate, ClusterError, Member, Token, storage};
use crate::raft::State;
use crate::state::{
    Command,
    admission::{Cause, Eviction, Evictions},
    rows::Table,
};

/// The lifetime of the join token that a returning member gets.
const TOKEN_TTL_MS: u64 = 3_600_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A member that gets no answer in this time assumes that an operator has removed it.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);

/// The command that lets a member return. It must precede the removal in the log.
pub fn permit(link: &Link, member: &Member, cause: Cause) -> Command {
    let eviction = Eviction {
        node: member.node,
        cause,
        at_ms: link.clock.now_ms(),
    };
    Command::Write {
        writes: vec![Evictions::write(&member.peer.to_string(), Some(&eviction))],
        now_ms: link.clock.confirmed_ms(),
    }
}

/// Ends a peer's permission to return. Returns its former record, if it had that permission.
pub async fn withdraw(
    link: &Link,
    state: &State,
    peer: PeerId,
) -> Result<Option<Member>, ClusterError> {
    let key = peer.to_string();
    let Some(eviction) = state.row::<Evictions>(&key).map_err(storage)? else {
        return Ok(None);
    };

    let command = Command::Write {
        writes: vec![Evictions::write(&key, None)],
        now_ms: link.clock.confirmed_ms(),
    };
    link.propose_one(command, LOG_TIMEOUT).await?;
    state.member(eviction.node).map_err(storage)
}

/// Answers [`MembersRequest::Readmit`].
pub async fn answer(link: &Arc<Link>, from: &Certificate) -> Response {
    let (Some(master), Err(refusal)) = (&link.master, refuse_removed(link, from).await) else {
        return Ok(link.redirect());
    };

    let key = from.peer.to_string();
    let read_eviction = || master.raft.state().row::<Evictions>(&key).map_err(storage);

    // An operator may have withdrawn the permission at another master.
    if read_eviction()?.is_some() {
        link.catch_up(CALL_TIMEOUT).await?;
    }

    match read_eviction()? {
        Some(Eviction { node, cause, .. })
            if Some(node) == from.node && refusal.is_member_removed() =>
        {
            let token = Token::create(
                &master.key,
                random::bytes(),
                from.role,
                link.clock.now_ms() + TOKEN_TTL_MS,
            );
            Ok(RpcResponse::Readmission(Box::new(Readmission {
                cause,
                token,
            })))
        }
        _ => Err(refusal),
    }
}

/// Asks the masters whether this removed member may return.
pub async fn ask(link: &Link) -> Option<Readmission> {
    // Leechers, which have no node number, are never removed automatically.
    link.node?;

    let call = |peer| {
        link.call_member(
            peer,
            RpcRequest::Members(MembersRequest::Readmit),
            CALL_TIMEOUT,
        )
    };

    let asking = async {
        let mut retry = Retry::new(retry::CONNECT);
        loop {
            let mut calls: FuturesUnordered<_> =
                link.candidates(None).into_iter().map(call).collect();
            let mut is_last_round = calls.is_empty();
            while let Some(response) = calls.next().await {
                match response {
                    Ok(RpcResponse::Readmission(readmission)) => return Some(*readmission),
                    Err(error) if error.is_member_removed() => return None,
                    // Masters with a new key refuse the certificate.
                    Err(
                        ClusterError::Refused {
                            kind: Kind::Invalid | Kind::Denied,
                            ..
                        }
                        | ClusterError::OtherKey { .. },
                    ) => {
                        is_last_round = true;
                    }
                    _ => {}
                }
            }

            if is_last_round {
                return None;
            }
            retry.wait().await;
        }
    };

    tokio::time::timeout(ASK_TIMEOUT, asking)
        .await
        .ok()
        .flatten()
}
