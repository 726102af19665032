//! Sans-IO: the table that records the replacements of the cluster's key. It contains no secret.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;

use super::{StateError, StateRead, StateReader, rows::Table};
use crate::model::ClusterId;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The ids of all keys, the oldest first; none until the first key is replaced.
    pub ids: Vec<ClusterId>,
    /// The public halves of the cluster secrets that a holder of an old key may know.
    pub retired_secrets: Vec<ByteArray<32>>,
}

impl KeyHistory {
    /// The ids before `id`; none if it is the first, or is not recorded here yet.
    pub fn before(&self, id: ClusterId) -> &[ClusterId] {
        let position = self.ids.iter().position(|known| *known == id);
        &self.ids[..position.unwrap_or(0)]
    }
}

/// Its one row has the empty key.
pub struct Keys;

impl Table for Keys {
    const NAME: &str = "keys";
    type Row = KeyHistory;
}

impl<R: StateRead> StateReader<R> {
    pub(crate) fn key_history(&self) -> Result<KeyHistory, StateError> {
        Ok(self.row::<Keys>("")?.unwrap_or_default())
    }
}
