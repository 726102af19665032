//! Runs tasks on this node alone, without a cluster, and ends its tasks before it stops.

use std::collections::BTreeMap;

use ipfs_kit_base::Cid;
use ipfs_kit_worker::{TaskResult, WorkError};

use super::Node;

impl Node {
    /// Runs a task of this kind here; tasks beyond the setting `tasks.parallel` wait. Its result is
    /// kept for ten minutes.
    ///
    /// # Errors
    /// Those of the task, and [`WorkError::Stopped`] on a node that has no network or stops.
    pub async fn run_task(
        &self,
        kind: String,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
    ) -> Result<TaskResult, WorkError> {
        self.job_service()
            .map_err(|_| WorkError::Stopped)?
            .run_task(kind, input, params)
            .await
    }

    /// The first step of [`Node::stop`]: cancels the work that runs without a cluster, lets the
    /// cluster's attempts run for their grace, and waits until no program of a task is left.
    pub async fn finish_tasks(&self) {
        let Some(jobs) = &self.inner.jobs else {
            return;
        };
        jobs.stop().await;

        if let Some(online) = &self.inner.online {
            tokio::join!(jobs.runner.stop_programs(), online.cluster.finish_tasks());
        }
        // An attempt may have started its program during its grace.
        jobs.runner.stop_programs().await;
    }

    /// How many programs of tasks run.
    pub fn running_programs(&self) -> usize {
        let jobs = self.inner.jobs.as_ref();
        jobs.map_or(0, |jobs| jobs.runner.running_programs())
    }

    /// Kills the programs of tasks without their grace, so that the node stops at once.
    pub fn kill_programs(&self) {
        if let Some(jobs) = &self.inner.jobs {
            jobs.runner.kill_programs();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::BoxFuture;
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use ipfs_kit_worker::{TaskContext, TaskHandler};

    use super::*;

    const GUARD: Duration = Duration::from_secs(30);

    /// Stores an output and sends its token; then it fails or never ends.
    struct Unfinished(mpsc::Sender<CancellationToken>);

    impl TaskHandler for Unfinished {
        fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
            let started = self.0.clone();
            Box::pin(async move {
                context.output("half").await?;
                started.send(context.cancel.clone()).await.unwrap();
                if context.params.is_empty() {
                    std::future::pending().await
                } else {
                    Err(WorkError::failed("no"))
                }
            })
        }
    }

    async fn start(folder: &tempfile::TempDir) -> (Node, mpsc::Receiver<CancellationToken>) {
        let (started, tokens) = mpsc::channel(4);
        let builder = Node::builder()
            .repo(folder.path())
            .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()]);
        (
            builder
                .task_handler("unfinished", Unfinished(started))
                .start()
                .await
                .unwrap(),
            tokens,
        )
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_task_that_fails_or_is_dropped_releases_its_output() {
        let folder = tempfile::tempdir().unwrap();
        let (node, mut tokens) = start(&folder).await;

        tokio::select! {
            ended = node.run_task("unfinished".into(), None, [].into()) => panic!("{ended:?}"),
            _ = tokens.recv() => {}
        }
        node.run_task(
            "unfinished".into(),
            None,
            [("fail".into(), String::new())].into(),
        )
        .await
        .unwrap_err();

        let released = async {
            while !node.repo().pins().holds("").unwrap().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(GUARD, released).await.unwrap();
        assert!(node.stop().await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stopping_the_node_cancels_a_task_and_its_threads() {
        let folder = tempfile::tempdir().unwrap();
        let (node, mut tokens) = start(&folder).await;

        let running =
            tokio::time::timeout(GUARD, node.run_task("unfinished".into(), None, [].into()));
        let (ended, (token, _)) = tokio::join!(running, async {
            (tokens.recv().await.unwrap(), node.stop().await)
        });

        assert!(token.is_cancelled());
        assert!(matches!(ended, Ok(Err(WorkError::Stopped))), "{ended:?}");
    }
}
