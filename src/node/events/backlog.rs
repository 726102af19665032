//! Sans-IO: the latest events of each topic, which all readers share. Each topic has its own ring
//! buffer, so a flood in one evicts no events of another.

use std::{collections::VecDeque, sync::Arc};

use super::event::{Event, Notice, Topic};

/// Number of events kept per topic.
pub(crate) const RING_CAPACITY: usize = 4_096;

/// An event as a line of JSON, encoded once for all readers.
#[derive(Clone, Debug)]
pub struct Encoded {
    pub id: u64,
    pub json: Arc<str>,
}

impl From<Event> for Encoded {
    fn from(event: Event) -> Self {
        Encoded {
            id: event.id,
            json: serde_json::to_string(&event)
                .expect("plain data becomes JSON")
                .into(),
        }
    }
}

/// The latest events of one topic, oldest first.
struct Ring {
    events: VecDeque<Encoded>,
    /// How many events have been evicted.
    dropped: u64,
    /// The ring has every event of its topic with a greater id than this.
    complete_after: u64,
}

pub(super) struct Backlog {
    rings: [Ring; Topic::ALL.len()],
    last_id: u64,
}

/// A reader's position in the backlog.
pub(super) struct Position {
    /// The reader has seen every event up to this id.
    pub id: u64,
    /// For each of the reader's topics, how many events precede the position; `None` if the reader
    /// resumes before the oldest event kept.
    read: Vec<(Topic, Option<u64>)>,
}

impl Position {
    pub(super) fn topics(&self) -> impl Iterator<Item = Topic> {
        self.read.iter().map(|(topic, _)| *topic)
    }
}

impl Backlog {
    /// An empty backlog. Its ids count up from the time in microseconds, so they exceed those of an
    /// earlier run and still fit into a JavaScript number.
    pub(super) fn new(now_ms: u64) -> Self {
        Backlog::after(now_ms * 1_000)
    }

    fn after(last_id: u64) -> Self {
        Backlog {
            rings: Topic::ALL.map(|_| Ring {
                events: VecDeque::new(),
                dropped: 0,
                complete_after: last_id,
            }),
            last_id,
        }
    }

    /// Forgets all events, so that no id so far can be resumed from. There must be no [`Position`].
    pub(super) fn restart(&mut self) {
        *self = Backlog::after(self.last_id + 1);
    }

    pub(super) fn append(&mut self, notice: Notice, now_ms: u64) {
        let ring = &mut self.rings[notice.topic as usize];
        if ring.events.len() == RING_CAPACITY
            && let Some(oldest) = ring.events.pop_front()
        {
            ring.dropped += 1;
            ring.complete_after = oldest.id;
        }

        self.last_id += 1;
        ring.events
            .push_back(notice.at(self.last_id, now_ms).into());
    }

    /// The position `after` an id, or else at the end.
    pub(super) fn position(&self, topics: &[Topic], after: Option<u64>) -> Position {
        let id = match after {
            None => self.last_id,
            // An id that this node has not issued yet comes from another node.
            Some(id) if id > self.last_id => 0,
            Some(id) => id,
        };

        let read = |topic: Topic| {
            let ring = &self.rings[topic as usize];
            let behind = ring.dropped + ring.events.partition_point(|event| event.id <= id) as u64;
            (topic, (id >= ring.complete_after).then_some(behind))
        };
        Position {
            id,
            read: Topic::ALL
                .into_iter()
                .filter(|topic| topics.contains(topic))
                .map(read)
                .collect(),
        }
    }

    /// Returns the next event and advances `position`. If unread events were evicted, a `missed`
    /// event comes first.
    pub(super) fn next(&self, position: &mut Position, now_ms: u64) -> Option<Encoded> {
        let mut oldest: Option<(&Encoded, &mut u64)> = None;
        for (topic, read) in &mut position.read {
            let ring = &self.rings[*topic as usize];
            if *read < Some(ring.dropped) {
                let count = read.replace(ring.dropped).map(|read| ring.dropped - read);
                let reason = if count.is_some() {
                    "this reader was too slow"
                } else {
                    "they are no longer kept"
                };
                return Some(
                    Notice::missed(*topic, count, reason)
                        .at(position.id, now_ms)
                        .into(),
                );
            }

            if let Some(read) = read
                && let Some(event) = ring.events.get((*read - ring.dropped) as usize)
                && oldest.as_ref().is_none_or(|(other, _)| event.id < other.id)
            {
                oldest = Some((event, read));
            }
        }

        position.id = oldest.as_ref().map_or(self.last_id, |(event, _)| event.id);
        let (event, read) = oldest?;
        *read += 1;
        Some(event.clone())
    }
}
