//! Finds and removes leechers. The log does not list them, so a certificate alone makes one a member; the log lists the
//! removed ones instead, until their certificates have expired or they join again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::base::{Kind, PeerId};

use super::{
    Cluster, ClusterError,
    ctx::{Ctx, MasterSide},
    error::storage,
    log_value,
    model::{Certificate, cert::CERTIFICATE_MS, spec::CLOCK_SKEW_MS},
    raft::State,
    rpc::RpcResponse,
    state::{StateError, command::MAX_TEXT_BYTES},
};

/// The keys of the texts in the log that list removed leechers start with this.
pub(super) const PREFIX: &str = "removed.";
/// Number of these texts. Each holds about 55 leechers.
const PARTS: u8 = 16;
/// How long a record stays. A master that lags behind may renew a certificate after the removal.
const RECORD_MS: u64 = 2 * CERTIFICATE_MS;
const CHANGE_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for the leader's confirmation of a removal.
const CONFIRM_LIMIT: Duration = Duration::from_secs(3);

/// The time of removal, in milliseconds since 1970, by peer ID.
type Records = BTreeMap<String, u64>;

fn key(peer: &PeerId) -> String {
    format!("{PREFIX}{:x}", peer.to_bytes().last().map_or(0, |byte| byte % PARTS))
}

fn parse(text: Option<&str>) -> Result<Records, StateError> {
    let damaged = |e: serde_json::Error| StateError::Damaged { table: "removed leechers", reason: e.to_string() };
    text.map_or_else(|| Ok(Records::new()), serde_json::from_str).map_err(damaged)
}

/// The text in which `peer` is removed, or is not. No record gives way to another before its time.
fn edited(text: Option<&str>, peer: &PeerId, removed: bool, now_ms: u64) -> Result<String, ClusterError> {
    let (mut records, name) = (parse(text).map_err(storage)?, peer.to_string());
    records.retain(|other, at_ms| *other != name && now_ms < at_ms.saturating_add(RECORD_MS));
    if removed {
        records.insert(name, now_ms);
    }
    let text = serde_json::to_string(&records).expect("plain data becomes JSON");
    if text.len() > MAX_TEXT_BYTES {
        let message = format!(
            "too many leechers were removed in the last 60 days; use 'ipfs-kit swarm ban {peer}' on each master"
        );
        return Err(ClusterError::Refused { kind: Kind::Busy, message });
    }
    Ok(text)
}

async fn set_removed(ctx: &Arc<Ctx>, peer: &PeerId, removed: bool) -> Result<(), ClusterError> {
    let edit = |old: Option<&str>| Ok(((), Some(edited(old, peer, removed, ctx.clock.now_ms())?)));
    log_value::change(ctx, &key(peer), CHANGE_LIMIT, edit).await
}

/// When a leecher was removed, according to this master's state.
pub(super) fn removed_at(state: &State, peer: &PeerId) -> Result<Option<u64>, StateError> {
    let Some(record) = state.setting(&key(peer))? else { return Ok(None) };
    let name = peer.to_string();
    // This runs for every call of a leecher, and nearly all of them are not listed.
    if !record.value.contains(&name) {
        return Ok(None);
    }
    Ok(parse(Some(&record.value))?.get(&name).copied())
}

/// Whether the leecher that shows this certificate is removed.
pub(super) async fn is_removed(ctx: &Arc<Ctx>, side: &MasterSide, shown: &Certificate) -> Result<bool, ClusterError> {
    let Some(at_ms) = removed_at(side.raft.state(), &shown.peer).map_err(storage)? else { return Ok(false) };
    if shown.issued_ms.saturating_add(CLOCK_SKEW_MS) < at_ms {
        return Ok(true);
    }
    // It may have joined again at a master that is ahead of this one, and would give up its membership if it were refused.
    let (rows, key) = (Box::pin(log_value::read(ctx, CONFIRM_LIMIT)).await?, key(&shown.peer));
    let text = rows.iter().find(|(name, ..)| *name == key).map(|(_, text, _)| text.as_str());
    Ok(parse(text).map_err(storage)?.contains_key(&shown.peer.to_string()))
}

/// Ends the removal of a leecher that has proved a token.
pub(super) async fn admit(ctx: &Arc<Ctx>, side: &MasterSide, peer: &PeerId) -> Result<(), ClusterError> {
    match removed_at(side.raft.state(), peer).map_err(storage)? {
        Some(_) => set_removed(ctx, peer, false).await,
        None => Ok(()),
    }
}

/// Whether `peer` answers as a member of this cluster that is no master.
pub(super) async fn answers(ctx: &Ctx, peer: PeerId) -> bool {
    matches!(ctx.probe(peer).await, Some(RpcResponse::Elsewhere { .. }))
}

impl Cluster {
    /// Ends the membership of a leecher: masters refuse its calls and its new tasks until it joins again. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for a master or worker and, without `force`, for a peer
    /// that does not answer as a member, as one whose ID is mistyped.
    pub async fn remove_leecher(&self, peer: PeerId, force: bool) -> Result<(), ClusterError> {
        let ctx = self.ctx()?;
        ctx.master("remove members")?;
        if ctx.is_member(&peer) {
            return Err(ClusterError::Refused { kind: Kind::Conflict, message: format!("{peer} is no leecher") });
        }
        if !force && !answers(&ctx, peer).await {
            let message = format!(
                "no master or worker is called {peer} ('ipfs-kit cluster peers' lists them), and no leecher of that name \
                 answers; if it is one, add --force"
            );
            return Err(ClusterError::Refused { kind: Kind::NotFound, message });
        }
        set_removed(&ctx, &peer, true).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_refuses_a_removal_and_forgets_none_before_its_time() {
        let peer = |n: u8| libp2p::identity::Keypair::ed25519_from_bytes([n; 32]).unwrap().public().to_peer_id();
        let (now_ms, mut text, mut count) = (1_800_000_000_000, None, 0);
        while let Ok(next) = edited(text.as_deref(), &peer(count), true, now_ms) {
            (text, count) = (Some(next), count + 1);
        }
        assert!(count >= 55 && parse(text.as_deref()).unwrap().len() == usize::from(count), "{count}");
        let left =
            |peer, removed, at_ms| parse(Some(&edited(text.as_deref(), &peer, removed, at_ms).unwrap())).unwrap();
        assert_eq!(left(peer(0), false, now_ms + RECORD_MS - 1).len(), usize::from(count) - 1);
        assert_eq!(left(peer(count), true, now_ms + RECORD_MS).len(), 1);
    }
}
