//! Keeps a job's content as cluster pins. A checkpoint is a folder with the journal and a link to each result so far.

use std::time::Duration;

use futures::FutureExt;

use super::{Entry, Leader, Record};
use crate::{
    base::{Cid, Kind, PeerId, time},
    cluster::catalog::Owner,
    content::ContentError,
    dag::{DagPath, read::DirEntry},
    jobs::{Error, from_json, journal::Journal, lock, run::is_passing, to_json},
};

const JOURNAL: &str = "journal.json";
const MAX_JOURNAL_BYTES: u64 = 256 * 1024 * 1024;
/// Time limit for a block of a checkpoint, whose holders may be starting too.
const RESTORE_LIMIT: Duration = Duration::from_secs(60);
/// The shortest and the longest pause between two looks at a pin's copies.
const POLL: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// After so long the job's status says that it waits for copies.
const SLOW: Duration = Duration::from_secs(3);

/// Two owners take turns, so that one checkpoint stays pinned while the next is copied.
fn owner(job: &str, number: u64) -> Owner {
    Owner::Checkpoint { job: job.into(), slot: (number % 2) as u8 }
}

impl Leader {
    /// Pins content in the cluster, and waits until every holder that can has a copy; returns those.
    pub(super) async fn keep(&self, entry: &Entry, owner: &Owner, cid: Cid) -> Result<Vec<PeerId>, Error> {
        let (cluster, began) = (&self.jobs.cluster, time::now());
        let mut status = None;
        loop {
            let asking = async {
                if status.is_none() {
                    cluster.hold_pins(owner, vec![cid], None).await?;
                }
                cluster.pin_status(cid).await
            };
            let asked = asking.boxed().await;
            match asked {
                Err(error) if is_passing(&error) => {}
                asked => status = asked?,
            }
            if let Some(status) = &status {
                let with = |state: &'static str| status.replicas.iter().filter(move |copy| copy.state == state);
                // One that is away with a reason has yet to report to a new leader.
                let away = with("away").filter(|copy| copy.reason.is_none()).count();
                let is_settled = status.complete() + with("failed").count() + away == status.replicas.len();
                if status.complete() >= status.target.max(1) as usize || is_settled && status.complete() > 0 {
                    *lock(&entry.waiting) = None;
                    return Ok(with("pinned").map(|copy| copy.peer).collect());
                }
                if let Some(copy) = with("failed").next().filter(|_| is_settled) {
                    let why = copy.reason.as_deref().unwrap_or("it has failed");
                    return Err(Error::refused(Kind::NotFound, format!("no member can copy {cid}: {why}")));
                }
            }
            if began.elapsed() > SLOW {
                *lock(&entry.waiting) =
                    Some(format!("members copy {cid}; 'ipfs-kit cluster pin status {cid}' says how far"));
            }
            tokio::time::sleep((began.elapsed() / 8).clamp(POLL.0, POLL.1)).await;
        }
    }

    /// As [`Leader::keep`], until the job's author is not the only member that has the input.
    pub(super) async fn keep_input(&self, entry: &Entry, owner: &Owner, cid: Cid, author: PeerId) -> Result<(), Error> {
        let content = &self.jobs.content;
        if author != content.repo().keypair().public().to_peer_id() {
            content.hint(&cid, author);
        }
        // A leecher may be connected to masters only.
        if self.log.is_leecher(&author) && !matches!(self.jobs.cluster.pin_status(cid).await, Ok(Some(_))) {
            content.fetch(&cid).boxed().await?;
        }
        if self.keep(entry, owner, cid).await? == [author] {
            content.fetch(&cid).boxed().await?;
        }
        Ok(())
    }

    pub(super) async fn save(&self, entry: &Entry, journal: Journal) -> Result<(), Error> {
        let jobs = &self.jobs;
        let mut links = vec![jobs.put_file(JOURNAL, to_json(&journal)).await?];
        links.extend(journal.results.into_iter().map(|(name, (cid, tsize))| DirEntry {
            name: name.into(),
            cid,
            tsize,
        }));
        let (cid, _) = jobs.content.put_directory(&links, &jobs.import).await?;
        let before = entry.record.borrow().checkpoint;
        if before.is_some_and(|(_, same)| same == cid) {
            return Ok(());
        }
        let number = before.map_or(0, |(number, _)| number + 1);
        let (next, former) = (owner(&entry.id, number), owner(&entry.id, number + 1));
        // An interrupted save may have left a pin.
        jobs.cluster.release_pins(&next, None).boxed().await?;
        self.keep(entry, &next, cid).await?;
        let name = |record: &mut Record| record.checkpoint.replace((number, cid)) == before;
        self.update(entry, &name).await?;
        Ok(jobs.cluster.release_pins(&former, None).boxed().await?)
    }

    pub(super) async fn release_checkpoints(&self, job: &str) -> Result<(), Error> {
        for number in 0..2 {
            self.jobs.cluster.release_pins(&owner(job, number), None).boxed().await?;
        }
        Ok(())
    }

    /// The journal of the last checkpoint, without its results.
    pub(super) async fn read_journal(&self, entry: &Entry, limit: Duration) -> Result<Journal, Error> {
        let Some((_, cid)) = entry.record.borrow().checkpoint else { return Ok(Journal::default()) };
        let path = DagPath::parse(&format!("{cid}/{JOURNAL}")).map_err(ContentError::from)?;
        from_json(self.jobs.content.with_timeout(limit).cat_all(path, MAX_JOURNAL_BYTES).await?)
    }

    /// The journal with its results, which this node then stores. Without them the job begins anew.
    pub(super) async fn restore(&self, entry: &Entry) -> Journal {
        let Some((_, cid)) = entry.record.borrow().checkpoint else { return Journal::default() };
        let reading = async {
            self.jobs.content.with_timeout(RESTORE_LIMIT).fetch(&cid).await?;
            let mut journal = self.read_journal(entry, RESTORE_LIMIT).await?;
            for DirEntry { name, cid, tsize } in self.jobs.content.directory_links(cid).await? {
                journal.results.insert(String::from_utf8_lossy(&name).into(), (cid, tsize));
            }
            journal.results.remove(JOURNAL);
            Ok::<_, Error>(journal)
        };
        *lock(&entry.waiting) = Some(format!("the leader fetches its checkpoint {cid}"));
        let read = reading.await;
        *lock(&entry.waiting) = None;
        read.inspect_err(|error| tracing::warn!(job = entry.id, %error, "a job's checkpoint is lost"))
            .unwrap_or_default()
    }
}
