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

use super::types::TypeConfig;
use crate::base::time;

/// The longest time from an entry to the next that counts as close, and so the longest delay of a
/// commit index.
const CLOSE: Duration = Duration::from_millis(4);
/// Close entries in a row before the first delay. A client that waits for a follower's state ends
/// the row.
const ROW: u32 = 32;

type Request = AppendEntriesRequest<TypeConfig>;

struct Pacer<S> {
    requests: S,
    appended: watch::Receiver<u64>,
    /// The index of the last entry sent, and the time until which the next one is close.
    sent: Option<(u64, Instant)>,
    row: u32,
}

/// Passes all `requests` on; `appended` is the last index of the log. Entries are never delayed.
pub(super) fn paced(
    requests: impl Stream<Item = Request> + Unpin,
    appended: watch::Receiver<u64>,
) -> impl Stream<Item = Request> {
    stream::unfold(
        Pacer {
            requests,
            appended,
            sent: None,
            row: 0,
        },
        |mut pacer| async move {
            if let Some((sent, until)) = pacer.sent.filter(|_| pacer.row == ROW)
                && timeout_at(until, pacer.appended.wait_for(|last| *last > sent))
                    .await
                    .is_err()
            {
                pacer.row = 0;
            }
            let request = pacer.requests.next().await?;
            if let Some(last) = request.entries.last() {
                let now = time::timer_now();
                let close = pacer.sent.is_some_and(|(_, until)| now < until);
                pacer.row = if close { ROW.min(pacer.row + 1) } else { 0 };
                pacer.sent = Some((last.log_id.index, now + CLOSE));
            }
            Some((request, pacer))
        },
    )
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use openraft::testing::blank_ent;

    use super::*;
    use crate::cluster::raft::types::VoteOf;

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
            for row in 0..ROW + 3 {
                log.send_modify(|last| *last += 1);
                assert_eq!(entries.next().now_or_never(), Some(Some(1)));
                assert_eq!(
                    entries.next().now_or_never(),
                    (row < ROW).then_some(Some(0)),
                    "after {row}"
                );
            }
            assert_eq!(
                tokio::time::timeout(2 * CLOSE, entries.next()).await,
                Ok(Some(0))
            );
        }
    }
}
