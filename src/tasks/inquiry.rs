//! The leader's requests to members about their handlers and inputs, and the members' responses.

use std::{cmp::Reverse, time::Duration};

use futures::{StreamExt, stream};

use ipfs_kit_base::{OrderBy, PeerId, Role, time};
use ipfs_kit_cluster::{
    link::{
        Link, Response, RpcRequest, RpcResponse, unexpected,
        worker_messages::{MAX_ENDED, MAX_SIZES, WorkerRequest, WorkerResponse},
    },
    local::options::DataPlane,
    model::{Certificate, ClusterError, handlers::HandlerInfo, storage},
};

use super::{TaskServer, Worker, leader::LeaderMsg};

/// Time limit for a member's answer. The leader's own callers try another master after 3 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long the leader waits for a member to announce a new handler.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
const ANNOUNCE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// Answers a request, on any member.
pub async fn answer(worker: &Worker, from: &Certificate, request: WorkerRequest) -> Response {
    let server = worker.server.as_ref();
    let leader = server.filter(|server| server.raft.watch().borrow().is_leader);

    let response = match (request, leader) {
        (WorkerRequest::Handlers { kind, author }, Some(server)) => {
            WorkerResponse::Handlers(handler_versions(server, kind, author).await?)
        }
        (WorkerRequest::Ended(tasks), Some(server)) => {
            let has_ended = |task| {
                let record = server.raft.state().task(task).map_err(storage)?;
                Ok(record.is_some_and(|record| record.state.is_final()))
            };
            let each = tasks.iter().take(MAX_ENDED).map(has_ended);
            WorkerResponse::Ended(each.collect::<Result<_, ClusterError>>()?)
        }
        (WorkerRequest::Handlers { .. } | WorkerRequest::Ended(_), None) => {
            return Ok(worker.link.redirect());
        }
        (request, _) => {
            from.require(Role::Master)?;
            answer_locally(&worker.link, &*worker.data, request).await?
        }
    };
    Ok(RpcResponse::Worker(response))
}

async fn answer_locally(
    link: &Link,
    data: &dyn DataPlane,
    request: WorkerRequest,
) -> Result<WorkerResponse, ClusterError> {
    Ok(match request {
        WorkerRequest::Handler(kind) => {
            WorkerResponse::Handlers(data.handler(kind).await.into_iter().collect())
        }
        WorkerRequest::Sizes(roots) => WorkerResponse::Sizes(
            stream::iter(roots)
                .take(MAX_SIZES)
                .then(|root| data.size(root))
                .collect()
                .await,
        ),
        WorkerRequest::Holds(root) => WorkerResponse::Holds(data.holds(root).await),
        WorkerRequest::Dependents(query) => {
            WorkerResponse::Dependents(data.dependents(query).await?)
        }
        WorkerRequest::Handlers { .. } | WorkerRequest::Ended(_) => {
            return Err(unexpected(link.peer));
        }
    })
}

/// Asks a member, which may be this master.
pub(super) async fn ask(
    link: &Link,
    data: &dyn DataPlane,
    member: PeerId,
    request: WorkerRequest,
) -> Result<WorkerResponse, ClusterError> {
    if member == link.peer {
        return answer_locally(link, data, request).await;
    }

    match link
        .call_member(member, RpcRequest::Worker(request), RESPONSE_TIMEOUT)
        .await?
    {
        RpcResponse::Worker(response) => Ok(response),
        _ => Err(unexpected(member)),
    }
}

/// The members that would run `author`'s tasks of this kind, each with its number of slots. If the
/// handler was installed so recently that no member has announced it, waits for the announcement.
async fn runners(
    server: &TaskServer,
    kind: &str,
    author: PeerId,
) -> Result<Vec<(PeerId, u32)>, ClusterError> {
    let announced = || {
        server.ask(|answer| LeaderMsg::Runners {
            kind: kind.into(),
            author,
            answer,
        })
    };
    let has_no_runner =
        |found: &Result<Vec<_>, _>| !found.as_ref().is_ok_and(|members| !members.is_empty());

    let mut found = announced().await?;
    let started = time::now();
    if has_no_runner(&found)
        && tokio::time::timeout(ANNOUNCE_TIMEOUT, is_installed(server, kind)).await == Ok(true)
    {
        while has_no_runner(&found) && started.elapsed() < ANNOUNCE_TIMEOUT {
            tokio::time::sleep(ANNOUNCE_POLL_INTERVAL).await;
            found = announced().await?;
        }
    }
    found
}

/// Whether any member has a handler of this kind in its settings.
async fn is_installed(server: &TaskServer, kind: &str) -> bool {
    let TaskServer {
        link, raft, data, ..
    } = server;
    let mut requests = Vec::new();
    for member in raft.state().members().unwrap_or_default() {
        if member.peer == link.peer || link.net.peers().is_connected(&member.peer) {
            requests.push(ask(
                link,
                &**data,
                member.peer,
                WorkerRequest::Handler(kind.into()),
            ));
        }
    }

    let mut answers = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS);
    while let Some(answer) = answers.next().await {
        if matches!(answer, Ok(WorkerResponse::Handlers(installed)) if !installed.is_empty()) {
            return true;
        }
    }
    false
}

/// Describes each installed version of a handler, the one with the most slots first.
///
/// The members are queried, because the versions in their sessions would miss a recent edit.
async fn handler_versions(
    server: &TaskServer,
    kind: String,
    author: PeerId,
) -> Result<Vec<HandlerInfo>, ClusterError> {
    let members = runners(server, &kind, author).await?;

    let describe = |(member, slots): (PeerId, u32)| {
        let request = ask(
            &server.link,
            &*server.data,
            member,
            WorkerRequest::Handler(kind.clone()),
        );
        async move {
            match request.await {
                Ok(WorkerResponse::Handlers(mut installed)) => {
                    installed.pop().map(|handler| HandlerInfo {
                        slots: handler.slots.min(slots),
                        ..handler
                    })
                }
                Err(ClusterError::Outdated { .. }) => Some(HandlerInfo {
                    slots,
                    ..HandlerInfo::default()
                }),
                _ => None,
            }
        }
    };
    let answers: Vec<_> = stream::iter(members)
        .map(describe)
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;

    let mut versions: Vec<HandlerInfo> = Vec::new();
    for handler in answers.into_iter().flatten() {
        match versions
            .iter_mut()
            .find(|known| known.version == handler.version)
        {
            Some(known) => {
                known.slots = known.slots.saturating_add(handler.slots);
                known.deterministic &= handler.deterministic;
                known.each |= handler.each;
                known.caches &= handler.caches;
                known.separates_stdout &= handler.separates_stdout;
                known.bundles |= handler.bundles;
                known.pythons.extend(handler.pythons);
            }
            None => versions.push(handler),
        }
    }

    versions.order_by_key(|handler| Reverse((handler.slots, handler.version.clone())));
    Ok(versions)
}
