//! Sans-IO: the table that says when the cluster was last backed up with all its content.

use super::rows::Table;

/// Its rows are moments by the cluster's clock.
pub struct LastBackup;

impl LastBackup {
    /// The key of the moment that the newest complete backup has saved.
    pub const SAVED: &str = "";
    /// The key of the moment since which every pack of that backup's destination was read or
    /// written.
    pub const READ: &str = "read";
}

impl Table for LastBackup {
    const NAME: &str = "last-backup";
    type Row = u64;
}
