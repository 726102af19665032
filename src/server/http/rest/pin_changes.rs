//! The routes that add, update and remove the cluster's pins. A pin belongs to its [`author`];
//! `pin_choice.rs` decides which pin a request means.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, cid, dag, time};
use ipfs_kit_cluster::Pool;
use ipfs_kit_config::duration;
use ipfs_kit_ipfs::{content::ContentError, names::ContentPath};
use ipfs_kit_member::{
    Cluster,
    catalog::{
        Entry, EntryId, FOLLOWED, Filter, FoundPins, Labels, Owner, PinEdit, PinQuery, REQUESTS,
        ReaddedPin, USER,
    },
};
use ipfs_kit_node::Node;

use super::{
    Json,
    cluster_pins::{ClusterPinsReply, PinsRequest, pool_of},
    pin_catalog::EntryReply,
    pin_choice::{Choice, pin_command},
};
use crate::http::{Caller, HttpError, UploadChecks, paths};

/// The longest lifetime of an expiring pin: its expiry must fit in a JavaScript number.
const MAX_PIN_TTL: Duration = Duration::from_secs(100 * 365 * 86_400);

type Reply<T> = Result<axum::Json<T>, HttpError>;

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddRequest {
    #[serde(flatten)]
    pub pins: PinsRequest,
    /// The pins' name. Each name of a CID is a pin of its own.
    pub name: Option<String>,
    /// Labels to set; an empty value removes one.
    pub labels: Option<Labels>,
    /// Remove the pins after this time, such as `30d`; by default they never expire.
    pub expire_in: Option<String>,
    /// Pin for this owner, independently of users and other owners.
    pub owner: Option<String>,
    /// `cids` are `/ipns/` paths, and the pins move with their names.
    pub follow: Option<bool>,
}

