//! Keeps a running job's content from garbage collection on the node that runs it.
//!
//! A job may wait for days, so it holds roots. An `adding()` guard protects every block that the node stores meanwhile,
//! and is held only during a local write.

use std::{collections::HashMap, future::poll_fn, sync::Mutex, task::Poll};

use futures::FutureExt;

use super::{
    Error, Jobs, lock,
    quota::{Charge, Quota},
};
use crate::{
    base::Cid,
    content::{Content, ContentError, PinProgress},
    store::pins::HoldGuard,
};

/// The roots that a job needs until its end.
#[derive(Default)]
pub struct Holds<'a> {
    roots: Mutex<HashMap<Cid, HoldGuard>>,
    /// The quota of the job's submitter, and the charge for the job's results.
    quota: Option<(&'a Quota, &'a Charge)>,
}

impl<'a> Holds<'a> {
    pub fn new(quota: Option<&'a Quota>, results: &'a Charge) -> Self {
        Holds { roots: Mutex::default(), quota: quota.map(|quota| (quota, results)) }
    }

    /// Returns whether the root is new.
    pub fn insert(&self, root: Cid, hold: HoldGuard) -> bool {
        lock(&self.roots).insert(root, hold).is_none()
    }

    /// Fetches a task's result, and holds it if it is complete and within the quota.
    pub async fn fetch(&self, content: &Content, result: Cid) -> Result<(), Error> {
        if lock(&self.roots).contains_key(&result) {
            return Ok(());
        }

        let hold = content.hold(result).await?;
        let Some((quota, results)) = self.quota else {
            fetch_held(content, result).await?;
            self.insert(result, hold);
            return Ok(());
        };

        let charge = fetch_within(quota, content, result).await?;
        if self.insert(result, hold) {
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

/// Fetches a DAG whose root the caller holds; returns its bytes.
pub async fn fetch_held(content: &Content, root: Cid) -> Result<u64, ContentError> {
    let progress = PinProgress::default();
    content.fetch_counted(&root, &progress).boxed().await?;
    Ok(progress.bytes())
}

/// As [`fetch_held`], but stops as soon as the blocks exceed the quota.
pub async fn fetch_within(quota: &Quota, content: &Content, root: Cid) -> Result<Charge, Error> {
    let progress = PinProgress::default();
    let charge = quota.total.charge(0);
    let mut fetching = content.fetch_counted(&root, &progress).boxed();

    let counting = poll_fn(|context| -> Poll<Result<(), Error>> {
        let fetched = fetching.poll_unpin(context);
        charge.set(progress.bytes());
        quota.check()?;
        fetched.map_err(Error::from)
    });
    counting.await?;

    Ok(charge)
}
