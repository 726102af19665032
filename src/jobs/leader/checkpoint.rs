//! Keeps a job's content as cluster pins. A checkpoint is a folder with the journal and a link to
//! each result so far.

use std::time::Duration;

use futures::FutureExt;

use ipfs_kit_base::{
    Cid, PeerId, alongside,
    dag::{DagPath, read::DirEntry},
    retry::{self, Retry, is_transient},
};
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_member::catalog::Owner;

use super::{Entry, Leader, Record};
use crate::{
    Error, from_json,
    holds::{Holds, fetch_held, measure},
    journal::Journal,
    to_json,
};

const JOURNAL: &str = "journal.json";
const MAX_JOURNAL_BYTES: u64 = 256 * 1024 * 1024;
/// The timeout for fetching one block of a checkpoint.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long replication may take before the job's status reports that it is waiting.
const WAITING_REPORT_DELAY: Duration = Duration::from_secs(3);

/// The pin owner of checkpoint `number`. Two owners alternate, so that one checkpoint stays pinned
/// while the next is copied.
pub(super) fn owner(job: &str, number: u64) -> Owner {
    Owner::Checkpoint {
        job: job.into(),
        slot: (number % 2) as u8,
    }
}

/// The complete replicas of a root.
pub(super) struct Copies {
    pub holders: Vec<PeerId>,
    /// The replication target, capped at the number of assigned members.
    pub wanted: usize,
}

impl Leader {
    /// Pins content in the cluster, and waits until every member that is able to has made its copy.
    pub(super) async fn replicate(
        &self,
        entry: &Entry,
        owner: &Owner,
        cid: Cid,
    ) -> Result<Copies, Error> {
        let cluster = self.jobs.cluster()?;
        let mut retry = Retry::new(retry::SERVICE);
        while let Err(error) = self.log.hold(owner, cid).boxed().await {
            if !is_transient(&error) {
                return Err(error.into());
            }
            *entry.waiting.lock() = Some(error.to_string());
            retry.wait().await;
        }

        let report = async {
            tokio::time::sleep(WAITING_REPORT_DELAY).await;
            *entry.waiting.lock() = Some(format!(
                "members are copying {cid}; see `ipfs-kit cluster pin status {cid}` for progress"
            ));
        };
        let copied = alongside(cluster.wait_for_copies(cid).boxed(), Some(report)).await;
        *entry.waiting.lock() = None;

        let status = copied?;
        let holders = status
            .replicas
            .iter()
            .filter(|copy| copy.is_pinned())
            .map(|copy| copy.peer)
            .collect();
        Ok(Copies {
            holders,
            wanted: status.replicas.len().min(status.target as usize),
        })
    }

    /// Like [`Leader::replicate`], but also fetches the input to this node if only the job's author
    /// would have it.
    pub(super) async fn replicate_input(
        &self,
        entry: &Entry,
        cid: Cid,
        author: PeerId,
    ) -> Result<(), Error> {
        let content = &self.jobs.content;

        // A leecher may be connected to masters only.
        if self.log.is_leecher(&author)
            && !matches!(self.jobs.cluster()?.pin_status(cid).await, Ok(Some(_)))
            && self.has_space_for(cid).await?
        {
            fetch_held(content, cid).await?;
        }

        if self.replicate(entry, &entry.owner(), cid).await?.holders == [author]
            && self.has_space_for(cid).await?
        {
            fetch_held(content, cid).await?;
        }
        Ok(())
    }

    /// Whether an input may be fetched into this node's store. Members copy a larger one directly
    /// from its source.
    pub(super) async fn has_space_for(&self, input: Cid) -> Result<bool, Error> {
        let bytes = self.jobs.link("", input).await?.0.tsize;
        Ok(!self.jobs.content.is_in_spread_pin(input).boxed().await
            && self.jobs.has_space_for(bytes).await)
    }

