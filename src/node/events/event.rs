//! Sans-IO: events, their topics and their types.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::units::plural;

/// A category of events that a reader can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "EventTopic")]
pub enum Topic {
    Peers,
    Members,
    Pins,
    Tasks,
    Alerts,
    Jobs,
}

impl Topic {
    pub const ALL: [Topic; 6] = [
        Topic::Peers,
        Topic::Members,
        Topic::Pins,
        Topic::Tasks,
        Topic::Alerts,
        Topic::Jobs,
    ];
    pub const NAMES: [&str; 6] = ["peers", "members", "pins", "tasks", "alerts", "jobs"];

    pub fn name(self) -> &'static str {
        Topic::NAMES[self as usize]
    }
}

impl FromStr for Topic {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Topic::ALL.into_iter().find(|topic| topic.name() == name);
        found.ok_or_else(|| {
            format!(
                "unknown event topic `{name}`: expected one of {}",
                Topic::NAMES.join(", ")
            )
        })
    }
}

/// Something that happened on a node or in its cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Event<D = Details> {
    /// Position in this node's events, after which a reader can resume
    pub id: u64,
    /// When this node learned of the event, such as `2026-12-31T10:00:00.000Z`
    pub time: String,
    /// The event's type, such as `pin.added`; `missed` replaces events that were lost
    #[serde(rename = "type")]
    pub kind: String,
    /// A one-line summary of the event
    pub message: String,
    /// The event's details, whose fields depend on its type
    pub data: D,
}

/// The details of an event. Fields that do not apply to its type are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EventData")]
pub struct Details {
    /// The peer, the member, or the worker of a task
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The member's role
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The member's state
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The root of a pin, or the result of a task or a job
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cid: Option<String>,
    /// The name of a pin or an alert
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The job's id
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The task's id
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The task's kind
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Why a task or its attempt failed
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The topic whose events were missed
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<Topic>,
    /// How many events were missed, if known
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The longest time from a heartbeat to the next event, in milliseconds
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u64>,
}

/// An event before it has an id and a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notice {
    pub topic: Topic,
    pub kind: String,
    pub message: String,
    pub data: Details,
}

impl Notice {
    /// A notice whose message lists its details.
    pub(super) fn new(topic: Topic, kind: &str, data: Details) -> Self {
        let details = [
            &data.job,
            &data.task,
            &data.kind,
            &data.peer,
            &data.role,
            &data.state,
            &data.cid,
            &data.name,
            &data.error,
        ];
        let message = details
            .into_iter()
            .flatten()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(" ");

        Notice {
            topic,
            kind: kind.into(),
            message,
            data,
        }
    }

    /// A notice that events of `topic` were lost, with their `count` if it is known.
    pub(crate) fn missed(topic: Topic, count: Option<u64>, reason: &str) -> Self {
        let message = match count {
            Some(count) => format!(
                "missed {} of topic `{}`: {reason}",
                plural(count, "event"),
                topic.name()
            ),
            None => format!(
                "events of topic `{}` may be missing: {reason}",
                topic.name()
            ),
        };

        Notice {
            topic,
            kind: "missed".into(),
            message,
            data: Details {
                topic: Some(topic),
                count,
                ..Details::default()
            },
        }
    }

    /// Turns the notice into an event with this id and time.
    pub(super) fn at(self, id: u64, now_ms: u64) -> Event {
        Event {
            id,
            time: timestamp(now_ms),
            kind: self.kind,
            message: self.message,
            data: self.data,
        }
    }
}

/// The type of the events that only show that a stream is alive.
const HEARTBEAT: &str = "heartbeat";

impl<D> Event<D> {
    pub fn is_heartbeat(&self) -> bool {
        self.kind == HEARTBEAT
    }
}

impl Event {
    pub(super) fn heartbeat(id: u64, now_ms: u64, interval_ms: u64) -> Self {
        let data = Details {
            interval_ms: Some(interval_ms),
            ..Details::default()
        };
        Event {
            id,
            time: timestamp(now_ms),
            kind: HEARTBEAT.into(),
            message: String::new(),
            data,
        }
    }
}

fn timestamp(ms: u64) -> String {
    format!(
        "{:.3}",
        jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
    )
}
