//! `pubsub/*`: users' own topics. As in Kubo, topics and data are in the multibase base64url.

use axum::{Json, extract::State, response::Response};
use bytes::Bytes;
use futures::{StreamExt, future, stream};
use multibase::Base;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use super::form::{self, Form};
use crate::http::{
    HttpError, Route, Scope,
    model::Strings,
    params::Params,
    reply::{self, StreamType},
};

/// A line of `pubsub/sub`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PubsubMessage {
    /// Peer ID of the message's author
    pub from: String,
    /// The payload, in multibase
    pub data: String,
    /// The author's sequence number: eight bytes, big-endian, in multibase
    pub seqno: String,
    /// The message's topic, in multibase
    #[serde(rename = "topicIDs")]
    pub topics: Vec<String>,
}

pub(super) fn rows() -> Vec<Route> {
    const TOPIC: &str = "The topic: `u`, then its base64url without padding";
    vec![
        Route::post(
            "/api/v0/pubsub/pub",
            Scope::Write,
            "Publish a message on a topic",
            publish,
        )
        .arg(TOPIC),
        Route::post(
            "/api/v0/pubsub/sub",
            Scope::Read,
            "Follow the messages of a topic",
            subscribe,
        )
        .arg(TOPIC)
        .lines::<PubsubMessage>()
        .endless(),
        Route::post(
            "/api/v0/pubsub/ls",
            Scope::Read,
            "List the topics with subscribers on this node",
            list,
        ),
        Route::post(
            "/api/v0/pubsub/peers",
            Scope::Read,
            "List the connected peers of a topic",
            peers,
        )
        .arg(TOPIC)
        .optional(),
    ]
}

pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    multibase::encode(Base::Base64Url, bytes)
}

pub fn decode(text: &str) -> Option<Vec<u8>> {
    Base::Base64Url
        .decode(text.strip_prefix(Base::Base64Url.code())?)
        .ok()
}

fn topic(arg: &str) -> Result<String, HttpError> {
    let message = "URL arg must be multibase encoded: 'u', then the base64url of a topic in UTF-8, \
        such as ubmV3cw for 'news'";
    decode(arg)
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| HttpError::invalid(message))
}

async fn publish(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<(), HttpError> {
    let topic = topic(params.arg("topic")?)?;
    let data = form
        .next_part()
        .await?
        .ok_or_else(|| form::missing("data"))?
        .bytes()
        .await?;

    // A slice would keep the request's whole buffer for as long as a subscriber has not read it.
    Ok(node
        .pubsub()?
        .publish(&topic, Bytes::copy_from_slice(&data))
        .await?)
}

async fn subscribe(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let topic = topic(params.arg("topic")?)?;
    let lines = node.pubsub()?.subscribe(&topic).await?.map(move |message| {
        let message = message?;
        let from = message.from.to_string();
        let seqno = encode(message.sequence.to_be_bytes());
        Ok(reply::line(&PubsubMessage {
            from,
            data: encode(message.data),
            seqno,
            topics: vec![encode(&topic)],
        }))
    });

    // The empty chunk flushes the headers, which tell the client that it is subscribed.
    let lines = reply::once(Bytes::new())
        .chain(lines)
        .chain(stream::once(future::err(HttpError::stopping())));
    reply::stream(StreamType::Lines, params.trailers, lines.boxed()).await
}

async fn list(State(node): State<Node>) -> Result<Json<Strings>, HttpError> {
    Ok(Json(Strings {
        strings: node.pubsub()?.topics().await.iter().map(encode).collect(),
    }))
}

async fn peers(State(node): State<Node>, params: Params) -> Result<Json<Strings>, HttpError> {
    let topic = params
        .args()
        .next()
        .map(topic)
        .transpose()?
        .filter(|topic| !topic.is_empty());

    let mut strings: Vec<_> = node
        .pubsub()?
        .peers(topic.as_deref())
        .await?
        .iter()
        .map(ToString::to_string)
        .collect();
    strings.sort();
    Ok(Json(Strings { strings }))
}
