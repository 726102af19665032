//! Sans-IO: calls about the table of datasets and models.

use serde::{Deserialize, Serialize};

use crate::state::registry::{Append, NumberedRow, Position};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RegistryRequest {
    /// Reads the rows after this position.
    Read(Position),
    Append(Box<Append>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RegistryPage {
    Rows {
        rows: Vec<NumberedRow>,
        is_last: bool,
    },
    /// The table lacks the caller's position: the cluster was restored from a backup.
    Diverged,
}
