//! Piggybacks the commit index on the next entries while these follow each other closely.
//!
//! openraft sends a request without entries for each commit that no other request carries, which
//! doubles the messages for a client that writes in a loop. It builds a request when it is asked
//! for one, so asking later saves that request.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use ipfs_kit_base::time;

use super::types::TypeConfig;

/// The longest gap between two entries of a burst, and so the longest delay of a commit index.
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(4);
/// The length that a burst must reach before the first delay. A client that waits for a follower's
/// state ends the burst.
const MIN_BURST: u32 = 32;

type Request = AppendEntriesRequest<TypeConfig>;

struct Pacer<S> {
    requests: S,
    appended: watch::Receiver<u64>,
    /// The index of the last entry sent, and the time until which the next one continues the burst.
    sent: Option<(u64, Instant)>,
    /// The length of the current burst, up to [`MIN_BURST`].
    burst: u32,
}

/// Passes all `requests` on; `appended` is the last index of the log. Entries are never delayed.
pub(super) fn paced(
    requests: impl Stream<Item = Request> + Unpin,
    appended: watch::Receiver<u64>,
) -> impl Stream<Item = Request> {
    let pacer = Pacer {
        requests,
        appended,
        sent: None,
        burst: 0,
    };

    stream::unfold(pacer, |mut pacer| async move {
        if let Some((sent, until)) = pacer.sent.filter(|_| pacer.burst == MIN_BURST)
            && timeout_at(until, pacer.appended.wait_for(|last| *last > sent))
                .await
                .is_err()
        {
            pacer.burst = 0;
        }

        let request = pacer.requests.next().await?;
        if let Some(last) = request.entries.last() {
            let now = time::timer_now();
            let in_burst = pacer.sent.is_some_and(|(_, until)| now < until);
            pacer.burst = if in_burst {
                MIN_BURST.min(pacer.burst + 1)
            } else {
                0
            };
            pacer.sent = Some((last.log_id.index, now + MAX_COMMIT_DELAY));
        }
        Some((request, pacer))
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use openraft::testing::blank_ent;

    use super::*;
    use crate::raft::types::VoteOf;

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_index_waits_and_only_after_a_row_of_entries() {
        let (log, appended) = watch::channel(0);
        // Like openraft with a commit that it has not sent: it always has a request.
        let mut sent = 0;
        let requests = stream::repeat_with(|| {
            let last = *log.borrow();
            let new = std::mem::replace(&mut sent, last) + 1..=last;
            let entries = new
                .map(|index| blank_ent::<TypeConfig>(1, 1, index))
                .collect();
            Request {
                vote: VoteOf::new_committed(1, 1),
                prev_log_id: None,
                entries,
                leader_commit: None,
            }
        });
        let mut entries =
            std::pin::pin!(paced(requests, appended).map(|request| request.entries.len()));

        for _ in 0..2 {
            for burst in 0..MIN_BURST + 3 {
                log.send_modify(|last| *last += 1);
                assert_eq!(entries.next().now_or_never(), Some(Some(1)));
                assert_eq!(
                    entries.next().now_or_never(),
                    (burst < MIN_BURST).then_some(Some(0)),
                    "after {burst}"
                );
            }
            assert_eq!(
                tokio::time::timeout(2 * MAX_COMMIT_DELAY, entries.next()).await,
                Ok(Some(0))
            );
        }
    }
}
