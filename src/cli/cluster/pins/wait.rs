//! Waits for the copies of pins.

use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_client::Client;
use ipfs_kit_server::http::model::ReplicasReply;

use super::{CONCURRENT_STATUS, status, text};
use crate::cli::{Context, Failure, output::warn, tasks::task::with_waiting_line};

/// How long one request waits for copies. The daemon needs several seconds of it to be sure that
/// no further member can hold one.
const REQUEST_WAIT: Duration = Duration::from_secs(45);

/// Waits until each pin has its target of copies, or as many as the live members can hold, and
/// warns of the latter. `--timeout` counts from `started`.
pub(crate) async fn wait_for_copies(
    client: &Client,
    context: &Context,
    cids: &[String],
    started: Instant,
) -> Result<Vec<ReplicasReply>, Failure> {
    let waits = stream::iter(cids)
        .map(|cid| wait_until_copied(client, context, cid, started))
        .buffered(CONCURRENT_STATUS);
    let pins: Vec<ReplicasReply> =
        with_waiting_line(context, "copies", waits.try_collect()).await?;

    let mut lacking = pins.iter().filter(|pin| pin.complete < pin.target as usize);
    if let Some(pin) = lacking.next() {
        let others = match lacking.count() {
            0 => String::new(),
            count => format!(", and {count} more pins lack copies"),
        };
        warn(&format!(
            "{} has only {} of {} copies{others}, because a holder is down or no other member can hold one",
            pin.cid, pin.complete, pin.target
        ));
    }
    Ok(pins)
}

/// Fails once `--timeout` has passed since the command `started`, or if the pin's holders stay full.
async fn wait_until_copied(
    client: &Client,
    context: &Context,
    cid: &str,
    started: Instant,
) -> Result<ReplicasReply, Failure> {
    let limit = context.timeout_or(None);
    let mut full_before = None;

    loop {
        let left = limit.map(|limit| limit.saturating_sub(started.elapsed()));
        let wait = left.map_or(REQUEST_WAIT, |left| left.min(REQUEST_WAIT));
        let timeout = context.timeout().map(|timeout| timeout + wait);
        let client = client.clone().with_timeout(timeout);
        let status = status(&client, cid, Some(wait.as_millis() as u64)).await?;
        if status.copied {
            return Ok(status);
        }

        // The same count twice in a row means that the leader has found no substitute.
        let full = status.full_holders();
        if full.is_some() && full == full_before {
            let advice = "the pin stays until `ipfs-kit cluster pin rm`";
            return Err(Failure::new(format!(
                "too few members have space for {cid}; {advice}.\n{}",
                text(&status)
            )));
        }
        full_before = full;

        if let Some(limit) = limit.filter(|limit| started.elapsed() >= *limit) {
            return Err(Failure::new(format!(
                "too few copies after {limit:?}; the pin stays.\n{}",
                text(&status)
            )));
        }
    }
}
