//! The holds that users were promised. No deletion takes the last copy of a block that one of them
//! needs, or the second one that the cluster has made, and no pin ends early.

use std::{collections::BTreeSet, time::Duration};

use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, Role};

use crate::{
    chance::Chance,
    clients::content::Dag,
    diary::Deletion,
    kernel::now,
    member::{Member, Reply},
    world::{World, list, text},
};

const RAW_CODEC: u64 = 0x55;

/// The CID under which the checks know a block: stores keep blocks by their hash alone.
pub fn block_key(cid: &str) -> Cid {
    key_of(&cid.parse().unwrap())
}

pub fn key_of(cid: &Cid) -> Cid {
    Cid::new_v1(RAW_CODEC, *cid.hash())
}

#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// A pin of the member on this host alone.
    Member(usize),
    /// A pin of the cluster.
    Pin,
    /// This version of the dataset.
    Version(String),
    /// A version of the model. Those stay until the end.
    Model,
}

#[derive(Clone)]
pub struct Hold {
    pub dag: Dag,
    pub owner: Owner,
    pub needed_until: Duration,
    pub expires: Option<Duration>,
    /// The host of the master or worker that added it. It keeps it until two others have it.
    pub uploader: Option<usize>,
    /// Whether the cluster has reported its two copies, since the last loss of a disk.
    is_replicated: bool,
    acknowledged: Duration,
    /// Whether a user is building on it, so that no other may remove it.
    is_borrowed: bool,
    /// Whether a pin of the same blocks may have taken its place.
    may_be_replaced: bool,
}

impl Hold {
    pub fn new(dag: Dag, owner: Owner) -> Hold {
        Hold {
            dag,
            owner,
            needed_until: Duration::MAX,
            expires: None,
            uploader: None,
            is_replicated: false,
            acknowledged: now(),
            is_borrowed: false,
            may_be_replaced: false,
        }
    }

    fn is_of_cluster(&self) -> bool {
        !matches!(self.owner, Owner::Member(_))
    }

    fn is_needed(&self) -> bool {
        now() < self.needed_until
    }

    /// Whether a user may remove it, or build on it.
    fn is_free(&self) -> bool {
        self.is_needed() && !self.is_borrowed && !self.may_be_replaced
    }
}

/// A hold counts from its acknowledgement until its removal is sent.
#[derive(Default)]
pub struct Ledger {
    holds: Vec<Hold>,
    /// Every block that the cluster has ever been given.
    pub cluster_blocks: BTreeSet<Cid>,
    /// Those of them that were added on the leecher, and so stay its user's own there.
    pub leechers_blocks: BTreeSet<Cid>,
    /// The roots that may be pinned although no user counts on them: updates have moved pins away
    /// from them, or their restore has failed.
    pub replaced_roots: BTreeSet<String>,
}

/// Records a hold whose call has succeeded.
pub fn acknowledge(world: &World, mut hold: Hold) {
    let mut blocks = hold.dag.blocks.iter();
    if hold.is_needed()
        && let Some(block) = blocks.find(|block| holders(world, block).next().is_none())
    {
        violation!(
            "{} was acknowledged, but no member has {block}",
            hold.dag.root
        );
    }

    let mut ledger = world.ledger.borrow_mut();
    if hold.is_of_cluster() {
        ledger.cluster_blocks.extend(&hold.dag.blocks);
    }
    hold.acknowledged = now();
    hold.is_replicated = false;
    ledger.holds.push(hold);
}

/// The members that have the block on their disks, running or not.
pub fn holders<'a>(world: &'a World, block: &'a Cid) -> impl Iterator<Item = &'a Member> {
    world.members.iter().filter(|member| member.stores(block))
}

impl Ledger {
    fn needed(&self) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(|hold| hold.is_needed())
    }

    pub fn cluster_holds(&self) -> impl Iterator<Item = &Hold> {
        self.needed().filter(|hold| hold.is_of_cluster())
    }

    pub fn cluster_bytes(&self) -> u64 {
        self.cluster_holds().map(|hold| hold.dag.bytes).sum()
    }

    /// The roots of the pins that should have expired before `time`.
    pub fn expired_before(&self, time: Duration) -> Vec<String> {
        let holds = self.holds.iter();
        let expired = holds.filter(|hold| hold.expires.is_some_and(|expires| expires < time));
        expired.map(|hold| hold.dag.root.clone()).collect()
    }

    pub fn any_cluster_dag(&self, chance: &mut Chance) -> Option<Dag> {
        let holds: Vec<&Hold> = self.cluster_holds().collect();
        (!holds.is_empty()).then(|| chance.pick(&holds).dag.clone())
    }

    pub fn has_last_copy(&self, world: &World, member: &Member) -> bool {
        let mut blocks = self.needed().flat_map(|hold| &hold.dag.blocks);
        blocks.any(|block| holders(world, block).all(|holder| holder.host == member.host))
    }

    pub fn release(&mut self, root: &str, owner: &Owner) {
        self.holds
            .retain(|hold| hold.dag.root != root || hold.owner != *owner);
    }

    /// Releases a pin of the cluster or a version of the dataset.
    pub fn release_any(&mut self, chance: &mut Chance) -> Option<Hold> {
        let is_removable = |hold: &Hold| matches!(hold.owner, Owner::Pin | Owner::Version(_));
        let index = self.choose(chance, is_removable)?;
        Some(self.holds.remove(index))
    }

    pub fn release_all(&mut self) {
        self.holds.clear();
    }

    pub fn note_wipe(&mut self, member: &Member) {
        self.holds
            .retain(|hold| hold.owner != Owner::Member(member.host));
        for hold in &mut self.holds {
            hold.uploader = None;
            hold.is_replicated = false;
        }
    }

    /// Up to `count` pins without an expiry, which stay until [`Ledger::give_back`].
    pub fn borrow_pins(&mut self, count: usize, chance: &mut Chance) -> Vec<Dag> {
        let is_lasting = |hold: &Hold| hold.owner == Owner::Pin && hold.expires.is_none();
        let mut dags = Vec::new();
        while dags.len() < count
            && let Some(index) = self.choose(chance, is_lasting)
        {
            self.holds[index].is_borrowed = true;
            dags.push(self.holds[index].dag.clone());
        }
        dags
    }

    pub fn give_back(&mut self, dags: &[Dag]) {
        for dag in dags {
            self.pin(&dag.root).is_borrowed = false;
        }
    }

    pub fn may_be_replaced(&mut self, root: &str) {
        self.pin(root).may_be_replaced = true;
    }

    fn pin(&mut self, root: &str) -> &mut Hold {
        let mut holds = self.holds.iter_mut();
        holds
            .find(|hold| hold.dag.root == root && hold.owner == Owner::Pin)
            .unwrap()
    }

    fn choose(&self, chance: &mut Chance, fits: impl Fn(&Hold) -> bool) -> Option<usize> {
        let mut indices: Vec<usize> = (0..self.holds.len()).collect();
        indices.retain(|index| self.holds[*index].is_free() && fits(&self.holds[*index]));
        (!indices.is_empty()).then(|| chance.pick(&indices))
    }
}

