//! Passes each request to its feature; workers and leechers redirect most requests to the masters.

use futures::{FutureExt, future::BoxFuture};
use serde_bytes::ByteArray;

use ipfs_kit_base::{HasKind, Kind, PeerId, Role};
use ipfs_kit_cluster::{
    founding::secrets_in,
    link::{
        Handler, LOG_TIMEOUT, Response, RpcRequest, RpcResponse,
        member_messages::MembersRequest,
        pin_messages::{CopiesRequest, CopiesResponse},
        registry_messages::RegistryRequest,
        rpc::JoinRequest,
        server::MAX_WAIT_MS,
        tables, unexpected, upgrade,
    },
    local::boot_ms,
    membership::{admission, facts, introduction, leechers, manage, readmission},
    model::{Certificate, ClusterError, refused, storage},
    raft::ProposeError,
    registry,
    settings::members,
    state::{Reply, Request},
};
use ipfs_kit_net::Stream;
use ipfs_kit_tasks::{batch_server, inquiry, server as tasks};

use super::Services;
use crate::health::{Monitor, status::status};

impl Handler for Services {
    fn answer<'a>(
        &'a self,
        from: &'a Certificate,
        level: u32,
        request: RpcRequest,
    ) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            if matches!(request, RpcRequest::Members(MembersRequest::Readmit)) {
                return readmission::answer(&self.link, from).boxed().await;
            }
            admission::refuse_removed(&self.link, from).await?;
            if !matches!(request, RpcRequest::Leave) {
                upgrade::refuse_outdated(level)?;
            }
            upgrade::refuse_old_task(&request)?;
            self.link.await_conversion().await?;

            // A future is as large as its largest branch, and is copied for each call, so the
            // frequent requests get boxed futures of their own.
            let answer = match (request, &self.master) {
                (RpcRequest::Batch(request), Some(master)) => {
                    batch_server::answer(&master.tasks, from, request)
                        .boxed()
                        .await
                }
                (
                    RpcRequest::ChangePins {
                        cids,
                        add,
                        pool,
                        id,
                    },
                    Some(master),
                ) => {
                    ipfs_kit_pins::server::change_pins(&master.pins, from, cids, add, pool, id)
                        .boxed()
                        .await
                }
                (request, _) => self.as_member(from, level, request).boxed().await,
            };

            match answer {
                // The leader has told this master that it was removed. That must not look like
                // the removal of the caller.
                Err(error) if error.is_member_removed() && from.peer != self.link.peer => {
                    Err(ClusterError::NoLeader {
                        reason: format!("{} is no longer a master", self.link.peer),
                    })
                }
                answer => answer,
            }
        })
    }

    fn join<'a>(
        &'a self,
        peer: PeerId,
        level: u32,
        join: JoinRequest,
        on: &'a mut Stream,
    ) -> BoxFuture<'a, Response> {
        admission::join(&self.link, peer, level, join, on).boxed()
    }

    fn propose(&self, requests: Vec<Request>) -> BoxFuture<'_, Result<Vec<Reply>, ProposeError>> {
        let master = self
            .master
            .as_ref()
            .ok_or(ProposeError::NotLeader { leader: None });
        Box::pin(async move { master?.tasks.raft.propose(requests).await })
    }
}

