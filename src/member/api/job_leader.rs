//! The cluster's interface for `ipfs_kit_jobs`: calls to the leader, and on the leader access to the
//! log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::sync::mpsc;

use ipfs_kit_base::{
    Cid, HasKind, Kind, PeerId, Role,
    retry::{self, Retry},
};
use ipfs_kit_cluster::{
    Certificate, ClusterError, ClusterId, TaskId, TaskRecord, TaskSpec, TaskState,
    link::{REQUEST_TIMEOUT, ask, pin_messages::PinStatus},
    model::{refused, spec::IN_JOB, storage},
    settings,
    state::{
        Command, Reply, Request,
        catalog::{Change, Entry, Owner},
        registry::Append,
        rows::{Table, Write},
    },
};
use ipfs_kit_pins::{PinTracker, server::note_origin};
use ipfs_kit_tasks::TaskServer;

use crate::Cluster;
use crate::service::Services;
pub use ipfs_kit_cluster::jobs::{JobCall, JobRow, JobRows};

/// How often the term is compared, in case the leadership was lost and won again unseen.
const TERM_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of a part's spread ancestors whose owners are looked up.
const MAX_ANCESTORS: usize = 256;
/// Records that are read at once.
const PAGE_SIZE: usize = 1_000;
/// Holds that one log entry changes.
const HOLDS_PER_ENTRY: usize = 16;

/// Access to the log during one term of this node as the leader. The term acts as a fence: after
/// it, every write fails.
pub struct JobLeader {
    services: Arc<Services>,
    tasks: Arc<TaskServer>,
    pins: Arc<PinTracker>,
    term: u64,
}

impl Cluster {
    /// Sends a request to the job service on the leader, which may wait up to `wait_ms` to answer.
    pub async fn call_jobs(&self, request: String, wait_ms: u32) -> Result<String, ClusterError> {
        let limit = REQUEST_TIMEOUT + Duration::from_millis(wait_ms.into());
        self.ask_within(ask::Jobs(request, wait_ms), limit).await
    }

    /// On the leader: answers a verified member's job request that did not arrive by the cluster's
    /// RPC.
    pub async fn answer_jobs(
        &self,
        from: &Certificate,
        request: String,
    ) -> Result<String, ClusterError> {
        let services = self.services()?;
        let raft = &services.link.master("answer calls about jobs")?.raft;
        raft.read_barrier()
            .await
            .map_err(|e| refused(e.kind(), e.to_string()))?;

        services.jobs.answer(from, request).await
    }

    /// As [`Cluster::pin_status`], but `None` for a root that only jobs hold, as a whole or as a
    /// part.
    pub async fn pin_status_without_jobs(
        &self,
        root: Cid,
    ) -> Result<Option<PinStatus>, ClusterError> {
        let mut status = None;
        let mut to_visit = vec![root];
        let mut seen = BTreeSet::new();

        while let Some(cid) = to_visit.pop() {
            let Some(details) = self.pin_details(cid).await? else {
                continue;
            };
            status = status.or(Some(details.status));
            // A leader that reports no holds is of a release without detached jobs.
            if details.entries.is_empty() {
                return Ok(status);
            }

            for hold in details.entries {
                match Owner::parse(&hold.id.owner) {
                    Owner::PartOf(parent) if seen.len() < MAX_ANCESTORS && seen.insert(parent) => {
                        to_visit.push(parent)
                    }
                    Owner::PartOf(_) | Owner::Job(_) | Owner::Checkpoint { .. } => {}
                    _ => return Ok(status),
                }
            }
        }
        Ok(None)
    }

    /// The handle for the current term, if this node is the leader.
    pub fn job_leader(&self) -> Option<JobLeader> {
        let services = self.services().ok()?;
        let master = services.master.as_ref()?;
        let tasks = master.tasks.clone();
        let pins = master.pins.clone();
        let status = tasks.raft.status();
        status.is_leader.then_some(JobLeader {
            services,
            tasks,
            pins,
            term: status.term,
        })
    }

