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

use super::subsystems;
use crate::base::time;

/// Entries that a reader may be behind.
const QUEUE: usize = 1024;

/// An entry of the log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LogEntry {
    /// `error`, `warn`, `info`, `debug` or `trace`
    pub level: String,
    /// When it was logged, as in RFC 3339
    pub ts: String,
    /// Its subsystem, or the module of a library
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

#[derive(Clone)]
pub(crate) struct Tail(broadcast::Sender<(Level, Box<LogEntry>)>);

impl Tail {
    pub(super) fn new() -> Tail {
        Tail(broadcast::Sender::new(QUEUE))
    }

    /// The entries from now on, as far as `wanted` admits them.
    pub fn follow(&self, wanted: LevelFilter) -> impl Stream<Item = LogEntry> + use<> {
        BroadcastStream::new(self.0.subscribe()).filter_map(move |received| {
            ready(match received {
                Ok((level, entry)) => (level <= wanted).then_some(*entry),
                Err(Lagged(count)) => Some(LogEntry::new(
                    Level::WARN,
                    module_path!(),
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
        let about = event.metadata();
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        let _ = self.0.send((
            *about.level(),
            Box::new(LogEntry::new(*about.level(), about.target(), text)),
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
            (0..QUEUE + 3).for_each(|n| tracing::info!(n, "entry"))
        });
        let first: Vec<String> = entries.take(2).map(|entry| entry.msg).collect().await;
        assert_eq!(first, ["this reader has missed 3 entries", "entry n=3"]);
    }
}
