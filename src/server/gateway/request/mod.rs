//! Sans-IO: what a request asks for: the content ([`route`], from host and path) and its
//! representation ([`Wanted`]).

mod format;
mod host;
mod path;

use axum::http::{HeaderMap, header::AsHeaderName};

pub(super) use self::{
    format::{CarOptions, Format, Scope, Wanted},
    host::{Mount, Route, Url, route},
    path::{ContentPath, Root, SEGMENT, UNRESERVED, decode_segments, encode_segments},
};

/// The first header of a name, if it is ASCII.
pub(super) fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}
