//! Finds and removes leechers. A certificate alone makes one a member, so the log lists the removed
//! ones, until their certificates have expired or they join again.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::PeerId;

use crate::link::{Link, Master, REQUEST_TIMEOUT, RpcResponse};
use crate::model::{Certificate, ClusterError, spec::CLOCK_SKEW_MS, storage};
use crate::raft::State;
use crate::state::{StateError, admission::RemovedLeechers};

/// The timeout for the leader's confirmation of a removal.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn set_removed(
    link: &Arc<Link>,
    peer: &PeerId,
    removed: bool,
) -> Result<(), ClusterError> {
    link.update::<RemovedLeechers, _>(&peer.to_string(), REQUEST_TIMEOUT, |row, _| {
        *row = removed.then(|| link.clock.now_ms());
        Ok(())
    })
    .await
}

/// When a leecher was removed, according to this master's state.
pub fn removed_at(state: &State, peer: &PeerId) -> Result<Option<u64>, StateError> {
    state.row::<RemovedLeechers>(&peer.to_string())
}

/// Whether the leecher that shows this certificate is removed.
pub async fn is_removed(
    link: &Arc<Link>,
    master: &Master,
    certificate: &Certificate,
) -> Result<bool, ClusterError> {
    let Some(at_ms) = removed_at(master.raft.state(), &certificate.peer).map_err(storage)? else {
        return Ok(false);
    };
    if certificate.issued_ms.saturating_add(CLOCK_SKEW_MS) < at_ms {
        return Ok(true);
    }

    // The leecher may have joined again at a master that is ahead of this one. A refusal would end
    // its membership, so the leader has to confirm the removal.
    let key = certificate.peer.to_string();
    let removal = Box::pin(link.row::<RemovedLeechers>(&key, CONFIRM_TIMEOUT)).await?;
    Ok(removal.is_some())
}

/// Ends the removal of a leecher that has proved a token.
pub async fn admit(link: &Arc<Link>, master: &Master, peer: &PeerId) -> Result<(), ClusterError> {
    match removed_at(master.raft.state(), peer).map_err(storage)? {
        Some(_) => set_removed(link, peer, false).await,
        None => Ok(()),
    }
}

/// Whether `peer` answers as a worker or leecher of this cluster.
pub async fn answers(link: &Link, peer: PeerId) -> bool {
    matches!(link.probe(peer).await, Some(RpcResponse::Elsewhere { .. }))
}
