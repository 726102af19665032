//! Submits many tasks at once. They share their messages and signatures, also with those of
//! concurrent callers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};

use ipfs_kit_base::{Cid, Kind};
use ipfs_kit_cluster::{
    ClusterError,
    model::{Receipt, TaskId, TaskRecord, TaskSpec, refused, spec::check_author, view::Via},
};
use ipfs_kit_tasks::{
    Submitter,
    batch_calls::{self, Call, Ticket},
    inputs,
    publisher::{self, Publication, Sent},
    submit,
};

use super::tasks::{MIN_TASK_LIFETIME, wait_ms};
use crate::Cluster;

/// A task to submit.
pub struct NewTask {
    pub kind: String,
    pub input: Option<Cid>,
    pub params: BTreeMap<String, String>,
    pub priority: u8,
}

/// How the tasks of a batch are submitted.
#[derive(Clone, Copy)]
pub struct BatchOptions {
    pub via: Via,
    /// As for [`Cluster::submit`].
    pub timeout: Duration,
    /// How long to wait for the tasks to end, 20 s at most. Setting it makes them transient.
    pub wait: Option<Duration>,
    /// Whether receipts are needed even where a master could answer with records, which is faster.
    pub needs_receipts: bool,
    /// Whether a full cluster may delete the records of the completed tasks early.
    pub is_transient: bool,
}

/// A task that has been queued for the masters.
pub struct Submission {
    pub id: TaskId,
    /// Repeats the submission as needed, and waits as the options say.
    pub accepted: BoxFuture<'static, Result<Accepted, ClusterError>>,
}

/// The result of an accepted submission: its receipts, or the task's record.
pub enum Accepted {
    Receipts {
        accepted: Box<Receipt>,
        outcome: Option<Box<Receipt>>,
    },
    Record(Box<TaskRecord>),
}

/// A task on its way to the masters.
enum Queued {
    Published(Publication, Sent),
    ForReceipt(Ticket),
    ForRecord(Ticket),
}

impl Cluster {
    /// Submits tasks, each of which is accepted or refused on its own; returns their ids and
    /// results in order.
    pub async fn submit_batch(
        &self,
        tasks: Vec<NewTask>,
        options: BatchOptions,
    ) -> Result<Vec<(TaskId, Result<Accepted, ClusterError>)>, ClusterError> {
        let submissions = self.submit_each(tasks, options).await?;
        let result = async |Submission { id, accepted }| (id, accepted.await);
        Ok(join_all(submissions.into_iter().map(result)).await)
    }

    /// As [`Cluster::submit_batch`], for a caller that waits for each task separately.
    pub async fn submit_each(
        &self,
        tasks: Vec<NewTask>,
        options: BatchOptions,
    ) -> Result<Vec<Submission>, ClusterError> {
        let author = &self.services()?.submitter;
        let link = &author.link;
        link.clock.settled().await;

        // Masters do not answer a published batch whose certificate has expired.
        if options.via == Via::Gossip {
            link.certificate().verify(&link.cluster, link.log_ms())?;
        }

        let is_transient = options.wait.is_some() || options.is_transient;
        let mut checked = Vec::with_capacity(tasks.len());
        let mut valid = Vec::with_capacity(tasks.len());
        for NewTask {
            kind,
            input,
            params,
            priority,
        } in tasks
        {
            let spec = submit::spec(
                link,
                priority,
                &kind,
                input,
                params,
                options.timeout.max(MIN_TASK_LIFETIME),
            );
            let spec = if is_transient {
                spec.transient(link.log_ms())
            } else {
                spec
            };

            let task = spec.id();
            let verdict = check(author, &spec);
            if verdict.is_ok() {
                valid.push((task, Arc::new(spec)));
            }
            checked.push((task, verdict));
        }

        let inputs = valid.iter().flat_map(|(_, spec)| inputs::of(spec));
        inputs::hold(author, self.data(), Vec::from_iter(inputs)).await?;

        let mut queued = enqueue(author, valid, options).into_iter();
        let mut submissions = Vec::with_capacity(checked.len());
        for (id, verdict) in checked {
            let queued = verdict.map(|()| queued.next().expect("each valid task was queued"));
            let cluster = self.clone();
            let author = author.clone();
            let accepted =
                Box::pin(async move { cluster.follow_task(&author, id, queued?, options).await });
            submissions.push(Submission { id, accepted });
        }
        Ok(submissions)
    }

    /// Waits for a queued task to be accepted, and for its end if the options say so. Thousands
    /// wait at once, so the steps that only some of them take are boxed.
    async fn follow_task(
        &self,
        author: &Arc<Submitter>,
        task: TaskId,
        queued: Queued,
        BatchOptions { timeout, wait, .. }: BatchOptions,
    ) -> Result<Accepted, ClusterError> {
        let accepted = Box::new(match queued {
            Queued::ForRecord(ticket) => {
                return Ok(Accepted::Record(Box::new(
                    ticket.record(author, timeout).await?,
                )));
            }
            Queued::ForReceipt(ticket) => ticket.receipt(author, timeout).await?,
            Queued::Published(spec, sent) => {
                let accepting = submit::until_accepted(author, task, &spec, Some(sent), timeout);
                let submitted = Box::pin(accepting).await?;
                self.inner.published.lock().insert(task, spec);
                submitted.accepted
            }
        });

        // The task is accepted even if its outcome does not arrive in time.
        let outcome = match wait {
            Some(wait) => {
                let wait = Duration::from_millis(wait_ms(wait).into());
                Box::pin(self.wait_outcome(task, wait)).await.ok()
            }
            None => None,
        };
        Ok(Accepted::Receipts {
            accepted,
            outcome: outcome.map(Box::new),
        })
    }
}

/// Validates a spec before it is sent. The masters do so too, but publish only a few refusals a
/// second.
fn check(author: &Submitter, spec: &TaskSpec) -> Result<(), ClusterError> {
    spec.check_shape()?;
    check_author(author.link.role, &spec.kind).map_err(|why| refused(Kind::Denied, why))
}

fn enqueue(
    author: &Submitter,
    specs: Vec<(TaskId, Arc<TaskSpec>)>,
    options: BatchOptions,
) -> Vec<Queued> {
    if options.via == Via::Gossip {
        let specs: Vec<_> = specs
            .into_iter()
            .map(|(_, spec)| Publication::Own(spec))
            .collect();
        let sent = publisher::enqueue(author, specs.iter().cloned());
        return specs
            .into_iter()
            .zip(sent)
            .map(|(spec, sent)| Queued::Published(spec, sent))
            .collect();
    }

    let wait_ms = if options.needs_receipts {
        None
    } else {
        options.wait.map(wait_ms)
    };
    let calls = specs
        .into_iter()
        .map(|(task, spec)| Call {
            task,
            spec,
            wait_ms,
        })
        .collect();

    let queued = if wait_ms.is_some() {
        Queued::ForRecord
    } else {
        Queued::ForReceipt
    };
    batch_calls::enqueue(author, calls)
        .into_iter()
        .map(queued)
        .collect()
}
