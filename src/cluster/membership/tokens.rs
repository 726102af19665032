//! Records of the cluster's join tokens, by which they are listed and revoked.
//!
//! Masters derive a token's secret from the cluster's key, so a token works without a record. The
//! replicated state keeps a record until the token expires.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;

use crate::base::{
    HasKind, Kind, NodeId, Role,
    retry::{self, Retry},
};
use crate::cluster::link::{Link, REQUEST_TIMEOUT};
use crate::cluster::model::{ClusterError, Token, refused, storage};
use crate::cluster::raft::State;
use crate::cluster::state::admission::Tokens;

pub use crate::cluster::state::admission::TokenRecord;

/// The timeout for writing or reading a token's record. It is short, since a token also works
/// without one.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);
/// The length of a token's id in hexadecimal digits, and of the shortest prefix that stands for it.
const ID_CHARS: usize = 32;
const MIN_PREFIX_CHARS: usize = 4;

/// Whether a token was revoked, on a master that is to admit a node in `role`. It asks the leader,
/// as its own state may be old.
pub(super) async fn is_revoked(
    link: &Link,
    state: &State,
    id: &[u8; 16],
    role: Role,
) -> Result<bool, ClusterError> {
    let record = match link.row::<Tokens>(&HEX.encode(id), RECORD_TIMEOUT).await {
        Ok(record) => record,
        // The node tries again. Only leechers can join without a leader.
        Err(error) if error.kind() == Kind::Offline && role != Role::Leecher => return Err(error),
        // The leader may also be slow, or of a build without these records.
        Err(_) => state.row::<Tokens>(&HEX.encode(id)).map_err(storage)?,
    };
    Ok(record.is_some_and(|record| record.revoked))
}

fn new_record(link: &Link, token: &Token) -> Option<TokenRecord> {
    Some(TokenRecord {
        id: HEX.encode(&token.id),
        role: token.role,
        created_ms: link.clock.now_ms(),
        expires_ms: token.expires_ms,
        by: link.node?,
        revoked: false,
    })
}

/// Records a new token.
pub(crate) async fn record(link: &Link, token: &Token) -> Result<(), ClusterError> {
    link.update::<Tokens, _>(&HEX.encode(&token.id), RECORD_TIMEOUT, |row, _| {
        // It may have been revoked meanwhile.
        *row = row.take().or(new_record(link, token));
        Ok(())
    })
    .await
}

/// Repeats [`record`] until it succeeds or the token expires.
pub(crate) async fn record_later(link: Arc<Link>, token: Token) {
    let mut retry = Retry::new(retry::SERVICE);
    while link.clock.now_ms() < token.expires_ms && record(&link, &token).await.is_err() {
        retry.wait().await;
    }
}

/// Revokes a token, which is given whole, by its id, or by the start of its id.
pub(crate) async fn revoke(link: &Link, token: &str) -> Result<TokenRecord, ClusterError> {
    link.master("revoke join tokens")?;

    let unknown = || {
        let why = "there is no such join token, or it has expired; run \
                   `ipfs-kit cluster token ls` to see the ids";
        refused(Kind::NotFound, why)
    };
    let whole = token.parse::<Token>().ok();
    let id: [u8; 16] = match &whole {
        Some(whole) => whole.id,
        None => {
            let id = expand_id(link, token.trim()).await?;
            let bytes = HEX.decode(id.as_bytes()).map_err(|_| unknown())?;
            bytes.try_into().map_err(|_| unknown())?
        }
    };

    link.update::<Tokens, _>(&HEX.encode(&id), REQUEST_TIMEOUT, |row, _| {
        // A token has no record if an older build, or a master without a leader, created it.
        let record = row.take().or_else(|| new_record(link, whole.as_ref()?));
        let mut record = record
            .filter(|record| record.expires_ms > link.clock.now_ms())
            .ok_or_else(unknown)?;

        record.revoked = true;
        *row = Some(record.clone());
        Ok(record)
    })
    .await
}

/// The id of the recorded token that begins with `text`, or else the text itself.
async fn expand_id(link: &Link, text: &str) -> Result<String, ClusterError> {
    if !(MIN_PREFIX_CHARS..ID_CHARS).contains(&text.len()) {
        return Ok(text.into());
    }

    let records = link.rows::<Tokens>(REQUEST_TIMEOUT).await?;
    let mut ids = records.into_keys().filter(|id| id.starts_with(text));
    match (ids.next(), ids.next()) {
        (Some(_), Some(_)) => Err(refused(
            Kind::Conflict,
            format!("`{text}` is ambiguous: give more characters of the token's id"),
        )),
        (id, _) => Ok(id.unwrap_or_else(|| text.into())),
    }
}

/// Revokes the recorded tokens that the master `node` has created.
pub(crate) async fn revoke_created_by(link: &Link, node: NodeId) -> Result<(), ClusterError> {
    revoke_each(link, |record| record.by == node).await
}

pub(crate) async fn revoke_all(link: &Link) -> Result<(), ClusterError> {
    revoke_each(link, |_| true).await
}

async fn revoke_each(
    link: &Link,
    is_meant: impl Fn(&TokenRecord) -> bool,
) -> Result<(), ClusterError> {
    let mut records = link.rows::<Tokens>(REQUEST_TIMEOUT).await?;
    records.retain(|_, record| is_meant(record) && !record.revoked);

    for id in records.keys() {
        match revoke(link, id).await {
            // The token has expired.
            Err(error) if error.kind() == Kind::NotFound => {}
            revoked => drop(revoked?),
        }
    }
    Ok(())
}
