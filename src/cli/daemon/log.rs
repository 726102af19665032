//! The daemon's log.

use crate::{
    cli::output::{self, Failure},
    config::Config,
};

/// Sends the log where the settings say.
pub(super) fn start(config: &Config) -> Result<(), Failure> {
    let mut log = config.log.clone();
    log.file = log.file.map(|path| config.path(&path, std::env::var_os("HOME")));
    if let Some(folder) = log.file.as_ref().and_then(|file| file.parent()) {
        std::fs::create_dir_all(folder)
            .map_err(|e| Failure::new(format!("logging.file: {}: {e}", folder.display())))?;
    }
    output::log(&log, &filter(&log.level))
}

/// The log filter, with fewer messages of libraries.
fn filter(level: &str) -> String {
    match level {
        "error" => "error,yamux=off".to_owned(),
        level => format!(
            "{level},libp2p=warn,libp2p_autonat=error,libp2p_gossipsub=error,openraft=error,quinn_proto=error,quinn_udp=error,sled=warn,yamux=off"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// yamux has a warning for a peer that goes away, and an error for each that breaks its protocol.
    #[test]
    fn peers_cannot_fill_the_log_through_the_multiplexer() {
        for level in ["error", "warn", "info"] {
            let log = tracing_subscriber::fmt().with_env_filter(filter(level)).finish();
            tracing::subscriber::with_default(log, || {
                assert!(tracing::enabled!(target: "ipfs_kit::net", tracing::Level::ERROR));
                assert!(!tracing::enabled!(target: "yamux::connection", tracing::Level::ERROR), "{level}");
            });
        }
    }
}
