//! Passes log entries to the readers of `log/tail`. A slow reader is told what it has missed, and
//! delays nothing.

use std::{
    fmt::{Debug, Write},
    future::ready,
};

use futures::{Stream, StreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError::Lagged};
use tracing::{Event, Level, Subscriber, field::Field, level_filters::LevelFilter};
use tracing_subscriber::{Layer, layer::Context};

use ipfs_kit_base::time;

use super::subsystems;

/// The number of entries by which a reader may lag before it misses some.
const QUEUE_CAPACITY: usize = 1024;

/// An entry of the log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogEntry {
    /// `error`, `warn`, `info`, `debug` or `trace`
    pub level: String,
    /// Time of the entry, in RFC 3339 format
    pub ts: String,
    /// The subsystem, or the module of a library
    pub logger: String,
    /// The message, and its values as NAME=VALUE
    pub msg: String,
}

impl LogEntry {
    fn new(level: Level, target: &str, msg: String) -> LogEntry {
        let subsystem = subsystems()
            .filter(|(_, prefix)| target.starts_with(prefix))
            .max_by_key(|(_, prefix)| prefix.len());
        LogEntry {
            level: level.as_str().to_ascii_lowercase(),
            ts: format!(
                "{:.3}",
                jiff::Timestamp::from_millisecond(time::unix_ms() as i64).unwrap_or_default()
            ),
            logger: subsystem.map_or(target, |(name, _)| name).to_owned(),
            msg,
        }
    }
}

/// A tracing layer that broadcasts log entries.
#[derive(Clone)]
pub struct Tail(broadcast::Sender<(Level, Box<LogEntry>)>);

impl Tail {
    pub(super) fn new() -> Tail {
        Tail(broadcast::Sender::new(QUEUE_CAPACITY))
    }

    /// Streams future entries that pass `max_level`.
    pub fn follow(&self, max_level: LevelFilter) -> impl Stream<Item = LogEntry> + use<> {
        BroadcastStream::new(self.0.subscribe()).filter_map(move |received| {
            ready(match received {
                Ok((level, entry)) => (level <= max_level).then_some(*entry),
                Err(Lagged(count)) => Some(LogEntry::new(
                    Level::WARN,
                    log_target!(),
                    format!("this reader has missed {count} entries"),
                )),
            })
        })
    }
}

impl<S: Subscriber> Layer<S> for Tail {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if self.0.receiver_count() == 0 {
            return;
        }

        let metadata = event.metadata();
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });

        let _ = self.0.send((
            *metadata.level(),
            Box::new(LogEntry::new(*metadata.level(), metadata.target(), text)),
        ));
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[tokio::test]
    async fn a_slow_reader_is_told_what_it_has_missed() {
        let tail = Tail::new();
        let entries = tail.follow(LevelFilter::INFO);
        let log = tracing_subscriber::registry().with(tail);

        tracing::subscriber::with_default(log, || {
            (0..QUEUE_CAPACITY + 3).for_each(|n| info!(n, "entry"))
        });

        let first: Vec<String> = entries.take(2).map(|entry| entry.msg).collect().await;
        assert_eq!(first, ["this reader has missed 3 entries", "entry n=3"]);
    }
}
