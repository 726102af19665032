//! Sans-IO: the error texts that the state machine stores, and the messages that users see instead.
//!
//! Masters of different builds apply the same log and must reach the same bytes, so the stored
//! texts are part of the format and never change. Readers translate them, which leaves the messages
//! free to be reworded. Refusals are not stored and need no translation.

use ipfs_kit_base::{time::span, units::format_size};

use crate::model::TaskState;

/// Stored for a task that reached its deadline without an earlier error.
pub(super) const TIMED_OUT: &str = "its time was over before it was done";
/// Stored for an attempt whose lease expired.
pub(super) const LEASE_EXPIRED: &str = "the lease ran out";
/// Stored for an attempt that its worker returned on shutdown.
pub(super) const WORKER_STOPPED: &str = "its worker was stopped";
/// Stored for a pin request that ended incomplete without an error of its own.
pub(super) const OVER_QUOTA: &str = "it was over the token's quota";

// The pieces of the text of `too_large`, around its two numbers.
const TOO_LARGE_PREFIX: &str = "it has at least ";
const TOO_LARGE_INFIX: &str = " bytes, and ";
const TOO_LARGE_SUFFIX: &str = " are left of the token's quota";

/// The text stored for a pin request of `bytes` when only `allowance` bytes of its quota are left.
pub(super) fn too_large(bytes: u64, allowance: u64) -> String {
    format!("{TOO_LARGE_PREFIX}{bytes}{TOO_LARGE_INFIX}{allowance}{TOO_LARGE_SUFFIX}")
}

/// The reverse of [`too_large`].
fn parse_too_large(stored: &str) -> Option<(u64, u64)> {
    let (bytes, allowance) = stored
        .strip_prefix(TOO_LARGE_PREFIX)?
        .strip_suffix(TOO_LARGE_SUFFIX)?
        .split_once(TOO_LARGE_INFIX)?;
    Some((bytes.parse().ok()?, allowance.parse().ok()?))
}

/// Translates the stored reason of a failed pin request. Other texts are returned unchanged.
pub fn pin_request_message(stored: String) -> String {
    if let Some((bytes, allowance)) = parse_too_large(&stored) {
        format!(
            "the pin exceeds the token's quota: at least {} needed, {} left",
            format_size(bytes),
            format_size(allowance)
        )
    } else if stored == OVER_QUOTA {
        "the pin exceeded the token's quota".into()
    } else {
        stored
    }
}

/// Translates the stored error of an attempt. A handler's own error is returned unchanged.
pub(super) fn attempt_message(stored: &str) -> String {
    match stored {
        LEASE_EXPIRED => "the worker did not renew the task's lease in time".into(),
        WORKER_STOPPED => "the worker shut down before the task finished".into(),
        _ => stored.into(),
    }
}

/// Translates the stored error of a task that had `timeout_ms` until its deadline.
pub(super) fn task_message(stored: &str, state: TaskState, timeout_ms: u64) -> String {
    if state == TaskState::TimedOut && stored == TIMED_OUT {
        format!("task timed out after {}", span(timeout_ms))
    } else {
        attempt_message(stored)
    }
}
