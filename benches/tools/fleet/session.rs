//! A simulated worker's session with the leader, and its attempts.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures::{
    AsyncReadExt, FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::{self, FuturesUnordered},
};
use tokio::{
    sync::Semaphore,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use ipfs_kit_base::{backoff::Backoff, frame, random};
use ipfs_kit_cluster::{
    Fence, Outcome, TaskId, TaskSpec,
    session::{self as wire, ToLeader, ToWorker},
};
use ipfs_kit_net::{Class, Net, Stream};

use super::{Fail, Fleet, Worker, lock};

const CAPACITY: u32 = 2;

// These six constants have the values of a real worker.
const PREFETCHES: &str = "#ipfs-kit.prefetch";
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const ACK_TIMEOUT: Duration = Duration::from_millis(2 * wire::BEAT_MS + 500);
const PATIENCE_PER_MEMBER: Duration = Duration::from_millis(5);
const MAX_PATIENCE: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff {
    base: Duration::from_millis(250),
    max: Duration::from_secs(4),
};

type Attempt = (TaskId, Fence);

/// The attempts of one run of a worker. They outlast its sessions.
struct Attempts {
    slots: Arc<Semaphore>,
    running: BTreeMap<Attempt, AbortHandle>,
    ends: FuturesUnordered<Abortable<BoxFuture<'static, (Attempt, TaskSpec)>>>,
    /// The outcomes that the leader has not acknowledged.
    outbox: BTreeMap<u64, (Attempt, ToLeader)>,
    last_seq: u64,
}

impl Attempts {
    fn list(&self) -> Vec<Attempt> {
        self.running
            .keys()
            .chain(self.outbox.values().map(|(attempt, _)| attempt))
            .copied()
            .collect()
    }
}

/// Counts a session as open for as long as it lives.
struct Open<'a>(&'a Fleet);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.counts().open -= 1;
    }
}

impl Worker {
    pub(super) async fn keep_session(&self, net: &Net) {
        let mut attempts = Attempts {
            slots: Arc::new(Semaphore::new(CAPACITY as usize)),
            running: BTreeMap::new(),
            ends: FuturesUnordered::new(),
            outbox: BTreeMap::new(),
            last_seq: 0,
        };
        let mut failures = 0;

        for next_master in self.admission.masters.iter().cycle() {
            let mut limit = OPEN_TIMEOUT;
            if net.peers().is_connected(&self.leader()) {
                limit += self.patience();
            }

            match timeout(limit, self.open(net, attempts.list())).await {
                Ok(Ok((stream, Some(ToWorker::Welcome { .. })))) => {
                    let mut open = None;
                    self.serve(stream, &mut attempts, &mut open).await;
                    self.fleet.counts().lost += 1;
                    if open.is_some() {
                        failures = 0;
                    }
                }
                Ok(Ok((
                    _,
                    Some(ToWorker::Redirect {
                        leader: Some(leader),
                        ..
                    }),
                ))) => {
                    self.leader.send_replace(leader);
                    failures = 0;
                }
                _ => _ = self.leader.send_replace(next_master.peer),
            }

            failures += 1;
            sleep(RETRY.wait(failures, random::fraction())).await;
        }
    }

    fn patience(&self) -> Duration {
        MAX_PATIENCE.min(PATIENCE_PER_MEMBER * self.fleet.counts().workers as u32)
    }

    async fn open(
        &self,
        net: &Net,
        running: Vec<Attempt>,
    ) -> Result<(Stream, Option<ToWorker>), Fail> {
        let hello = ToLeader::Hello {
            certificate: Box::new(self.admission.certificate.clone()),
            storage_id: self.storage_id,
            kinds: vec!["noop".into(), "simulated".into(), PREFETCHES.into()],
            capacity: CAPACITY,
            addrs: Vec::new(),
            running,
        };

        let (_, mut stream) = net
            .streams()
            .open(self.leader(), &[wire::PROTOCOL], Class::Control)
            .await?;
        frame::write(&mut stream, &hello).await?;
        let response = frame::read(&mut stream, wire::MAX_FRAME_BYTES).await?;
        Ok((stream, response))
    }

