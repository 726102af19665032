//! Submits tasks. Every way to do so makes an [`Order`].

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{
    ClusterError, Submitted,
    link::unexpected,
    model::{TaskRecord, TaskSpec, view::Via},
};
use ipfs_kit_tasks::{inputs, submit};
pub use ipfs_kit_tasks::{
    order::{Accepted, Order, OrderOptions},
    submit::NewTask,
};

use crate::Cluster;

/// The minimum time from a task's submission to its deadline.
const MIN_TASK_LIFETIME: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Submits a task; returns once the receipt of its acceptance is verified. The task's deadline
    /// is `timeout` from now, but at least an hour and at most 24 hours.
    ///
    /// # Errors
    /// [`ClusterError::Spec`] for a malformed spec, [`ClusterError::Timeout`] without a receipt,
    /// [`ClusterError::Refused`] when a master refuses the task.
    pub async fn submit(
        &self,
        kind: &str,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
        via: Via,
        timeout: Duration,
    ) -> Result<Submitted, ClusterError> {
        let task = NewTask {
            input,
            params,
            ..NewTask::of_kind(kind)
        };
        let spec = self.spec(task, timeout).await?;
        self.submit_spec(spec, OrderOptions::new(via, timeout))
            .await
    }

    /// Submits a task to a master and returns its record as soon as it has ended, or as it is after
    /// `wait` (20 s at most). The fastest way to run a short task: one call, and no receipts to
    /// sign. `timeout` is that of [`Cluster::submit`].
    ///
    /// # Errors
    /// As [`Cluster::submit`].
    pub async fn submit_and_wait(
        &self,
        priority: u8,
        kind: &str,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
        timeout: Duration,
        wait: Duration,
    ) -> Result<TaskRecord, ClusterError> {
        let task = NewTask {
            kind: kind.into(),
            input,
            params,
            priority,
        };
        let options = OrderOptions {
            wait: Some(wait),
            needs_receipts: false,
            ..OrderOptions::new(Via::Direct, timeout)
        };

        let order = self.order(vec![task], options).await?;
        match order.finish().await.remove(0).1? {
            Accepted::Record(record) => Ok(*record),
            Accepted::Receipts { accepted, .. } => Err(unexpected(accepted.signer())),
        }
    }

    /// Submits tasks, each of which is accepted or refused on its own. Their deadlines are as for
    /// [`Cluster::submit`].
    pub async fn order(
        &self,
        tasks: Vec<NewTask>,
        options: OrderOptions,
    ) -> Result<Order, ClusterError> {
        let specs = self.specs(tasks, options.timeout).await?;
        self.order_specs(specs, options).await
    }

    /// The spec of a task of this node whose deadline is `life` from now, but at least an hour.
    pub async fn spec(&self, task: NewTask, life: Duration) -> Result<TaskSpec, ClusterError> {
        Ok(self.specs(vec![task], life).await?.remove(0))
    }

    /// Submits a spec of this node, and returns the receipt of its acceptance. Submitting the same
    /// spec again is the same task.
    pub async fn submit_spec(
        &self,
        spec: TaskSpec,
        options: OrderOptions,
    ) -> Result<Submitted, ClusterError> {
        let order = self.order_specs(vec![spec], options).await?;
        let (id, result) = order.finish().await.remove(0);
        match result? {
            Accepted::Receipts { accepted, .. } => Ok(Submitted {
                id,
                accepted: accepted.to_receipt(),
            }),
            Accepted::Record(record) => Err(unexpected(record.spec.author)),
        }
    }

    async fn specs(
        &self,
        tasks: Vec<NewTask>,
        life: Duration,
    ) -> Result<Vec<TaskSpec>, ClusterError> {
        let link = self.settled_services().await?.link.clone();
        link.clock.settled().await;
        Ok(submit::specs(&link, tasks, life.max(MIN_TASK_LIFETIME)))
    }

    async fn order_specs(
        &self,
        specs: Vec<TaskSpec>,
        options: OrderOptions,
    ) -> Result<Order, ClusterError> {
        let author = self.services()?.submitter.clone();
        let link = &author.link;
        // Masters do not answer a published batch whose certificate has expired.
        if options.via == Via::Gossip {
            link.certificate().verify(&link.cluster, link.log_ms())?;
        }

        let valid = specs.iter().filter(|spec| spec.check_sizes().is_ok());
        inputs::hold(&author, self.data(), valid.flat_map(inputs::of).collect()).await?;
        Ok(Order::new(author, specs, options))
    }
}
