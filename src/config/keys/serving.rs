//! Sans-IO: the settings of the daemon's process and its log.

use std::path::PathBuf;

use super::{HOUR_MS, Key};
use crate::{
    DEFAULT_HEARTBEAT, LogFormat, address,
    value::{Shape, Value, optional, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "api.workers",
        "IPFS_KIT_API_WORKERS",
        Shape::Number(0, 256),
        "number of workers that accept API connections; 0 means one per core",
    )
    .default(|| Value::Number(1)),
    Key::new(
        "api.heartbeat_interval",
        "IPFS_KIT_API_HEARTBEAT_INTERVAL",
        Shape::Time {
            min_ms: 50,
            max_ms: HOUR_MS,
            zero: false,
        },
        "the time between heartbeats of event streams",
    )
    .default(|| Value::Time(DEFAULT_HEARTBEAT)),
    Key::new(
        "api.drain_timeout",
        "IPFS_KIT_API_DRAIN_TIMEOUT",
        Shape::Time {
            min_ms: 0,
            max_ms: HOUR_MS,
            zero: false,
        },
        "how long requests in flight may continue when the API's workers stop or restart",
    )
    .unset("30s; at a stop, only while they move data"),
    Key::new(
        "logging.level",
        "IPFS_KIT_LOG",
        Shape::Choice(&["error", "warn", "info", "debug", "trace"]),
        "the daemon's log level; RUST_LOG, if set, replaces it",
    )
    .in_config(
        |config, value| {
            config.log.level = text(value)?.to_owned();
            Ok(())
        },
        |config| Value::Text(config.log.level.clone()),
    ),
    Key::new(
        "logging.format",
        "IPFS_KIT_LOGGING_FORMAT",
        Shape::Choice(&["text", "json"]),
        "log format: plain text, or one JSON object per line",
    )
    .in_config(
        |config, value| {
            config.log.format = match text(value)? {
                "json" => LogFormat::Json,
                _ => LogFormat::Text,
            };
            Ok(())
        },
        |config| match config.log.format {
            LogFormat::Json => Value::Text("json".into()),
            LogFormat::Text => Value::Text("text".into()),
        },
    ),
    Key::new(
        "logging.file",
        "IPFS_KIT_LOGGING_FILE",
        Shape::Text("a path, relative to the repo; ~ is the home folder"),
        "the file the daemon's log is appended to",
    )
    .unset("standard error")
    .in_config(
        |config, value| {
            config.log.file = Some(PathBuf::from(text(value)?));
            Ok(())
        },
        |config| optional(config.log.file.as_ref().map(|path| path.display())),
    ),
    Key::new(
        "logging.max_size",
        "IPFS_KIT_LOGGING_MAX_SIZE",
        Shape::Bytes(0, 1 << 40),
        "size at which `logging.file` is rotated; 0 disables rotation",
    )
    .default(|| Value::Bytes(50_000_000)),
    Key::new(
        "logging.keep",
        "IPFS_KIT_LOGGING_KEEP",
        Shape::Number(1, 1_000),
        "how many rotated log files are kept",
    )
    .default(|| Value::Number(5)),
    Key::new(
        "monitor.address",
        "IPFS_KIT_MONITOR_ADDRESS",
        Shape::Text("HOST:PORT or a multiaddress"),
        "listen address that serves only /health, /ready, /settled and /metrics, without a token",
    )
    .unset("only on the API")
    .check(|value| {
        address::api_listen(text(value)?)
            .map(drop)
            .map_err(unusable)
    }),
];
