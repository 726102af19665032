//! Protects a running job's content from garbage collection on the node that runs the job.
//!
//! A job may wait for days, so it holds roots. An `adding()` guard protects every block that the
//! node stores meanwhile, and is held only during a local write.

use std::{collections::HashMap, future::poll_fn, task::Poll};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_ipfs::content::{Content, ContentError, PinProgress};
use ipfs_kit_store::pins::HoldGuard;

use super::{
    Error, Jobs,
    quota::{Charge, Quota},
    remote::Remote,
};

/// The roots that a job needs until its end.
#[derive(Default)]
pub(crate) struct Holds<'a> {
    roots: Mutex<HashMap<Cid, HoldGuard>>,
    /// The quota of the job's submitter, and the charge for the job's results.
    quota: Option<(&'a Quota, &'a Charge)>,
    /// `None` if this node has to store all results.
    pub remote: Option<Remote>,
    /// The result of each chunk by its journal key, kept in case the stage has to run again.
    chunks: Mutex<HashMap<String, Option<Cid>>>,
}

impl<'a> Holds<'a> {
    pub(crate) fn new(quota: Option<(&'a Quota, &'a Charge)>, remote: Option<Remote>) -> Self {
        Holds {
            quota,
            remote,
            ..Holds::default()
        }
    }

    /// Keeps `hold` until the job ends. Returns whether the root is new.
    pub(crate) fn insert(&self, root: Cid, hold: HoldGuard) -> bool {
        self.roots.lock().insert(root, hold).is_none()
    }

    /// The tracker of remote results, once any result has been left on another member.
    pub(crate) fn active_remote(&self) -> Option<&Remote> {
        self.remote.as_ref().filter(|remote| remote.is_active())
    }

    /// The number of remote results that were lost so far.
    pub(crate) fn losses(&self) -> usize {
        self.remote.as_ref().map_or(0, Remote::losses)
    }

    pub(crate) fn is_lost(&self, result: &Cid) -> bool {
        self.remote
            .as_ref()
            .is_some_and(|remote| remote.is_lost(result))
    }

    /// Records a chunk's result for [`Holds::surviving_result`].
    pub(crate) fn note_chunk(&self, key: &str, result: Option<Cid>) {
        if self.remote.is_some() {
            self.chunks.lock().insert(key.to_owned(), result);
        }
    }

    /// The earlier result of a chunk, if the stage is rerun after a loss and this result survived.
    /// The inner `None` is a chunk without output.
    pub(crate) fn surviving_result(&self, key: &str) -> Option<Option<Cid>> {
        let result = *self.chunks.lock().get(key)?;
        (self.losses() > 0 && result.is_none_or(|result| !self.is_lost(&result))).then_some(result)
    }

    /// Fetches and holds an earlier result. Fails if it is incomplete or exceeds the quota.
    pub(crate) async fn fetch(&self, content: &Content, result: Cid) -> Result<(), Error> {
        self.fetch_from(content, result, None).await
    }

    /// Fetches a result and holds it, or leaves it on the `worker` that has just produced it.
    pub(crate) async fn fetch_from(
        &self,
        content: &Content,
        result: Cid,
        worker: Option<PeerId>,
    ) -> Result<(), Error> {
        if self.losses() == 0 && self.roots.lock().contains_key(&result) {
            return Ok(());
        }

        let hold = content.hold(result).await?;
        let remote = match &self.remote {
            Some(remote) => remote
                .place(content, result)
                .boxed()
                .await?
                .map(|bytes| (remote, bytes)),
            None => None,
        };

        // A remote result is read only to verify it or to count its bytes.
        let progress = PinProgress::default();
        let is_trusted = worker.is_some() && self.quota.is_none() && !self.is_lost(&result);
        let reading = match remote {
            Some(_) if is_trusted => std::future::ready(Ok(())).boxed(),
            Some(_) => content.read_counted(result, &progress).boxed(),
            None => content.fetch_counted(&result, &progress).boxed(),
        };
        let charge = match self.quota {
            Some((quota, _)) => Some(within_quota(quota, &progress, reading).await?),
            None => reading.await.map(|()| None)?,
        };

        if let Some((remote, bytes)) = remote {
            remote.insert(result, worker, bytes);
        }
        if self.insert(result, hold)
            && let (Some((_, results)), Some(charge)) = (self.quota, charge)
        {
            results.absorb(charge);
        }
        Ok(())
    }
}

impl Jobs {
    /// Awaits the write of a new root, and holds it. The write must not wait for the network.
    pub(super) async fn write_held(
        &self,
        write: impl Future<Output = Result<Cid, ContentError>>,
    ) -> Result<(Cid, HoldGuard), ContentError> {
        let _adding = self.content.repo().blocks().adding();
        let root = write.await?;
        Ok((root, self.content.hold(root).await?))
    }
}

/// Fetches a DAG whose root the caller holds, and returns its size in bytes.
pub(crate) async fn fetch_held(content: &Content, root: Cid) -> Result<u64, ContentError> {
    let progress = PinProgress::default();
    content.fetch_counted(&root, &progress).boxed().await?;
    Ok(progress.bytes())
}

/// Like [`fetch_held`], but stores no blocks.
pub(crate) async fn measure(content: &Content, root: Cid) -> Result<u64, ContentError> {
    let progress = PinProgress::default();
    content.read_counted(root, &progress).boxed().await?;
    Ok(progress.bytes())
}

/// Drives a DAG walk that reports to `progress`, and aborts it as soon as it exceeds the quota.
pub(crate) async fn within_quota(
    quota: &Quota,
    progress: &PinProgress,
    mut fetching: BoxFuture<'_, Result<(), ContentError>>,
) -> Result<Charge, Error> {
    let charge = quota.total.charge(0);

    let counting = poll_fn(|context| -> Poll<Result<(), Error>> {
        let fetched = fetching.poll_unpin(context);
        charge.set(progress.bytes());
        quota.check()?;
        fetched.map_err(Error::from)
    });
    counting.await?;

    Ok(charge)
}
