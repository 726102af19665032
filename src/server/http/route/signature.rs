//! Derives a route's request and response bodies from its handler's type.

use axum::{
    Extension,
    extract::{Request, State, WebSocketUpgrade},
    http::{HeaderMap, Method, Uri, Version},
    response::Response,
};
use bytes::Bytes;
use schemars::{JsonSchema, SchemaGenerator};

use super::{ReplyBody, RequestBody};
use crate::http::{HttpError, params::Params, rest};

/// An argument of a handler.
pub(crate) trait Input {
    /// The request body that the extractor reads.
    const BODY: Option<RequestBody> = None;
}

impl<T> Input for State<T> {}
impl<T> Input for Extension<T> {}
impl Input for Params {}
impl Input for HeaderMap {}
impl Input for Method {}
impl Input for Uri {}
impl Input for Version {}
impl Input for Request {}
impl Input for WebSocketUpgrade {}

impl Input for Bytes {
    const BODY: Option<RequestBody> = Some(RequestBody::Bytes);
}

impl<T: JsonSchema> Input for rest::Json<T> {
    const BODY: Option<RequestBody> = Some(RequestBody::Json(SchemaGenerator::subschema_for::<T>));
}

impl<T: Input> Input for Option<T> {
    const BODY: Option<RequestBody> = T::BODY;
}

impl<T: Input, E> Input for Result<T, E> {
    const BODY: Option<RequestBody> = T::BODY;
}

/// The result of a handler.
pub trait Output {
    /// The response body, if the type determines it.
    const BODY: Option<ReplyBody> = None;
}

impl Output for () {}
impl Output for Response {}

impl<T: JsonSchema> Output for axum::Json<T> {
    const BODY: Option<ReplyBody> = Some(ReplyBody::Json(SchemaGenerator::subschema_for::<T>));
}

impl<T: Output> Output for Result<T, HttpError> {
    const BODY: Option<ReplyBody> = T::BODY;
}

/// An async function of the arguments `A`.
pub trait Signature<A> {
    fn body() -> Option<RequestBody>;
    fn reply() -> Option<ReplyBody>;
}

macro_rules! signature {
    ($($argument:ident)*) => {
        impl<H, R, $($argument: Input),*> Signature<($($argument,)*)> for H
        where
            H: FnOnce($($argument),*) -> R,
            R: Future<Output: Output>,
        {
            fn body() -> Option<RequestBody> {
                None$(.or($argument::BODY))*
            }

            fn reply() -> Option<ReplyBody> {
                <R::Output as Output>::BODY
            }
        }
    };
}

signature!();
signature!(A);
signature!(A B);
signature!(A B C);
signature!(A B C D);
signature!(A B C D E);
signature!(A B C D E F);
