//! The totals of an export or import, in words.

use crate::{cli::output, node::state_transfer::StateCounts};

/// Such as "2 blocks (79 bytes), 1 pin and 3 names".
pub(super) fn totals(blocks: u64, bytes: u64, pins: u64, state: &StateCounts) -> String {
    let counted =
        |count: u64, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    let mut parts = vec![
        format!("{} ({})", counted(blocks, "block"), output::bytes(bytes)),
        counted(pins, "pin"),
    ];

    let others = [
        (state.records, "metadata record"),
        (state.pin_requests, "pin request"),
        (state.names, "name"),
    ];
    parts.extend(
        others
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| counted(count, what)),
    );
    if state.registry {
        parts.extend(["datasets".into(), "models".into()]);
    }

    let last = parts.pop().unwrap_or_default();
    format!("{} and {last}", parts.join(", "))
}
