//! One reader of events. It has a position in the shared backlog, and no queue of its own.

use std::time::{Duration, Instant};

use futures::future::select_all;

use super::{Encoded, Event, Events, Topic, backlog::Position};
use crate::base::time;

pub struct Reader {
    events: Events,
    position: Position,
    heartbeat: Duration,
    /// When it last returned an event.
    last: Option<Instant>,
}

impl Reader {
    /// No topics stand for all.
    pub(super) fn new(
        events: Events,
        topics: &[Topic],
        after: Option<u64>,
        heartbeat: Duration,
    ) -> Self {
        events.0.demand.send_modify(|demand| demand.readers += 1);
        let position = events.backlog().position(
            if topics.is_empty() {
                &Topic::ALL
            } else {
                topics
            },
            after,
        );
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
            // Before the look into the backlog, so that no event falls between the two.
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
        Some(
            Event::heartbeat(
                self.position.id,
                time::unix_ms(),
                self.heartbeat.as_millis() as u64,
            )
            .into(),
        )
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
