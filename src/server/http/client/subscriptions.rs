//! Calls for events and pubsub.

use std::path::PathBuf;

use super::{Client, ClientError, Lines, transport::ApiRequest};
use crate::http::rpc::pubsub::encode;

impl Client {
    /// The events of these topics, heartbeats included.
    #[doc(hidden)]
    pub async fn events(
        &self,
        topics: &[String],
        after: Option<u64>,
    ) -> Result<Lines, ClientError> {
        let mut request = ApiRequest::get("/api/v1/events")
            .with("format", "lines")
            .with("topics", topics.join(","));
        if let Some(id) = after {
            request = request.with("after", id);
        }
        Ok(self.send(request).await?.lines())
    }

    /// Publishes a file, or with `-` standard input, as one message.
    #[doc(hidden)]
    pub async fn pubsub_publish(&self, topic: &str, file: PathBuf) -> Result<(), ClientError> {
        self.send_files(
            ApiRequest::post("/api/v0/pubsub/pub").arg(encode(topic)),
            &[file],
            |_| (),
        )
        .await
        .map(drop)
    }
}