/// Runs in the same virtual instant as each deletion.
pub async fn check_deletions(world: &World, mut deletions: mpsc::Receiver<Deletion>) {
    while let Some((name, cid)) = deletions.recv().await {
        // The library's node is no member.
        let Some(member) = world.members.iter().find(|member| member.name() == name) else {
            continue;
        };
        world.count("Deletion", true);

        let block = key_of(&cid);
        let ledger = world.ledger.borrow();
        for hold in ledger
            .needed()
            .filter(|hold| hold.dag.blocks.contains(&block))
        {
            let Hold { dag, owner, .. } = hold;
            if *owner == Owner::Member(member.host) {
                violation!("{name} has deleted {block} of its own pin {}", dag.root);
            }
            if holders(world, &block).all(|holder| holder.host == member.host) {
                violation!(
                    "{name} has deleted the last copy of {block}, below {owner:?} {}",
                    dag.root
                );
            }

            let keeps_two = hold.is_replicated || hold.uploader == Some(member.host);
            let others = cluster_holders(world, &block).filter(|it| it.host != member.host);
            if keeps_two
                && !hold.may_be_replaced
                && member.role() != Role::Leecher
                && others.count() < 2
            {
                violation!(
                    "{name} has deleted the second copy of {block}, below {owner:?} {}",
                    dag.root
                );
            }
        }
    }
}

/// The masters and workers among the [`holders`].
pub fn cluster_holders<'a>(world: &'a World, block: &'a Cid) -> impl Iterator<Item = &'a Member> {
    holders(world, block).filter(|member| member.role() != Role::Leecher)
}

/// Notes which pins the cluster reports with their two copies.
pub async fn note_replicated(world: &World, master: &Member) {
    // Until a wiped member is replaced, its copies may still be reported.
    let has_all_disks = || world.members.iter().all(Member::has_joined);
    let is_due = |hold: &Hold| hold.owner == Owner::Pin && !hold.is_replicated;
    let roots = Vec::from_iter(
        world
            .ledger
            .borrow()
            .needed()
            .filter(|hold| is_due(hold))
            .map(|hold| hold.dag.root.clone()),
    );

    for root in roots {
        let had_all_disks = has_all_disks();
        let began = now();
        let status = master
            .get("/api/v2/cluster/pins/status", &[("cid", &root)])
            .await;
        let Ok(status) = status else { return };

        if status["complete"].as_u64() >= Some(2) && had_all_disks && has_all_disks() {
            for hold in &mut world.ledger.borrow_mut().holds {
                hold.is_replicated |=
                    is_due(hold) && hold.dag.root == root && hold.acknowledged <= began;
            }
        }
    }
}

pub async fn listed_pins(master: &Member) -> Reply<BTreeSet<String>> {
    let reply = master
        .get("/api/v2/cluster/pins", &[("limit", "2000")])
        .await?;
    Ok(list(&reply["cids"]).iter().map(text).collect())
}

/// Checks that the cluster still lists every pin that has neither expired nor been removed.
pub async fn check_listing(world: &World, master: &Member) {
    let began = now();
    let Ok(listed) = listed_pins(master).await else {
        return;
    };
    // A master that is cut off may answer from an old state.
    if !world.is_calm_since(began) {
        return;
    }

    let ledger = world.ledger.borrow();
    let pins = ledger.needed().filter(|hold| hold.owner == Owner::Pin);
    for hold in pins.filter(|hold| hold.acknowledged < began && !hold.may_be_replaced) {
        if !listed.contains(&hold.dag.root) {
            let Hold { dag, expires, .. } = hold;
            violation!(
                "the pin {} is gone; it was to expire at {expires:?}",
                dag.root
            );
        }
    }
}
