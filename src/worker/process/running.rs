//! The programs that run on this node. A program counts, and keeps its attempt's slots, until its
//! last process has ended, even if the attempt was dropped before.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::Tasks;
use ipfs_kit_cluster::TaskId;

use super::{pool::Supervisor, supervisor::Verdict};

/// The slots of an attempt, which it shares with its program.
pub(crate) struct Occupancy {
    _slots: Vec<OwnedSemaphorePermit>,
    _on_drop: oneshot::Sender<()>,
}

impl Occupancy {
    /// Also returns a channel that closes when the slots are free.
    pub(crate) fn new(slots: Vec<OwnedSemaphorePermit>) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (on_drop, freed) = oneshot::channel();
        let occupancy = Occupancy {
            _slots: slots,
            _on_drop: on_drop,
        };
        (Arc::new(occupancy), freed)
    }
}

/// The running programs of a node.
pub(crate) struct RunningPrograms {
    /// The task of each program.
    tasks: watch::Sender<Vec<TaskId>>,
    /// Once it is cancelled, programs get no grace.
    pub killed: CancellationToken,
    /// Waits for the programs of dropped attempts.
    waits: Tasks,
}

impl RunningPrograms {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(RunningPrograms {
            tasks: watch::Sender::default(),
            killed: CancellationToken::new(),
            waits: Tasks::new(),
        })
    }

    pub(crate) fn tasks(&self) -> Vec<TaskId> {
        self.tasks.borrow().clone()
    }

    /// Waits until no program runs.
    pub(crate) async fn ended(&self) {
        // Never an error: `self` has the sender.
        let _ = self.tasks.subscribe().wait_for(Vec::is_empty).await;
    }

    /// Counts the program that `supervisor` has just been given.
    pub(super) fn add(
        self: &Arc<Self>,
        task: TaskId,
        supervisor: Supervisor,
        occupancy: Option<Arc<Occupancy>>,
    ) -> Program {
        self.tasks.send_modify(|tasks| tasks.push(task));
        let listing = Listing {
            programs: self.clone(),
            task,
            _occupancy: occupancy,
        };
        Program {
            supervisor: Some(supervisor),
            listing: Arc::new(listing),
        }
    }
}

/// A program's entry in [`RunningPrograms`].
struct Listing {
    programs: Arc<RunningPrograms>,
    task: TaskId,
    _occupancy: Option<Arc<Occupancy>>,
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.programs.tasks.send_modify(|tasks| {
            if let Some(position) = tasks.iter().position(|task| *task == self.task) {
                tasks.swap_remove(position);
            }
        });
    }
}

/// A running program. Dropping it before its verdict stops it.
pub(super) struct Program {
    supervisor: Option<Supervisor>,
    listing: Arc<Listing>,
}

impl Program {
    /// Waits for [`Supervisor::verdict`], and returns the supervisor with it. Call it once.
    pub(super) async fn verdict(&mut self) -> (Option<Verdict>, Supervisor) {
        let supervisor = self.supervisor.as_mut();
        let verdict = supervisor.expect("there is one verdict").verdict().await;
        (verdict, self.supervisor.take().expect("it was just used"))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Without a runtime nothing can wait, and the supervisor ends the program by itself.
        if let Some(supervisor) = self.supervisor.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let listing = self.listing.clone();
            let stopping = async move { supervisor.cancel(&listing.programs.killed).await };
            self.listing
                .programs
                .waits
                .spawn("end of a program", stopping);
        }
    }
}
