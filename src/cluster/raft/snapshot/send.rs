//! Sends a snapshot to another master and rebuilds it if its file is damaged.

use std::{io, os::unix::fs::FileExt, pin::pin, sync::Arc, time::Duration};

use futures::{
    Stream, StreamExt,
    io::{ReadHalf, WriteHalf},
    stream,
};
use openraft::errors::RPCError;
use tokio::{sync::mpsc, time::timeout};

use ipfs_kit_base::{frame, spawn_blocking};

use crate::raft::{
    link::BoxDuplex,
    network::{NetworkClient, Rpc, SnapshotStream, network_error, read_response, unreachable},
    snapshot_messages::{
        CHUNK_BYTES, MAX_MESSAGE_BYTES, SnapshotChunk, SnapshotHead, SnapshotOffer, SnapshotReply,
    },
    state_machine::SnapshotOf,
    types::{SnapshotMetaOf, TypeConfig, VoteOf},
    wire::RaftResponse,
};

use super::{SnapshotContent, SnapshotStore, format};

/// Time limit for writing a chunk, and for the next message of a receiver of version 1.1.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a receiver of version 1.0 to check and install the snapshot, without any progress
/// message.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Time limit for the receiver's reason after a failed write.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

impl NetworkClient {
    /// Sends a snapshot and returns the receiver's vote. The transfer has no total time limit,
    /// whatever openraft's is: it continues while it makes progress.
    pub(in crate::raft) async fn send_snapshot(
        &self,
        vote: VoteOf,
        snapshot: SnapshotOf,
    ) -> Rpc<VoteOf> {
        let SnapshotOf {
            meta,
            snapshot: file,
        } = snapshot;
        let store = file.store;
        let Some(content) = file.content else {
            // openraft's next attempt gets the new snapshot from the state machine.
            return Err(unreachable(
                spawn_blocking(move || store.repair())
                    .await
                    .map_err(network_error)?,
            ));
        };

        let SnapshotStream {
            reader,
            mut writer,
            resumable,
        } = self.dial_snapshot().await?;
        let mut replies = pin!(replies(reader, resumable));
        store.transfer_started(self.target(), &meta, &content);

        // Announce the snapshot. A receiver of version 1.1 answers with the offset to resume at.
        let mut from = 0;
        if resumable {
            let offered = content.clone();
            let hash = spawn_blocking(move || format::hash(&offered.file, offered.bytes))
                .await
                .map_err(network_error)?;
            let hash = match hash {
                Ok(hash) => hash,
                Err(error) => return Err(repair(store, &meta, &error).await?),
            };

            let offer = SnapshotOffer {
                vote,
                last: meta.last_log_id,
                bytes: content.bytes,
                hash,
            };
            frame::write(&mut writer, &offer)
                .await
                .map_err(network_error)?;
            from = match next_reply(&mut replies, STEP_TIMEOUT).await? {
                SnapshotReply::From(from) if from <= content.bytes => from,
                SnapshotReply::Installed(vote) => {
                    store.transfer_finished(self.target(), &meta);
                    return Ok(vote);
                }
                _ => return Err(network_error("the response does not match the request")),
            };
        } else {
            let head = SnapshotHead {
                vote,
                meta: meta.clone(),
                bytes: content.bytes,
            };
            frame::write(&mut writer, &head)
                .await
                .map_err(network_error)?;
        }

        let (to, mut chunks) = mpsc::channel(2);
        let offered_meta = meta.clone();
        let reading = spawn_blocking(move || read(&content, &offered_meta, from, to));
        while let Some(data) = chunks.recv().await {
            send_chunk(&mut writer, &mut replies, data).await?;
            store.sent_chunk();
        }
        if let Err(error) = reading.await.map_err(network_error)? {
            return Err(repair(store, &meta, &error).await?);
        }

        // Wait while the receiver checks and installs the snapshot.
        let response_timeout = if resumable {
            STEP_TIMEOUT
        } else {
            INSTALL_TIMEOUT
        };
        loop {
            match next_reply(&mut replies, response_timeout).await? {
                SnapshotReply::Working => {}
                SnapshotReply::Installed(vote) => {
                    store.transfer_finished(self.target(), &meta);
                    return Ok(vote);
                }
                _ => return Err(network_error("the response does not match the request")),
            }
        }
    }
}

