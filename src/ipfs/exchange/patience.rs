//! Time limits for writing a reply: generous for slow links, strict while other replies need the
//! memory.
//!
//! Progress shows late on a slow link. A Yamux receiver grants credit for half a window at once,
//! 128 KiB or more, so a writer waits for minutes while its earlier bytes flow steadily.

use std::{io, pin::pin, time::Duration};

use bytes::Bytes;
use futures::{AsyncWrite, AsyncWriteExt};

use ipfs_kit_base::time;

/// Timeout for a write without progress. After this time, a reply must also have averaged at least
/// [`MIN_BYTES_PER_SECOND`].
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for a write without progress while replies exceed their memory limit.
pub(super) const CONTENDED_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// When the rate check starts while replies exceed their memory limit.
const CONTENDED_RATE_CHECK_DELAY: Duration = Duration::from_secs(60);
const MIN_BYTES_PER_SECOND: usize = 1000;

/// Why a reply was not written.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WriteError {
    Closed,
    /// The peer did not read the reply within this time.
    TimedOut(Duration),
}

/// Awaits one step of a write; `is_contended` tells whether replies exceed their memory limit.
pub(super) async fn step<T>(
    step: impl Future<Output = io::Result<T>>,
    is_contended: impl Fn() -> bool,
) -> Result<T, WriteError> {
    let mut step = pin!(step);
    let mut silent = Duration::ZERO;
    loop {
        if let Ok(done) = tokio::time::timeout(CONTENDED_WRITE_TIMEOUT, &mut step).await {
            return done.map_err(|_| WriteError::Closed);
        }

        silent += CONTENDED_WRITE_TIMEOUT;
        if silent >= WRITE_TIMEOUT || is_contended() {
            return Err(WriteError::TimedOut(silent));
        }
    }
}

/// Writes the segments of a reply while the peer reads them.
pub(super) async fn write(
    io: &mut (impl AsyncWrite + Unpin),
    segments: &[Bytes],
    is_contended: impl Fn() -> bool,
) -> Result<(), WriteError> {
    let began = time::timer_now();
    let mut written = 0;

    for segment in segments {
        let mut rest = &segment[..];
        while !rest.is_empty() {
            let count @ 1.. = step(io.write(rest), &is_contended).await? else {
                return Err(WriteError::Closed);
            };
            rest = &rest[count..];
            written += count;

            let elapsed = time::timer_now() - began;
            let too_slow = written < elapsed.as_secs() as usize * MIN_BYTES_PER_SECOND;
            if too_slow
                && (elapsed > WRITE_TIMEOUT
                    || (elapsed > CONTENDED_RATE_CHECK_DELAY && is_contended()))
            {
                return Err(WriteError::TimedOut(elapsed));
            }
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio_util::compat::TokioAsyncWriteCompatExt;

    use super::*;

    /// Writes 1 MiB to a peer that grants `credit` bytes after each pause. Returns the seconds
    /// after which it gave up.
    async fn given_up(credit: usize, pause_s: u64, is_contended: bool) -> Option<u64> {
        let (near, mut far) = tokio::io::duplex(credit);
        let reading = async {
            loop {
                tokio::time::sleep(Duration::from_secs(pause_s)).await;
                far.read_exact(&mut vec![0; credit]).await.unwrap();
            }
        };

        let mut near = near.compat_write();
        let reply = [Bytes::from(vec![0; 1 << 20])];
        let written = tokio::select! {
            written = write(&mut near, &reply, || is_contended) => written,
            never = reading => never,
        };

        written.err().map(|error| match error {
            WriteError::TimedOut(after) => after.as_secs(),
            WriteError::Closed => panic!("the stream is open"),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_link_gets_its_reply_unless_others_need_the_memory() {
        assert_eq!(given_up(256 << 10, 128, false).await, None);
        assert_eq!(given_up(256 << 10, 128, true).await, Some(10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_hardly_reads_is_given_up() {
        assert_eq!(given_up(256 << 10, 3600, false).await, Some(300));
        assert_eq!(given_up(100, 7, false).await, Some(301));
        assert_eq!(given_up(100, 7, true).await, Some(63));
    }
}
