//! The task of one HTTP source: turns its wantlist into paced requests, and backs off after a
//! failure.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::FuturesUnordered,
};

use ipfs_kit_base::{Cid, time};

use super::{
    Source, SourceStatus,
    pace::Pace,
    request::{self, Answer},
};
use crate::{
    exchange::{message::WantKind, service::Inner},
    routing::http::Failure,
};

/// Maximum concurrent requests of each kind. The limits are separate, because a gateway keeps a
/// `HEAD` request open while it searches.
const MAX_PROBES: usize = 64;
const MAX_DOWNLOADS: usize = 32;
/// A source without requests for this long is removed, unless a session lists it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds of the part of its reputation backoff in which a failed source gets no requests. For the
/// rest of the backoff it is the last choice, like a peer.
const MIN_COOLDOWN: Duration = Duration::from_millis(500);
const MAX_COOLDOWN: Duration = Duration::from_secs(10);

pub(super) async fn run(inner: Arc<Inner>, source: Arc<Source>) {
    let id = source.endpoint.id();
    let url = &source.endpoint;
    let mut pace = Pace::default();

    while let Err(failure) = serve(&inner, &source, &mut pace).await {
        match failure {
            Failure::WrongBytes => warn!(%url, %id, %failure, "banned an HTTP source"),
            _ => debug!(%url, %failure, "an HTTP source failed"),
        }
        inner.routing.note(id, failure.observation());
        inner.with_client(|client, now| client.disconnected(&id, now));

        let backoff_ms = inner
            .routing
            .score(&id)
            .retry_at_ms
            .unwrap_or(0)
            .saturating_sub(time::unix_ms());
        let cooldown = Duration::from_millis(backoff_ms).clamp(MIN_COOLDOWN, MAX_COOLDOWN);
        tokio::time::sleep(cooldown.max(failure.retry_after())).await;
        inner.peer_connected(id);
    }
}

/// Runs requests until the source fails or is retired.
async fn serve(inner: &Arc<Inner>, source: &Source, pace: &mut Pace) -> Result<(), Failure> {
    let id = source.endpoint.id();
    let endpoint = &source.endpoint;
    let mut probes = Requests::default();
    let mut downloads = Requests::default();

    loop {
        let entries = inner.with_client(|client, _| client.drain(&id, usize::MAX));
        for entry in entries.into_iter().flat_map(|(entries, _)| entries) {
            if entry.cancel {
                probes.cancel(&entry.cid);
                downloads.cancel(&entry.cid);
            } else if entry.kind == WantKind::Block {
                probes.cancel(&entry.cid);
                downloads.add(entry.cid);
            } else {
                probes.add(entry.cid);
            }
        }

        // Probes and downloads alternate, so that neither starves the other at a slow pace.
        let now = time::now();
        while pace.wait(now).is_none() {
            let may_download = downloads.may_start(MAX_DOWNLOADS);
            if probes.may_start(MAX_PROBES)
                && (!may_download || probes.last_start < downloads.last_start)
            {
                probes.start(now, |cid| request::probe(inner, endpoint, cid).boxed());
            } else if may_download {
                downloads.start(now, |cid| request::download(inner, endpoint, cid).boxed());
            } else {
                break;
            }
            pace.started(now);
        }

        let wait = pace.wait(now);
        let (kind, completed) = tokio::select! {
            () = source.wake.notified() => continue,
            () = tokio::time::sleep(wait.unwrap_or(IDLE_TIMEOUT)) => {
                if wait.is_none() && inner.retire_source(id) {
                    return Ok(());
                }
                continue;
            }
            completed = probes.next() => (WantKind::Have, completed),
            completed = downloads.next() => (WantKind::Block, completed),
        };
        let Some(Completed {
            cid,
            began,
            outcome,
        }) = completed
        else {
            continue;
        };

        *source.status() = match &outcome {
            Ok(Answer::DontHave) => SourceStatus::NotFound,
            Ok(_) => SourceStatus::NotDelivered,
            Err(failure) => SourceStatus::Failed(failure.to_string()),
        };
        let answer = match outcome {
            Ok(answer) => answer,
            Err(failure) if failure.concerns_one_block() => Answer::DontHave,
            Err(failure @ (Failure::WrongBytes | Failure::Timeout)) => return Err(failure),
            Err(failure) => {
                pace.refused(began, failure.retry_after(), time::now());

                // One refused request must not abort the downloads that are running.
                if downloads.running.is_empty() && (!failure.is_busy() || pace.refuses_all()) {
                    return Err(failure);
                }

                let requests = if kind == WantKind::Block {
                    &mut downloads
                } else {
                    &mut probes
                };
                requests.retry(cid);
                continue;
            }
        };

        pace.answered(began);
        if answer != Answer::Delivered {
            inner.with_client(|client, now| {
                client.source_presence(id, &cid, answer == Answer::Have, now)
            });
        }
    }
}

type Outcome = Result<Answer, Failure>;

struct Completed {
    cid: Cid,
    began: Instant,
    outcome: Outcome,
}

/// The requests of one kind, at most one for each block. The client's windows bound their number.
#[derive(Default)]
struct Requests<'a> {
    /// The queued and running requests. A running one has a handle.
    wanted: HashMap<Cid, Option<AbortHandle>>,
    queue: VecDeque<Cid>,
    running: FuturesUnordered<Abortable<BoxFuture<'a, Completed>>>,
    last_start: Option<Instant>,
}

impl<'a> Requests<'a> {
    fn add(&mut self, cid: Cid) {
        self.wanted.entry(cid).or_insert_with(|| {
            self.queue.push_back(cid);
            None
        });
    }

    fn cancel(&mut self, cid: &Cid) {
        match self.wanted.remove(cid) {
            Some(Some(running)) => running.abort(),
            Some(None) => self.queue.retain(|queued| queued != cid),
            None => {}
        }
    }

    /// Queues a request that has failed, ahead of the others: a reader most likely waits for its
    /// block.
    fn retry(&mut self, cid: Cid) {
        self.wanted.insert(cid, None);
        self.queue.push_front(cid);
    }

    fn may_start(&self, limit: usize) -> bool {
        !self.queue.is_empty() && self.running.len() < limit
    }

    fn start(&mut self, began: Instant, request: impl FnOnce(Cid) -> BoxFuture<'a, Outcome>) {
        let Some(cid) = self.queue.pop_front() else {
            return;
        };

        let (running, handle) = abortable(
            request(cid)
                .map(move |outcome| Completed {
                    cid,
                    began,
                    outcome,
                })
                .boxed(),
        );

        self.wanted.insert(cid, Some(handle));
        self.running.push(running);
        self.last_start = Some(began);
    }

    /// Waits until a request ends; `None` for a cancelled one.
    async fn next(&mut self) -> Option<Completed> {
        let Some(completed) = self.running.next().await else {
            return std::future::pending().await;
        };
        let completed = completed.ok()?;
        self.wanted.remove(&completed.cid);
        Some(completed)
    }
}
