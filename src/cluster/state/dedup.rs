//! Sans-IO: deduplication: a repeated (client, sequence) gets the stored reply. The number of
//! replies is bounded.

use sha2::{Digest, Sha256};

use ipfs_kit_base::{Kind, cbor};

use super::{
    FORGET_BATCH, MAX_REPLIES, REPLY_KEPT_MS,
    apply::EntryContext,
    command::{Reply, Request},
    error::StateError,
    reader::get,
    records::{self, REPLIES, REPLY_TIMES, ReplyRecord},
    view::{Row, StateRead},
};

/// Runs `request` unless it ran before. Refusals are not stored: the client may retry with the same
/// sequence number.
pub(super) fn run_once<'s, 'o>(
    context: &mut EntryContext<'s, 'o>,
    request: &Request,
    run: impl FnOnce(&mut EntryContext<'s, 'o>, &Request) -> Result<Reply, StateError>,
) -> Result<Reply, StateError> {
    if request.client == [0; 16] {
        return run(context, request);
    }

    let key = [&request.client[..], &request.sequence.to_be_bytes()].concat();
    let hash = Sha256::digest(cbor::to_vec(&request.command));
    let digest: [u8; 8] = std::array::from_fn(|i| hash[i]);
    if let Some(stored) = get::<ReplyRecord>(context.view, REPLIES, &key)? {
        if stored.digest == digest {
            return Ok(stored.reply);
        }
        return Ok(Reply::refused(
            Kind::Conflict,
            "this client has already used the sequence number for another command",
        ));
    }

    if context.meta.replies >= MAX_REPLIES && !evict_oldest(context)? {
        return Ok(Reply::refused(
            Kind::Busy,
            "too many recent requests to deduplicate; try again later",
        ));
    }

    let reply = run(context, request)?;
    if !matches!(reply, Reply::Refused { .. }) {
        let time_ms = context.meta.time_ms;
        let stored = ReplyRecord {
            digest,
            reply: reply.clone(),
            time_ms,
        };
        context.view.put(
            REPLY_TIMES,
            [&time_ms.to_be_bytes()[..], &key].concat(),
            Vec::new(),
        );
        context.view.put(REPLIES, key, records::encode(&stored));
        context.meta.replies += 1;
    }
    Ok(reply)
}

/// Removes the oldest stored reply if it is old enough, or else one from before the log's time was
/// set back. Returns whether there was one.
fn evict_oldest(context: &mut EntryContext<'_, '_>) -> Result<bool, StateError> {
    let before = context.meta.time_ms.saturating_sub(REPLY_KEPT_MS);
    if drop_before(context, before, 1)? > 0 {
        return Ok(true);
    }

    let future = context.meta.time_ms.saturating_add(1).to_be_bytes();
    let rows = context.view.range(REPLY_TIMES, &future, None, 1)?;
    Ok(drop_replies(context, rows) > 0)
}

/// Removes stored replies older than `before_ms`, but none younger than an hour.
pub(super) fn forget(
    context: &mut EntryContext<'_, '_>,
    before_ms: u64,
) -> Result<Reply, StateError> {
    let before = before_ms.min(context.meta.time_ms.saturating_sub(super::TASK_KEPT_MS));
    drop_before(context, before, FORGET_BATCH)?;
    Ok(context.done())
}

/// Removes at most `limit` replies stored before `before_ms`; returns their number.
fn drop_before(
    context: &mut EntryContext<'_, '_>,
    before_ms: u64,
    limit: usize,
) -> Result<u64, StateError> {
    let rows = context
        .view
        .range(REPLY_TIMES, &[], Some(&before_ms.to_be_bytes()), limit)?;
    Ok(drop_replies(context, rows))
}

/// Removes the replies of these rows of [`REPLY_TIMES`]; returns their number.
fn drop_replies(context: &mut EntryContext<'_, '_>, rows: Vec<Row>) -> u64 {
    let dropped = rows.len() as u64;
    for (key, _) in rows {
        context
            .view
            .delete(REPLIES, key.get(size_of::<u64>()..).unwrap_or_default());
        context.view.delete(REPLY_TIMES, key);
    }
    context.meta.replies = context.meta.replies.saturating_sub(dropped);
    dropped
}
