//! Reconciles the tasks and holds of ended jobs with their records.
//!
//! A cancellation, a removal and a job's end are each one write of the record. The cleanup here
//! follows from the record and is idempotent, so any later leader can finish it.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures::FutureExt;

use ipfs_kit_base::{Cid, cid, time};
use ipfs_kit_cluster::{TaskId, state::rows::Table};
use ipfs_kit_member::{
    catalog::{Entry as Hold, Owner},
    job_leader::JobRows,
};

use super::{Archive, Entry, Leader, Record, Specs, checkpoint};
use crate::{Error, executor};

/// How often the records in memory are scanned for pending cleanup.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// How often all jobs are reconciled again: a former leader may have added a
/// hold.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// How long an ended job stays in the table from which its last event is read.
const ARCHIVE_AFTER_MS: u64 = 15_000;

impl Leader {
    /// Cleans up ended jobs, periodically and whenever a job ends. Never returns.
    pub(super) async fn reconcile_regularly(&self) {
        let mut last_full = time::now();

        loop {
            if last_full.elapsed() > FULL_SCAN_INTERVAL {
                last_full = time::now();
                for entry in self.entries.lock().values() {
                    entry.is_reconciled.store(false, SeqCst);
                }
            }
            if let Err(error) = self.reconcile_due().boxed().await {
                warn!(%error, "failed to clean up ended jobs; retrying");
            }

            let _ = tokio::time::timeout(SCAN_INTERVAL, self.job_ended.notified()).await;
        }
    }

    async fn reconcile_due(&self) -> Result<(), Error> {
        let due = self.due()?;
        if due.is_empty() {
            return Ok(());
        }

        let mut tasks = self.log.unfinished_tasks().await?;
        for (entry, round_ms) in due {
            let _changing = entry.changing.lock().await;
            if entry.record.borrow().round_ms != round_ms {
                continue;
            }

            let tasks = tasks.remove(&entry.id).unwrap_or_default();
            if let Err(error) = self.reconcile(&entry, tasks).boxed().await {
                warn!(job = entry.id, %error, "failed to clean up an ended job; retrying");
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The ended jobs that need cleanup, each with its `round_ms`, by which the caller detects a
    /// retry.
    fn due(&self) -> Result<Vec<(Arc<Entry>, u64)>, Error> {
        let now_ms = self.log.now_ms();
        let confirmed_ms = self.log.confirmed_ms();

        let due = |entry: &Arc<Entry>| {
            let record = entry.record.borrow();
            let has_work =
                !entry.is_reconciled.load(SeqCst) || is_ready_for_archive(&record, now_ms);
            // The coordinator of a cancelled job still saves a checkpoint.
            let is_idle = record.status.state.has_ended() && entry.coordinating.try_lock().is_ok();
            (record.is_removed_or_expired(confirmed_ms) || is_idle && has_work)
                .then(|| (entry.clone(), record.round_ms))
        };
        Ok(self.entries.lock().values().filter_map(due).collect())
    }

    /// Cleans up after an ended job. The caller holds [`Entry::changing`].
    async fn reconcile(&self, entry: &Arc<Entry>, tasks: Vec<TaskId>) -> Result<(), Error> {
        let record = entry.record.borrow().clone();
        let now_ms = self.log.now_ms();
        if record.is_removed_or_expired(self.log.confirmed_ms()) {
            return self.delete(entry).await;
        }

        executor::cancel(self.jobs.cluster()?, tasks).await;

        let mut holds = self.holds_of(entry)?;
        let borrowed = self.borrowed_inputs(&record)?;
        let unneeded = holds
            .extract_if(.., |hold| !is_needed(&record, &borrowed, hold))
            .collect();
        self.log.release(unneeded).await?;

        if record.status.expires_ms.is_some() {
            self.log.set_expiry(holds, record.status.expires_ms).await?;
        }
        if !record.has_input {
            entry.usage.inputs.set(0);
        }

        if is_ready_for_archive(&record, now_ms) {
            self.update(entry, &|record| {
                !std::mem::replace(&mut record.is_archived, true)
            })
            .await?;
        }
        entry.is_reconciled.store(true, SeqCst);
        Ok(())
    }

    /// Deletes an ended job with its tasks and holds. The caller holds [`Entry::changing`].
    pub(super) async fn delete(&self, entry: &Arc<Entry>) -> Result<(), Error> {
        let id = &entry.id;
        // After a deletion, a submission with the same key is a new job of the same ID.
        if !self
            .entries
            .lock()
            .get(id)
            .is_some_and(|listed| Arc::ptr_eq(listed, entry))
        {
            return Ok(());
        }

        let mark = |record: &mut Record| {
            record.is_archived = true;
            !std::mem::replace(&mut record.is_removed, true)
        };
        self.update(entry, &mark).await?;

        // The mark stops the job's coordinator.
        let _coordinating = entry.coordinating.lock().await;
        if !entry.is_reconciled.load(SeqCst) {
            self.cancel_tasks(entry).await?;
        }
        self.log.release(self.holds_of(entry)?).await?;

        let _writing = self.writing.lock().await;
        self.write(vec![
            JobRows::write(id, None),
            Archive::write(id, None),
            Specs::write(id, None),
        ])
        .await?;
        self.entries.lock().remove(id);
        entry.usage.clear();
        Ok(())
    }

    pub(super) async fn cancel_tasks(&self, entry: &Entry) -> Result<(), Error> {
        let tasks = self.log.unfinished_tasks().await?.remove(&entry.id);
        executor::cancel(self.jobs.cluster()?, tasks.unwrap_or_default()).await;
        Ok(())
    }

    /// The holds of a job's inputs, result and checkpoints.
    pub(super) fn holds_of(&self, entry: &Entry) -> Result<Vec<Hold>, Error> {
        let mut holds = self.log.holds(&entry.owner())?;
        for number in 0..2 {
            holds.extend(self.log.holds(&checkpoint::owner(&entry.id, number))?);
        }
        Ok(holds)
    }

    /// The CIDs of the inputs in [`Record::borrowed`].
    fn borrowed_inputs(&self, record: &Record) -> Result<Vec<Cid>, Error> {
        if record.borrowed.is_empty() {
            return Ok(Vec::new());
        }

        let mut job = self.spec(&record.status.id)?.job;
        let inputs = job.inputs();
        Ok(record
            .borrowed
            .iter()
            .filter_map(|position| cid::parse(inputs.get(*position)?).ok())
            .collect())
    }
}

fn is_ready_for_archive(record: &Record, now_ms: u64) -> bool {
    !record.is_archived
        && record
            .status
            .ended_ms
            .is_some_and(|ended_ms| ended_ms + ARCHIVE_AFTER_MS < now_ms)
}

/// Whether an ended job still needs one of its holds.
fn is_needed(record: &Record, borrowed: &[Cid], hold: &Hold) -> bool {
    match Owner::parse(&hold.id.owner) {
        Owner::Checkpoint { .. } => record.checkpoint.is_some_and(|(_, root)| root == hold.cid),
        _ if record.status.cid == Some(hold.cid.to_string()) => true,
        // Members would keep looking for an input that none has copied.
        _ => record.has_input && !borrowed.contains(&hold.cid),
    }
}