impl Services {
    /// Answers the requests that every member serves, and passes on the others.
    async fn as_member(&self, from: &Certificate, level: u32, request: RpcRequest) -> Response {
        let link = &self.link;

        // A removed member's certificate stays valid, and only masters have the log that says so.
        let is_denied = self.master.is_none()
            && from.peer != link.peer
            && !link.net.filter().admitted().to_content(&from.peer);
        if is_denied
            && !matches!(
                request,
                RpcRequest::Hello { .. } | RpcRequest::Status | RpcRequest::Elected(_)
            )
        {
            return Err(refused(
                Kind::Offline,
                format!("{} does not know the caller as a member", link.peer),
            ));
        }

        match request {
            RpcRequest::SwitchRole { role, token } => {
                from.require(Role::Master)?;
                link.switch_role(manage::checked(link, role, *token)?)
                    .await
                    .map(|()| RpcResponse::Done)
            }
            // A master asks the member that runs or ran the task.
            RpcRequest::Output {
                task,
                fence: Some(fence),
                offset,
                wait_ms,
            } if from.role == Role::Master && from.peer != link.peer => {
                let wait_ms = wait_ms.min(MAX_WAIT_MS);
                Ok(tasks::own_output(&*self.worker.data, task, fence, offset, wait_ms).await)
            }
            RpcRequest::Meet { peer, addrs } => {
                introduction::meet(link, &self.meetings, from, peer, addrs)
            }
            RpcRequest::Worker(request) => {
                inquiry::answer(&self.worker, from, request).boxed().await
            }
            RpcRequest::Copies(CopiesRequest::Stored(roots)) => Ok(RpcResponse::Copies(
                CopiesResponse::Stored(ipfs_kit_pins::probe::stored(&link.repo, &roots).await),
            )),
            RpcRequest::Catalog(request) => {
                let tracker = self.master.as_ref().map(|master| &*master.pins);
                ipfs_kit_pins::catalog::answer(&self.replicator, tracker, from, *request)
                    .boxed()
                    .await
            }
            RpcRequest::Holds(request) => {
                let tracker = self.master.as_ref().map(|master| &*master.pins);
                ipfs_kit_pins::holds::answer(&self.replicator, tracker, from, *request)
                    .boxed()
                    .await
            }
            RpcRequest::Copies(CopiesRequest::States(pins)) => Ok(RpcResponse::Copies(
                CopiesResponse::States(self.replicator.replicas.lock().states(&pins)),
            )),
            RpcRequest::Space(request) => {
                let tracker = self.master.as_ref().map(|master| &*master.pins);
                ipfs_kit_pins::space::answer(&self.replicator, tracker, from, request)
                    .boxed()
                    .await
            }
            RpcRequest::Members(MembersRequest::Secrets) => {
                from.require(Role::Master)?;
                let secrets = secrets_in(self.secret_file.lock().as_deref())?;
                let halves = secrets.iter().map(|it| ByteArray::new(it.public()));
                Ok(RpcResponse::Secrets(halves.collect()))
            }
            RpcRequest::Elected(leader) => {
                from.require(Role::Master)?;
                link.note_election(from.peer, leader);
                Ok(RpcResponse::Done)
            }
            request => match &self.master {
                Some(master) => self.as_master(master, from, level, request).await,
                // A master that waits for the switch must not take the old membership for the new
                // one.
                None if link.switching.is_cancelled() => Err(ClusterError::Busy {
                    what: "the member is switching its role",
                }),
                None => Ok(link.redirect()),
            },
        }
    }

