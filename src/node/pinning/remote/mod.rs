//! The client of remote pinning services. A key is sent to its own service only, and appears in no
//! message.

mod client;
mod services;

use std::{path::Path, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::Cid;

pub use client::{Remote, Selection};
pub use services::Services;

use super::wire::RequestStatus;

/// How long [`holders`] waits for a service.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The names of the repo's services that answer, and have pinned a CID.
pub async fn holders(repo: &Path, cid: Cid) -> Vec<String> {
    let selection = &Selection {
        name: None,
        cids: vec![cid],
        statuses: vec![RequestStatus::Pinned],
    };

    let queries = Services::of(repo)
        .all()
        .unwrap_or_default()
        .into_iter()
        .map(|remote| async move {
            let count = tokio::time::timeout(QUERY_TIMEOUT, remote.count(selection))
                .await
                .ok()?
                .ok()?;
            (count > 0).then_some(remote.name)
        });
    join_all(queries).await.into_iter().flatten().collect()
}