impl From<PinsRequest> for AddRequest {
    fn from(pins: PinsRequest) -> Self {
        AddRequest {
            pins,
            ..AddRequest::default()
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    #[serde(flatten)]
    pub pins: PinsRequest,
    /// Remove the pins of this owner instead of the caller's.
    pub owner: Option<String>,
    /// Remove everyone's pins of `cids`; without any, all pins of `owner`.
    pub all: Option<bool>,
    /// Remove the pin with this name, even if another member or token made it; empty for no name.
    pub name: Option<String>,
    /// Remove exactly the pin that was listed with this revision; takes one CID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
}

impl From<PinsRequest> for RemoveRequest {
    fn from(pins: PinsRequest) -> Self {
        RemoveRequest {
            pins,
            ..RemoveRequest::default()
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RemovedPinsReply {
    #[serde(flatten)]
    pub roots: ClusterPinsReply,
    /// The pins that were removed; empty for all pins of an owner.
    pub removed: Vec<EntryReply>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateRequest {
    /// The pinned root, or the followed `/ipns/` path.
    pub from: String,
    /// The new root, if the pin moves.
    pub to: Option<String>,
    /// The pin's owner, if it has one.
    pub owner: Option<String>,
    /// The pin's name, unless it is the caller's only pin of `from`.
    pub name: Option<String>,
    /// Update exactly the pin that was listed with this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The new name; an empty one removes the name.
    pub rename: Option<String>,
    /// Labels to set; an empty value removes one.
    pub labels: Option<Labels>,
    /// The new lifetime, such as `30d`, or `never`.
    pub expire_in: Option<String>,
    /// The new number of copies.
    pub copies: Option<u8>,
    /// The minimum number of copies.
    pub min_copies: Option<u8>,
    /// The maximum number of copies.
    pub max_copies: Option<u8>,
    /// Follow the cluster's numbers of copies again.
    pub default_copies: Option<bool>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// Each with `cid`, and optionally `name`, `labels`, `expires_ms`, `copies` and `min_copies`.
    pub pins: Vec<ImportedPin>,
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
    /// Validates the pin. The pool is the default one unless `copies` is given.
    pub fn checked(&self) -> Result<(Pool, Entry), HttpError> {
        let entry = Entry {
            name: self.name.clone(),
            labels: self.labels.clone(),
            expires_ms: self.expires_ms,
            ..Entry::new(USER, cid::parse(&self.cid)?)
        };
        entry.check().map_err(HttpError::invalid)?;
        Ok((pool_of(self.copies, self.min_copies, None)?, entry))
    }
}

/// The author of the pins that a caller makes: its token, or else this member.
pub(super) fn author(node: &Node, caller: &Caller) -> String {
    let member = node.peer_id();
    match caller.name() {
        None => format!("member:{member}"),
        Some(name) if caller.is_of_this_node() => format!("token:{name}@{member}"),
        Some(name) => format!("token:{name}"),
    }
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

/// The time at which a pin with this lifetime expires.
async fn expiry(cluster: &Cluster, lifetime: &str) -> Result<u64, HttpError> {
    let ttl = duration::parse(lifetime)?;
    if ttl.is_zero() || ttl > MAX_PIN_TTL {
        return Err(HttpError::invalid(
            "invalid expiry: expected more than 0 seconds and at most 100 years",
        ));
    }
    Ok(cluster.expiry_in(ttl).await?)
}

pub async fn add(
    State(node): State<Node>,
    caller: Caller,
    checks: UploadChecks,
    Json(request): Json<AddRequest>,
) -> Reply<ClusterPinsReply> {
    owner(request.owner.as_deref())?;
    for text in &request.pins.cids {
        match cid::parse(text) {
            Ok(root) if request.follow != Some(true) => checks.root(&node, root).await?,
            _ => checks.forbid("a pin of anything but a CID")?,
        }
    }
    add_checked(&node, &caller, request).await
}

/// Adds pins whose roots have passed the checks of uploads.
pub(crate) async fn add_checked(
    node: &Node,
    caller: &Caller,
    mut request: AddRequest,
) -> Reply<ClusterPinsReply> {
    let owner = owner(request.owner.as_deref())?;
    let follow = request.follow == Some(true);
    if follow && owner != USER {
        return Err(HttpError::invalid(
            "a pin that follows a name cannot have an owner",
        ));
    }

    let cluster = &node.online()?.cluster;
    let pool = request.pins.pool()?;
    let expires_ms = match &request.expire_in {
        Some(lifetime) => Some(expiry(cluster, lifetime).await?),
        None => None,
    };
    if !follow {
        paths::replace_references(node, request.pins.cids.iter_mut().collect()).await?;
    }

    let mut entries = Vec::new();
    for text in &request.pins.cids {
        let entry = if follow {
            Box::pin(node.pinning()?.following(text)).await?
        } else {
            Entry::new(owner, cid::parse(text)?)
        };
        dag::check_links_readable(&entry.cid).map_err(ContentError::from)?;
        entries.push(Entry {
            name: request.name.clone(),
            labels: request.labels.clone().unwrap_or_default(),
            expires_ms,
            ..entry
        });
    }
    let cids = if follow {
        entries.iter().map(|entry| entry.cid.to_string()).collect()
    } else {
        request.pins.cids
    };

    let author = author(node, caller);
    let readded = Box::pin(cluster.add_pins(&author, entries, pool)).await?;
    Ok(axum::Json(ClusterPinsReply {
        cids,
        next: None,
        notes: readded.iter().map(|pin| readded_note(pin, pool)).collect(),
    }))
}

/// Says how a pin outlasts what its author may expect, and how to change that.
fn readded_note(readded: &ReaddedPin, requested: Pool) -> String {
    let pin = &readded.pin;
    let mut facts = Vec::new();
    let mut command = pin_command("update", pin, true);

    if readded.lasts_longer || readded.becomes_permanent {
        facts.push(match pin.expires_ms {
            Some(at) if readded.becomes_permanent => {
                format!("was to expire at {} and is now permanent", time::utc(at))
            }
            Some(at) => format!("stays until {}", time::utc(at)),
            None => "stays permanent".to_owned(),
        });
        command.push_str(" --expire-in TIME");
    }
    if let Some(copies) = readded.more_copies {
        facts.push(format!("keeps its {copies} copies"));
        command.push_str(&match requested.own_target() {
            Some(copies) => format!(" --copies {copies}"),
            None => " --default-copies".to_owned(),
        });
    }

    format!(
        "the pin of {} {}; to change that, run `{command}`",
        pin.id.subject(),
        facts.join(" and ")
    )
}

/// The pins of each of these CIDs or followed paths. A CID that the owner has not pinned stands for
/// its other spelling.
async fn find(cluster: &Cluster, owner: &str, texts: &[String]) -> Result<FoundPins, HttpError> {
    let mut subjects = Vec::new();
    let mut spellings = Vec::new();
    for text in texts {
        let before = subjects.len();
        if ContentPath::is_named(text) {
            subjects.push(EntryId::new(FOLLOWED, ContentPath::parse(text)?));
        } else {
            let root = cid::parse(text)?;
            let roots = [root].into_iter().chain(paths::other_spelling(&root));
            subjects.extend(roots.map(|root| EntryId::new(owner, root)));
        }
        spellings.push(subjects.len() - before);
    }

    let mut found = Box::pin(cluster.pins_of(&subjects)).await?;
    let mut lists = std::mem::take(&mut found.pins).into_iter();
    for count in spellings {
        let of_text = Vec::from_iter(lists.by_ref().take(count));
        let pins = of_text.into_iter().find(|pins| !pins.is_empty());
        found.pins.push(pins.unwrap_or_default());
    }
    Ok(found)
}

pub async fn remove(
    State(node): State<Node>,
    caller: Caller,
    Json(mut request): Json<RemoveRequest>,
) -> Reply<RemovedPinsReply> {
    let cluster = &node.online()?.cluster;
    paths::replace_references(&node, request.pins.cids.iter_mut().collect()).await?;
    if request.owner.as_deref() == Some(USER) {
        return Err(HttpError::invalid("invalid owner: it must not be empty"));
    }
    if request.revision.is_some() && request.pins.cids.len() != 1 {
        return Err(HttpError::invalid("`revision` takes exactly one CID"));
    }

    let owner = Owner::parse(request.owner.as_deref().unwrap_or(USER));
    refuse_versions(&owner)?;
    let is_of_whole_owner = request.all == Some(true) && request.pins.cids.is_empty();
    let (removed, notes) = if is_of_whole_owner || !is_keyed_by_cid(&owner) {
        (release(cluster, &owner, &request).await?, Vec::new())
    } else {
        withdraw(cluster, &author(&node, &caller), &request).await?
    };

    Ok(axum::Json(RemovedPinsReply {
        roots: ClusterPinsReply {
            cids: request.pins.cids,
            next: None,
            notes,
        },
        removed: removed.into_iter().map(Into::into).collect(),
    }))
}

fn is_keyed_by_cid(owner: &Owner) -> bool {
    !matches!(owner, Owner::Followed | Owner::Requests(_))
}

/// Removes the pins that a request chooses, or none. Returns them, and notes for the caller.
async fn withdraw(
    cluster: &Cluster,
    author: &str,
    request: &RemoveRequest,
) -> Result<(Vec<Entry>, Vec<String>), HttpError> {
    let texts = &request.pins.cids;
    let found = find(cluster, request.owner.as_deref().unwrap_or(USER), texts).await?;
    let choice = Choice {
        author,
        name: request.name.as_deref(),
        revision: request.revision.as_deref(),
    };

    let mut chosen = Vec::new();
    let mut notes = Vec::new();
    for (text, pins) in texts.iter().zip(&found.pins) {
        let all = request.all == Some(true);
        let meant = choice.to_remove(pins, all)?;
        if let Some(pin) = meant.first().filter(|_| !all) {
            choice.refuse_repetition(cluster, pin).await?;
        }

        match (cid::parse(text), meant.first()) {
            (Err(_), None) => {
                let message = format!("no pin follows {}", ContentPath::parse(text)?);
                return Err(HttpError::new(Kind::NotFound, message));
            }
            (Ok(given), Some(pin)) if given != pin.cid => {
                notes.push(format!("{given} was pinned as {}", pin.cid));
            }
            _ => {}
        }
        chosen.extend(meant.into_iter().cloned());
    }

    // Removing an update that is not copied yet restores the old pin, which may be meant too.
    let roots = HashSet::<Cid>::from_iter(texts.iter().filter_map(|text| cid::parse(text).ok()));
    let existing = HashSet::<&EntryId>::from_iter(found.pins.iter().flatten().map(|pin| &pin.id));
    let mut replaced = Vec::from_iter(chosen.iter().flat_map(|pin| pin.replaced.clone()));
    replaced.retain(|old| roots.contains(&old.cid) && !existing.contains(&old.id));
    chosen.extend(replaced);

    Box::pin(cluster.withdraw_pins(&found, &chosen)).await?;
    Ok((chosen, notes))
}

/// Removes all pins of an owner, or all that it has of some CIDs. Returns the latter.
async fn release(
    cluster: &Cluster,
    owner: &Owner,
    request: &RemoveRequest,
) -> Result<Vec<Entry>, HttpError> {
    if *owner == Owner::User {
        return Err(HttpError::invalid("`all` requires CIDs or an owner"));
    }
    if request.name.is_some() || request.revision.is_some() {
        return Err(HttpError::invalid(
            "`name` and `revision` choose among the pins of a CID; they cannot be used for all \
             pins of an owner, or for pin requests",
        ));
    }

    let roots = request.pins.cids.iter().map(|text| cid::parse(text));
    let roots: Vec<Cid> = roots.collect::<Result<_, _>>()?;
    if request.all == Some(true) && roots.is_empty() {
        refuse_pattern(cluster, owner).await?;
        cluster.release_pins(owner, None).await?;
        return Ok(Vec::new());
    }

    let spellings = |root: Cid| [root].into_iter().chain(paths::other_spelling(&root));
    let roots = Vec::from_iter(roots.into_iter().flat_map(spellings));
    Ok(cluster.release_matching(owner, Some(roots)).await?)
}

/// `ls` treats an owner that ends with `*` as a pattern. Here it would remove nothing, yet seem to
/// succeed.
async fn refuse_pattern(cluster: &Cluster, owner: &Owner) -> Result<(), HttpError> {
    if !owner.to_string().ends_with('*') {
        return Ok(());
    }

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
    Ok(())
}

impl UpdateRequest {
    /// The new numbers of copies, if they change.
    fn pool(&self) -> Result<Option<Pool>, HttpError> {
        let pool = pool_of(self.copies, self.min_copies, self.max_copies)?;
        match (self.copies, self.default_copies == Some(true)) {
            (Some(_), true) => Err(HttpError::invalid(
                "`copies` and `default_copies` exclude each other",
            )),
            (None, false) => Ok(None),
            _ => Ok(Some(pool)),
        }
    }
}

pub(super) async fn update(
    State(node): State<Node>,
    caller: Caller,
    Json(mut request): Json<UpdateRequest>,
) -> Reply<ClusterPinsReply> {
    let cluster = &node.online()?.cluster;
    let texts = [&mut request.from].into_iter().chain(&mut request.to);
    paths::replace_references(&node, texts.collect()).await?;
    let owner = owner(request.owner.as_deref())?;
    let pool = request.pool()?;
    let to = request.to.as_deref().map(cid::parse).transpose()?;
    if to.is_some() && ContentPath::is_named(&request.from) {
        return Err(HttpError::invalid(
            "a pin that follows a name cannot be moved to a CID",
        ));
    }

    let author = author(&node, &caller);
    let choice = Choice {
        author: &author,
        name: request.name.as_deref(),
        revision: request.revision.as_deref(),
    };
    let found = find(cluster, owner, std::slice::from_ref(&request.from)).await?;
    let pin = choice.to_update(&request.from, &found.pins[0])?;

    let to = to.filter(|to| *to != pin.cid);
    let absorbed = match to {
        Some(to) => bare_pin(cluster, &EntryId::new(owner, to), pin, &author).await?,
        None => None,
    };
    let expires_ms = match request.expire_in.as_deref() {
        None => pin.expires_ms,
        Some("never") => None,
        Some(lifetime) => Some(expiry(cluster, lifetime).await?),
    };
    let name = request.rename.clone().or_else(|| pin.name.clone());
    let mut labels = pin.labels.clone();
    labels.extend(request.labels.clone().unwrap_or_default());
    labels.retain(|_, value| !value.is_empty());

    let edit = PinEdit {
        pin: pin.seen(),
        to,
        absorbed: absorbed.as_ref().map(Entry::seen),
        name: name.filter(|name| !name.is_empty()),
        labels,
        expires_ms,
        pool,
    };
    Box::pin(cluster.edit_pin(&found, pin, edit)).await?;

    let root = request.to.unwrap_or_else(|| pin.cid.to_string());
    Ok(axum::Json(ClusterPinsReply::new(vec![root], None)))
}

/// The pin without details that the author of `moved` has of its new root, as after `add --cluster`.
/// It would otherwise outlast every later update.
async fn bare_pin(
    cluster: &Cluster,
    subject: &EntryId,
    moved: &Entry,
    caller: &str,
) -> Result<Option<Entry>, HttpError> {
    let found = Box::pin(cluster.pins_of(std::slice::from_ref(subject))).await?;
    let is_bare = |pin: &Entry| {
        let has_details = pin.name.is_some() || !pin.labels.is_empty() || pin.is_replacement();
        let author = pin.id.author();
        let is_callers = moved.id.author().is_none() && author == Some(caller);
        !has_details && (author == moved.id.author() || is_callers)
    };
    Ok(found.pins.into_iter().flatten().find(is_bare))
}

pub(super) async fn import(
    State(node): State<Node>,
    caller: Caller,
    Json(request): Json<ImportRequest>,
) -> Reply<ClusterPinsReply> {
    let mut pools: BTreeMap<Pool, Vec<Entry>> = BTreeMap::new();
    for pin in &request.pins {
        let (pool, entry) = pin.checked()?;
        pools.entry(pool).or_default().push(entry);
    }

    let cluster = &node.online()?.cluster;
    let author = author(&node, &caller);
    let mut notes = Vec::new();
    for (pool, entries) in pools {
        let readded = Box::pin(cluster.add_pins(&author, entries, pool)).await?;
        notes.extend(readded.iter().map(|pin| readded_note(pin, pool)));
    }

    Ok(axum::Json(ClusterPinsReply {
        cids: request.pins.into_iter().map(|pin| pin.cid).collect(),
        next: None,
        notes,
    }))
}
