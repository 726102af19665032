//! The task of one HTTP source: runs the requests of its wantlist, and pauses after a failure.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::FuturesUnordered,
};

use super::{
    Source,
    request::{self, Answer},
};
use crate::{
    base::{Cid, time},
    exchange::{message::WantKind, service::Inner},
    routing::http::Failure,
};

/// Requests of each kind at a time. They are counted apart, because a gateway holds a `HEAD` while it searches.
const PROBES: usize = 64;
const DOWNLOADS: usize = 32;
/// A source without requests for this long is removed, unless a session lists it.
const IDLE: Duration = Duration::from_secs(10);
/// Bounds of the pause after a failure. For the rest of its backoff a source is the last choice, as a peer is.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

pub(super) async fn run(inner: Arc<Inner>, source: Arc<Source>) {
    let (id, url) = (source.endpoint.id(), &source.endpoint);
    while let Err(failure) = serve(&inner, &source).await {
        match failure {
            Failure::WrongBytes => tracing::warn!(%url, %id, %failure, "an HTTP source is banned"),
            _ => tracing::debug!(%url, %failure, "an HTTP source failed"),
        }
        *source.status() = failure.to_string();
        inner.routing.note(id, failure.observation());
        inner.with_client(|client, now| client.disconnected(&id, now));
        let backoff_ms = inner.routing.score(&id).retry_at_ms.unwrap_or(0).saturating_sub(time::unix_ms());
        tokio::time::sleep(Duration::from_millis(backoff_ms).clamp(PAUSE.0, PAUSE.1).max(failure.retry_after())).await;
        inner.joined(id);
    }
}

/// Runs requests until the source fails or is retired.
async fn serve(inner: &Arc<Inner>, source: &Source) -> Result<(), Failure> {
    let (id, endpoint) = (source.endpoint.id(), &source.endpoint);
    let (mut probes, mut downloads) = (Requests::default(), Requests::default());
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
        probes.start(PROBES, |cid| request::probe(inner, endpoint, cid).boxed());
        downloads.start(DOWNLOADS, |cid| request::download(inner, endpoint, cid).boxed());
        let ended = tokio::select! {
            () = source.wake.notified() => continue,
            () = tokio::time::sleep(IDLE) => if inner.retire_source(id) { return Ok(()) } else { continue },
            ended = probes.next() => ended,
            ended = downloads.next() => ended,
        };
        let Some((cid, answer)) = ended else { continue };
        let answer = answer?;
        *source.status() = if answer == Answer::DontHave { "it does not have it" } else { "it has not sent it" }.into();
        if answer != Answer::Delivered {
            inner.with_client(|client, now| client.source_presence(id, &cid, answer == Answer::Have, now));
        }
    }
}

type Outcome = Result<Answer, Failure>;

/// The requests of one kind, at most one for each block. The client's windows bound their number.
#[derive(Default)]
struct Requests<'a> {
    /// With a handle once it runs.
    wanted: HashMap<Cid, Option<AbortHandle>>,
    queue: VecDeque<Cid>,
    running: FuturesUnordered<Abortable<BoxFuture<'a, (Cid, Outcome)>>>,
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

    fn start(&mut self, limit: usize, request: impl Fn(Cid) -> BoxFuture<'a, Outcome>) {
        while self.running.len() < limit
            && let Some(cid) = self.queue.pop_front()
        {
            let (running, handle) = abortable(request(cid).map(move |outcome| (cid, outcome)).boxed());
            self.wanted.insert(cid, Some(handle));
            self.running.push(running);
        }
    }

    /// Waits until a request ends; `None` for a cancelled one.
    async fn next(&mut self) -> Option<(Cid, Outcome)> {
        let Some(ended) = self.running.next().await else { return std::future::pending().await };
        let (cid, outcome) = ended.ok()?;
        self.wanted.remove(&cid);
        Some((cid, outcome))
    }
}
