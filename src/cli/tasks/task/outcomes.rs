//! Collects the outcomes of many tasks as they end. `task batch` asks for its tasks in order, and a
//! full cluster may have deleted a record by the time that its turn comes.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use ipfs_kit_client::{Client, ClientError, routes};
use ipfs_kit_server::http::{
    model::TaskReply,
    rest::task_stream::{StreamLine, StreamOrder},
};

/// The requests that are open at once, of up to 1,000 tasks each.
const CONCURRENT_REQUESTS: usize = 8;

/// The tasks that have ended, by their ids.
pub(super) struct Outcomes {
    ended: Mutex<HashMap<String, TaskReply>>,
    to_follow: mpsc::Sender<Vec<String>>,
}

/// The ids that [`Outcomes::collect`] has yet to ask for: at most those of one file.
pub(super) struct Backlog(mpsc::Receiver<Vec<String>>);

impl Outcomes {
    /// Has room for the tasks of so many requests.
    pub(super) fn new(requests: usize) -> (Outcomes, Backlog) {
        let (to_follow, backlog) = mpsc::channel(requests.max(1));
        let outcomes = Outcomes {
            ended: Mutex::default(),
            to_follow,
        };
        (outcomes, Backlog(backlog))
    }

    /// Follows up to 1,000 accepted tasks, if outcomes are being collected.
    pub(super) fn follow(&self, ids: Vec<String>) {
        let _ = self.to_follow.try_send(ids);
    }

    /// A task, if its end has been seen.
    pub(super) fn take(&self, id: &str) -> Option<TaskReply> {
        self.ended.lock().remove(id)
    }

    /// Runs until it is dropped. Errors are left to the caller, which asks for each missing task.
    pub(super) async fn collect(&self, Backlog(mut backlog): Backlog, client: &Client) {
        let client = &client.clone().with_timeout(None);
        let follow = async |ids| drop(self.read(client, ids).await);
        stream::poll_fn(|context| backlog.poll_recv(context))
            .for_each_concurrent(CONCURRENT_REQUESTS, follow)
            .await;
    }

    async fn read(&self, client: &Client, follow: Vec<String>) -> Result<(), ClientError> {
        let order = StreamOrder {
            follow,
            ..StreamOrder::default()
        };

        let mut lines = client.post(routes::TASKS_STREAM, &order).await?;
        while let Some(StreamLine { ended, .. }) = lines.next().await? {
            let Some(report) = ended else { continue };

            // The caller lists it among tasks of which it has only the receipt.
            let task = TaskReply {
                attempts: None,
                fence: None,
                ..report.task
            };
            self.ended.lock().insert(task.id.clone(), task);
        }
        Ok(())
    }
}
