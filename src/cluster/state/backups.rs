//! Sans-IO: the table that says when the cluster was last backed up with all its content.

use super::rows::Table;

/// Its one row is the moment that the newest complete backup has saved, by the cluster's clock.
pub struct LastBackup;

impl Table for LastBackup {
    const NAME: &str = "last-backup";
    type Row = u64;
}