    /// Waits until this node leads and has applied all earlier entries.
    pub async fn lead_jobs(&self) -> Option<JobLeader> {
        let mut roles = self.watch_role();
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            roles
                .wait_for(|role| *role == Some(Role::Master))
                .await
                .ok()?;
            let leads = self.raft().map(|raft| raft.watch_leads());
            if let Some(mut leads) = leads {
                tokio::select! {
                    _ = leads.wait_for(|leads| *leads) => {}
                    _ = roles.changed() => continue,
                }
            }

            if let Some(leader) = self.job_leader()
                && leader.tasks.raft.read_barrier().await.is_ok()
                && leader.tasks.link.await_conversion().await.is_ok()
            {
                return Some(leader);
            }
            retry.wait().await;
        }
    }
}

impl JobLeader {
    fn leads(&self) -> bool {
        let status = self.tasks.raft.watch();
        let status = status.borrow();
        status.is_leader && status.term == self.term && !self.tasks.link.tasks.is_stopped()
    }

    /// Returns at the end of the leadership.
    pub async fn ended(&self) {
        let mut leads = self.tasks.raft.watch_leads();
        while self.leads() {
            let changed = tokio::time::timeout(TERM_CHECK_INTERVAL, leads.changed()).await;
            if let Ok(Err(_raft_stopped)) = changed {
                return;
            }
        }
    }

    /// Starts accepting the members' job requests.
    pub fn accept(&self) -> mpsc::Receiver<JobCall> {
        self.services.jobs.open()
    }

    pub fn cluster(&self) -> ClusterId {
        self.tasks.link.cluster
    }

    pub fn now_ms(&self) -> u64 {
        self.tasks.raft.now_ms()
    }

    /// The time by which jobs expire. It is behind [`Self::now_ms`] after a jump of the clocks.
    pub fn confirmed_ms(&self) -> u64 {
        self.tasks.link.confirmed_log_ms()
    }

    pub fn is_leecher(&self, member: &PeerId) -> bool {
        !self.tasks.link.is_member(member)
    }

    pub fn row<T: Table>(&self, key: &str) -> Result<Option<T::Row>, ClusterError> {
        self.tasks.raft.state().row::<T>(key).map_err(storage)
    }

    pub fn rows<T: Table>(&self) -> Result<BTreeMap<String, T::Row>, ClusterError> {
        self.tasks
            .raft
            .state()
            .rows(&T::path(""), "", usize::MAX)
            .and_then(|rows| T::decode(&rows))
            .map_err(storage)
    }

    /// How long ended jobs are kept; `None` is forever.
    pub fn retention_ms(&self) -> Result<Option<u64>, ClusterError> {
        settings::job_retention_ms(self.tasks.raft.state()).map_err(storage)
    }

    /// How many bytes the jobs of a submitter without the right to pin may hold; `None` is no
    /// limit.
    pub fn quota_bytes(&self) -> Result<Option<u64>, ClusterError> {
        settings::job_quota(self.tasks.raft.state()).map_err(storage)
    }

    pub fn holds(&self, owner: &Owner) -> Result<Vec<Entry>, ClusterError> {
        let catalog = self.tasks.raft.state().catalog();
        let ids = catalog
            .owned_by(&owner.to_string(), usize::MAX)
            .map_err(storage)?;
        ids.iter()
            .filter_map(|id| catalog.get(id).map_err(storage).transpose())
            .collect()
    }

    /// Adds a hold. Unlike [`Cluster::put_entries`], this never reaches a later leader, which may
    /// have removed the job, and would then keep the hold for good.
    pub async fn hold(&self, owner: &Owner, cid: Cid) -> Result<(), ClusterError> {
        note_origin(&self.pins, self.tasks.link.peer);

        let change = Change::Put {
            entries: vec![Entry::new(&owner.to_string(), cid)],
            pool: None,
        };
        self.propose(Command::Catalog(Box::new(change))).await
    }

    /// As [`Cluster::append_to_registry`], but this never reaches a later leader, which may have
    /// cancelled the job or pushed its result.
    pub async fn append_to_registry(&self, append: Append) -> Result<bool, ClusterError> {
        match self.propose(Command::Registry(Box::new(append))).await {
            Err(error) if error.kind() == Kind::Conflict => Ok(false),
            appended => appended.map(|()| true),
        }
    }

