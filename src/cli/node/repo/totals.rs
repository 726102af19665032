//! The totals of an export or import, in words.

use ipfs_kit_base::units::plural;
use ipfs_kit_node::state_transfer::StateCounts;

use crate::cli::output;

/// Formats the totals, such as "2 blocks (79 bytes), 1 pin and 3 names".
pub(super) fn totals(blocks: u64, bytes: u64, pins: u64, state: &StateCounts) -> String {
    let mut parts = vec![
        format!("{} ({})", plural(blocks, "block"), output::bytes(bytes)),
        plural(pins, "pin"),
    ];

    let others = [
        (state.records, "metadata record"),
        (state.pin_requests, "pin request"),
        (state.names, "name"),
    ];
    for (count, noun) in others {
        if count > 0 {
            parts.push(plural(count, noun));
        }
    }
    if state.registry {
        parts.extend(["datasets".into(), "models".into()]);
    }

    let last = parts.pop().unwrap_or_default();
    format!("{} and {last}", parts.join(", "))
}
