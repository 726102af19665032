//! Passes what this member hears of tasks to the callers that wait for it.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ipfs_kit_cluster::model::{
    ClusterError, TaskId, batch::ProvenReceipt, progress::Progress, refusal::RefusalBody,
};

use super::receipt_cache::{ReceiptCache, TaskReceipts};

/// The maximum number of refusals that are kept.
const MAX_REFUSALS: usize = 64;

/// What is heard of one task.
pub(crate) enum News {
    Receipt(ProvenReceipt),
    /// A refusal by pubsub.
    Refusal(RefusalBody),
    /// Its publication has reached no peer, perhaps because none subscribes yet.
    Unsent,
    /// A master's answer to a call that has waited for the task's end.
    Progress(Box<Progress>),
    /// A master has refused the task, or the call has failed.
    Failed(ClusterError),
    /// A master has accepted the task, and the call that waited for its end has failed.
    Interrupted(ClusterError),
}

/// The news for one caller, each with the caller's number for its task.
#[derive(Default)]
pub(crate) struct Inbox {
    news: Mutex<Vec<(usize, News)>>,
    arrived: Notify,
}

impl Inbox {
    pub(crate) fn address(self: &Arc<Self>, number: usize) -> Address {
        Address {
            inbox: Arc::downgrade(self),
            number,
        }
    }

    /// All news, once there is any. Cancel-safe.
    pub(crate) async fn next(&self) -> Vec<(usize, News)> {
        loop {
            let news = std::mem::take(&mut *self.news.lock());
            if !news.is_empty() {
                return news;
            }
            self.arrived.notified().await;
        }
    }
}

/// Where the news of one task goes.
#[derive(Clone)]
pub(crate) struct Address {
    inbox: Weak<Inbox>,
    number: usize,
}

impl Address {
    /// Whether its caller still waits.
    pub(crate) fn is_open(&self) -> bool {
        self.inbox.strong_count() > 0
    }

    pub(crate) fn send(&self, news: News) {
        if let Some(inbox) = self.inbox.upgrade() {
            inbox.news.lock().push((self.number, news));
            inbox.arrived.notify_one();
        }
    }
}

/// The latest receipts and refusals, and who waits for further ones.
#[derive(Default)]
pub struct Board(Mutex<Postings>);

#[derive(Default)]
struct Postings {
    receipts: ReceiptCache,
    /// The latest first.
    refusals: VecDeque<RefusalBody>,
    watchers: HashMap<TaskId, Vec<Address>>,
}

/// Receives the receipts and refusals of some tasks, numbered in their order, until it is dropped.
pub(crate) struct Watch {
    board: Arc<Board>,
    pub tasks: Vec<TaskId>,
    pub inbox: Arc<Inbox>,
}

impl Board {
    /// Posts verified receipts.
    pub(crate) fn post(&self, receipts: impl IntoIterator<Item = ProvenReceipt>) {
        let mut postings = self.0.lock();
        for receipt in receipts {
            let watchers = postings.watchers.get(&receipt.body().task());
            for address in watchers.into_iter().flatten() {
                address.send(News::Receipt(receipt.clone()));
            }
            postings.receipts.note(receipt);
        }
    }

    /// Posts a verified refusal.
    pub(crate) fn post_refusal(&self, refusal: RefusalBody) {
        let mut postings = self.0.lock();
        for address in postings.watchers.get(&refusal.task).into_iter().flatten() {
            address.send(News::Refusal(refusal.clone()));
        }
        postings.refusals.push_front(refusal);
        postings.refusals.truncate(MAX_REFUSALS);
    }

    /// The latest refusal of a task.
    pub fn refusal(&self, task: &TaskId) -> Option<RefusalBody> {
        let postings = self.0.lock();
        let mut refusals = postings.refusals.iter();
        refusals.find(|refusal| refusal.task == *task).cloned()
    }

    /// The receipts of a task that have arrived.
    pub fn receipts(&self, task: &TaskId) -> TaskReceipts {
        self.0.lock().receipts.get(task)
    }

    /// Watches tasks, beginning with the receipts that have arrived.
    pub(crate) fn watch(self: &Arc<Self>, tasks: Vec<TaskId>) -> Watch {
        let inbox = Arc::new(Inbox::default());
        let mut postings = self.0.lock();
        for (number, task) in tasks.iter().enumerate() {
            let address = inbox.address(number);
            let TaskReceipts { accepted, outcome } = postings.receipts.get(task);
            for receipt in accepted.into_iter().chain(outcome) {
                address.send(News::Receipt(receipt));
            }
            postings.watchers.entry(*task).or_default().push(address);
        }

        Watch {
            board: self.clone(),
            tasks,
            inbox,
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let own = Arc::as_ptr(&self.inbox);
        let mut postings = self.board.0.lock();
        for task in &self.tasks {
            if let Some(watchers) = postings.watchers.get_mut(task) {
                watchers.retain(|address| address.inbox.as_ptr() != own);
                if watchers.is_empty() {
                    postings.watchers.remove(task);
                }
            }
        }
    }
}
