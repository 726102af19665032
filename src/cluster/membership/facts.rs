//! Records the members' names, finds members by them, and removes the entry that a wiped member has
//! left behind.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ipfs_kit_base::{Kind, NodeId, PeerId, Role, cbor, id_text, units::plural};

use super::{leechers, manage, readmission};
use crate::link::{
    LOG_TIMEOUT, Link, Response, RpcResponse, member_messages::MembersRequest, unexpected,
};
use crate::model::{Certificate, ClusterError, MemberState, refused, storage};
use crate::raft::State;
use crate::{
    link::ask,
    state::{
        Command,
        admission::Cause,
        facts::{Facts, MemberFacts},
        rows::Table,
    },
};

/// How often a member repeats its facts, in milliseconds.
pub const REPEAT_MS: u64 = 24 * 3_600_000;
/// The most leechers with a name.
const MAX_LEECHERS: usize = 1_000;
const MAX_FACTS_BYTES: usize = 4_096;
/// The most rows of former members that one write deletes.
const MAX_PRUNED: usize = 100;
const LIST_TIMEOUT: Duration = Duration::from_secs(4);
/// A leecher's name expires at the start of this many days after that of its last report.
const LEECHER_NAME_TTL_DAYS: u64 = 3;
/// The most peer IDs that the error for an ambiguous name lists.
const MAX_SUGGESTED_PEERS: usize = 5;

/// Answers a member, on a master; `copies` is the number that pins have by default.
pub async fn answer(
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
        (MembersRequest::Undrain, Some(node)) => {
            link.propose_one(Command::Undrain { node }, LOG_TIMEOUT)
                .await?;
        }
        (_, None) => return Err(refused(Kind::Denied, "only workers can drain themselves")),
        _ => return Err(unexpected(from.peer)),
    }
    Ok(RpcResponse::Done)
}

/// Refuses unless the members other than `leaving` can hold `target` copies.
fn check_holders(state: &State, leaving: NodeId, target: usize) -> Result<(), ClusterError> {
    let members = state.members().map_err(storage)?;
    let others = members
        .iter()
        .filter(|m| m.node != leaving && m.state == MemberState::Alive)
        .count();
    if others < target {
        return Err(refused(
            Kind::Conflict,
            format!(
                "`pins.target_copies` is {target}, but only {} can hold copies",
                plural(others, "other member")
            ),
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

/// Writes a member's facts to the log. Its first report also prunes the rows of former members.
async fn record(
    link: &Arc<Link>,
    state: &State,
    from: &Certificate,
    facts: Facts,
) -> Result<(), ClusterError> {
    let has_valid_names =
        Facts::is_name(&facts.name) && facts.preset.iter().all(|name| Facts::is_name(name));
    if !has_valid_names || cbor::to_vec(&facts).len() > MAX_FACTS_BYTES {
        return Err(refused(
            Kind::Invalid,
            format!("the name is invalid, or the labels exceed {MAX_FACTS_BYTES} bytes"),
        ));
    }

    if let (Role::Worker, Some(node)) = (from.role, from.node)
        && state.is_drained(node).map_err(storage)?
    {
        warn!(
            name = facts.name,
            "a running worker is still drained; run `ipfs-kit cluster undrain` to use it again"
        );
    }

    // The expiry is rounded to whole days, so that a restart on the same day writes nothing.
    let now = link.clock.now_ms();
    let key = from.peer.to_string();
    let expires_ms = from
        .node
        .is_none()
        .then_some((now / REPEAT_MS + LEECHER_NAME_TTL_DAYS) * REPEAT_MS);
    let facts = Facts {
        role: Some(from.role),
        expires_ms,
        ..facts
    };

    let mut deletions = Vec::new();
    if state.row::<MemberFacts>(&key).map_err(storage)?.is_none() {
        let all = state.facts().map_err(storage)?;
        let named_leechers = all.values().filter(|row| row.expires_ms > Some(now));
        if from.node.is_none() && named_leechers.count() >= MAX_LEECHERS {
            return Err(refused(
                Kind::Invalid,
                format!("the limit of {MAX_LEECHERS} named leechers is reached"),
            ));
        }

        // This precedes the write of the row, so that it is repeated after a crash.
        remove_predecessor(link, state, from, &facts, &all).await?;

        let members: HashSet<PeerId> = state
            .members()
            .map_err(storage)?
            .iter()
            .map(|member| member.peer)
            .collect();
        let departed = all
            .iter()
            .filter(|(peer, row)| row.expires_ms.is_none() && !members.contains(*peer));
        deletions.extend(
            departed
                .take(MAX_PRUNED)
                .map(|(peer, _)| MemberFacts::write(&peer.to_string(), None)),
        );
    }

    link.update::<MemberFacts, _>(&key, LOG_TIMEOUT, |row, writes| {
        *row = Some(facts.clone());
        writes.extend_from_slice(&deletions);
        Ok(())
    })
    .await
}

/// Removes the earlier member with the same explicit `node.name` as a new one, unless it answers.
/// If it was only partitioned, it joins again.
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
            "an earlier member with this name may still be running",
        ));
    }

    warn!(
        name = facts.name,
        old = %old.peer,
        "a new member replaces an unresponsive one with the same `node.name`"
    );
    link.propose_one(readmission::permit(link, old, Cause::Replaced), LOG_TIMEOUT)
        .await?;
    manage::remove(link, old.node).await
}

/// The facts of all members, from any master.
pub async fn list(link: &Link) -> Result<BTreeMap<PeerId, Facts>, ClusterError> {
    link.ask_master(ask::Members, LIST_TIMEOUT).await
}

/// The member with this name, or whose peer ID begins so. A leecher's name counts only if no master
/// or worker has it.
pub async fn resolve(link: &Link, name: &str) -> Result<PeerId, ClusterError> {
    let is_prefix = Facts::is_peer_prefix(name);
    if !is_prefix && let Ok(peer) = id_text::decode(name) {
        return Ok(peer);
    }

    let mut named = list(link).await?;
    if is_prefix {
        // Members choose their names, so a name must not stand in for another member's ID.
        named.retain(|peer, facts| facts.name == name || peer.to_string().starts_with(name));
    } else {
        named.retain(|_, facts| facts.name == name);
        if named
            .values()
            .any(|facts| facts.role != Some(Role::Leecher))
        {
            named.retain(|_, facts| facts.role != Some(Role::Leecher));
        }
    }

    match Vec::from_iter(named.into_keys()).as_slice() {
        [] => Err(refused(
            Kind::NotFound,
            format!("no member is called {name}; run `ipfs-kit cluster status` to list them"),
        )),
        [peer] => Ok(*peer),
        several => {
            let examples: Vec<_> = several
                .iter()
                .take(MAX_SUGGESTED_PEERS)
                .map(PeerId::to_string)
                .collect();
            let why = format!(
                "{} members are called {name}; give a peer ID, such as {}",
                several.len(),
                examples.join(", ")
            );
            Err(refused(Kind::Conflict, why))
        }
    }
}
