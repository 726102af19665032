//! Sans-IO: how the daemon serves its API and rotates its log.

use std::{net::SocketAddr, time::Duration};

use super::{ConfigError, Settings, address, keys, settings, value};

/// The default of `api.heartbeat_interval`.
pub(crate) const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(15);

/// The settings of the API's acceptors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServingOptions {
    /// 0 is one for each core.
    pub workers: usize,
    pub heartbeat_interval: Duration,
    /// How long requests in flight may run on; without it, only those that move data are waited
    /// for.
    pub drain_timeout: Option<Duration>,
    /// The listener for probes and metrics.
    pub monitor: Option<SocketAddr>,
}

/// When the log file is rotated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rotation {
    /// 0 is never.
    pub max_bytes: u64,
    /// The number of older files.
    pub keep: u64,
}

impl Settings {
    pub(crate) fn serving(&self) -> ServingOptions {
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

    pub(crate) fn rotation(&self) -> Rotation {
        let number = |name| self.get(name).number().unwrap_or_default();
        Rotation {
            max_bytes: number("logging.max_size"),
            keep: number("logging.keep"),
        }
    }

    /// Overrides a setting by the text of a flag, which is checked as that of a file.
    pub(crate) fn read_flag(
        &mut self,
        name: &'static str,
        flag: &'static str,
        text: &str,
    ) -> Result<(), ConfigError> {
        let key = keys::find(name).expect("flags set only settings of the table");
        let wrong = |reason| ConfigError::Setting {
            reason: format!("{flag}: {}", settings::with_allowed(key, reason)),
        };
        let value = key.shape.read(text).map_err(wrong)?;
        settings::validate(key, &value).map_err(wrong)?;
        self.flag(name, flag, value);
        Ok(())
    }
}