/// Writes one chunk. If that fails, the error has the receiver's reason, if it sent one.
async fn send_chunk(
    writer: &mut WriteHalf<BoxDuplex>,
    replies: &mut (impl Stream<Item = Rpc<SnapshotReply>> + Unpin),
    data: Vec<u8>,
) -> Rpc<()> {
    let chunk = SnapshotChunk::new(data);
    let write_error = match timeout(STEP_TIMEOUT, frame::write(writer, &chunk)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "timed out sending a chunk of the snapshot".into(),
    };

    // A receiver that refuses the snapshot sends the reason before it closes the stream.
    match timeout(REASON_TIMEOUT, replies.next()).await {
        Ok(Some(Ok(SnapshotReply::Refused(reason)))) => Err(unreachable(reason)),
        _ => Err(unreachable(write_error)),
    }
}

/// Replaces a damaged snapshot; returns the error that ends this attempt.
async fn repair(
    store: Arc<SnapshotStore>,
    meta: &SnapshotMetaOf,
    error: &io::Error,
) -> Rpc<RPCError<TypeConfig>> {
    store.mark_damaged(meta, error);
    Ok(unreachable(
        spawn_blocking(move || store.repair())
            .await
            .map_err(network_error)?,
    ))
}

/// The next reply; a refusal is an error.
async fn next_reply(
    replies: &mut (impl Stream<Item = Rpc<SnapshotReply>> + Unpin),
    response_timeout: Duration,
) -> Rpc<SnapshotReply> {
    match timeout(response_timeout, replies.next()).await {
        Ok(Some(Ok(SnapshotReply::Refused(reason)))) => Err(unreachable(reason)),
        Ok(Some(reply)) => reply,
        Ok(None) => Err(unreachable("the stream ended early")),
        Err(_) => Err(unreachable("timed out waiting for a response")),
    }
}

/// The receiver's messages; those of version 1.0 are converted to version 1.1.
fn replies(reader: ReadHalf<BoxDuplex>, resumable: bool) -> impl Stream<Item = Rpc<SnapshotReply>> {
    stream::unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        let reply = if resumable {
            match frame::read(&mut reader, MAX_MESSAGE_BYTES).await {
                Ok(reply) => Ok(reply?),
                Err(e) => Err(network_error(e)),
            }
        } else {
            match read_response(&mut reader).await {
                Ok(RaftResponse::Installed(vote)) => Ok(SnapshotReply::Installed(vote)),
                Ok(RaftResponse::Refused(reason)) => Ok(SnapshotReply::Refused(reason)),
                Ok(_) => Err(network_error("the response does not match the request")),
                Err(e) => Err(network_error(e)),
            }
        };

        let rest = reply.is_ok().then_some(reader);
        Some((reply, rest))
    })
}

/// Reads the file from byte `from` on into `to`. A transfer from the start checks the file, and
/// holds back the last chunk until all of it is valid, because a damaged snapshot stops receivers
/// of version 1.0. A receiver that resumes checks the file itself. Errors are about the file.
/// Blocks.
fn read(
    content: &SnapshotContent,
    meta: &SnapshotMetaOf,
    from: u64,
    to: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    let mut chunks = ChunkReader {
        content,
        at: from,
        last: Vec::new(),
        to,
        is_closed: false,
    };

    let read = if from == 0 {
        format::check_from(&mut chunks).and_then(|found| {
            if found == *meta && chunks.at == content.bytes {
                Ok(())
            } else {
                Err(format::damaged(
                    "the file is not the snapshot that was offered",
                ))
            }
        })
    } else {
        io::copy(&mut chunks, &mut io::sink()).map(drop)
    };

    if chunks.is_closed {
        return Ok(());
    }
    read?;
    chunks.send_last();
    Ok(())
}

/// A reader that also sends the bytes it has read, one chunk behind.
struct ChunkReader<'c> {
    content: &'c SnapshotContent,
    at: u64,
    last: Vec<u8>,
    to: mpsc::Sender<Vec<u8>>,
    /// Whether the receiver was dropped.
    is_closed: bool,
}

impl ChunkReader<'_> {
    fn send_last(&mut self) {
        let piece = std::mem::take(&mut self.last);
        if !piece.is_empty() && self.to.blocking_send(piece).is_err() {
            self.is_closed = true;
        }
    }
}

impl io::Read for ChunkReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = into
            .len()
            .min(CHUNK_BYTES)
            .min((self.content.bytes - self.at) as usize);
        self.content.file.read_exact_at(&mut into[..len], self.at)?;

        if self.last.len() + len > CHUNK_BYTES {
            self.send_last();
        }
        if self.is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }

        self.last.extend_from_slice(&into[..len]);
        self.at += len as u64;
        Ok(len)
    }
}