    /// Holds a session until the leader ends it or acknowledges no heartbeat.
    async fn serve<'a>(
        &'a self,
        stream: Stream,
        attempts: &mut Attempts,
        open: &mut Option<Open<'a>>,
    ) -> Option<()> {
        let (reader, mut writer) = stream.split();
        let mut incoming = pin!(stream::unfold(reader, |mut reader| async move {
            let message: ToWorker = frame::read(&mut reader, wire::MAX_FRAME_BYTES)
                .await
                .ok()??;
            Some((message, reader))
        }));

        for (_, outcome) in attempts.outbox.values() {
            frame::write(&mut writer, outcome).await.ok()?;
        }

        let mut beats = interval(Duration::from_millis(wire::BEAT_MS));
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ack_timeout = || ACK_TIMEOUT + self.patience();
        let mut silence = pin!(sleep(ack_timeout()));
        let mut seq = 0;

        loop {
            let outgoing = tokio::select! {
                biased;
                due = beats.tick() => {
                    let mut counts = self.fleet.counts();
                    counts.most_late_ms = counts.most_late_ms.max(due.elapsed().as_millis() as u64);
                    seq += 1;
                    Some(ToLeader::Beat { seq, running: attempts.list() })
                }
                message = incoming.next() => {
                    if matches!(message, Some(ToWorker::BeatAck { .. })) {
                        silence.set(sleep(ack_timeout()));
                        self.fleet.counts().open += usize::from(open.is_none());
                        open.get_or_insert_with(|| Open(&self.fleet));
                    }
                    self.receive(message?, attempts)
                }
                Some(end) = attempts.ends.next() => {
                    end.ok().map(|(attempt, spec)| self.complete(attempt, &spec, attempts))
                }
                () = &mut silence => return None,
            };

            if let Some(outgoing) = outgoing {
                frame::write(&mut writer, &outgoing).await.ok()?;
                self.fleet.counts().messages += 1;
            }
        }
    }

    /// Handles a message from the leader, and returns the reply, if any.
    fn receive(&self, message: ToWorker, attempts: &mut Attempts) -> Option<ToLeader> {
        let mut counts = self.fleet.counts();
        counts.messages += 1;

        match message {
            ToWorker::HoldsQuery { query, cid } => {
                let held = lock(&self.stored).contains(&cid);
                counts.queries += 1;
                counts.held += usize::from(held);
                *counts.by_input.entry(cid).or_default() += 1;
                if held || !self.fleet.options.only_holders_answer {
                    return Some(ToLeader::Holds { query, held });
                }
            }
            ToWorker::Assign { task, fence, spec } if !attempts.list().contains(&(task, fence)) => {
                counts.attempts += 1;
                if let Some(input) = spec.input {
                    counts.local += usize::from(lock(&self.stored).contains(&input));
                    *counts.by_input.entry(input).or_default() += 1;
                }
                self.begin((task, fence), *spec, attempts);
            }
            ToWorker::Cancel { task, fence } => attempts.running.remove(&(task, fence))?.abort(),
            ToWorker::CompleteAck { seq, .. } => _ = attempts.outbox.remove(&seq),
            _ => {}
        }
        None
    }

    fn begin(&self, attempt: Attempt, spec: TaskSpec, attempts: &mut Attempts) {
        let duration = Duration::from_millis(
            spec.params
                .get("ms")
                .and_then(|ms| ms.parse().ok())
                .unwrap_or(0),
        );
        let slots = attempts.slots.clone();
        let mut is_paused = self.fleet.is_paused.subscribe();

        let work = async move {
            let _slot = slots.acquire().await;
            drop(is_paused.wait_for(|is_paused| !is_paused).await);
            sleep(duration).await;
            (attempt, spec)
        };
        let (work, handle) = abortable(work.boxed());
        attempts.ends.push(work);
        attempts.running.insert(attempt, handle);
    }

    fn complete(
        &self,
        attempt @ (task, fence): Attempt,
        spec: &TaskSpec,
        attempts: &mut Attempts,
    ) -> ToLeader {
        let result = spec.params.get("result").and_then(|cid| cid.parse().ok());
        lock(&self.stored).extend([spec.input, result].into_iter().flatten());

        attempts.last_seq += 1;
        let seq = attempts.last_seq;
        let message = ToLeader::Complete {
            seq,
            task,
            fence,
            outcome: Outcome::Success {
                result,
                bytes: 0,
                value: None,
            },
        };
        attempts.running.remove(&attempt);
        attempts.outbox.insert(seq, (attempt, message.clone()));
        message
    }
}
