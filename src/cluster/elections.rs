//! Tells members of a new leader, so that they stop waiting for the former one. A vanished machine ends no stream, and over
//! QUIC neither does a killed process; a dial to either lasts until its timeout.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::OptionFuture, stream};
use tokio::sync::watch;

use super::{
    ctx::Ctx,
    rpc::{PROTOCOL_1_1, RpcRequest},
};
use crate::base::PeerId;

/// Members that are told at once, and the time that each has to answer.
const PARALLEL: usize = 256;
const CALL_LIMIT: Duration = Duration::from_secs(2);

/// The leaders that are elected from now on.
pub struct Elections(pub(super) watch::Receiver<Option<PeerId>>);

impl Elections {
    /// Whether there has been one.
    pub fn any(&self) -> bool {
        self.0.has_changed().unwrap_or(false)
    }

    /// Waits until a master other than `former` is elected. Cancel-safe.
    pub async fn successor(&mut self, former: PeerId) -> PeerId {
        while self.0.changed().await.is_ok() {
            if let Some(leader) = self.0.borrow_and_update().filter(|leader| *leader != former) {
                return leader;
            }
        }
        std::future::pending().await
    }
}

/// Tells the connected workers and leechers of each new leader. Followers do so too: a leader that has just started may not
/// be connected to all of them yet.
pub async fn announce(ctx: Arc<Ctx>) {
    let Elections(mut leaders) = ctx.elections();
    let mut change = leaders.changed().await;
    while change.is_ok() {
        let leader = *leaders.borrow_and_update();
        let telling = async {
            OptionFuture::from(leader.map(|leader| tell_members(&ctx, leader))).await;
            std::future::pending().await
        };
        change = tokio::select! {
            change = leaders.changed() => change,
            never = telling => never,
        };
    }
}

async fn tell_members(ctx: &Ctx, leader: PeerId) {
    // Leechers are in no list, and masters learn it from Raft.
    let (mut members, masters) = (ctx.net.peers().connected(), ctx.masters());
    members.retain(|member| member.protocols.iter().any(|name| name == PROTOCOL_1_1));
    members.retain(|member| masters.iter().all(|master| master.peer != member.peer));
    let tell = |peer| async move {
        if let Err(error) = ctx.call_member(peer, RpcRequest::Elected(leader), CALL_LIMIT).await {
            tracing::debug!(%peer, %error, "a member was not told of the new leader");
        }
    };
    stream::iter(members).for_each_concurrent(PARALLEL, |member| tell(member.peer)).await;
}
