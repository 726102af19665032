//! Framing of Bitswap messages: an unsigned-varint length, then the body.

use bytes::Bytes;
use futures::{AsyncRead, AsyncReadExt};

use super::message::MAX_MESSAGE_BYTES;

/// The buffer of a body grows in steps of this size, so that a long length without data takes
/// little memory.
pub const STEP_BYTES: usize = 128 * 1024;
/// Maximum capacity allocated for a body before its first byte is read.
const INITIAL_CAPACITY: usize = 8 * STEP_BYTES;

/// A message over the size limit.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a message of {bytes} bytes is over the limit of {MAX_MESSAGE_BYTES}")]
pub struct TooLong {
    /// The declared length of the message.
    pub bytes: usize,
}

/// Reads a message's length; `None` if the stream ended cleanly before it. A length over the limit
/// fails with [`TooLong`].
pub async fn read_length<R: AsyncRead + Unpin>(io: &mut R) -> std::io::Result<Option<usize>> {
    let mut value = 0usize;
    for n in 0..4 {
        let mut byte = [0u8];
        if io.read(&mut byte).await? == 0 {
            return if n == 0 {
                Ok(None)
            } else {
                Err(std::io::ErrorKind::UnexpectedEof.into())
            };
        }

        value |= usize::from(byte[0] & 0x7f) << (7 * n);
        if byte[0] & 0x80 == 0 {
            if value > MAX_MESSAGE_BYTES {
                return Err(invalid(TooLong { bytes: value }));
            }
            return Ok(Some(value));
        }
    }

    Err(invalid(format!(
        "message length prefix exceeds four bytes; messages are limited to {MAX_MESSAGE_BYTES} bytes"
    )))
}

/// Reads a body of `length` bytes, without a timeout.
pub async fn read_body<R: AsyncRead + Unpin>(io: &mut R, length: usize) -> std::io::Result<Bytes> {
    let mut body = Vec::new();
    while body.len() < length {
        read_step(io, &mut body, length).await?;
    }
    Ok(body.into())
}

/// Reads the next 128 KiB of a body of `length` bytes, or its rest.
pub async fn read_step<R: AsyncRead + Unpin>(
    io: &mut R,
    body: &mut Vec<u8>,
    length: usize,
) -> std::io::Result<()> {
    let start = body.len();
    if start == 0 {
        body.reserve_exact(length.min(INITIAL_CAPACITY));
    }
    body.resize(length.min(start + STEP_BYTES), 0);
    io.read_exact(&mut body[start..]).await
}

/// A partly read body.
pub(super) struct Body {
    data: Vec<u8>,
    received: usize,
    length: usize,
}

impl Body {
    pub(super) fn new(length: usize) -> Body {
        Body {
            data: Vec::new(),
            received: 0,
            length,
        }
    }

    pub(super) fn received(&self) -> usize {
        self.received
    }

    pub(super) fn is_complete(&self) -> bool {
        self.received == self.length
    }

    /// The bytes of memory to reserve before the next read; 0 while the buffer has capacity.
    pub(super) fn bytes_to_reserve(&self) -> usize {
        if self.received < self.data.len() {
            0
        } else {
            STEP_BYTES.min(self.length - self.received)
        }
    }

    /// Reads the available bytes; waits for at least one.
    pub(super) async fn read<R: AsyncRead + Unpin>(&mut self, io: &mut R) -> std::io::Result<()> {
        let more = self.bytes_to_reserve();
        if self.data.is_empty() {
            self.data.reserve_exact(self.length.min(INITIAL_CAPACITY));
        }
        self.data.resize(self.data.len() + more, 0);

        match io.read(&mut self.data[self.received..]).await? {
            0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
            count => {
                self.received += count;
                Ok(())
            }
        }
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.data.into()
    }
}

/// Writes segments one after another, without flushing.
#[cfg(test)]
pub(crate) async fn write_segments<W: futures::AsyncWrite + Unpin>(
    io: &mut W,
    segments: &[Bytes],
) -> std::io::Result<()> {
    use futures::AsyncWriteExt;

    for segment in segments {
        io.write_all(segment).await?;
    }
    Ok(())
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;

    #[test]
    fn lengths_are_limited_and_a_clean_end_differs_from_a_truncated_one() {
        block_on(async {
            assert_eq!(read_length(&mut &[][..]).await.unwrap(), None);
            assert_eq!(read_length(&mut &[5][..]).await.unwrap(), Some(5));
            assert_eq!(
                read_length(&mut &[0x80, 0x80, 0x80, 0x04][..])
                    .await
                    .unwrap(),
                Some(MAX_MESSAGE_BYTES)
            );

            for bad in [
                &[0x80][..],
                &[0x81, 0x80, 0x80, 0x04],
                &[0x80, 0x80, 0x80, 0x80, 0x01],
            ] {
                assert!(read_length(&mut &bad[..]).await.is_err(), "{bad:?}");
            }

            assert_eq!(read_body(&mut &b"hello"[..], 5).await.unwrap(), "hello");
            assert!(read_body(&mut &b"hell"[..], 5).await.is_err());
            let long = vec![7u8; STEP_BYTES * 2 + 5];
            assert_eq!(read_body(&mut &long[..], long.len()).await.unwrap(), long);

            let mut body = Body::new(long.len());
            let mut io = &long[..];
            while !body.is_complete() {
                body.read(&mut io).await.unwrap();
            }
            assert_eq!(body.into_bytes(), long);
            assert!(Body::new(2).read(&mut &[][..]).await.is_err());
        });
    }
}
