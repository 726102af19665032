//! The leader's questions to members about their handlers and inputs, and the members' answers.

use std::{cmp::Reverse, time::Duration};

use futures::{StreamExt, stream};

use super::{TaskServer, Worker, leader::LeaderMsg};
use crate::base::{PeerId, Role, time};
use crate::cluster::link::{
    Link, Response, RpcRequest, RpcResponse, unexpected,
    worker_messages::{MAX_SIZES, WorkerRequest, WorkerResponse},
};
use crate::cluster::local::options::DataPlane;
use crate::cluster::model::{Certificate, ClusterError, handlers::HandlerInfo};

/// Time limit for a member's answer. The leader's own callers try another master after 3 s.
const LIMIT: Duration = Duration::from_millis(2_500);
/// How long the leader waits for a member to announce a new handler, and how often it looks.
const ANNOUNCE: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(100);
/// Members that are asked at once.
const AT_ONCE: usize = 64;

/// Answers a request, on any member.
pub async fn answer(worker: &Worker, from: &Certificate, request: WorkerRequest) -> Response {
    let WorkerRequest::Handlers { kind, author } = request else {
        from.require(Role::Master)?;
        return Ok(RpcResponse::Worker(own(&*worker.data, request).await));
    };
    match worker
        .server
        .as_ref()
        .filter(|server| server.raft.watch().borrow().is_leader)
    {
        Some(server) => Ok(RpcResponse::Worker(WorkerResponse::Handlers(
            handlers(server, kind, author).await?,
        ))),
        None => Ok(worker.link.redirect()),
    }
}

async fn own(data: &dyn DataPlane, request: WorkerRequest) -> WorkerResponse {
    match request {
        WorkerRequest::Handler(kind) | WorkerRequest::Handlers { kind, .. } => {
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
    }
}

/// Asks a member, which may be this master.
pub(super) async fn ask(
    link: &Link,
    data: &dyn DataPlane,
    member: PeerId,
    request: WorkerRequest,
) -> Result<WorkerResponse, ClusterError> {
    if member == link.peer {
        return Ok(own(data, request).await);
    }
    match link
        .call_member(member, RpcRequest::Worker(request), LIMIT)
        .await?
    {
        RpcResponse::Worker(response) => Ok(response),
        _ => Err(unexpected(member)),
    }
}

/// The members that would run the tasks. If there is none, an operator may have changed that a
/// moment ago.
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
    let is_none =
        |found: &Result<Vec<_>, _>| !found.as_ref().is_ok_and(|members| !members.is_empty());
    let mut found = announced().await?;
    let began = time::now();
    if is_none(&found)
        && tokio::time::timeout(ANNOUNCE, is_installed(server, kind)).await == Ok(true)
    {
        while is_none(&found) && began.elapsed() < ANNOUNCE {
            tokio::time::sleep(LOOK).await;
            found = announced().await?;
        }
    }
    found
}

/// Whether any member has a handler of this kind in its settings.
async fn is_installed(
    TaskServer {
        link, raft, data, ..
    }: &TaskServer,
    kind: &str,
) -> bool {
    let mut asking = Vec::new();
    for member in raft.state().members().unwrap_or_default() {
        if member.peer == link.peer || link.net.peers().is_connected(&member.peer) {
            asking.push(ask(
                link,
                &**data,
                member.peer,
                WorkerRequest::Handler(kind.into()),
            ));
        }
    }
    let mut answers = stream::iter(asking).buffer_unordered(AT_ONCE);
    while let Some(answer) = answers.next().await {
        if matches!(answer, Ok(WorkerResponse::Handlers(own)) if !own.is_empty()) {
            return true;
        }
    }
    false
}

/// The sessions have the versions too, but would miss an edit that was made a moment ago.
async fn handlers(
    server: &TaskServer,
    kind: String,
    author: PeerId,
) -> Result<Vec<HandlerInfo>, ClusterError> {
    let members = runners(server, &kind, author).await?;
    let describe = |(member, slots): (PeerId, u32)| {
        let asking = ask(
            &server.link,
            &*server.data,
            member,
            WorkerRequest::Handler(kind.clone()),
        );
        async move {
            match asking.await {
                Ok(WorkerResponse::Handlers(mut own)) => own.pop().map(|own| HandlerInfo {
                    slots: own.slots.min(slots),
                    ..own
                }),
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
        .buffer_unordered(AT_ONCE)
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
                known.bundles |= handler.bundles;
                known.pythons.extend(handler.pythons);
            }
            None => versions.push(handler),
        }
    }
    versions.sort_by_key(|handler| Reverse((handler.slots, handler.version.clone())));
    Ok(versions)
}