    /// Replaces the checkpoint. `journal` must continue the one that [`Leader::restore`] has
    /// returned.
    pub(super) async fn save(&self, entry: &Entry, journal: Journal) -> Result<(), Error> {
        let jobs = &self.jobs;
        let write = async {
            let file = jobs.put_file(JOURNAL, to_json(&journal)).await?;
            entry.usage.journal.set(file.tsize);

            let link = |(name, (cid, tsize)): (String, _)| DirEntry {
                name: name.into(),
                cid,
                tsize,
            };
            let links: Vec<_> = journal
                .results
                .into_iter()
                .map(link)
                .chain([file])
                .collect();
            Ok(jobs.content.put_directory(&links, &jobs.import).await?.0)
        };
        let (cid, _hold) = jobs.write_held(write.boxed()).await?;

        let previous = entry.record.borrow().checkpoint;
        if previous.is_some_and(|(_, same)| same == cid) {
            return Ok(());
        }

        let number = previous.map_or(0, |(number, _)| number + 1);
        let next = owner(&entry.id, number);
        // An interrupted save may have left a pin.
        self.log.release(self.log.holds(&next)?).await?;
        self.replicate(entry, &next, cid).await?;

        let replace = |record: &mut Record| record.checkpoint.replace((number, cid)) == previous;
        if self.update(entry, &replace).await? {
            self.log
                .release(self.log.holds(&owner(&entry.id, number + 1))?)
                .await?;
        }
        Ok(())
    }

    /// Releases a job's checkpoint and results, for `job retry --from-scratch`.
    pub(super) async fn discard_results(&self, entry: &Entry) -> Result<(), Error> {
        let inputs = self
            .jobs
            .resolve_inputs(&mut self.spec(&entry.id)?.job)
            .await?;
        let mut holds = self.holds_of(entry)?;
        holds.retain(|hold| !inputs.contains(&hold.cid));
        self.log.release(holds).await?;

        entry.usage.results.set(0);
        let discard = |record: &mut Record| {
            record.checkpoint = None;
            std::mem::take(&mut record.from_scratch)
        };
        self.update(entry, &discard).await.map(drop)
    }

    /// Reads the journal of the last checkpoint, without its results.
    pub(super) async fn read_journal(
        &self,
        entry: &Entry,
        timeout: Duration,
    ) -> Result<Journal, Error> {
        let Some((_, cid)) = entry.record.borrow().checkpoint else {
            return Ok(Journal::default());
        };
        let path = DagPath::parse(&format!("{cid}/{JOURNAL}")).map_err(ContentError::from)?;
        from_json(
            self.jobs
                .content
                .with_timeout(timeout)
                .cat_all(path, MAX_JOURNAL_BYTES)
                .await?,
        )
    }

    /// Restores the journal with its results, and fetches them if they are small. Retries without
    /// limit: only a user can tell that the checkpoint's holders will not return.
    pub(super) async fn restore(&self, entry: &Entry, holds: &Holds<'_>) -> Journal {
        let Some((_, cid)) = entry.record.borrow().checkpoint else {
            entry.usage.results.set(0);
            return Journal::default();
        };

        let id = &entry.id;
        let waiting = format!(
            "the leader is fetching checkpoint {cid}; if it is lost, run \
             `ipfs-kit job cancel {id}` and `ipfs-kit job retry {id} --from-scratch`"
        );
        *entry.waiting.lock() = Some(waiting.clone());

        let mut retry = Retry::new(retry::BACKGROUND);
        loop {
            match self.read_checkpoint(entry, cid, holds).boxed().await {
                Ok(journal) => {
                    *entry.waiting.lock() = None;
                    return journal;
                }
                Err(error) => {
                    warn!(job = id, %error, "failed to read a job's checkpoint; retrying");
                    *entry.waiting.lock() =
                        Some(format!("{waiting}. The last attempt failed: {error}"));
                }
            }
            retry.wait().await;
        }
    }

    async fn read_checkpoint(
        &self,
        entry: &Entry,
        root: Cid,
        holds: &Holds<'_>,
    ) -> Result<Journal, Error> {
        let content = self.jobs.content.with_timeout(RESTORE_TIMEOUT);
        holds.insert(root, content.hold(root).await?);

        let declared = match &holds.remote {
            Some(remote) => remote.place(&content, root).boxed().await?,
            None => None,
        };
        let is_copied = declared.is_some()
            && self
                .jobs
                .cluster()?
                .pin_status(root)
                .boxed()
                .await?
                .is_some_and(|status| status.complete() > 0);

        // A DAG can declare any size, so a job with a quota has its blocks counted.
        let bytes = match declared {
            Some(bytes) if is_copied && entry.terms.account.is_none() => bytes,
            Some(_) => measure(&content, root).await?,
            None => fetch_held(&content, root).await?,
        };
        entry
            .usage
            .results
            .set(bytes.saturating_sub(entry.usage.journal.bytes()));

        let mut journal = self.read_journal(entry, RESTORE_TIMEOUT).await?;
        for DirEntry { name, cid, tsize } in content.directory_links(root).await? {
            journal
                .results
                .insert(String::from_utf8_lossy(&name).into(), (cid, tsize));
        }
        journal.results.remove(JOURNAL);
        Ok(journal)
    }
}
