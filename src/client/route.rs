//! Typed calls: a [`Route`] names the types of its request and its response.

use std::{marker::PhantomData, path::Path};

use axum::http::Method;
use serde::{Serialize, de::DeserializeOwned};

use super::{ApiRequest, Client, ClientError, Lines, Reply};

/// A route of the API. [`routes`](crate::routes) lists them.
pub struct Route<Request, Response> {
    is_get: bool,
    path: &'static str,
    types: PhantomData<fn(Request) -> Response>,
}

/// A request without a JSON body.
pub struct Query;
/// A body of one JSON value.
pub struct Json<T>(PhantomData<T>);
/// A response of one JSON value a line.
pub struct JsonLines<T>(PhantomData<T>);
/// A response of any bytes, or an empty one.
pub struct Bytes;

impl<Request, Response> Clone for Route<Request, Response> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response> Copy for Route<Request, Response> {}

impl<Request, Response> Route<Request, Response> {
    pub(crate) const fn get(path: &'static str) -> Self {
        Route {
            is_get: true,
            path,
            types: PhantomData,
        }
    }

    pub(crate) const fn post(path: &'static str) -> Self {
        Route {
            is_get: false,
            path,
            types: PhantomData,
        }
    }

    fn method(self) -> Method {
        if self.is_get {
            Method::GET
        } else {
            Method::POST
        }
    }

    pub(crate) fn request(self) -> ApiRequest {
        let mut request = ApiRequest::post(self.path);
        request.method = self.method();
        request
    }
}

impl<Request, T> Route<Request, Json<T>> {
    /// The same route, for a caller that reads only some keys of its response, or passes it on.
    pub const fn read_as<View>(self) -> Route<Request, Json<View>> {
        Route {
            is_get: self.is_get,
            path: self.path,
            types: PhantomData,
        }
    }
}

/// How a response is read.
pub trait ReadReply {
    type Value;

    fn read(reply: Reply) -> impl Future<Output = Result<Self::Value, ClientError>> + Send;
}

impl<T: DeserializeOwned> ReadReply for Json<T> {
    type Value = T;

    async fn read(reply: Reply) -> Result<T, ClientError> {
        reply.json().await
    }
}

impl<T> ReadReply for JsonLines<T> {
    type Value = Items<T>;

    async fn read(reply: Reply) -> Result<Items<T>, ClientError> {
        Ok(Items(reply.lines(), PhantomData))
    }
}

impl ReadReply for Bytes {
    type Value = Reply;

    async fn read(reply: Reply) -> Result<Reply, ClientError> {
        Ok(reply)
    }
}

/// The values of a streamed response.
pub struct Items<T>(Lines, PhantomData<fn() -> T>);

impl<T: DeserializeOwned> Items<T> {
    /// The next value; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        self.0.next().await
    }
}

#[doc(hidden)]
impl Client {
    /// Calls a route that takes only parameters.
    pub async fn call<R: ReadReply>(
        &self,
        route: Route<Query, R>,
        query: &[(&'static str, &str)],
    ) -> Result<R::Value, ClientError> {
        R::read(self.send(route.request().with_all(query)).await?).await
    }

    /// As [`Client::call`], and sends a file; `-` is standard input.
    pub async fn call_with_file<R: ReadReply>(
        &self,
        route: Route<Query, R>,
        query: &[(&'static str, &str)],
        file: &Path,
    ) -> Result<R::Value, ClientError> {
        let files = [file.to_owned()];
        R::read(
            self.send_files(route.request().with_all(query), &files, |_| ())
                .await?,
        )
        .await
    }

    /// Calls a route with a JSON body.
    pub async fn post<B: Serialize, R: ReadReply>(
        &self,
        route: Route<Json<B>, R>,
        body: &B,
    ) -> Result<R::Value, ClientError> {
        R::read(self.send(route.request().json(body)).await?).await
    }
}

#[cfg(test)]
mod tests {
    use schemars::{JsonSchema, Schema, SchemaGenerator};

    use ipfs_kit_server::http::route::{ReplyBody, RequestBody, table};

    use super::*;

    /// The schema of a body's JSON.
    pub trait Described {
        fn schema(_: &mut SchemaGenerator) -> Option<Schema> {
            None
        }
    }

    impl Described for Query {}
    impl Described for Bytes {}

    impl<T: JsonSchema> Described for Json<T> {
        fn schema(generator: &mut SchemaGenerator) -> Option<Schema> {
            Some(generator.subschema_for::<T>())
        }
    }

    impl<T: JsonSchema> Described for JsonLines<T> {
        fn schema(generator: &mut SchemaGenerator) -> Option<Schema> {
            Some(generator.subschema_for::<T>())
        }
    }

    impl<Request: Described, Response: Described> Route<Request, Response> {
        /// How the server's row differs from this route.
        pub fn mismatch(self) -> Option<String> {
            let path = self.path;
            let mut rows = table().iter();
            let Some(row) = rows.find(|row| row.path == path && row.method == self.method()) else {
                return Some(format!("{path}: no such route"));
            };

            // One generator gives types of the same name different references.
            let generator = &mut SchemaGenerator::default();
            let request = match row.body {
                Some(RequestBody::Json(schema)) => Some(schema(generator)),
                _ => None,
            };
            if request != Request::schema(generator) {
                return Some(format!("{path}: another request"));
            }

            let responses = Vec::from_iter(row.replies.iter().filter_map(|reply| match reply {
                ReplyBody::Json(schema) | ReplyBody::Lines(schema) => Some(schema(generator)),
                _ => None,
            }));
            let expected = Response::schema(generator)?;
            let differs = !responses.is_empty() && !responses.contains(&expected);
            differs.then(|| format!("{path}: another response"))
        }
    }
}
