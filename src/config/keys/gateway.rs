//! Sans-IO: the settings of the gateway.

use super::Key;

pub(super) const KEYS: &[Key] = &[];
