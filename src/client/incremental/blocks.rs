//! Sends the blocks that the node asks for, as CARs that are streamed while the files are read.

use std::{
    cell::Cell,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, Codec, Hash, cid, dag::car, spawn_blocking, time};
use ipfs_kit_ipfs::content::{ContentError, local::LocalDag, stream_closed};

use super::{ApiRequest, ClientError, Meter, Run, UploadReply, blocking};
use crate::routes;

/// Small blocks share pieces of this size.
const PIECE_BYTES: usize = 128 * 1024;
const QUEUED_PIECES: usize = 8;
/// While a large file is hashed, an empty block keeps the request alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

type Pieces = mpsc::Sender<io::Result<Bytes>>;

/// Reads the requested blocks from local files, on a blocking thread.
struct Reader {
    dag: Mutex<LocalDag>,
    /// The local cause of a broken request.
    failure: Mutex<Option<ContentError>>,
    meter: Arc<Meter>,
}

impl Run<'_> {
    /// Sends the blocks that the node requests until it needs no more, and returns its last reply.
    pub(super) async fn supply(
        &self,
        dag: LocalDag,
        mut reply: UploadReply,
    ) -> Result<UploadReply, ClientError> {
        let reader = Arc::new(Reader {
            dag: Mutex::new(dag),
            failure: Mutex::default(),
            meter: self.meter.clone(),
        });

        while !reply.wanted.is_empty() {
            let next = self.call(|| reader.clone().request(&reply)).await;
            if let Some(error) = reader.failure.lock().take() {
                return Err(error.into());
            }
            reply = next?;
        }

        blocking(move || {
            reader.dag.lock().save_cache();
            Ok(reply)
        })
        .await
    }
}

impl Reader {
    fn request(self: Arc<Self>, reply: &UploadReply) -> ApiRequest {
        let (pieces, queue) = mpsc::channel(QUEUED_PIECES);
        let wanted = reply.wanted.clone();
        spawn_blocking(move || {
            if let Err(error) = self.write(&wanted, &pieces)
                && !pieces.is_closed()
            {
                let text = error.to_string();
                *self.failure.lock() = Some(error);
                let _ = pieces.blocking_send(Err(io::Error::other(text)));
            }
        });

        ApiRequest {
            body: Body::from_stream(ReceiverStream::new(queue)),
            content_type: Some("application/vnd.ipld.car".into()),
            ..routes::UPLOADS_BLOCKS.request().with("id", &reply.id)
        }
    }

    /// Writes the `wanted` blocks to `pieces` as a CAR.
    fn write(&self, wanted: &[String], pieces: &Pieces) -> Result<(), ContentError> {
        let last_sent = Cell::new(time::now());
        let send = |piece: Vec<u8>| {
            last_sent.set(time::now());
            pieces
                .blocking_send(Ok(piece.into()))
                .map_err(stream_closed)
        };

        let empty = Cid::new_v1(Codec::Raw.code(), Hash::Identity.digest(&[])?);
        let keep_alive = |_: u64| -> Result<(), ContentError> {
            if last_sent.get().elapsed() >= KEEP_ALIVE_INTERVAL {
                send(car::section_head(&empty, 0))?;
            }
            self.meter.check()
        };
        send(car::header(&[empty]))?;

        let mut dag = self.dag.lock();
        let mut piece = Vec::new();
        for text in wanted {
            let cid = cid::parse(text)?;
            let block = dag.block(&cid, &keep_alive)?;
            self.meter.sent.fetch_add(block.len() as u64, Relaxed);

            piece.extend(car::section_head(&cid, block.len()));
            piece.extend_from_slice(&block);
            if piece.len() >= PIECE_BYTES {
                send(std::mem::take(&mut piece))?;
            }
        }

        if piece.is_empty() {
            Ok(())
        } else {
            send(piece)
        }
    }
}
