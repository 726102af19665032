//! Sans-IO: the feature level: the formats of log entries and records that every master of the
//! cluster can read.
//!
//! Level 0 is the format of builds that predate feature levels. The leader raises the level by a
//! log entry when every master supports the next one; it never falls. Code that writes a new
//! format, or applies a command in a new way, must check the level first.

use ipfs_kit_base::Kind;

use super::{apply::EntryContext, command::Reply, error::StateError};

/// The highest feature level this build supports.
pub const FEATURE_LEVEL: u32 = 8;
/// The level of 0.3.0, the oldest release that may share a cluster with this one. A leader raises
/// a lower level before it serves, so only the replay of old log entries sees one.
pub const OLDEST_LEVEL: u32 = 7;

impl EntryContext<'_, '_> {
    pub(super) fn raise_level(&mut self, level: u32, admission: u64) -> Result<Reply, StateError> {
        if level <= self.level {
            return Ok(self.done());
        }

        if level != self.level + 1 {
            let message = format!(
                "cannot raise the feature level from {} to {level}: levels cannot be skipped",
                self.level
            );
            return Ok(Reply::refused(Kind::Invalid, message));
        }
        if admission != self.meta.last_admission {
            return Ok(Reply::refused(
                Kind::Conflict,
                "cannot raise the feature level: a member joined after the masters were checked",
            ));
        }
        if level > FEATURE_LEVEL {
            let reason = format!(
                "it requires feature level {level}, but this version supports {FEATURE_LEVEL}"
            );
            return Err(StateError::Newer {
                index: self.index,
                reason,
            });
        }

        self.convert_for(level)?;
        self.level = level;
        Ok(self.done())
    }
}
