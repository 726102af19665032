//! A running cluster, and what the faults, the users and the checks share.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::PathBuf,
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{task::spawn_local, time::sleep};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::Role;

use crate::{
    aims::Aim,
    chance::Chance,
    checks::{history::History, holds::Ledger, tasks::TaskLedger},
    clients::content::Library,
    diary,
    kernel::{self, now},
    member::{Member, Reply},
    network,
    plan::Plan,
};

/// How long after a fault the cluster may still refuse calls.
const RECOVERY_TIME: Duration = Duration::from_secs(45);
/// How often a wait looks at its condition.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct World {
    pub plan: Plan,
    pub members: Vec<Member>,
    pub library: Library,
    pub ledger: RefCell<Ledger>,
    pub tasks: RefCell<TaskLedger>,
    pub history: RefCell<History>,
    pub aim: Aim,
    /// Whether the operator is draining a member.
    pub is_draining: Cell<bool>,
    /// Cancelled when the faults and calls are to end.
    pub closing: CancellationToken,
    active_faults: Cell<usize>,
    calm_from: Cell<Duration>,
    /// How often each fault and call has succeeded, and failed.
    counts: RefCell<BTreeMap<String, (usize, usize)>>,
}

/// Founds the cluster of `plan` in `folder`, and runs `story` in it while every deletion is
/// checked. Ends the process.
pub fn simulate(
    seed: u64,
    plan: Plan,
    folder: PathBuf,
    story: impl AsyncFnOnce(&'static World) + Send + 'static,
) {
    kernel::run(seed, move || {
        let deletions = diary::start();
        ipfs_kit_base::time::replace_boot_clock(|| Duration::from_secs(1_000) + now());
        network::start();
        note!("seed {seed}\n{plan}");

        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let world = World::new(plan, folder).await;
            spawn_local(crate::checks::holds::check_deletions(world, deletions));
            world.found().await;
            story(world).await;

            note!("succeeded, failed: {:?}", world.counts.borrow());
            note!("passed with the fingerprint {:016x}", kernel::fingerprint());
            diary::exit(0);
        });
    });
}

impl World {
    async fn new(plan: Plan, folder: PathBuf) -> &'static World {
        let members = plan.members.iter();
        let members = members.map(|member| Member::new(member.clone(), &folder));

        Box::leak(Box::new(World {
            members: members.collect(),
            library: Library::open(&folder).await,
            plan,
            ledger: RefCell::default(),
            tasks: RefCell::default(),
            history: RefCell::new(History::new(folder.join("history.json"))),
            aim: Aim::default(),
            is_draining: Cell::new(false),
            closing: CancellationToken::new(),
            active_faults: Cell::new(0),
            calm_from: Cell::new(Duration::MAX),
            counts: RefCell::default(),
        }))
    }

    async fn found(&self) {
        let founder = &self.members[0];
        founder.start().await;
        founder.found_cluster(self.plan.is_private).await;

        for member in &self.members[1..] {
            member.start().await;
            self.admit(member, founder).await.unwrap();
        }

        let is_founded = async || self.has_all_members(founder).await;
        self.eventually("all members have joined", 60, is_founded)
            .await;
        self.calm_from.set(now());
        note!("the cluster is founded");
    }

    pub async fn admit(&self, member: &Member, master: &Member) -> Reply<()> {
        let request = json!({"role": member.role().to_string()});
        let reply = master.post("/api/v2/cluster/token", request).await?;
        member.join(master, text(&reply["token"])).await
    }

    /// Whether the cluster has the planned masters and workers and no others, and its voters.
    pub async fn has_all_members(&self, master: &Member) -> Reply<()> {
        let status = master.get("/api/v2/cluster/status", &[]).await?;
        let members = list(&status["members"]);
        let voters = members.iter().filter(|member| member["voter"] == true);

        let masters = self.plan.count(Role::Master);
        // Of an even number, one stands by.
        let odd_masters = masters - (masters + 1) % 2;
        let is_complete = members.len() == masters + self.plan.count(Role::Worker);
        require(is_complete && voters.count() == odd_masters, || {
            status.to_string()
        })
    }

    pub fn member(&self, name: &str) -> &Member {
        let mut members = self.members.iter();
        members.find(|member| member.name() == name).unwrap()
    }

    /// The member that has this peer ID now.
    pub fn member_with(&self, peer: &Value) -> Option<&Member> {
        let mut members = self.members.iter();
        members.find(|member| *peer == member.peer().to_string())
    }

    pub fn masters(&self) -> &[Member] {
        &self.members[..self.plan.count(Role::Master)]
    }

    pub fn any_master(&self, chance: &mut Chance) -> &Member {
        &self.members[chance.below(self.masters().len())]
    }

    /// A master or worker: a leecher cannot change pins or versions.
    pub fn any_writer(&self, chance: &mut Chance) -> &Member {
        let writers = self.members.len() - self.plan.count(Role::Leecher);
        &self.members[chance.below(writers)]
    }

    /// Most often the leecher, since users work on their own machines.
    pub fn any_member(&self, chance: &mut Chance) -> &Member {
        match chance.percent(35) {
            true => self.members.last().unwrap(),
            false => &self.members[chance.below(self.members.len())],
        }
    }

    pub fn begin_fault(&self) {
        self.active_faults.set(self.active_faults.get() + 1);
        self.calm_from.set(Duration::MAX);
    }

    pub fn end_fault(&self) {
        self.active_faults.set(self.active_faults.get() - 1);
        if self.active_faults.get() == 0 {
            self.calm_from.set(now() + RECOVERY_TIME);
        }
    }

    /// Whether no fault excuses anything since `time`.
    pub fn is_calm_since(&self, time: Duration) -> bool {
        self.calm_from.get() <= time
    }

    pub async fn calm(&self) {
        sleep(self.calm_from.get().saturating_sub(now())).await;
    }

    /// Sleeps, unless the run is closing; false if it is.
    pub async fn pause(&self, time: Duration) -> bool {
        self.closing
            .run_until_cancelled(sleep(time))
            .await
            .is_some()
    }

    /// Waits until `condition` is met. Its error says what is missing.
    pub async fn eventually<T>(
        &self,
        what: &str,
        seconds: u64,
        mut condition: impl AsyncFnMut() -> Reply<T>,
    ) -> T {
        let deadline = now() + Duration::from_secs(seconds);
        loop {
            match condition().await {
                Ok(value) => return value,
                Err(missing) if now() > deadline => {
                    violation!("not true after {seconds} s: {what}: {missing}")
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub fn count(&self, what: impl Into<String>, has_succeeded: bool) {
        let mut counts = self.counts.borrow_mut();
        let (succeeded, failed) = counts.entry(what.into()).or_default();
        *if has_succeeded { succeeded } else { failed } += 1;
    }

    pub fn successes(&self, what: &str) -> usize {
        self.counts.borrow().get(what).map_or(0, |counts| counts.0)
    }
}

pub fn require(condition: bool, otherwise: impl FnOnce() -> String) -> Reply<()> {
    if condition { Ok(()) } else { Err(otherwise()) }
}

pub fn text(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.to_owned(),
        None => panic!("expected a string: {value}"),
    }
}

pub fn list(value: &Value) -> &[Value] {
    match value.as_array() {
        Some(list) => list,
        None => panic!("expected a list: {value}"),
    }
}
