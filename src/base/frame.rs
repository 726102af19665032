//! Length-prefixed frames on a stream: a big-endian u32 length, then that many bytes of CBOR.

use std::time::Duration;

use futures::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Stream, StreamExt, io::BufReader,
};
use serde::{Serialize, de::DeserializeOwned};

use super::cbor::{self, CborError};

/// The rate of the slowest supported link.
const MIN_BYTES_PER_SECOND: f64 = 32.0 * 1024.0;
/// Most frames that [`write_all`] sends in one write.
const MAX_FRAMES_PER_WRITE: usize = 64;
/// Most bytes that are allocated for a body before any of it has arrived.
const MAX_PREALLOCATED_BYTES: usize = 64 * 1024;

/// The time that `bytes` take on the slowest supported link. Timeouts for large frames add it;
/// otherwise every retry of such a frame would time out as well.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_BYTES_PER_SECOND)
}

/// Why a frame could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame is over the reader's limit.
    #[error("a frame of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// The frame's announced length, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The frame holds no valid message.
    #[error(transparent)]
    Cbor(#[from] CborError),
    /// The stream failed.
    #[error("stream failed: {0}")]
    Io(#[from] std::io::Error),
}

/// Encodes length and body in one buffer, so that they leave in one write and one packet.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, FrameError> {
    let body = cbor::to_vec(value);
    let len = u32::try_from(body.len()).map_err(|_| FrameError::TooLarge {
        bytes: body.len(),
        limit: u32::MAX as usize,
    })?;

    let mut frame = Vec::with_capacity(4 + body.len());
    frame.extend_from_slice(&len.to_be_bytes());
    frame.extend_from_slice(&body);
    Ok(frame)
}

/// Writes one frame and flushes.
pub async fn write<W: AsyncWrite + Unpin, T: Serialize + ?Sized>(
    io: &mut W,
    value: &T,
) -> Result<(), FrameError> {
    io.write_all(&encode(value)?).await?;
    io.flush().await?;
    Ok(())
}

/// Writes a frame for each value. Values that are ready together leave in one write.
pub async fn write_all<W: AsyncWrite + Unpin, T: Serialize>(
    io: &mut W,
    values: impl Stream<Item = T>,
) -> Result<(), FrameError> {
    let encoded = values.map(|value| encode(&value));
    let mut batches = std::pin::pin!(encoded.ready_chunks(MAX_FRAMES_PER_WRITE));

    while let Some(frames) = batches.next().await {
        let bytes = frames.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
        io.write_all(&bytes).await?;
        io.flush().await?;
    }
    Ok(())
}

/// The frames of a stream, each of at most `limit` bytes, until it ends or fails.
pub fn read_all<R: AsyncRead + Unpin, T: DeserializeOwned>(
    io: R,
    limit: usize,
) -> impl Stream<Item = Result<T, FrameError>> {
    futures::stream::try_unfold(BufReader::new(io), move |mut io| async move {
        Ok(read(&mut io, limit).await?.map(|value| (value, io)))
    })
}

/// Reads one frame of at most `limit` bytes; `None` if the stream ended before it.
pub async fn read<R: AsyncRead + Unpin, T: DeserializeOwned>(
    io: &mut R,
    limit: usize,
) -> Result<Option<T>, FrameError> {
    match read_bytes(io, limit).await? {
        Some(bytes) => Ok(Some(cbor::from_slice(&bytes, limit)?)),
        None => Ok(None),
    }
}

/// Reads one frame's body; `None` if the stream ended before it.
pub async fn read_bytes<R: AsyncRead + Unpin>(
    io: &mut R,
    limit: usize,
) -> Result<Option<Vec<u8>>, FrameError> {
    match read_length(io, limit).await? {
        Some(bytes) => read_body(io, bytes).await.map(Some),
        None => Ok(None),
    }
}

/// Reads the length of a frame, at most `limit`; `None` if the stream ended before it.
pub async fn read_length<R: AsyncRead + Unpin>(
    io: &mut R,
    limit: usize,
) -> Result<Option<usize>, FrameError> {
    let mut head = [0u8; 4];
    let mut filled = 0;
    while filled < head.len() {
        match io.read(&mut head[filled..]).await? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
            n => filled += n,
        }
    }

    let bytes = u32::from_be_bytes(head) as usize;
    if bytes > limit {
        return Err(FrameError::TooLarge { bytes, limit });
    }
    Ok(Some(bytes))
}

/// Reads a body of `bytes`, after [`read_length`].
pub async fn read_body<R: AsyncRead + Unpin>(
    io: &mut R,
    bytes: usize,
) -> Result<Vec<u8>, FrameError> {
    // Grows with the received data, so that announcing a long frame does not allocate it.
    let mut out = Vec::with_capacity(bytes.min(MAX_PREALLOCATED_BYTES));
    let n = io.take(bytes as u64).read_to_end(&mut out).await?;
    if n < bytes {
        Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into())
    } else {
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        pin::Pin,
        task::{Context, Poll},
    };

    use futures::{executor::block_on, io::Cursor};

    use super::*;

    /// Records each write separately.
    #[derive(Default)]
    struct Writes(Vec<Vec<u8>>);

    impl AsyncWrite for Writes {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn a_frame_leaves_in_one_write() {
        let mut out = Writes::default();
        block_on(write(&mut out, &("hi", 7u32))).unwrap();
        assert_eq!(out.0, vec![b"\0\0\0\x05\x82bhi\x07".to_vec()]);
    }

    #[test]
    fn frames_round_trip_and_limits_hold() {
        block_on(async {
            let mut out = Cursor::new(Vec::new());
            write(&mut out, &("hi", 7u32)).await.unwrap();
            let bytes = out.into_inner();

            let back: Option<(String, u32)> = read(&mut &bytes[..], 100).await.unwrap();
            assert_eq!(back, Some(("hi".into(), 7)));

            assert!(matches!(
                read::<_, (String, u32)>(&mut &bytes[..], 2).await,
                Err(FrameError::TooLarge { .. })
            ));
            assert!(
                read::<_, (String, u32)>(&mut &bytes[..bytes.len() - 1], 100)
                    .await
                    .is_err()
            );
            assert!(
                read::<_, (String, u32)>(&mut &bytes[..2], 100)
                    .await
                    .is_err()
            );
            assert!(
                read::<_, (String, u32)>(&mut &b""[..], 100)
                    .await
                    .unwrap()
                    .is_none()
            );
        });
    }
}
