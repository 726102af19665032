//! Receives a snapshot from another master: openraft gets it only after the whole file is checked.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
    pin::pin,
    time::Duration,
};

use futures::io::{ReadHalf, WriteHalf};
use openraft::{Snapshot, async_runtime::WatchReceiver};
use tokio::time::{sleep, timeout};

use ipfs_kit_base::{frame, random};
use ipfs_kit_store::Batch;

use crate::raft::{
    link::BoxDuplex,
    server::{READ_TIMEOUT, RaftServer, read_message, text},
    snapshot_messages::{
        CHUNK_BYTES, MAX_MESSAGE_BYTES, SnapshotChunk, SnapshotHead, SnapshotOffer, SnapshotReply,
    },
    types::{LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf},
    wire::MAX_FRAME_BYTES,
};

use super::{
    SnapshotFile, format,
    partial::{OpenPartial, ReceivePermit},
};

/// Largest snapshot received, in bytes.
const MAX_SNAPSHOT_BYTES: u64 = 64 << 30;
/// The limit of a chunk's frame: its data, and a margin for the encoding.
const MAX_CHUNK_FRAME_BYTES: usize = CHUNK_BYTES + 1024;
/// Time limit for the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stream waits for the [`ReceivePermit`] of the one before it.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of progress messages while a snapshot is checked and installed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A snapshot that another master offers.
struct Offered {
    vote: VoteOf,
    last: Option<LogIdOf>,
    bytes: u64,
    name: String,
}

/// A snapshot that is completely received and checked.
struct Verified {
    path: PathBuf,
    meta: SnapshotMetaOf,
    /// The batch that replaces the state.
    batch: Batch,
}

type Reader = ReadHalf<BoxDuplex>;
type Writer = WriteHalf<BoxDuplex>;

impl RaftServer {
    /// Protocol version 1.0: receives a whole snapshot.
    pub(in crate::raft) async fn receive_snapshot(
        &self,
        reader: &mut Reader,
    ) -> Result<VoteOf, String> {
        let head: SnapshotHead = read_message(reader, MAX_FRAME_BYTES).await?;
        let name = format!("whole-{:016x}", random::u64());
        let offered = Offered {
            vote: head.vote,
            last: head.meta.last_log_id,
            bytes: head.bytes,
            name,
        };
        // This version has no response before the last chunk, not even for a newer leader.
        self.validate(&offered)?;

        let snapshots = self.machine.snapshots();
        let mut permit = snapshots
            .partial
            .acquire(PERMIT_TIMEOUT)
            .await
            .ok_or("another snapshot is being received")?;
        let verified = self.receive(&offered, &mut permit, reader, None).await?;
        self.install(offered.vote, verified).await
    }

    /// Protocol version 1.1: resumes a transfer.
    pub(in crate::raft) async fn resume_snapshot(
        &self,
        reader: &mut Reader,
        writer: &mut Writer,
    ) -> Result<(), String> {
        let reply = match self.resume(reader, writer).await {
            Ok(vote) => SnapshotReply::Installed(vote),
            Err(reason) => SnapshotReply::Refused(reason),
        };
        send_reply(writer, &reply).await?;

        // Read the data in transit, because a reset could lose the reply.
        let drain =
            async { while let Ok(Some(_)) = frame::read_bytes(reader, MAX_FRAME_BYTES).await {} };
        let _ = timeout(READ_TIMEOUT, drain).await;
        Ok(())
    }

    async fn resume(&self, reader: &mut Reader, writer: &mut Writer) -> Result<VoteOf, String> {
        let offer: SnapshotOffer = read_message(reader, MAX_MESSAGE_BYTES).await?;
        let offered = Offered {
            vote: offer.vote,
            last: offer.last,
            bytes: offer.bytes,
            name: offer.name(),
        };

        if let Some(vote) = self.validate(&offered)? {
            return Ok(vote);
        }
        if offered.last <= self.machine.applied() {
            // openraft then only records the leader and changes no data.
            let meta = SnapshotMetaOf {
                last_log_id: offered.last,
                last_membership: StoredMembershipOf::default(),
            };
            return self.pass_to_raft(offered.vote, meta, None).await;
        }

        let snapshots = self.machine.snapshots();
        let mut permit = snapshots
            .partial
            .acquire(PERMIT_TIMEOUT)
            .await
            .ok_or("another snapshot is being received")?;
        let verified = self
            .receive(&offered, &mut permit, reader, Some(&mut *writer))
            .await?;
        with_progress(writer, self.install(offered.vote, verified)).await?
    }

    /// Validates the offer. Returns this node's vote if it is newer than the sender's, so that
    /// nothing is transferred.
    fn validate(&self, offered: &Offered) -> Result<Option<VoteOf>, String> {
        if offered.bytes > MAX_SNAPSHOT_BYTES {
            return Err(format!(
                "a snapshot of {} bytes is over the limit",
                offered.bytes
            ));
        }
        // openraft panics if the snapshot is newer than the vote.
        if offered
            .last
            .is_some_and(|id| id.leader_id > offered.vote.leader_id)
        {
            return Err("the snapshot is newer than its sender's vote".into());
        }

        let vote = self.raft.metrics().borrow_watched().vote;
        Ok((vote > offered.vote).then_some(vote))
    }

