//! Sans-IO: pages and size limits, which keep an answer within an assistant's context.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, ToolError};

const DEFAULT_ITEMS: usize = 50;
const MAX_ITEMS: usize = 200;
/// A page ends with the item that passes this size.
const PAGE_BYTES: usize = 32 * 1024;
const MAX_ANSWER_BYTES: usize = 256 * 1024;

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Paging {
    /// `next` of the previous answer
    pub cursor: Option<String>,
    /// Maximum number of items: 50 by default, at most 200
    pub limit: Option<usize>,
}

impl Paging {
    pub(crate) fn limit(&self) -> usize {
        self.limit.unwrap_or(DEFAULT_ITEMS).clamp(1, MAX_ITEMS)
    }

    /// The query for a route with its own pagination, including the `filters` that are set.
    pub(crate) fn query<'a>(
        &'a self,
        limit: &'a str,
        filters: &[(&'static str, Option<&'a str>)],
    ) -> Vec<(&'static str, &'a str)> {
        let paging = [("limit", Some(limit)), ("after", self.cursor.as_deref())];
        paging
            .iter()
            .chain(filters)
            .filter_map(|(name, value)| Some((*name, (*value)?)))
            .collect()
    }
}

/// A page of a list that is read from its start; the cursor is a position.
#[derive(Default)]
pub(crate) struct Page {
    pub items: Vec<Value>,
    pub next: Option<String>,
    start: usize,
    end: usize,
    position: usize,
    bytes: usize,
}

impl Page {
    pub(super) fn new(paging: &Paging) -> Result<Page, ToolError> {
        let start = paging.cursor.as_deref().map_or(Ok(0), str::parse::<u32>);
        let start = start.map_err(|_| {
            ToolError::Refused("invalid cursor: expected `next` of an earlier answer".into())
        })? as usize;
        Ok(Page {
            start,
            end: start + paging.limit(),
            ..Page::default()
        })
    }

    /// How many items of the list fill the page and show whether another follows.
    pub(crate) fn needed(&self) -> usize {
        self.end + 1
    }

    /// Offers the list's next item. Returns false, without taking it, once the page is complete.
    pub(crate) fn push(&mut self, item: Value) -> bool {
        if self.position >= self.end || self.bytes >= PAGE_BYTES {
            self.next = Some(self.position.to_string());
            return false;
        }

        if self.position >= self.start {
            self.bytes += item.to_string().len();
            self.items.push(item);
        }
        self.position += 1;
        true
    }

    pub(crate) fn fill(mut self, items: impl IntoIterator<Item = Value>) -> Page {
        for item in items {
            if !self.push(item) {
                break;
            }
        }
        self
    }

    pub(crate) fn answer(self, key: &str) -> Value {
        json!({key: self.items, "next": self.next})
    }
}

/// Removes the list at `key` from a reply.
pub(crate) fn take_list(reply: &mut Value, key: &str) -> Vec<Value> {
    match reply.as_object_mut().and_then(|reply| reply.remove(key)) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// Refuses an answer that is larger than [`MAX_ANSWER_BYTES`].
pub(super) fn bounded(answer: Value) -> Answer {
    if answer.to_string().len() > MAX_ANSWER_BYTES {
        return Err(ToolError::Refused(
            "the answer would exceed 256 KiB; retry with a smaller limit".into(),
        ));
    }
    Ok(answer)
}
