//! Calls for events and pubsub.

use std::path::PathBuf;

use ipfs_kit_server::http::rpc::pubsub::encode;

use super::{Client, ClientError, Lines};
use crate::routes;

#[doc(hidden)]
impl Client {
    /// The events of these topics, heartbeats included.
    pub async fn events(
        &self,
        topics: &[String],
        after: Option<u64>,
    ) -> Result<Lines, ClientError> {
        let mut request = routes::EVENTS
            .request()
            .with("format", "lines")
            .with("topics", topics.join(","));
        if let Some(id) = after {
            request = request.with("after", id);
        }
        Ok(self.send(request).await?.lines())
    }

    /// Publishes a file, or with `-` standard input, as one message.
    pub async fn pubsub_publish(&self, topic: &str, file: PathBuf) -> Result<(), ClientError> {
        self.send_files(
            routes::PUBSUB_PUB.request().arg(encode(topic)),
            &[file],
            |_| (),
        )
        .await
        .map(drop)
    }
}
