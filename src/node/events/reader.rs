//! One reader of events. It has a position in the shared backlog, and no queue of its own.

use std::time::{Duration, Instant};

use futures::future::select_all;

use ipfs_kit_base::time;

use super::{Encoded, Event, Events, Topic, backlog::Position};

/// A subscription to events. The sources keep running while one exists.
pub struct Reader {
    events: Events,
    position: Position,
    heartbeat: Duration,
    /// When the reader last returned an event; `None` before its first heartbeat.
    last: Option<Instant>,
}

impl Reader {
    /// Registers a reader. An empty `topics` means all topics.
    pub(super) fn new(
        events: Events,
        topics: &[Topic],
        after: Option<u64>,
        heartbeat: Duration,
    ) -> Self {
        events.0.demand.send_modify(|demand| demand.readers += 1);

        let topics = if topics.is_empty() {
            &Topic::ALL[..]
        } else {
            topics
        };
        let position = events.backlog().position(topics, after);
        Reader {
            events,
            position,
            heartbeat,
            last: None,
        }
    }

    /// The next event or heartbeat; `None` when the node stops. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Option<Encoded> {
        let shared = &self.events.0;
        while let Some(last) = self.last {
            // Register for wake-ups before reading the backlog, so that no event falls in between.
            let appended = select_all(
                self.position
                    .topics()
                    .map(|topic| Box::pin(shared.appended[topic as usize].notified())),
            );
            if let Some(event) = self
                .events
                .backlog()
                .next(&mut self.position, time::unix_ms())
            {
                self.last = Some(time::now());
                return Some(event);
            }

            tokio::select! {
                _ = appended => {}
                () = tokio::time::sleep(self.heartbeat.saturating_sub(time::now() - last)) => break,
                () = shared.tasks.stopped() => return None,
            }
        }

        self.last = Some(time::now());
        let interval_ms = self.heartbeat.as_millis() as u64;
        Some(Event::heartbeat(self.position.id, time::unix_ms(), interval_ms).into())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.events
            .0
            .demand
            .send_modify(|demand| demand.readers -= 1);
    }
}