    /// Answers the requests for masters. The arms are in order: any master, the leader, and the
    /// leader after a read barrier.
    async fn as_master(
        &self,
        master: &Monitor,
        from: &Certificate,
        level: u32,
        request: RpcRequest,
    ) -> Response {
        let Monitor {
            link,
            raft,
            members,
            pins,
            tasks,
            ..
        } = master;

        // The first page of a list must reflect every acknowledged change.
        if matches!(
            request,
            RpcRequest::Tasks { after: None, .. }
                | RpcRequest::Pins {
                    group: None,
                    after: None,
                    ..
                }
        ) {
            link.catch_up(LOG_TIMEOUT).await?;
        }
        if matches!(
            request,
            RpcRequest::Propose(_) | RpcRequest::TransferLeader { .. }
        ) {
            from.require(Role::Master)?;
        }

        let is_leader = raft.watch().borrow().is_leader;
        let wait_ms = request.wait_ms().unwrap_or(0).min(MAX_WAIT_MS);
        match request {
            RpcRequest::Hello { addrs, storage_id } => {
                admission::hello(link, members, from, level, addrs, storage_id)
            }
            RpcRequest::Propose(requests) => {
                ipfs_kit_pins::server::note_forwarded(pins, from.peer, &requests);
                match raft.propose(requests).await {
                    Err(ProposeError::NotLeader { .. }) => Ok(link.redirect()),
                    replies => replies
                        .map(RpcResponse::Replies)
                        .map_err(|e| refused(e.kind(), e.to_string())),
                }
            }
            RpcRequest::Status => status(master).await,
            RpcRequest::Members(MembersRequest::Outsider(peer, outsider)) => {
                master.record_outsider(from, peer, outsider)
            }
            RpcRequest::Members(MembersRequest::Wiped) => master.wiped_masters(),
            RpcRequest::Members(MembersRequest::PrivacyGap(gap)) if is_leader => {
                Ok(master.privacy_gaps.record(from, &gap))
            }
            RpcRequest::Members(MembersRequest::PrivacyGap(_)) => Ok(link.redirect()),
            RpcRequest::Members(request) => {
                let (copies, _) =
                    ipfs_kit_cluster::settings::placement(raft.state()).map_err(storage)?;
                facts::answer(link, from, request, copies.target)
                    .boxed()
                    .await
            }
            RpcRequest::Level => Ok(RpcResponse::Level(raft.state().level().map_err(storage)?)),
            // The calling master takes this one for the leader: redirect it instead of calling a
            // third master.
            RpcRequest::Task(_) | RpcRequest::Waits(_)
                if from.role == Role::Master && from.peer != link.peer && !is_leader =>
            {
                Ok(link.redirect())
            }
            RpcRequest::Task(task) => Ok(RpcResponse::Task(
                tasks::record(tasks, task).await?.map(Box::new),
            )),
            RpcRequest::Outcome { task, .. } => tasks::outcome(tasks, task, wait_ms).await,
            RpcRequest::Waits(task) => tasks::waits(tasks, task).await,
            RpcRequest::Tasks { state, after } => tasks::page(tasks, state, after),
            RpcRequest::Cancel(task) => tasks::cancel(tasks, from, task).await,
            RpcRequest::TaskChange { task, after, .. } => Ok(RpcResponse::Task(Some(Box::new(
                tasks::changed(tasks, task, after, wait_ms).await?,
            )))),
            RpcRequest::Output {
                task,
                fence,
                offset,
                ..
            } => tasks::output(tasks, task, fence, offset, wait_ms).await,
            RpcRequest::Leave => match from.node {
                Some(node) => manage::remove(link, node).await.map(|()| RpcResponse::Done),
                None if link.net.filter().is_private() => {
                    leechers::set_removed(link, &from.peer, true)
                        .await
                        .map(|()| RpcResponse::Done)
                }
                None => Ok(RpcResponse::Done),
            },
            RpcRequest::Introduce { peer, addrs } => {
                introduction::introduce(link, from, peer, addrs).await
            }
            RpcRequest::Pins {
                group: Some(group),
                since,
                after,
            } => ipfs_kit_pins::shares::page(pins, from, group, since, after).await,
            RpcRequest::Pins {
                group: None,
                since,
                after,
            } => ipfs_kit_pins::server::all_pins(pins, since, after).map(RpcResponse::Pins),

            // The rest is for the leader.
            _ if !is_leader => Ok(link.redirect()),
            RpcRequest::TransferLeader { to } => manage::transfer_leader(link, to)
                .await
                .map(|()| RpcResponse::Done),
            RpcRequest::MemberValues { known, .. } => {
                members::answer(&self.values, known, wait_ms).await
            }
            RpcRequest::Alerts => Ok(master
                .open_alerts()
                .await
                .map_or_else(|| link.redirect(), RpcResponse::Alerts)),
            RpcRequest::Resources => Ok(RpcResponse::Resources(
                pins.progress
                    .resources(&raft.state().members().map_err(storage)?, boot_ms()),
            )),
            RpcRequest::Publicity(roots) => pins.publicity(roots).await.map(RpcResponse::Publicity),
            RpcRequest::Explain(task) => tasks::explain(tasks, task).await,
            RpcRequest::Stopping => tasks::stopping(tasks, from).await,
            RpcRequest::Copies(CopiesRequest::TierProblem(problem)) => {
                Ok(master.tiers.record(from, &problem))
            }
            RpcRequest::Copies(CopiesRequest::ForgottenProblem(problem)) => {
                Ok(master.forgotten.record(from, &problem))
            }
            RpcRequest::Replicas { report, .. } => {
                ipfs_kit_pins::server::replicas(pins, from, *report, wait_ms).await
            }
            RpcRequest::RetryPins => {
                pins.progress.retry();
                Ok(RpcResponse::Done)
            }

            // The rest needs a linearizable read: another master may lead by now, or this one may
            // not have applied every change yet.
            _ if raft.read_barrier().await.is_err() => Ok(link.redirect()),
            _ if !upgrade::is_converted(raft) => Ok(link.redirect()),
            RpcRequest::Probe => Ok(RpcResponse::Done),
            RpcRequest::Rows { prefix, from } => {
                tables::answer(raft.state(), &prefix, &from).map_err(storage)
            }
            RpcRequest::Registry(request) => {
                if matches!(&request, RegistryRequest::Append(append) if !append.hold.is_empty()) {
                    ipfs_kit_pins::server::note_origin(pins, from.peer);
                }
                registry::answer(link, raft, from, request).boxed().await
            }
            RpcRequest::Copies(CopiesRequest::Needed(ids)) => {
                ipfs_kit_pins::shares::answer_needed(pins, &ids)
            }
            RpcRequest::PinStatus(cid) => ipfs_kit_pins::status::pin_status(pins, cid).await,
            RpcRequest::Rollout(request) => {
                ipfs_kit_pins::rollout::answer(pins, from, request)
                    .boxed()
                    .await
            }
            RpcRequest::CopiesElsewhere(node) => {
                ipfs_kit_pins::rollout::check_not_only_source(pins, node)
                    .boxed()
                    .await?;
                ipfs_kit_pins::server::check_copies_elsewhere(pins, node)
            }
            RpcRequest::Jobs { request, .. } => {
                self.jobs.answer(from, request).await.map(RpcResponse::Jobs)
            }
            RpcRequest::Copies(CopiesRequest::List {
                state,
                leaving,
                after,
            }) => ipfs_kit_pins::census::list(pins, state, leaving, after)
                .await
                .map(RpcResponse::Copies),
            _ => Err(unexpected(from.peer)),
        }
    }
}
