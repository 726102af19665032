//! Records the members' names, finds members by them, and removes the entry that a wiped member has
//! left behind.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use super::{leechers, manage, readmission};
use crate::base::{Kind, NodeId, PeerId, Role, cbor, id_text};
use crate::cluster::link::{
    LOG_TIMEOUT, Link, Response, RpcRequest, RpcResponse, member_messages::MembersRequest, payload,
    unexpected,
};
use crate::cluster::model::{Certificate, ClusterError, MemberState, refused, storage};
use crate::cluster::raft::State;
use crate::cluster::state::{
    Command, ROWS_LEVEL,
    admission::Cause,
    facts::{Facts, MemberFacts},
    rows::Table,
};

/// How often a member repeats its facts, in milliseconds.
pub const REPEAT_MS: u64 = 24 * 3_600_000;
/// The most leechers with a name.
const MAX_LEECHERS: usize = 1_000;
const MAX_FACTS_BYTES: usize = 4_096;
/// The most rows of former members that one write deletes.
const MAX_PRUNED: usize = 100;
const LIST_LIMIT: Duration = Duration::from_secs(4);

/// Answers a member, on a master; `copies` is the number that pins have by default.
pub(crate) async fn answer(
    link: &Arc<Link>,
    from: &Certificate,
    request: MembersRequest,
    copies: usize,
) -> Response {
    let raft = &link.master("know the members")?.raft;
    match (request, from.node.filter(|_| from.role == Role::Worker)) {
        (MembersRequest::List, _) => return current(link, raft.state()).map(RpcResponse::Members),
        _ if raft.read_barrier().await.is_err() => return Ok(link.redirect()),
        (MembersRequest::Describe(facts), _) => record(link, raft.state(), from, *facts).await?,
        (MembersRequest::Drain { has_copies }, Some(node)) => {
            if has_copies {
                check_holders(raft.state(), node, copies)?;
            }
            link.propose_one(Command::Drain { node }, LOG_TIMEOUT)
                .await?;
        }
        (MembersRequest::Undrain, Some(node)) => drop(
            link.propose_one(Command::Undrain { node }, LOG_TIMEOUT)
                .await?,
        ),
        (_, None) => return Err(refused(Kind::Denied, "only workers drain themselves")),
        _ => return Err(unexpected(from.peer)),
    }
    Ok(RpcResponse::Done)
}

/// Refuses unless the others can hold the full number of copies.
fn check_holders(state: &State, leaving: NodeId, target: usize) -> Result<(), ClusterError> {
    let members = state.members().map_err(storage)?;
    let others = members
        .iter()
        .filter(|m| m.node != leaving && m.state == MemberState::Alive)
        .count();
    if others < target {
        return Err(refused(
            Kind::Conflict,
            format!("pins have {target} copies, and only {others} other members can hold them"),
        ));
    }
    Ok(())
}

/// The facts of the current members, by this master's state.
fn current(link: &Link, state: &State) -> Result<BTreeMap<PeerId, Facts>, ClusterError> {
    let mut all = Arc::unwrap_or_clone(state.facts().map_err(storage)?);
    let now = link.clock.now_ms();
    all.retain(|peer, facts| match facts.expires_ms {
        Some(end) => now < end && matches!(leechers::removed_at(state, peer), Ok(None)),
        None => state.is_member(peer),
    });
    Ok(all)
}

