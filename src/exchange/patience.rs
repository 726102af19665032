//! Time limits for writing a reply: generous for slow links, strict while other replies need the
//! memory.
//!
//! Progress shows late on a slow link. A Yamux receiver grants credit for half a window at once,
//! 128 KiB or more, so a writer waits for minutes while its earlier bytes flow steadily.

use std::{io, pin::pin, time::Duration};

use bytes::Bytes;
use futures::{AsyncWrite, AsyncWriteExt};

use crate::base::time;

/// Time limit without any progress, and the age from which a reply must have been written at
/// [`SLOWEST`].
const PATIENCE: Duration = Duration::from_secs(300);
/// The same two while replies exceed their memory limit.
pub(super) const SILENCE_IN_NEED: Duration = Duration::from_secs(10);
const JUDGED_IN_NEED: Duration = Duration::from_secs(60);
/// In bytes a second.
const SLOWEST: usize = 1000;

/// Why a reply was not written.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unwritten {
    Closed,
    /// The peer has not read it within this time.
    Late(Duration),
}

/// Awaits one step of a write; `crowded` tells whether replies exceed their memory limit.
pub(super) async fn step<T>(
    step: impl Future<Output = io::Result<T>>,
    crowded: impl Fn() -> bool,
) -> Result<T, Unwritten> {
    let mut step = pin!(step);
    let mut silent = Duration::ZERO;
    loop {
        if let Ok(done) = tokio::time::timeout(SILENCE_IN_NEED, &mut step).await {
            return done.map_err(|_| Unwritten::Closed);
        }
        silent += SILENCE_IN_NEED;
        if silent >= PATIENCE || crowded() {
            return Err(Unwritten::Late(silent));
        }
    }
}

/// Writes the segments of a reply while the peer reads them.
pub(super) async fn write(
    io: &mut (impl AsyncWrite + Unpin),
    segments: &[Bytes],
    crowded: impl Fn() -> bool,
) -> Result<(), Unwritten> {
    let began = time::timer_now();
    let mut written = 0;
    for segment in segments {
        let mut rest = &segment[..];
        while !rest.is_empty() {
            let count @ 1.. = step(io.write(rest), &crowded).await? else {
                return Err(Unwritten::Closed);
            };
            (rest, written) = (&rest[count..], written + count);
            let taken = time::timer_now() - began;
            let too_slow = written < taken.as_secs() as usize * SLOWEST;
            if too_slow && (taken > PATIENCE || (taken > JUDGED_IN_NEED && crowded())) {
                return Err(Unwritten::Late(taken));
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
    async fn given_up(credit: usize, pause_s: u64, crowded: bool) -> Option<u64> {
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
            written = write(&mut near, &reply, || crowded) => written,
            never = reading => never,
        };
        written.err().map(|unwritten| match unwritten {
            Unwritten::Late(after) => after.as_secs(),
            Unwritten::Closed => panic!("the stream is open"),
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
