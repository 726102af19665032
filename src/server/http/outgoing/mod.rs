//! Requests to the API of a node, and the reading of its responses. The typed client builds on them,
//! and so does the import from a running [Kubo](KuboApi).

mod error;
mod kubo;
mod pool;
mod transport;
mod websocket;

pub use error::ClientError;
pub(super) use kubo::KuboApi;
pub use pool::Pool;
pub use transport::{ApiRequest, Lines, Link, Reply, Transport, escape};
pub use websocket::WebSocket;
