//! The leader's answers to calls about the table of datasets and models.

use ipfs_kit_base::{Kind, Role};

use super::{
    link::{
        LOG_TIMEOUT, Link, Response, RpcResponse,
        registry_messages::{RegistryPage, RegistryRequest},
    },
    model::{Certificate, ClusterError, refused, storage},
    raft::Raft,
    state::{Command, group::Pool, registry::Position},
};

/// The maximum number of rows in one response.
const PAGE_SIZE: usize = 200;

/// Handles a request on the leader. The caller must have passed a read barrier.
pub async fn answer(
    link: &Link,
    raft: &Raft,
    from: &Certificate,
    request: RegistryRequest,
) -> Response {
    match request {
        RegistryRequest::Read(after) => read(raft, after).map(RpcResponse::Registry),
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

fn read(raft: &Raft, after: Position) -> Result<RegistryPage, ClusterError> {
    let state = raft.state();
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
