//! Tells members of a new leader, so that they stop waiting for the former one. A vanished machine ends no stream, and over
//! QUIC neither does a killed process; a dial to either lasts until its timeout.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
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

/// Tells the connected workers and leechers whenever this master becomes the leader. Masters learn it from Raft.
pub async fn announce(ctx: Arc<Ctx>) {
    let Some(side) = &ctx.master else { return };
    let mut leads = side.raft.watch_leads();
    while leads.wait_for(|leads| *leads).await.is_ok() {
        let (mut members, masters) = (ctx.net.peers().connected(), ctx.masters());
        // Leechers are in no list.
        members.retain(|member| member.protocols.iter().any(|name| name == PROTOCOL_1_1));
        members.retain(|member| masters.iter().all(|master| master.peer != member.peer));
        let ctx = &ctx;
        let telling = stream::iter(members).for_each_concurrent(PARALLEL, |member| async move {
            if let Err(error) = ctx.call_member(member.peer, RpcRequest::Elected, CALL_LIMIT).await {
                tracing::debug!(peer = %member.peer, %error, "a member was not told of the new leader");
            }
        });
        tokio::select! {
            _ = leads.changed() => continue,
            () = telling => {}
        }
        if leads.changed().await.is_err() {
            return;
        }
    }
}
