//! `/api/v1/cluster/pins`: pins with names, labels, expiry and owners. Plain ones go to
//! `cluster_pins.rs`, which works with masters of earlier releases too.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::extract::State;
use data_encoding::HEXLOWER;
use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Json,
    cluster_pins::{self, ClusterPinsReply, PinsRequest},
    invalid_cursor,
};
use crate::{
    base::{Cid, Kind, cid, id_text, time},
    cluster::{
        Cluster, ClusterError,
        catalog::{
            Change, Entry, EntryId, FOLLOWED, Filter, Labels, ListedPin, Owner, PinQuery, REQUESTS,
            USER,
        },
        holds::ExpiringPin,
        replication::{PinState, Pool},
    },
    config::duration,
    http::{HttpError, UploadChecks, params::Params, paths},
    names::ContentPath,
    node::Node,
};

/// The longest lifetime of an expiring pin: its expiry must fit in a JavaScript number.
const MAX_PIN_TTL: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Pins of one request that are looked up at once.
const CONCURRENT_LOOKUPS: usize = 32;

type Reply<T> = Result<axum::Json<T>, HttpError>;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AddRequest {
    #[serde(flatten)]
    pins: PinsRequest,
    /// The pins' name. An existing pin keeps its own unless one is given; an empty one removes it.
    name: Option<String>,
    /// Labels to set; an empty value removes one.
    labels: Option<Labels>,
    /// Remove the pins after this time, such as `30d`; by default they never expire.
    expire_in: Option<String>,
    /// Pin for this owner, independently of users and other owners.
    owner: Option<String>,
    /// `cids` are `/ipns/` paths, and the pins move with their names.
    follow: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveRequest {
    #[serde(flatten)]
    pins: PinsRequest,
    /// Remove the pins of this owner instead of the user's.
    owner: Option<String>,
    /// Remove all pins of the owner.
    all: Option<bool>,
    /// Remove only the pins with this name; empty for those without one.
    name: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UpdateRequest {
    /// The pinned root.
    from: String,
    /// The new root.
    to: String,
    /// The pin's owner, if it has one.
    owner: Option<String>,
    /// The pin's name, if the owner has several pins of `from`.
    name: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportRequest {
    /// Each with `cid`, and optionally `name`, `labels`, `expires_ms`, `copies` and `min_copies`.
    pins: Vec<ImportedPin>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportedPin {
    pub cid: String,
    pub name: Option<String>,
    #[serde(default)]
    pub labels: Labels,
    pub expires_ms: Option<u64>,
    pub copies: Option<u8>,
    pub min_copies: Option<u8>,
}

impl ImportedPin {
    /// Validates the pin. The pool is `None` unless `copies` is given.
    pub fn checked(&self) -> Result<(Option<Pool>, Entry), HttpError> {
        let entry = Entry {
            name: self.name.clone(),
            labels: self.labels.clone(),
            expires_ms: self.expires_ms,
            ..Entry::new(USER, cid::parse(&self.cid)?)
        };
        entry.check().map_err(HttpError::invalid)?;

        let pool = PinsRequest {
            cids: Vec::new(),
            copies: self.copies,
            min_copies: self.min_copies,
            max_copies: None,
        }
        .pool()?;
        Ok((self.copies.map(|_| pool), entry))
    }
}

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
}

impl From<Entry> for EntryReply {
    fn from(entry: Entry) -> Self {
        let replaces = entry.replaced_roots().last().map(|root| root.to_string());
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
            FOLLOWED => (Some(id.key), None),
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
    /// The details, if asked for and unless the leader runs an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pins: Option<Vec<ClusterPin>>,
}

fn changed(cids: Vec<String>) -> Reply<ClusterPinsReply> {
    Ok(axum::Json(ClusterPinsReply::new(cids, None)))
}

/// Rejects the owners of dataset and model versions: an unpinned version would stay listed but lose
/// its files.
fn refuse_versions(owner: &Owner) -> Result<(), HttpError> {
    let Owner::Versions(name) = owner else {
        return Ok(());
    };
    let command = name.replacen(':', " rm ", 1);
    Err(HttpError::invalid(format!(
        "the pins of '{owner}' belong to versions; remove one with `ipfs-kit {command}@VERSION`"
    )))
}

/// Validates the owner in a request; the default is the user.
fn owner(given: Option<&str>) -> Result<&str, HttpError> {
    refuse_versions(&Owner::parse(given.unwrap_or(USER)))?;
    match given {
        Some(owner) if [USER, FOLLOWED].contains(&owner) || owner.starts_with(REQUESTS) => {
            Err(HttpError::invalid(format!(
                "invalid owner: it must not be empty, be '{FOLLOWED}', or begin with '{REQUESTS}'"
            )))
        }
        _ => Ok(given.unwrap_or(USER)),
    }
}

/// Reads `KEY=VALUE`.
pub fn label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .ok_or("write a label as KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

pub(super) async fn add(
    State(node): State<Node>,
    checks: UploadChecks,
    Json(request): Json<AddRequest>,
) -> Reply<ClusterPinsReply> {
    let AddRequest {
        mut pins,
        name,
        labels,
        expire_in,
        owner: given,
        follow,
    } = request;
    let owner = owner(given.as_deref())?;
    let labels = labels.unwrap_or_default();
    let follow = follow == Some(true);

    for text in &pins.cids {
        match cid::parse(text) {
            Ok(root) if !follow => checks.root(&node, root).await?,
            _ => checks.forbid("a pin of anything but a CID")?,
        }
    }

    if name.is_none() && labels.is_empty() && expire_in.is_none() && owner == USER && !follow {
        return cluster_pins::add(State(node), Json(pins)).await;
    }
    if follow && owner != USER {
        return Err(HttpError::invalid(
            "a pin that follows a name cannot have an owner",
        ));
    }

    let cluster = &node.online()?.cluster;
    let ttl = expire_in.as_deref().map(duration::parse).transpose()?;
    if ttl.is_some_and(|ttl| ttl.is_zero() || ttl > MAX_PIN_TTL) {
        return Err(HttpError::invalid(
            "invalid expiry: expected more than 0 seconds and at most 100 years",
        ));
    }
    let pool = pins.pool()?;
    let expires_ms = match ttl {
        Some(ttl) => Some(cluster.expiry_in(ttl).await?),
        None => None,
    };

    if !follow {
        paths::replace_references(&node, pins.cids.iter_mut().collect()).await?;
    }
    let mut entries = Vec::new();
    for text in &pins.cids {
        let entry = if follow {
            Box::pin(node.pinning()?.following(text)).await?
        } else {
            Entry::new(owner, cid::parse(text)?)
        };
        entries.push(Entry {
            name: name.clone(),
            labels: labels.clone(),
            expires_ms,
            ..entry
        });
    }
    let cids = if follow {
        entries.iter().map(|entry| entry.cid.to_string()).collect()
    } else {
        pins.cids
    };

    let ids = Vec::from_iter(entries.iter().map(|entry| entry.id.clone()));
    let expiring = if ttl.is_none() {
        cluster.expiring_pins(&ids).await?
    } else {
        Vec::new()
    };
    cluster
        .put_entries(entries, pins.copies.map(|_| pool))
        .await?;

    let notes = ended_expiries(cluster, &ids, expiring).await?;
    Ok(axum::Json(ClusterPinsReply {
        cids,
        next: None,
        notes,
    }))
}

/// A note for each of the pins that were `expiring` before an add, and are not after it.
async fn ended_expiries(
    cluster: &Cluster,
    ids: &[EntryId],
    mut expiring: Vec<ExpiringPin>,
) -> Result<Vec<String>, HttpError> {
    if !expiring.is_empty() {
        let remaining = BTreeSet::from_iter(
            cluster
                .expiring_pins(ids)
                .await?
                .into_iter()
                .map(|pin| pin.id),
        );
        expiring.retain(|pin| !remaining.contains(&pin.id));
    }

    let note = |pin: ExpiringPin| {
        format!(
            "the pin of {} was to expire at {} and is now permanent; pass `--expire-in` to set \
             an expiry again",
            pin.cid,
            time::utc(pin.expires_ms)
        )
    };
    Ok(expiring.into_iter().map(note).collect())
}

pub(super) async fn remove(
    State(node): State<Node>,
    Json(mut request): Json<RemoveRequest>,
) -> Reply<ClusterPinsReply> {
    let cluster = &node.online()?.cluster;
    paths::replace_references(&node, request.pins.cids.iter_mut().collect()).await?;
    let all = request.all == Some(true);
    let (followed, roots): (Vec<&String>, Vec<_>) = request
        .pins
        .cids
        .iter()
        .partition(|text| ContentPath::is_named(text));
    let roots: Vec<Cid> = roots
        .into_iter()
        .map(|text| cid::parse(text))
        .collect::<Result<_, _>>()?;

    if request.owner.as_deref() == Some(USER) {
        return Err(HttpError::invalid("invalid owner: it must not be empty"));
    }
    if all && (request.owner.is_none() || !request.pins.cids.is_empty()) {
        return Err(HttpError::invalid(
            "`all` requires an owner, and takes no CIDs",
        ));
    }

    let owner = Owner::parse(request.owner.as_deref().unwrap_or(USER));
    refuse_versions(&owner)?;
    if request.name.is_some()
        && (all || !followed.is_empty() || matches!(owner, Owner::Followed | Owner::Requests(_)))
    {
        return Err(HttpError::invalid(
            "`name` chooses among the pins of a CID; it cannot be used with `all`, followed names \
             or pin requests",
        ));
    }

    // `ls` treats such an owner as a pattern. Here it would remove nothing, yet seem to succeed.
    if all
        && let Owner::Named(pattern) | Owner::Requests(pattern) = &owner
        && pattern.ends_with('*')
    {
        let filter = Filter {
            owner: Some(format!("{owner}*")),
            ..Filter::default()
        };
        let query = PinQuery {
            filter,
            limit: Some(1),
            ..PinQuery::default()
        };
        if cluster.list_pins(query).await?.pins.is_empty() {
            return Err(HttpError::invalid(format!(
                "no pin has the owner '{owner}'; patterns cannot be used to remove pins"
            )));
        }
    }

    for path in followed {
        let id = EntryId::new(FOLLOWED, ContentPath::parse(path)?);
        if cluster.entry(id.clone()).await?.is_none() {
            return Err(HttpError::new(
                Kind::NotFound,
                format!("no pin follows {}", id.key),
            ));
        }
        cluster.change_catalog(Change::Remove(vec![id])).await?;
    }

    let given = roots;
    let lookups =
        stream::iter(given.clone()).map(|root| cluster_pins::pinned_spelling(&node, root));
    let roots: Vec<Cid> = lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await?;
    let respelled = given
        .iter()
        .zip(&roots)
        .filter(|(given, root)| given != root);
    let notes = respelled.map(|(given, root)| format!("{given} was pinned as {root}"));
    let notes = notes.collect();

    match &request.name {
        Some(name) => cluster.release_named(&owner, roots, name).await?,
        None if owner == Owner::User => cluster.pin_remove(roots).await?,
        None => {
            cluster
                .release_pins(&owner, (!all).then_some(roots))
                .await?
        }
    }
    Ok(axum::Json(ClusterPinsReply {
        cids: request.pins.cids,
        next: None,
        notes,
    }))
}

pub(super) async fn update(
    State(node): State<Node>,
    Json(mut request): Json<UpdateRequest>,
) -> Reply<ClusterPinsReply> {
    paths::replace_references(&node, vec![&mut request.from, &mut request.to]).await?;
    let owner = owner(request.owner.as_deref())?.into();
    let from = cluster_pins::pinned_spelling(&node, cid::parse(&request.from)?).await?;
    let to = cid::parse(&request.to)?;

    node.online()?
        .cluster
        .change_catalog(Change::Update {
            owner,
            from,
            to,
            name: request.name,
        })
        .await?;
    changed(vec![request.to])
}

pub(super) async fn import(
    State(node): State<Node>,
    Json(request): Json<ImportRequest>,
) -> Reply<ClusterPinsReply> {
    let mut pools: BTreeMap<Option<Pool>, Vec<Entry>> = BTreeMap::new();
    for pin in &request.pins {
        let (pool, entry) = pin.checked()?;
        pools.entry(pool).or_default().push(entry);
    }

    for (pool, entries) in pools {
        node.online()?.cluster.put_entries(entries, pool).await?;
    }
    changed(request.pins.into_iter().map(|pin| pin.cid).collect())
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

        match cluster.list_pins(query).await {
            Ok(list) => {
                let pins = Vec::from_iter(list.pins.into_iter().map(ClusterPin::from));
                let cids = pins.iter().map(|pin| pin.entry.cid.clone()).collect();
                let roots =
                    ClusterPinsReply::new(cids, list.next.map(|next| HEXLOWER.encode(&next)));
                return Ok(axum::Json(ClusterPinPage {
                    roots,
                    pins: Some(pins),
                }));
            }
            // A leader of an earlier release can still list the plain roots.
            Err(ClusterError::Outdated { .. }) if !is_filtered => {}
            Err(error) => return Err(error.into()),
        }
    }

    Ok(axum::Json(ClusterPinPage {
        roots: cluster_pins::list(State(node), params).await?.0,
        pins: None,
    }))
}
