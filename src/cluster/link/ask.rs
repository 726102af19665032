//! Typed calls between members: a request's type names its answer.
//!
//! [`Link::ask_master`] and its siblings send one. The table below maps each to its messages on the
//! wire. Handshakes, whose answers vary, and masters that pass a request on use those directly.

use std::{collections::BTreeMap, time::Duration};

use serde_bytes::ByteArray;

use ipfs_kit_base::{
    Cid, Multiaddr, NodeId, PeerId, Role,
    dag::outline::{Children, Fingerprint},
};
use ipfs_kit_net::Publicity;

use super::{
    Link, RpcRequest, RpcResponse,
    catalog_messages::{
        CatalogRequest, CatalogResponse, FoundPins, PinDetails, PinList, PinQuery, Site,
    },
    hold_messages::{ClusterHolds, HoldsRequest, HoldsResponse, RootUsage},
    member_messages::MembersRequest,
    part_messages::{CopyPlan, Location, PartLimits, PartsRequest, PartsResponse, SpreadSize},
    pin_messages::{
        CopiesRequest, CopiesResponse, HeldGroups, PinState, PinStatus, PinsPage, ReplicaReport,
    },
    registry_messages::{RegistryPage, RegistryRequest},
    rollout_messages::{RolloutRequest, RolloutResponse, Settling},
    rpc::StatusResponse,
    space_messages::{Collected, ForgottenPage, Needed, SpaceRequest, SpaceResponse, Verdicts},
    unexpected,
    worker_messages::{WorkerRequest, WorkerResponse},
};
use crate::{
    local::member_values::MemberValues,
    model::{
        ClusterError, Fence, TaskId, TaskRecord, TaskState, Token,
        alerts::Alert,
        handlers::HandlerInfo,
        reports::{Dependents, DependentsQuery, TaskExplanation, TaskOutput},
        resources::MemberResources,
        store_usage::StoreUsage,
    },
    state::{
        PinId,
        catalog::{Change, Entry, EntryId, RequestPage, RequestQuery},
        facts::Facts,
        group::{Group, Pool},
        registry::{Append, Position},
        rows::Write,
    },
};

/// A request that has one type of answer.
pub trait Ask: Send {
    type Answer: Send;

    fn into_request(self) -> RpcRequest;

    /// `None` if the response is not an answer to this request.
    fn answer(response: RpcResponse) -> Option<Self::Answer>;
}

/// The result of the call `A`.
pub type Answered<A> = Result<<A as Ask>::Answer, ClusterError>;

impl Link {
    /// Asks masters in turn until one answers. A master answers itself.
    pub async fn ask_master<A: Ask>(&self, call: A, timeout: Duration) -> Answered<A> {
        let response = Box::pin(self.call_any_master(call.into_request(), timeout));
        A::answer(response.await?).ok_or_else(|| unexpected(self.peer))
    }

    /// Asks the leader, and fails while there is none.
    pub async fn ask_leader<A: Ask>(&self, call: A, timeout: Duration) -> Answered<A> {
        let response = self.call_leader(call.into_request(), timeout);
        A::answer(response.await?).ok_or_else(|| unexpected(self.peer))
    }

    /// Asks the leader, or waits for its successor. The call must be idempotent.
    pub async fn ask_next_leader<A: Ask>(&self, call: A, timeout: Duration) -> Answered<A> {
        let response = self.wait_for_leader(call.into_request(), timeout);
        A::answer(response.await?).ok_or_else(|| unexpected(self.peer))
    }

    /// Asks one member. Only on a master can that be this member itself.
    pub async fn ask_member<A: Ask>(
        &self,
        peer: PeerId,
        call: A,
        timeout: Duration,
    ) -> Answered<A> {
        if peer == self.peer {
            return self.ask_master(call, timeout).await;
        }
        let response = self.call_member(peer, call.into_request(), timeout);
        A::answer(response.await?).ok_or_else(|| unexpected(peer))
    }
}

/// Declares calls. A block begins with how its subject's messages are wrapped and unwrapped. Each
/// row has the call, its answer, its request, and the response that has the answer.
macro_rules! calls {
    ($(
        $wrap:expr, $wrapped:pat => $unwrapped:expr;
        {$(
            $name:ident $(($($field:ident: $type:ty),+))? -> $answer:ty
                = $request:expr, $response:pat => $value:expr;
        )+}
    )+) => {$($(
        #[derive(Clone, Debug)]
        pub struct $name $(($(pub $type),+))?;

        impl Ask for $name {
            type Answer = $answer;

            fn into_request(self) -> RpcRequest {
                let $name $(($($field),+))? = self;
                ($wrap)($request)
            }

            #[allow(unreachable_patterns, clippy::collapsible_match, reason = "most requests are not wrapped")]
            fn answer(response: RpcResponse) -> Option<$answer> {
                match response {
                    $wrapped => match $unwrapped {
                        $response => Some($value),
                        _ => None,
                    },
                    _ => None,
                }
            }
        }
    )+)+};
}

