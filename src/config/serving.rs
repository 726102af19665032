//! Sans-IO: how the daemon serves its API and rotates its log.

use std::{net::SocketAddr, time::Duration};

use super::{ConfigError, Settings, address, keys, settings, value};

/// The default of `api.heartbeat_interval`.
pub const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(15);

/// The settings of the API's acceptors.
#[derive(Clone, Copy, Debug)]
pub struct ServingOptions {
    /// The number of acceptors; 0 means one per core.
    pub workers: usize,
    pub heartbeat_interval: Duration,
    /// How long requests in flight may continue at a stop. If unset, the daemon waits only for
    /// those that still transfer data.
    pub drain_timeout: Option<Duration>,
    /// The listener for probes and metrics.
    pub monitor: Option<SocketAddr>,
}

/// When the log file is rotated.
#[derive(Clone, Copy, Debug)]
pub struct Rotation {
    /// The size at which the file is rotated; 0 disables rotation.
    pub max_bytes: u64,
    /// The number of rotated files to keep.
    pub keep: u64,
}

impl Settings {
    pub fn serving(&self) -> ServingOptions {
        let duration = |name| self.get(name).number().map(Duration::from_millis);
        ServingOptions {
            workers: self.get("api.workers").number().unwrap_or_default() as usize,
            heartbeat_interval: duration("api.heartbeat_interval").unwrap_or(DEFAULT_HEARTBEAT),
            drain_timeout: duration("api.drain_timeout"),
            monitor: value::text(&self.get("monitor.address"))
                .ok()
                .and_then(|text| address::api_listen(text).ok()),
        }
    }

    pub fn rotation(&self) -> Rotation {
        let number = |name| self.get(name).number().unwrap_or_default();
        Rotation {
            max_bytes: number("logging.max_size"),
            keep: number("logging.keep"),
        }
    }

    /// Overrides a setting with the text of a flag, which is validated like a value in a file.
    pub fn read_flag(
        &mut self,
        name: &'static str,
        flag: &'static str,
        text: &str,
    ) -> Result<(), ConfigError> {
        let key = keys::find(name).expect("flags set only settings of the table");
        let invalid = |reason| ConfigError::Setting {
            reason: format!("{flag}: {}", settings::with_allowed(key, reason)),
        };

        let value = key.shape.read(text).map_err(invalid)?;
        settings::validate(key, &value).map_err(invalid)?;
        self.flag(name, flag, value);
        Ok(())
    }
}
