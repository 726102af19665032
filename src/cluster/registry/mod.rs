//! The leader's answers to calls about the table of datasets and models.

use std::time::Duration;

use super::{
    link::{
        LOG_TIMEOUT, Link, Response, RpcResponse,
        registry_messages::{RegistryPage, RegistryRequest},
    },
    model::{Certificate, ClusterError, refused, storage},
    raft::Raft,
    state::{Command, HOLDS_LEVEL, group::Pool, registry::Position},
};
use crate::base::{Kind, Role};

/// The maximum number of rows in one response.
const PAGE_SIZE: usize = 200;
/// How long a read on a lone master waits for the feature level that has the table.
const LEVEL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Handles a request on the leader. The caller must have passed a read barrier.
pub async fn answer(
    link: &Link,
    raft: &Raft,
    from: &Certificate,
    request: RegistryRequest,
) -> Response {
    match request {
        RegistryRequest::Read(after) => read(link, raft, after).await.map(RpcResponse::Registry),
        RegistryRequest::Append(_) if from.role == Role::Leecher => Err(refused(
            Kind::Denied,
            "a leecher only reads datasets and models",
        )),
        RegistryRequest::Append(append) => {
            append.pool.map(Pool::checked).transpose()?;
            link.propose_as(append.id, Command::Registry(append), LOG_TIMEOUT)
                .await?;
            Ok(RpcResponse::Done)
        }
    }
}

async fn read(link: &Link, raft: &Raft, after: Position) -> Result<RegistryPage, ClusterError> {
    let state = raft.state();

    // A lone master, such as a founder, raises the feature level moments after its start.
    if link.masters().len() == 1 {
        let mut status = raft.watch();
        let raised = status.wait_for(|_| state.level().is_ok_and(|level| level >= HOLDS_LEVEL));
        let _ = tokio::time::timeout(LEVEL_TIMEOUT, raised).await;
    }
    if state.level().map_err(storage)? < HOLDS_LEVEL {
        return Ok(RegistryPage::Upgrading);
    }

    Ok(
        match state.registry_rows(after, PAGE_SIZE).map_err(storage)? {
            Some(rows) => RegistryPage::Rows {
                is_last: rows.len() < PAGE_SIZE,
                rows,
            },
            None => RegistryPage::Diverged,
        },
    )
}