async fn record(
    link: &Arc<Link>,
    state: &State,
    from: &Certificate,
    facts: Facts,
) -> Result<(), ClusterError> {
    if !facts
        .preset
        .iter()
        .chain([&facts.name])
        .all(|name| Facts::is_name(name))
        || cbor::to_vec(&facts).len() > MAX_FACTS_BYTES
    {
        return Err(refused(
            Kind::Invalid,
            format!("the name is invalid, or the labels exceed {MAX_FACTS_BYTES} bytes"),
        ));
    }
    if state.level().map_err(storage)? < ROWS_LEVEL {
        return Err(refused(
            Kind::Conflict,
            "the cluster stores names once all its masters are upgraded",
        ));
    }

    if let (Role::Worker, Some(node)) = (from.role, from.node)
        && state.is_drained(node).map_err(storage)?
    {
        tracing::warn!(
            name = facts.name,
            "a running worker is still drained; 'ipfs-kit cluster undrain' ends that"
        );
    }

    // In whole days, so that a restart writes nothing.
    let now = link.clock.now_ms();
    let key = from.peer.to_string();
    let expires_ms = from
        .node
        .is_none()
        .then_some((now / REPEAT_MS + 3) * REPEAT_MS);
    let facts = Facts {
        role: Some(from.role),
        expires_ms,
        ..facts
    };
    let mut former = Vec::new();
    if state.row::<MemberFacts>(&key).map_err(storage)?.is_none() {
        let all = state.facts().map_err(storage)?;
        if from.node.is_none()
            && all
                .values()
                .filter(|row| row.expires_ms > Some(now))
                .count()
                >= MAX_LEECHERS
        {
            return Err(refused(
                Kind::Invalid,
                format!("{MAX_LEECHERS} leechers have a name already"),
            ));
        }
        // Before the row is written, so that it is repeated after a crash.
        remove_predecessor(link, state, from, &facts, &all).await?;
        let members: HashSet<PeerId> = state
            .members()
            .map_err(storage)?
            .iter()
            .map(|member| member.peer)
            .collect();
        let gone = all
            .iter()
            .filter(|(peer, row)| row.expires_ms.is_none() && !members.contains(*peer));
        former.extend(
            gone.take(MAX_PRUNED)
                .map(|(peer, _)| MemberFacts::write(&peer.to_string(), None)),
        );
    }
    link.update::<MemberFacts, _>(&key, LOG_TIMEOUT, |row, writes| {
        *row = Some(facts.clone());
        writes.extend_from_slice(&former);
        Ok(())
    })
    .await
}

/// Removes the member whose chosen name a new one has, unless it answers. If it was only cut off,
/// it joins again.
async fn remove_predecessor(
    link: &Arc<Link>,
    state: &State,
    from: &Certificate,
    facts: &Facts,
    all: &BTreeMap<PeerId, Facts>,
) -> Result<(), ClusterError> {
    let Some(node) = from.node.filter(|_| facts.has_chosen_name()) else {
        return Ok(());
    };
    let mut namesakes = state.members().map_err(storage)?;
    namesakes.retain(|old| {
        old.role == from.role
            && all
                .get(&old.peer)
                .is_some_and(|row| row.place == facts.place)
    });

    // A name that several members have identifies none of them.
    let [old] = namesakes.as_slice() else {
        return Ok(());
    };
    if old.node >= node || old.peer == link.peer || link.probe(old.peer).await.is_some() {
        return Ok(());
    }
    if old.state != MemberState::Lost && link.net.peers().is_connected(&old.peer) {
        return Err(refused(
            Kind::Conflict,
            "an earlier member of this name may still run",
        ));
    }

    tracing::warn!(name = facts.name, old = %old.peer, "a new member replaces the silent one with its node.name");
    link.propose_one(readmission::permit(link, old, Cause::Replaced), LOG_TIMEOUT)
        .await?;
    manage::remove(link, old.node).await
}

/// The facts of all members, from any master.
pub(crate) async fn list(link: &Link) -> Result<BTreeMap<PeerId, Facts>, ClusterError> {
    payload!(
        link,
        Members,
        link.call_any_master(RpcRequest::Members(MembersRequest::List), LIST_LIMIT)
            .await?
    )
}

/// The member with this name or peer ID. A leecher's name counts only if no master or worker has
/// it.
pub(crate) async fn resolve(link: &Link, name: &str) -> Result<PeerId, ClusterError> {
    if let Ok(peer) = id_text::decode(name) {
        return Ok(peer);
    }
    let mut named = list(link).await?;
    named.retain(|_, facts| facts.name == name);
    if named
        .values()
        .any(|facts| facts.role != Some(Role::Leecher))
    {
        named.retain(|_, facts| facts.role != Some(Role::Leecher));
    }
    match Vec::from_iter(named.into_keys()).as_slice() {
        [] => Err(refused(
            Kind::NotFound,
            format!("no member is called {name}; 'ipfs-kit cluster status' lists them"),
        )),
        [peer] => Ok(*peer),
        several => {
            let some: Vec<_> = several.iter().take(5).map(PeerId::to_string).collect();
            let why = format!(
                "{} members are called {name}; give a peer ID, such as {}",
                several.len(),
                some.join(", ")
            );
            Err(refused(Kind::Conflict, why))
        }
    }
}