    /// Logs a refusal because of the snapshot's content or the disk.
    fn log_refusal<T>(&self, result: Result<T, String>) -> Result<T, String> {
        if let Err(reason) = &result {
            self.machine.snapshots().report_refusal(Some(reason));
        }
        result
    }

    /// Receives and checks the file. With a `writer`, resumes an earlier transfer.
    async fn receive(
        &self,
        offered: &Offered,
        permit: &mut ReceivePermit<'_>,
        reader: &mut Reader,
        mut writer: Option<&mut Writer>,
    ) -> Result<Verified, String> {
        let store = self.machine.snapshots().clone();
        let name = offered.name.clone();
        let bytes = offered.bytes;
        let opened = blocking(move || {
            let partial = store.partial.open(&name)?;

            // Space for the file, for the new state, and for as much again until that has replaced
            // the old state.
            let needed = bytes.saturating_mul(3).saturating_sub(partial.received);
            if let Err(full) = store.check_free_space(needed) {
                // Without partial files there may be disk space for the next attempt.
                store.partial.clear()?;
                return Err(full);
            }
            Ok(partial)
        });
        let OpenPartial {
            path,
            mut file,
            mut received,
        } = self.log_refusal(opened.await)?;
        let mut part = PartialFile {
            path: path.clone(),
            keep: writer.is_some(),
        };

        if let Some(writer) = &mut writer {
            send_reply(writer, &SnapshotReply::From(received)).await?;
        }

        while received < bytes {
            let read = timeout(
                CHUNK_TIMEOUT,
                frame::read::<_, SnapshotChunk>(reader, MAX_CHUNK_FRAME_BYTES),
            );
            let chunk = tokio::select! {
                chunk = read => chunk.map_err(text)?.map_err(text)?.ok_or("the stream ended early")?,
                () = permit.superseded() => return Err("superseded by a newer transfer".into()),
            };
            if crc32fast::hash(&chunk.data) != chunk.crc {
                return Err("a chunk of the snapshot was damaged in transit".into());
            }
            received += chunk.data.len() as u64;
            if received > bytes {
                part.keep = false;
                return Err("the snapshot is larger than offered".into());
            }

            let written = blocking(move || file.write_all(&chunk.data).map(|()| file)).await;
            // A failed write may have appended a part of the chunk.
            part.keep &= written.is_ok();
            file = self.log_refusal(written)?;
            trace!(snapshot_step = "a chunk is written", have = received);
        }

        let from = path.clone();
        let load = blocking(move || {
            file.sync_all()?;
            format::load(&from)
        });
        let loaded = match writer {
            Some(writer) => with_progress(writer, load).await?,
            None => load.await,
        };

        // A file that fails the checks must not be resumed.
        part.keep = false;
        let (meta, batch) = self.log_refusal(loaded)?;
        if meta.last_log_id != offered.last {
            return Err("the snapshot is not the one that was offered".into());
        }

        part.keep = true;
        self.machine.snapshots().report_refusal(None);
        Ok(Verified { path, meta, batch })
    }

    async fn install(&self, vote: VoteOf, verified: Verified) -> Result<VoteOf, String> {
        let Verified { path, meta, batch } = verified;
        let vote = self.pass_to_raft(vote, meta, Some((path, batch))).await;

        // The file still has this name only if openraft did not need it. Other transfers will not
        // be resumed.
        if let Err(error) = self.machine.snapshots().partial.clear() {
            warn!(%error, "failed to remove partially received snapshots");
        }
        vote
    }

    /// Passes a snapshot to openraft, and returns this node's vote.
    async fn pass_to_raft(
        &self,
        vote: VoteOf,
        meta: SnapshotMetaOf,
        received: Option<(PathBuf, Batch)>,
    ) -> Result<VoteOf, String> {
        let store = self.machine.snapshots().clone();
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotFile {
                store,
                content: None,
                received,
            },
        };
        Ok(self
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(text)?
            .vote)
    }
}

/// A partial file, removed on drop unless `keep` is set.
struct PartialFile {
    path: PathBuf,
    keep: bool,
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.keep {
            let _ = fs::remove_file(&self.path);
        }
    }
}

async fn send_reply(writer: &mut Writer, reply: &SnapshotReply) -> Result<(), String> {
    frame::write(writer, reply).await.map_err(text)
}

/// Runs `work` and sends progress messages meanwhile.
async fn with_progress<T>(writer: &mut Writer, work: impl Future<Output = T>) -> Result<T, String> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return Ok(result),
            () = sleep(PROGRESS_INTERVAL) => send_reply(writer, &SnapshotReply::Working).await?,
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    ipfs_kit_base::spawn_blocking(work)
        .await
        .map_err(text)?
        .map_err(text)
}
