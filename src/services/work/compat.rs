//! Released names that are deprecated. Each is re-exported where it was.

use super::TaskRunner;

renamed!(Work => TaskRunner);