    /// Removes holds. Unlike [`Cluster::release_pins`], this never reaches a later leader, which
    /// may need them.
    pub async fn release(&self, holds: Vec<Entry>) -> Result<(), ClusterError> {
        for holds in holds.chunks(HOLDS_PER_ENTRY) {
            let ids = holds.iter().map(|hold| hold.id.clone()).collect();
            self.propose(Command::Catalog(Box::new(Change::Remove(ids))))
                .await?;
        }
        Ok(())
    }

    pub async fn set_expiry(
        &self,
        mut holds: Vec<Entry>,
        expires_ms: Option<u64>,
    ) -> Result<(), ClusterError> {
        holds.retain(|hold| hold.expires_ms != expires_ms);

        for holds in holds.chunks(HOLDS_PER_ENTRY) {
            let entries = holds
                .iter()
                .map(|hold| Entry {
                    expires_ms,
                    ..hold.clone()
                })
                .collect();
            self.propose(Command::Catalog(Box::new(Change::Put {
                entries,
                pool: None,
            })))
            .await?;
        }
        Ok(())
    }

    pub async fn write(&self, writes: Vec<Write>) -> Result<(), ClusterError> {
        self.propose(Command::Write {
            writes,
            now_ms: self.tasks.link.clock.confirmed_ms(),
        })
        .await
    }

    /// Submits a task in the name of its author, whose quota and rights apply.
    pub async fn submit(&self, spec: &TaskSpec) -> Result<(), ClusterError> {
        spec.check_shape()?;
        self.require_leading()?;

        let task = spec.id();
        let verdicts = Box::pin(self.tasks.accept(vec![(task, spec.clone())])).await?;
        let verdict = verdicts.of(&task).map(drop);
        verdict.map_err(|(kind, message)| refused(kind, message))
    }

    fn require_leading(&self) -> Result<(), ClusterError> {
        if self.leads() {
            return Ok(());
        }
        Err(ClusterError::NoLeader {
            reason: "the leader has changed".into(),
        })
    }

    async fn propose(&self, command: Command) -> Result<(), ClusterError> {
        self.require_leading()?;

        let replies = Box::pin(self.tasks.raft.propose(vec![Request::once(command)])).await;
        match replies
            .map_err(|error| refused(error.kind(), error.to_string()))?
            .pop()
        {
            Some(Reply::Refused { kind, message }) => Err(refused(kind, message)),
            _ => Ok(()),
        }
    }

    pub fn task(&self, task: &TaskId) -> Result<TaskRecord, ClusterError> {
        self.tasks
            .raft
            .state()
            .task(task)
            .map_err(storage)?
            .ok_or(ClusterError::NoTask { task: *task })
    }

    /// A task's record, as soon as it has changed after this log index.
    pub async fn task_change(&self, task: TaskId, after: u64) -> Result<TaskRecord, ClusterError> {
        let mut changes = self.tasks.task_changes.subscribe(task);
        loop {
            match self.task(&task)? {
                record if record.changed_index > after => return Ok(record),
                _ => changes.woken().await,
            }
        }
    }

    /// The tasks that have not ended, those of earlier leaders too, by the IDs of their jobs.
    pub async fn unfinished_tasks(&self) -> Result<BTreeMap<String, Vec<TaskId>>, ClusterError> {
        // Abandoned submissions may still be on their way into the log; this empty entry is
        // committed after them.
        self.write(Vec::new()).await?;

        let mut found = BTreeMap::<String, Vec<TaskId>>::new();
        for state in [TaskState::Pending, TaskState::Assigned] {
            let mut after = None;
            loop {
                let page = self
                    .tasks
                    .raft
                    .state()
                    .tasks_in(state, after, PAGE_SIZE)
                    .map_err(storage)?;
                let Some(last) = page.last() else { break };
                after = Some((last.accepted_index, last.id));

                for mut task in page {
                    if let Some(job) = task.spec.params.remove(IN_JOB) {
                        found.entry(job).or_default().push(task.id);
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(found)
    }
}
