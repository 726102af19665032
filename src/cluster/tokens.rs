//! Records of the cluster's join tokens, by which they are listed and revoked.
//!
//! Masters derive a token's secret from the cluster's key, so a token works without a record. The replicated state
//! keeps a record until the token expires, in JSON values that are sharded by token id.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use serde::{Deserialize, Serialize};

use crate::base::{HasKind, Kind, NodeId, Role};

use super::{
    Cluster, ClusterError, ctx::Ctx, error::storage, log_value, model::Token, raft::State,
    state::command::MAX_TEXT_BYTES,
};

/// The keys of these texts in the log start with this.
pub(super) const PREFIX: &str = "tokens.";
/// Number of these texts. Each holds about 25 records; the oldest are dropped, revoked ones last.
const PARTS: u8 = 64;
/// Time limit for writing and reading the record of a token, which works without one too.
const RECORD_LIMIT: Duration = Duration::from_secs(2);
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// A join token as its masters know it, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Its id in hexadecimal digits.
    pub id: String,
    /// The highest role it admits to.
    pub role: Role,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The master that made it.
    pub by: NodeId,
    /// Whether it admits no more.
    pub revoked: bool,
}

fn key(id: &[u8; 16]) -> String {
    format!("{PREFIX}{:02x}", id[0] % PARTS)
}

fn parse(text: Option<&str>) -> Result<Vec<TokenRecord>, serde_json::Error> {
    text.map_or_else(|| Ok(Vec::new()), serde_json::from_str)
}

fn damaged(e: serde_json::Error) -> ClusterError {
    ClusterError::Storage { kind: Kind::Corrupt, message: format!("the records of join tokens: {e}") }
}

/// The text with all unexpired records that fit.
fn text(mut records: Vec<TokenRecord>, now_ms: u64) -> String {
    records.retain(|record| record.expires_ms > now_ms);
    loop {
        let text = serde_json::to_string(&records).expect("plain data becomes JSON");
        if text.len() <= MAX_TEXT_BYTES {
            return text;
        }
        records.remove(records.iter().position(|record| !record.revoked).unwrap_or(0));
    }
}

/// Whether a token was revoked, on a master that is to admit a node in `role`. It asks the leader, as its own state may be old.
pub(super) async fn is_revoked(ctx: &Arc<Ctx>, state: &State, id: &[u8; 16], role: Role) -> Result<bool, ClusterError> {
    let key = key(id);
    let text = match log_value::read(ctx, RECORD_LIMIT).await {
        Ok(rows) => rows.into_iter().find(|(name, ..)| *name == key).map(|(_, value, _)| value),
        // The node tries again. Only leechers can join without a leader.
        Err(error) if error.kind() == Kind::Offline && role != Role::Leecher => return Err(error),
        // The leader may also be slow, or of a build without these records.
        Err(_) => state.setting(&key).map_err(storage)?.map(|record| record.value),
    };
    let id = HEX.encode(id);
    Ok(parse(text.as_deref()).map_err(damaged)?.iter().any(|record| record.revoked && record.id == id))
}

/// Records a new token.
pub(super) async fn record(ctx: &Arc<Ctx>, token: &Token) -> Result<(), ClusterError> {
    let (id, now_ms) = (HEX.encode(&token.id), ctx.clock.now_ms());
    let record = TokenRecord {
        id,
        role: token.role,
        created_ms: now_ms,
        expires_ms: token.expires_ms,
        by: ctx.node.ok_or(ClusterError::NotMember)?,
        revoked: false,
    };
    log_value::change(ctx, &key(&token.id), RECORD_LIMIT, |old| {
        let mut records = parse(old).map_err(damaged)?;
        // It may have been revoked meanwhile.
        if records.iter().any(|known| known.id == record.id) {
            return Ok(((), None));
        }
        records.push(record.clone());
        Ok(((), Some(text(records, now_ms))))
    })
    .await
}

/// Repeats [`record`] until it succeeds or the token expires.
pub(super) async fn record_later(ctx: Arc<Ctx>, token: Token) {
    while ctx.clock.now_ms() < token.expires_ms && record(&ctx, &token).await.is_err() {
        tokio::time::sleep(RECORD_LIMIT).await;
    }
}

impl Cluster {
    /// The join tokens that have not expired, the oldest first.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when the leader cannot be reached.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, ClusterError> {
        let ctx = self.ctx()?;
        ctx.master("list join tokens")?;
        let (rows, now_ms) = (log_value::read(&ctx, CHANGE_LIMIT).await?, ctx.clock.now_ms());
        let mut out = Vec::new();
        for (_, value, _) in rows.iter().filter(|(name, ..)| name.starts_with(PREFIX)) {
            out.extend(parse(Some(value)).map_err(damaged)?);
        }
        out.retain(|record| record.expires_ms > now_ms);
        out.sort_by_key(|record| record.created_ms);
        Ok(out)
    }

    /// Revokes a join token; nodes that joined with it stay. `token` is the token or its id.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for an id that no unexpired token has.
    pub async fn token_revoke(&self, token: &str) -> Result<TokenRecord, ClusterError> {
        let ctx = self.ctx()?;
        ctx.master("revoke join tokens")?;
        let (by, now_ms) = (ctx.node.ok_or(ClusterError::NotMember)?, ctx.clock.now_ms());
        let whole = token.parse::<Token>().ok();
        let id = match &whole {
            Some(whole) => Some(whole.id),
            None => HEX.decode(token.trim().as_bytes()).ok().and_then(|id| id.try_into().ok()),
        };
        let unknown = || {
            let why = "there is no such join token, or it has expired; 'ipfs-kit cluster token list' shows the ids";
            ClusterError::Refused { kind: Kind::NotFound, message: why.into() }
        };
        let id = id.ok_or_else(unknown)?;
        let name = HEX.encode(&id);
        log_value::change(&ctx, &key(&id), CHANGE_LIMIT, |old| {
            let mut records = parse(old).map_err(damaged)?;
            if !records.iter().any(|record| record.id == name) {
                // Made by an older build, or while there was no leader.
                let Some(Token { role, expires_ms, .. }) = whole else { return Err(unknown()) };
                records.push(TokenRecord {
                    id: name.clone(),
                    role,
                    created_ms: now_ms,
                    expires_ms,
                    by,
                    revoked: false,
                });
            }
            let record = records.iter_mut().find(|record| record.id == name && record.expires_ms > now_ms);
            let record = record.ok_or_else(unknown)?;
            record.revoked = true;
            let revoked = record.clone();
            Ok((revoked, Some(text(records, now_ms))))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_tokens_keep_their_records_and_expired_ones_lose_them() {
        let record = |n: u64, revoked| TokenRecord {
            id: format!("{n:032x}"),
            role: Role::Leecher,
            created_ms: 1_766_000_000_000 + n,
            expires_ms: 1_766_100_000_000 + n,
            by: NodeId(281_474_976_710_656),
            revoked,
        };
        let mut records: Vec<_> = (0..60).map(|n| record(n, n % 12 == 0)).collect();
        records.insert(0, TokenRecord { expires_ms: 5, ..record(99, true) });
        let text = text(records, 6);
        let kept = parse(Some(&text)).unwrap();
        assert!(text.len() <= MAX_TEXT_BYTES && kept.len() >= 20, "{}", kept.len());
        assert_eq!(kept.iter().filter(|record| record.revoked).count(), 5);
        assert_eq!(kept.last().unwrap().id, format!("{:032x}", 59));
    }
}
