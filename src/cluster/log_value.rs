//! String values of the replicated state, changed by compare-and-set: cluster settings, join tokens, removed leechers.

use std::{sync::Arc, time::Duration};

use crate::base::Kind;

use super::{
    ctx::Ctx,
    error::ClusterError,
    leechers,
    raft::State,
    rpc::{RpcRequest, RpcResponse, unexpected},
    settings, state,
    state::{Command, StateError},
    tokens,
};

/// Changes of one text that may come first.
const MAX_TRIES: usize = 16;

/// A text with its key, and the log index that set it.
pub type LogValue = (String, String, u64);

/// All of these texts, on a master.
pub fn all(state: &State) -> Result<Vec<LogValue>, StateError> {
    let ours =
        |name: &str| name == settings::KEY || name.starts_with(tokens::PREFIX) || name.starts_with(leechers::PREFIX);
    let rows = state.settings()?.into_iter().filter(|(name, _)| ours(name));
    Ok(rows.map(|(name, state::SettingRecord { value, revision })| (name, value, revision)).collect())
}

/// The same from the leader; waits up to `limit` for the successor of one that has failed.
pub async fn read(ctx: &Arc<Ctx>, limit: Duration) -> Result<Vec<LogValue>, ClusterError> {
    match ctx.wait_for_leader(RpcRequest::Settings, limit).await? {
        RpcResponse::Settings(rows) => Ok(rows),
        _ => Err(unexpected(ctx.peer)),
    }
}

/// Changes a text with `edit`, which gets the newest one and returns the next, or `None` to leave it. It runs again when another
/// change came first.
pub async fn change<T>(
    ctx: &Arc<Ctx>,
    key: &str,
    limit: Duration,
    edit: impl Fn(Option<&str>) -> Result<(T, Option<String>), ClusterError>,
) -> Result<T, ClusterError> {
    for _ in 0..MAX_TRIES {
        let rows = read(ctx, limit).await?;
        let old = rows.iter().find(|(name, ..)| name == key);
        let (done, new) = edit(old.map(|(_, value, _)| value.as_str()))?;
        let Some(value) = new else { return Ok(done) };
        let expect = Some(old.map_or(0, |(.., revision)| *revision));
        match ctx.propose_once(Command::SetSetting { key: key.into(), value, expect }, limit).await {
            Err(ClusterError::Refused { kind: Kind::Conflict, .. }) => {}
            changed => return changed.map(|_| done),
        }
    }
    Err(ClusterError::Busy { what: "the cluster's log, which others change at the same time" })
}
