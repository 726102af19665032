//! Sends a snapshot to another master and rebuilds it if its file is damaged.

use std::{io, os::unix::fs::FileExt, pin::pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, io::ReadHalf, stream};
use openraft::errors::RPCError;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    base::{frame, spawn_blocking},
    cluster::raft::{
        link::BoxDuplex,
        network::{NetworkClient, Rpc, broken, read_answer, unreachable},
        snapshot_messages::{
            CHUNK_BYTES, MAX_MESSAGE_BYTES, SnapshotChunk, SnapshotHead, SnapshotOffer,
            SnapshotReply,
        },
        state_machine::SnapshotOf,
        types::{SnapshotMetaOf, TypeConfig, VoteOf},
        wire::RaftResponse,
    },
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
    pub(in crate::cluster::raft) async fn send_snapshot(
        &self,
        vote: VoteOf,
        snapshot: SnapshotOf,
    ) -> Rpc<VoteOf> {
        let SnapshotOf {
            meta,
            snapshot: file,
        } = snapshot;
        let home = file.home;
        let Some(content) = file.content else {
            // openraft's next attempt gets the new snapshot from the state machine.
            return Err(unreachable(
                spawn_blocking(move || home.repair())
                    .await
                    .map_err(broken)?,
            ));
        };
        let (reader, mut writer, resumable) = self.dial_snapshot().await?;
        let mut replies = pin!(replies(reader, resumable));
        home.sending(self.target(), &meta, &content);
        let mut from = 0;
        if resumable {
            let offered = content.clone();
            let hash = spawn_blocking(move || format::hash(&offered.file, offered.bytes))
                .await
                .map_err(broken)?;
            let hash = match hash {
                Ok(hash) => hash,
                Err(error) => return Err(repair(home, &meta, &error).await?),
            };
            let offer = SnapshotOffer {
                vote,
                last: meta.last_log_id,
                bytes: content.bytes,
                hash,
            };
            frame::write(&mut writer, &offer).await.map_err(broken)?;
            from = match next(&mut replies, STEP_TIMEOUT).await? {
                SnapshotReply::From(from) if from <= content.bytes => from,
                SnapshotReply::Installed(vote) => {
                    home.sent(self.target(), &meta);
                    return Ok(vote);
                }
                _ => return Err(broken("the response does not match the request")),
            };
        } else {
            let head = SnapshotHead {
                vote,
                meta: meta.clone(),
                bytes: content.bytes,
            };
            frame::write(&mut writer, &head).await.map_err(broken)?;
        }
        let (to, mut chunks) = mpsc::channel(2);
        let offered_meta = meta.clone();
        let reading = spawn_blocking(move || read(&content, &offered_meta, from, to));
        while let Some(data) = chunks.recv().await {
            let chunk = SnapshotChunk::new(data);
            let failed = match timeout(STEP_TIMEOUT, frame::write(&mut writer, &chunk)).await {
                Ok(Ok(())) => {
                    home.sent_chunk();
                    continue;
                }
                Ok(Err(e)) => e.to_string(),
                Err(_) => "a chunk of the snapshot was not sent in time".into(),
            };
            // A receiver that refuses the snapshot sends the reason before it closes the stream.
            return match timeout(REASON_TIMEOUT, replies.next()).await {
                Ok(Some(Ok(SnapshotReply::Refused(why)))) => Err(unreachable(why)),
                _ => Err(unreachable(failed)),
            };
        }
        if let Err(error) = reading.await.map_err(broken)? {
            return Err(repair(home, &meta, &error).await?);
        }
        let response_limit = if resumable {
            STEP_TIMEOUT
        } else {
            INSTALL_TIMEOUT
        };
        loop {
            match next(&mut replies, response_limit).await? {
                SnapshotReply::Working => {}
                SnapshotReply::Installed(vote) => {
                    home.sent(self.target(), &meta);
                    return Ok(vote);
                }
                _ => return Err(broken("the response does not match the request")),
            }
        }
    }
}

/// Replaces a damaged snapshot; returns the error that ends this attempt.
async fn repair(
    home: Arc<SnapshotStore>,
    meta: &SnapshotMetaOf,
    error: &io::Error,
) -> Rpc<RPCError<TypeConfig>> {
    home.mark_damaged(meta, error);
    Ok(unreachable(
        spawn_blocking(move || home.repair())
            .await
            .map_err(broken)?,
    ))
}

/// The next reply; a refusal is an error.
async fn next(
    replies: &mut (impl Stream<Item = Rpc<SnapshotReply>> + Unpin),
    response_limit: Duration,
) -> Rpc<SnapshotReply> {
    match timeout(response_limit, replies.next()).await {
        Ok(Some(Ok(SnapshotReply::Refused(why)))) => Err(unreachable(why)),
        Ok(Some(reply)) => reply,
        Ok(None) => Err(unreachable("the stream ended early")),
        Err(_) => Err(unreachable("no answer in time")),
    }
}

/// The receiver's messages; those of version 1.0 are converted to version 1.1.
fn replies(reader: ReadHalf<BoxDuplex>, resumable: bool) -> impl Stream<Item = Rpc<SnapshotReply>> {
    stream::unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        let reply = match resumable {
            true => match frame::read(&mut reader, MAX_MESSAGE_BYTES).await {
                Ok(reply) => Ok(reply?),
                Err(e) => Err(broken(e)),
            },
            false => match read_answer(&mut reader).await {
                Ok(RaftResponse::Installed(vote)) => Ok(SnapshotReply::Installed(vote)),
                Ok(RaftResponse::Refused(why)) => Ok(SnapshotReply::Refused(why)),
                Ok(_) => Err(broken("the response does not match the request")),
                Err(e) => Err(broken(e)),
            },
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
        gone: false,
    };
    let read = if from == 0 {
        format::check_from(&mut chunks).and_then(|found| {
            match found == *meta && chunks.at == content.bytes {
                true => Ok(()),
                false => Err(format::bad("it is not the snapshot that was offered")),
            }
        })
    } else {
        io::copy(&mut chunks, &mut io::sink()).map(drop)
    };
    if chunks.gone {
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
    gone: bool,
}

impl ChunkReader<'_> {
    fn send_last(&mut self) {
        let piece = std::mem::take(&mut self.last);
        self.gone |= !piece.is_empty() && self.to.blocking_send(piece).is_err();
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
        if self.gone {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.last.extend_from_slice(&into[..len]);
        self.at += len as u64;
        Ok(len)
    }
}
