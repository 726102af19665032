//! Starts the daemon's log.

use std::{
    io::IsTerminal,
    sync::atomic::{AtomicBool, Ordering},
};

use tracing_subscriber::{
    Layer,
    fmt::writer::BoxMakeWriter,
    layer::{self, SubscriberExt},
    util::SubscriberInitExt,
};

use ipfs_kit_config::{Config, LogFormat, Rotation};
use ipfs_kit_server::http::log::{Levels, LogControl, level_named};

use super::{DaemonArgs, log_file::LogFile};
use crate::cli::{Failure, output};

/// Sends the log where the settings say. Its level is that of the flags, else of `RUST_LOG`, else
/// of the settings.
pub(super) fn start(
    args: &DaemonArgs,
    config: &Config,
    rotation: Rotation,
) -> Result<LogControl, Failure> {
    let levels = match output::filter_of_environment().filter(|_| args.level().is_none()) {
        Some(filter) => Levels::of_filter(&filter),
        None => Levels::all(level_named(&config.log.level).map_err(Failure::new)?),
    };

    let writer = match config
        .log
        .file
        .as_ref()
        .map(|path| config.path(path, std::env::var_os("HOME")))
    {
        None => BoxMakeWriter::new(std::io::stderr),
        Some(path) => {
            let failed = |e| {
                Failure::new(format!(
                    "failed to open logging.file {}: {e}",
                    path.display()
                ))
            };
            BoxMakeWriter::new(std::sync::Mutex::new(
                LogFile::open(&path, rotation).map_err(failed)?,
            ))
        }
    };

    let lines = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        // Otherwise it panics when standard error is closed.
        .log_internal_errors(false)
        .with_ansi(config.log.file.is_none() && std::io::stderr().is_terminal());
    let lines = match config.log.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };

    let (control, filter) = LogControl::new(levels);
    let _ = tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .with(MdnsErrorOnce(AtomicBool::new(false)))
        .try_init();
    Ok(control)
}

/// Passes the first error of libp2p's mDNS only: where multicast is refused, every query fails.
struct MdnsErrorOnce(AtomicBool);

impl<S: tracing::Subscriber> Layer<S> for MdnsErrorOnce {
    fn event_enabled(&self, event: &tracing::Event<'_>, _: layer::Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let is_mdns_error = *metadata.level() == tracing::Level::ERROR
            && metadata.target().starts_with("libp2p_mdns");
        !is_mdns_error || !self.0.swap(true, Ordering::Relaxed)
    }
}
