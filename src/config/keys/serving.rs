//! Sans-IO: the settings of the daemon's process and its log.

use std::path::PathBuf;

use super::Key;
use crate::config::{
    LogFormat,
    value::{Shape, Value, optional, text},
};

pub(super) const KEYS: &[Key] = &[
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
        "lines for people, or one JSON object a line",
    )
    .in_config(
        |config, value| {
            config.log.format = if text(value)? == "json" { LogFormat::Json } else { LogFormat::Text };
            Ok(())
        },
        |config| Value::Text(if config.log.format == LogFormat::Json { "json" } else { "text" }.into()),
    ),
    Key::new(
        "logging.file",
        "IPFS_KIT_LOGGING_FILE",
        Shape::Text("a path; ~ is the home folder, a relative one begins in the repo"),
        "the file the daemon's log is appended to",
    )
    .unset("standard error")
    .in_config(
        |config, value| {
            config.log.file = Some(PathBuf::from(text(value)?));
            Ok(())
        },
        |config| optional(config.log.file.as_ref().map(|path| path.display().to_string())),
    ),
];
