//! Records of the cluster's join tokens, by which they are listed and revoked.
//!
//! Masters derive a token's secret from the cluster's key, so a token works without a record. The
//! replicated state keeps a record until the token expires.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;

use ipfs_kit_base::{
    HasKind, Kind, NodeId, PeerId, Role,
    retry::{self, Retry},
};

use crate::link::{Link, REQUEST_TIMEOUT};
use crate::model::{ClusterError, Token, refused, storage};
use crate::raft::State;
use crate::state::{
    admission::{Dismissals, SpentTokens, Tokens},
    rows::Table,
};

pub use crate::state::admission::TokenRecord;

/// The timeout for writing or reading a token's record. It is short, since a token also works
/// without one.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);
/// The length of a token's id in hexadecimal digits, and of the shortest prefix that stands for it.
const ID_CHARS: usize = 32;
const MIN_PREFIX_CHARS: usize = 4;

/// Refuses a token that was revoked, or that is older than the removal of `peer`.
pub(super) async fn check_admits(
    link: &Link,
    state: &State,
    id: &[u8; 16],
    peer: PeerId,
    role: Role,
) -> Result<(), ClusterError> {
    let (id, peer) = (HEX.encode(id), peer.to_string());
    let (record, spent) = tokio::try_join!(
        current_row::<Tokens>(link, state, &id, role),
        current_row::<Dismissals>(link, state, &peer, role),
    )?;

    let reason = match (record, spent) {
        (Some(record), _) if record.revoked => "the join token was revoked",
        (Some(record), Some(spent)) if record.created_ms <= spent.created_ms => {
            "this node was removed from the cluster after its join token was made"
        }
        _ => return Ok(()),
    };
    let message = format!("{reason}; create a new one with `ipfs-kit cluster token create`");
    Err(refused(Kind::Denied, message))
}

/// Reads a row on a master that is to admit a node in `role`. It asks the leader, as its own state
/// may be old.
async fn current_row<T: Table>(
    link: &Link,
    state: &State,
    key: &str,
    role: Role,
) -> Result<Option<T::Row>, ClusterError> {
    match link.row::<T>(key, RECORD_TIMEOUT).await {
        Ok(row) => Ok(row),
        // The node tries again. Only leechers can join without a leader.
        Err(error) if error.kind() == Kind::Offline && role != Role::Leecher => Err(error),
        // The leader may also be slow, or of a build without these records.
        Err(_) => state.row::<T>(key).map_err(storage),
    }
}

/// Keeps the tokens that exist now from admitting `peer`. A service manager would otherwise undo
/// its removal with the next restart.
pub async fn spend_for(link: &Link, peer: PeerId) -> Result<(), ClusterError> {
    let records = link.rows::<Tokens>(REQUEST_TIMEOUT).await?;
    let newest = records.values().map(|record| record.created_ms).max();
    let last = records.values().map(|record| record.expires_ms).max();
    let Some((created_ms, expires_ms)) = newest.zip(last) else {
        return Ok(());
    };

    link.update::<Dismissals, _>(&peer.to_string(), REQUEST_TIMEOUT, |row, _| {
        *row = Some(SpentTokens {
            created_ms,
            expires_ms,
        });
        Ok(())
    })
    .await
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
pub async fn record(link: &Link, token: &Token) -> Result<(), ClusterError> {
    link.update::<Tokens, _>(&HEX.encode(&token.id), RECORD_TIMEOUT, |row, _| {
        // It may have been revoked meanwhile.
        *row = row.take().or(new_record(link, token));
        Ok(())
    })
    .await
}

/// Repeats [`record`] until it succeeds or the token expires.
pub async fn record_later(link: Arc<Link>, token: Token) {
    let mut retry = Retry::new(retry::SERVICE);
    while link.clock.now_ms() < token.expires_ms && record(&link, &token).await.is_err() {
        retry.wait().await;
    }
}

/// Revokes a token, which is given whole, by its id, or by the start of its id.
pub async fn revoke(link: &Link, token: &str) -> Result<TokenRecord, ClusterError> {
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
pub async fn revoke_created_by(link: &Link, node: NodeId) -> Result<(), ClusterError> {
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