fn catalog(request: CatalogRequest) -> RpcRequest {
    RpcRequest::Catalog(Box::new(request))
}

fn holds(request: HoldsRequest) -> RpcRequest {
    RpcRequest::Holds(Box::new(request))
}

fn parts(request: PartsRequest) -> RpcRequest {
    holds(HoldsRequest::Parts(request))
}

calls! {
    // The cluster and its members.
    std::convert::identity, response => response;
    {
        Status -> StatusResponse = RpcRequest::Status, RpcResponse::Status(status) => status;
        Level -> u32 = RpcRequest::Level, RpcResponse::Level(level) => level;
        Alerts -> Vec<Alert> = RpcRequest::Alerts, RpcResponse::Alerts(alerts) => alerts;
        Resources -> Vec<MemberResources>
            = RpcRequest::Resources, RpcResponse::Resources(resources) => resources;
        Rows(prefix: String, from: String) -> Vec<Write>
            = RpcRequest::Rows { prefix, from }, RpcResponse::Rows(rows) => rows;
        Values(known: Option<u64>, wait_ms: u32) -> MemberValues
            = RpcRequest::MemberValues { known, wait_ms }, RpcResponse::MemberValues(all) => *all;
        SwitchRole(role: Role, token: Box<Token>) -> ()
            = RpcRequest::SwitchRole { role, token }, RpcResponse::Done => ();
        Leave -> () = RpcRequest::Leave, RpcResponse::Done => ();
        Jobs(request: String, wait_ms: u32) -> String
            = RpcRequest::Jobs { request, wait_ms }, RpcResponse::Jobs(json) => json;
    }

    RpcRequest::Members, response => response;
    {
        Members -> BTreeMap<PeerId, Facts> = MembersRequest::List, RpcResponse::Members(all) => all;
        WipedMasters -> BTreeMap<PeerId, Facts>
            = MembersRequest::Wiped, RpcResponse::Members(wiped) => wiped;
        Secrets -> Vec<ByteArray<32>>
            = MembersRequest::Secrets, RpcResponse::Secrets(halves) => halves;
        Describe(facts: Box<Facts>) -> () = MembersRequest::Describe(facts), RpcResponse::Done => ();
        Drain(has_copies: bool) -> () = MembersRequest::Drain { has_copies }, RpcResponse::Done => ();
        Undrain -> () = MembersRequest::Undrain, RpcResponse::Done => ();
        PrivacyGap(gap: String) -> () = MembersRequest::PrivacyGap(gap), RpcResponse::Done => ();
    }

    RpcRequest::Rollout, RpcResponse::Rollout(response) => response;
    {
        Settle(after: Option<PinId>) -> Settling
            = RolloutRequest::Settle { after }, RolloutResponse::Settle(settling) => settling;
        ObjectionsToStop(members: Vec<PeerId>, destroy: bool) -> Vec<String>
            = RolloutRequest::Stop { members, destroy }, RolloutResponse::Objections(all) => all;
        AreBeingCopied(tasks: Vec<TaskId>) -> bool
            = RolloutRequest::Results(tasks), RolloutResponse::AreBeingCopied(is) => is;
    }

    // Pins and their copies.
    std::convert::identity, response => response;
    {
        ChangePins(cids: Vec<Cid>, add: bool, pool: Pool, id: [u8; 16]) -> ()
            = RpcRequest::ChangePins { cids, add, pool, id }, RpcResponse::Done => ();
        Pins(group: Option<Group>, since: u64, after: Option<PinId>) -> PinsPage
            = RpcRequest::Pins { group, since, after }, RpcResponse::Pins(page) => page;
        Replicas(report: Box<ReplicaReport>, wait_ms: u32) -> HeldGroups
            = RpcRequest::Replicas { report, wait_ms }, RpcResponse::Replicas(held) => held;
        StatusOfPin(root: Cid) -> Option<PinStatus>
            = RpcRequest::PinStatus(root), RpcResponse::PinStatus(status) => status.map(|it| *it);
        RetryPins -> () = RpcRequest::RetryPins, RpcResponse::Done => ();
        CopiesElsewhere(node: NodeId) -> ()
            = RpcRequest::CopiesElsewhere(node), RpcResponse::Done => ();
        PublicityOf(roots: Vec<Cid>) -> Vec<Publicity>
            = RpcRequest::Publicity(roots), RpcResponse::Publicity(each) => each;
    }

    RpcRequest::Copies, RpcResponse::Copies(response) => response;
    {
        Stored(roots: Vec<Cid>) -> Vec<bool>
            = CopiesRequest::Stored(roots), CopiesResponse::Stored(each) => each;
        CopyStates(pins: Vec<(PinId, u64)>) -> Vec<(String, Option<String>)>
            = CopiesRequest::States(pins), CopiesResponse::States(each) => each;
        NeededPins(pins: Vec<PinId>) -> Vec<PinId>
            = CopiesRequest::Needed(pins), CopiesResponse::Needed(pins) => pins;
        PinsIn(state: PinState, leaving: Option<NodeId>, after: Option<PinId>)
            -> (Vec<(Cid, usize)>, Option<PinId>)
            = CopiesRequest::List { state, leaving, after },
            CopiesResponse::List { pins, next } => (pins, next);
    }

    RpcRequest::Copies, response => response;
    {
        TierProblem(text: String) -> () = CopiesRequest::TierProblem(text), RpcResponse::Done => ();
        ForgottenProblem(text: String) -> ()
            = CopiesRequest::ForgottenProblem(text), RpcResponse::Done => ();
    }

    catalog, RpcResponse::Catalog(response) => *response;
    {
        ChangeCatalog(change: Change, id: [u8; 16]) -> ()
            = CatalogRequest::Change { change, id }, CatalogResponse::Done => ();
        PublishSite(site: Site) -> () = CatalogRequest::Site(site), CatalogResponse::Done => ();
        Measure(cid: Cid, origins: Vec<Multiaddr>) -> u64
            = CatalogRequest::Measure { cid, origins }, CatalogResponse::Measure(bytes) => bytes;
        GetEntry(id: EntryId) -> Option<Entry>
            = CatalogRequest::Get(id), CatalogResponse::Get(entry) => entry.map(|it| *it);
        ListPins(query: PinQuery) -> PinList
            = CatalogRequest::List(query), CatalogResponse::List(list) => list;
        PinRequests(query: RequestQuery) -> RequestPage
            = CatalogRequest::Requests(query), CatalogResponse::Requests(page) => page;
        DetailsOfPin(root: Cid) -> Option<PinDetails>
            = CatalogRequest::Details(root), CatalogResponse::Details(details) => details;
        PinsOf(subjects: Vec<EntryId>) -> FoundPins
            = CatalogRequest::PinsOf(subjects), CatalogResponse::PinsOf(page) => page;
    }

    holds, RpcResponse::Holds(response) => *response;
    {
        Why(cid: Cid) -> ClusterHolds = HoldsRequest::Why(cid), HoldsResponse::Why(holds) => holds;
        Usage(after: Option<PinId>) -> (Vec<RootUsage>, Option<PinId>)
            = HoldsRequest::Usage { after }, HoldsResponse::Usage { roots, next } => (roots, next);
        RootsAbove(cid: Cid) -> Vec<Cid>
            = HoldsRequest::RootsAbove(cid), HoldsResponse::RootsAbove(roots) => roots;
        Sizes(roots: Vec<Cid>) -> Vec<Option<u64>>
            = HoldsRequest::Sizes(roots), HoldsResponse::Sizes(each) => each;
        ArchivesTo(buckets: Vec<String>) -> ()
            = HoldsRequest::ArchivesTo(buckets), HoldsResponse::ArchivesTo => ();
        SharedBuckets -> BTreeMap<String, Vec<PeerId>>
            = HoldsRequest::SharedBuckets, HoldsResponse::SharedBuckets(shared) => shared;
        CopyBuckets(root: Cid, holders: Vec<PeerId>) -> BTreeMap<PeerId, Vec<String>>
            = HoldsRequest::CopyBuckets(root, holders), HoldsResponse::CopyBuckets(all) => all;
        OwnBuckets(root: Cid) -> Vec<String>
            = HoldsRequest::OwnBuckets(root), HoldsResponse::OwnBuckets(buckets) => buckets;
        Shown(parent: Cid, links: Vec<Cid>) -> ()
            = HoldsRequest::Shown(parent, links), HoldsResponse::Shown => ();
        ShownAbove(cid: Cid) -> Vec<Cid>
            = HoldsRequest::ShownAbove(cid), HoldsResponse::ShownAbove(above) => above;
        Account(name: String, is_claimed: bool) -> Option<PeerId>
            = HoldsRequest::Account { name, is_claimed }, HoldsResponse::Account(other) => other;
        Stores -> BTreeMap<PeerId, StoreUsage>
            = HoldsRequest::Stores, HoldsResponse::Stores(stores) => stores;
        OwnStore -> StoreUsage = HoldsRequest::OwnStore, HoldsResponse::OwnStore(store) => store;
    }

    parts, RpcResponse::Holds(response) => *response;
    {
        LimitsOfParts(pool: Pool) -> Option<PartLimits>
            = PartsRequest::Limits(pool),
            HoldsResponse::Parts(PartsResponse::Limits(limits)) => limits;
        PlanOfCopy(pin: PinId) -> CopyPlan
            = PartsRequest::Plan(pin), HoldsResponse::Parts(PartsResponse::Plan(plan)) => *plan;
        Locate(cid: Cid) -> (Location, BTreeMap<PeerId, Vec<Multiaddr>>)
            = PartsRequest::Locate(cid),
            HoldsResponse::Parts(PartsResponse::Locate(location, addrs)) => (location, addrs);
        SizeOfParts(root: Cid) -> Option<SpreadSize>
            = PartsRequest::Size(root), HoldsResponse::Parts(PartsResponse::Size(size)) => size;
    }

    RpcRequest::Space, RpcResponse::Space(response) => response;
    {
        VerdictsOn(roots: Vec<Cid>) -> Verdicts
            = SpaceRequest::Verdicts(roots), SpaceResponse::Verdicts(page) => page;
        Capacity -> Option<u64> = SpaceRequest::Capacity, SpaceResponse::Limit(bytes) => bytes;
        Collect -> Collected = SpaceRequest::Collect, SpaceResponse::Collected(done) => done;
        NeededBlocks(blocks: Vec<Fingerprint>) -> Needed
            = SpaceRequest::Needed(blocks), SpaceResponse::Needed(needed) => needed;
        Links(blocks: Vec<Cid>) -> Vec<Children>
            = SpaceRequest::Links(blocks), SpaceResponse::Links(each) => each;
        FetchLinks(blocks: Vec<Cid>) -> Vec<Children>
            = SpaceRequest::FetchLinks(blocks), SpaceResponse::Links(each) => each;
        Forgotten(after: Option<Cid>) -> ForgottenPage
            = SpaceRequest::Forgotten { after }, SpaceResponse::Forgotten(page) => page;
        ReleaseForgotten(roots: Vec<Cid>) -> ()
            = SpaceRequest::ReleaseForgotten(roots), SpaceResponse::Released => ();
    }

    // Datasets and models.
    RpcRequest::Registry, response => response;
    {
        ReadRegistry(after: Position) -> RegistryPage
            = RegistryRequest::Read(after), RpcResponse::Registry(page) => page;
        AppendToRegistry(append: Box<Append>) -> ()
            = RegistryRequest::Append(append), RpcResponse::Done => ();
    }

    // Tasks.
    std::convert::identity, response => response;
    {
        Tasks(state: TaskState, after: Option<(u64, TaskId)>) -> Vec<TaskRecord>
            = RpcRequest::Tasks { state, after }, RpcResponse::Tasks(page) => page;
        Cancel(task: TaskId) -> TaskRecord
            = RpcRequest::Cancel(task), RpcResponse::Task(Some(record)) => *record;
        TaskChange(task: TaskId, after: u64, wait_ms: u32) -> TaskRecord
            = RpcRequest::TaskChange { task, after, wait_ms },
            RpcResponse::Task(Some(record)) => *record;
        Waits(task: TaskId) -> Option<String>
            = RpcRequest::Waits(task), RpcResponse::Waits(reason) => reason;
        Explain(task: TaskId) -> TaskExplanation
            = RpcRequest::Explain(task), RpcResponse::Explanation(explanation) => *explanation;
        Output(task: TaskId, fence: Option<Fence>, offset: u64, wait_ms: u32) -> TaskOutput
            = RpcRequest::Output { task, fence, offset, wait_ms },
            RpcResponse::Output(output) => *output;
    }

    RpcRequest::Worker, RpcResponse::Worker(response) => response;
    {
        Handlers(kind: String, author: PeerId) -> Vec<HandlerInfo>
            = WorkerRequest::Handlers { kind, author }, WorkerResponse::Handlers(all) => all;
        DependentsOf(query: DependentsQuery) -> Dependents
            = WorkerRequest::Dependents(query), WorkerResponse::Dependents(found) => found;
        HaveEnded(tasks: Vec<TaskId>) -> Vec<bool>
            = WorkerRequest::Ended(tasks), WorkerResponse::Ended(each) => each;
    }
}
