//! Control of the daemon's log while it runs: its levels, and readers that follow it. The routes
//! are in `rpc::log`.

mod levels;
pub mod tail;

use parking_lot::Mutex;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub(crate) use levels::subsystems;
pub use levels::{Levels, level_named};
pub use tail::LogEntry;
pub(crate) use tail::Tail;

/// The handle of a running log.
pub struct LogControl {
    pub tail: Tail,
    levels: Mutex<Levels>,
    filter: reload::Handle<EnvFilter, Registry>,
}

impl LogControl {
    /// The handle, and the layer that it controls.
    pub fn new(levels: Levels) -> (LogControl, impl Layer<Registry>) {
        let (layer, filter) = reload::Layer::new(levels.filter());
        let tail = Tail::new();
        (
            LogControl {
                tail: tail.clone(),
                levels: Mutex::new(levels),
                filter,
            },
            tail.and_then(layer),
        )
    }

    pub fn levels(&self) -> Levels {
        self.levels.lock().clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut Levels)) {
        let mut levels = self.levels.lock();
        change(&mut levels);
        // Reloading fails only without a subscriber, and then nothing is logged anyway.
        let _ = self.filter.reload(levels.filter());
    }
}
