//! Sans-IO: the settings of delegated routing and HTTP retrieval.

use super::Key;

pub(super) const KEYS: &[Key] = &[];
