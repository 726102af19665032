//! Released names that are deprecated. Each is re-exported where it was.

use super::TaskRunner;

#[doc(hidden)]
#[deprecated(note = "renamed to `TaskRunner`")]
pub type Work = TaskRunner;
