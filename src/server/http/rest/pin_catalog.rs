//! `GET /api/v2/cluster/pins`: lists pins with their names, labels, expiry, owners and authors.

use axum::extract::State;
use data_encoding::HEXLOWER;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::id_text;
use ipfs_kit_cluster::PinState;
use ipfs_kit_config::duration;
use ipfs_kit_member::catalog::{Entry, FOLLOWED, Filter, Labels, ListedPin, PinQuery, USER};
use ipfs_kit_node::Node;

use super::{
    cluster_pins::{self, ClusterPinsReply},
    invalid_cursor,
    pin_choice::revision_text,
};
use crate::http::{HttpError, params::Params};

type Reply<T> = Result<axum::Json<T>, HttpError>;

/// The pin of a user or of an owner.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterPinEntry")]
pub struct EntryReply {
    /// CID that is pinned
    pub cid: String,
    /// The pin's name
    pub name: Option<String>,
    /// The pin's labels
    pub labels: Labels,
    /// Creation time, in milliseconds since 1970
    pub created_ms: Option<u64>,
    /// Expiry time, in milliseconds since 1970
    pub expires_ms: Option<u64>,
    /// The `/ipns/` path that the pin follows
    pub follows: Option<String>,
    /// The job, token or other owner of the pin; null for a user's pin
    pub owner: Option<String>,
    /// The root before an update: it stays until this one is copied, and is pinned again if this
    /// pin is removed first
    pub replaces: Option<String>,
    /// `member:PEER` or `token:NAME` that made the pin; null if it belongs to everyone
    pub author: Option<String>,
    /// The number of copies that this pin asks for; null for that of the cluster's settings
    pub copies: Option<u8>,
    /// Identifies the pin in this state, for a removal or an update of exactly what was listed
    pub revision: String,
}

impl From<Entry> for EntryReply {
    fn from(entry: Entry) -> Self {
        let replaces = entry.replaced_roots().last().map(|root| root.to_string());
        let revision = revision_text(&entry);
        let author = entry.id.author().map(str::to_owned);
        let copies = entry.pool.and_then(|pool| pool.own_target());
        let Entry {
            id,
            cid,
            created_ms,
            name,
            labels,
            expires_ms,
            ..
        } = entry;
        let (follows, owner) = match id.owner.as_str() {
            USER => (None, None),
            FOLLOWED => (Some(id.subject().to_owned()), None),
            _ => (None, Some(id.owner)),
        };

        EntryReply {
            cid: cid.to_string(),
            name,
            labels,
            created_ms: Some(created_ms),
            expires_ms,
            follows,
            owner,
            replaces,
            author,
            copies,
            revision,
        }
    }
}

/// A pin in a list.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterPin {
    #[serde(flatten)]
    pub entry: EntryReply,
    /// Number of complete copies
    pub complete: Option<usize>,
    /// Target number of copies
    pub target: Option<u32>,
    /// `pinned`, `under-replicated` or `unavailable`
    pub state: Option<String>,
}

impl From<ListedPin> for ClusterPin {
    fn from(pin: ListedPin) -> Self {
        let ListedPin {
            entry,
            complete,
            target,
        } = pin;
        let state = match complete {
            0 => PinState::Unavailable,
            _ if complete < target as usize => PinState::UnderReplicated,
            _ => PinState::Pinned,
        };

        ClusterPin {
            entry: entry.into(),
            complete: Some(complete),
            target: Some(target),
            state: Some(state.name().into()),
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ClusterPinPage {
    #[serde(flatten)]
    pub roots: ClusterPinsReply,
    /// The details, if asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<ClusterPin>>,
}

/// Reads `KEY=VALUE`.
pub fn label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .ok_or("write a label as KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

pub(super) async fn list(State(node): State<Node>, params: Params) -> Reply<ClusterPinPage> {
    let cluster = &node.online()?.cluster;
    let limit = params.number("limit")?;
    let within = params
        .text("expires_within")
        .map(duration::parse)
        .transpose()?;
    let filter = Filter {
        name: params.text("name").map(str::to_owned),
        labels: params
            .texts("label")
            .map(label)
            .collect::<Result<_, _>>()
            .map_err(HttpError::invalid)?,
        owner: params.text("owner").map(str::to_owned),
        expires_before_ms: within.map(|span| cluster.time_in(span)),
    };

    let member = params.text("member").map(id_text::decode).transpose();
    let member = member.map_err(|_| HttpError::invalid("invalid `member`: expected a peer ID"))?;
    let without_jobs = params.flag("without_jobs")? == Some(true);

    let is_filtered = filter != Filter::default() || member.is_some() || without_jobs;
    if is_filtered || limit.is_some() || params.flag("details")? == Some(true) {
        let after = params
            .text("after")
            .map(|text| HEXLOWER.decode(text.as_bytes()))
            .transpose();
        let after = after.map_err(|_| invalid_cursor())?.map(Into::into);
        let query = PinQuery {
            filter,
            state: cluster_pins::state(&params)?,
            after,
            limit,
            member,
            without_jobs,
        };

        let list = cluster.list_pins(query).await?;
        let pins = Vec::from_iter(list.pins.into_iter().map(ClusterPin::from));
        let cids = pins.iter().map(|pin| pin.entry.cid.clone()).collect();
        let roots = ClusterPinsReply::new(cids, list.next.map(|next| HEXLOWER.encode(&next)));
        return Ok(axum::Json(ClusterPinPage {
            roots,
            pins: Some(pins),
        }));
    }

    Ok(axum::Json(ClusterPinPage {
        roots: cluster_pins::list(State(node), params).await?.0,
        pins: None,
    }))
}
