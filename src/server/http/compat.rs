//! Released names that are deprecated. Each is re-exported where it was.

use bytes::Bytes;
use futures::Stream;
use serde::Serialize;

use super::{
    HttpError,
    reply::{StreamType, json_lines, with_keep_alive},
};

renamed!(Content => StreamType);

#[doc(hidden)]
#[deprecated(note = "renamed to `with_keep_alive`")]
pub fn alive<S>(items: S) -> impl Stream<Item = Result<Bytes, HttpError>> + Send
where
    S: Stream<Item = Result<Bytes, HttpError>> + Send + Unpin + 'static,
{
    with_keep_alive(items)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `json_lines`")]
pub fn packed<T, S>(items: S) -> impl Stream<Item = Result<Bytes, HttpError>> + Send
where
    T: Serialize + 'static,
    S: Stream<Item = Result<T, HttpError>> + Send + 'static,
{
    json_lines(items)
}
