//! Sans-IO: the settings of IPNS and DNSLink.

use super::Key;

pub(super) const KEYS: &[Key] = &[];
