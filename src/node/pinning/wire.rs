//! Sans-IO: the JSON of the Pinning Service API 1.0.0, for its server and its client.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// The state of a pin request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStatus {
    Queued,
    Pinning,
    Pinned,
    Failed,
}

impl RequestStatus {
    pub const ALL: [Self; 4] = [Self::Queued, Self::Pinning, Self::Pinned, Self::Failed];

    pub fn name(self) -> &'static str {
        STATUSES[self as usize]
    }

    /// Returns `None` for a name that is not in the specification.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.name() == name)
    }
}

/// The names of the variants of [`RequestStatus`], in their order.
pub const STATUSES: [&str; 4] = ["queued", "pinning", "pinned", "failed"];
/// The maximum number of origins, and of delegates.
pub const MAX_ADDRS: usize = 20;
/// The maximum number of CIDs in a filter.
pub const MAX_CIDS: usize = 10;
/// The maximum number of requests in a page.
pub const MAX_LIMIT: usize = 1_000;

/// The content that a client asks to have pinned.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PinningPin")]
pub struct Pin {
    /// The root of the DAG.
    pub cid: String,
    /// A name of up to 255 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Up to 20 addresses of peers that have the content.
    #[serde(default, deserialize_with = "nullable")]
    pub origins: Vec<String>,
    /// Labels.
    #[serde(default, deserialize_with = "nullable")]
    pub meta: BTreeMap<String, String>,
}

/// A request and its state.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PinningStatus")]
pub struct PinStatus {
    pub requestid: String,
    /// `queued`, `pinning`, `pinned` or `failed`.
    pub status: String,
    /// The creation time in RFC 3339 format. No two requests of a token have the same time.
    pub created: String,
    pub pin: Pin,
    /// Addresses of the peers that fetch the content.
    #[serde(default, deserialize_with = "nullable")]
    pub delegates: Vec<String>,
    /// `dag_size` once it is pinned; `status_details` if it has failed.
    #[serde(default, deserialize_with = "nullable")]
    pub info: BTreeMap<String, serde_json::Value>,
}

/// A page of requests, the newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PinningResults")]
pub struct PinResults {
    /// The number of all matches.
    pub count: u64,
    #[serde(deserialize_with = "nullable")]
    pub results: Vec<PinStatus>,
}

/// The body of an error response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PinningFailure")]
pub struct Failure {
    pub error: FailureReason,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailureReason {
    /// A code such as `NOT_FOUND`.
    pub reason: String,
    #[serde(default, deserialize_with = "nullable")]
    pub details: String,
}

/// Reads `null` as the default value, because Go writes an empty list or map as `null`.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
