//! `/api/v2/meta`: writes, reads and searches metadata records about CIDs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::extract::State;
use futures::TryStreamExt;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, cid, dag::DagPath, heavy, time};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::content::EntryKind;
use ipfs_kit_metadata::{Entry, Order, Property, Query, Record, media_type};
use ipfs_kit_net::Audience;
use ipfs_kit_node::Node;
use ipfs_kit_store::{PinKind, pins::OwnerKind};

use super::{Json, invalid_cursor};
use crate::http::{HttpError, Route, Scope, params::Params, paths};

/// The maximum number of providers in a search for copies.
const MAX_PROVIDERS: usize = 20;
/// The default time limit of a search for copies.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A record about a CID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MetaRecord {
    /// CID that the record describes
    pub cid: String,
    /// Name of the file or folder
    pub name: Option<String>,
    /// Title
    pub title: Option<String>,
    /// Description
    pub description: Option<String>,
    /// Person, organisation or program that made the content
    pub creator: Option<String>,
    /// Media type, such as `application/pdf`; `inode/directory` for a folder
    #[serde(rename = "type")]
    pub media_type: Option<String>,
    /// Size in bytes
    pub size: Option<u64>,
    /// Tags
    pub tags: BTreeSet<String>,
    /// CIDs that the content was derived from
    pub derived_from: Vec<String>,
    /// Locations of copies when the record was written: peer IDs or URLs
    pub locations: BTreeSet<String>,
    /// Other properties by name: strings, integers and booleans
    #[schemars(with = "serde_json::Value")]
    pub properties: BTreeMap<String, Property>,
    /// Peer ID of the record's author; ignored in a request
    pub author: Option<String>,
    /// When the record was written, as `2026-12-31T10:00:00Z`; ignored in a request
    pub time: Option<String>,
}

/// Records about CIDs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MetaRecords {
    /// The records
    pub records: Vec<MetaRecord>,
}

/// Records to store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MetaWrite {
    /// The records
    pub records: Vec<MetaRecord>,
    /// Whether each record replaces this node's earlier one; otherwise it changes only the fields
    /// and properties that it has. False by default
    #[serde(default)]
    pub replace: bool,
}

/// A page of all records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaPage {
    /// The records.
    pub records: Vec<MetaRecord>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
}

/// The result of a query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaFound {
    /// The records that match
    pub records: Vec<MetaRecord>,
    /// The index scan that found the candidates
    pub index: String,
    /// How many records were compared with the query
    pub compared: u64,
    /// If no record matches: what may be wrong with the query
    #[serde(default)]
    pub hints: Vec<String>,
}

/// How many records a node has.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaStats {
    /// Records, of all authors
    pub records: u64,
    /// Records that their authors removed
    pub removed: u64,
    /// Hash of all records; equal on nodes with the same records
    pub digest: String,
}

/// The result of an import.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaImported {
    /// Number of imported records
    pub imported: u64,
}

/// The result of a comparison with other members.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaSynced {
    /// Number of members that were reached
    pub members: usize,
    /// Number of records that were new here
    pub new: usize,
}

/// Where copies of a CID are.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaLocations {
    /// CID that was asked for
    pub cid: String,
    /// Nodes that have copies, as far as known
    pub locations: Vec<MetaLocation>,
}

/// A node with a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetaLocation {
    /// A peer ID, the name of a service, or an address from a record
    pub peer: String,
    /// `here` for this node, `s3` for its tier, `cluster` for a member that pins it, `remote` for a
    /// pinning service, `provider` for a node that says in the DHT that it has it, `record` if only
    /// a record names it
    pub source: String,
}

/// The request body of `POST /api/v2/meta/rm`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MetaRemoval {
    /// The CIDs whose records are to be removed.
    pub cids: Vec<String>,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/meta",
            Scope::Read,
            "Show the records of all nodes about a CID",
            get,
        )
        .arg("The CID")
        .note("As `meta get`."),
        Route::post(
            "/api/v2/meta",
            Scope::Write,
            "Store records in place of this node's earlier ones",
            put,
        )
        .note(
            "A record has the keys of `meta put`; only `cid` is required. Replies with the records \
             as stored.",
        ),
        Route::post(
            "/api/v2/meta/import",
            Scope::Write,
            "Change the given fields of records, and reply with their number only",
            import,
        ),
        Route::post(
            "/api/v2/meta/rm",
            Scope::Write,
            "Remove this node's records about CIDs",
            remove,
        ),
        Route::get(
            "/api/v2/meta/query",
            Scope::Read,
            "Search the records",
            query,
        )
        .text("q", "Conditions, as those of `meta query`")
        .text("order", "Order of the records, as in `meta query`")
        .number("limit", "Maximum number of records"),
        Route::get(
            "/api/v2/meta/all",
            Scope::Read,
            "List all records in the order of storage",
            page,
        )
        .text("after", "`next` of the previous page")
        .note("The last page has no `next`."),
        Route::get(
            "/api/v2/meta/stats",
            Scope::Read,
            "Count the records",
            stats,
        )
        .note("As `meta stat`."),
        Route::post(
            "/api/v2/meta/sync",
            Scope::Write,
            "Compare the records with other members now",
            sync,
        )
        .note("Replies with the number of members that were reached, and of new records."),
        Route::get(
            "/api/v2/meta/locations",
            Scope::Read,
            "Find the nodes that have copies",
            locations,
        )
        .arg("The CID")
        .duration("timeout", "Time limit of the search; 5 s by default")
        .note("As `meta locations`."),
    ]
}

impl From<Entry> for MetaRecord {
    fn from(entry: Entry) -> Self {
        MetaRecord::with_author(entry.author.to_string(), entry)
    }
}

impl MetaRecord {
    fn with_author(author: String, entry: Entry) -> Self {
        let time = i64::try_from(entry.stamp.ms)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.map(|time| time.to_string());
        MetaRecord {
            author: Some(author),
            time,
            ..MetaRecord::of(entry.cid, entry.record.unwrap_or_default())
        }
    }

    /// A record that is not stored yet.
    pub fn of(cid: Cid, record: Record) -> Self {
        let Record {
            name,
            title,
            description,
            creator,
            media_type,
            size,
            tags,
            derived_from,
            locations,
            properties,
        } = record;

        MetaRecord {
            cid: cid.to_string(),
            name,
            title,
            description,
            creator,
            media_type,
            size,
            tags,
            derived_from: derived_from.iter().map(Cid::to_string).collect(),
            locations,
            properties,
            author: None,
            time: None,
        }
    }

    /// Converts to the stored form. Fails on an invalid CID.
    pub fn read(self) -> Result<(Cid, Record), HttpError> {
        let MetaRecord {
            name,
            title,
            description,
            creator,
            media_type,
            size,
            tags,
            locations,
            properties,
            ..
        } = self;
        let derived_from = self
            .derived_from
            .iter()
            .map(|text| cid::parse(text))
            .collect::<Result<_, _>>()?;

        let record = Record {
            name,
            title,
            description,
            creator,
            media_type,
            size,
            tags,
            derived_from,
            locations,
            properties,
        };
        Ok((cid::parse(&self.cid)?, record))
    }
}

fn to_replies(entries: Vec<Entry>) -> Vec<MetaRecord> {
    // Encode each author once: Base58 is slow, and authors are few.
    let mut authors = BTreeMap::new();
    let record = |entry: Entry| {
        let author = authors
            .entry(entry.author)
            .or_insert_with_key(ToString::to_string);
        MetaRecord::with_author(author.clone(), entry)
    };
    entries.into_iter().map(record).collect()
}

/// Fills in a missing type, size and location, if this node has the content.
async fn fill_missing_fields(node: &Node, cid: Cid, record: &mut Record) {
    let pinned = || {
        let pin = node.content().repo().pins().get(&cid);
        matches!(pin, Ok(Some(pin)) if pin.kind == PinKind::Recursive)
    };
    if record.locations.is_empty() && pinned() {
        record.locations.insert(node.peer_id().to_string());
    }
    if record.media_type.is_some() && record.size.is_some() {
        return;
    }

    let content = node.content().offline();
    let path = DagPath::from(cid);
    let Ok(stat) = content.stat(&path).await else {
        return;
    };

    match stat.kind {
        EntryKind::Directory => {
            record
                .media_type
                .get_or_insert_with(|| "inode/directory".into());
        }
        EntryKind::File => {
            record.size.get_or_insert(stat.size);
            if record.media_type.is_some() {
                return;
            }
            let pieces = content.cat(path, Some(0..media_type::HEAD_BYTES));
            if let Ok(head) = pieces.map_ok(Vec::from).try_concat().await {
                record.media_type = Some(media_type::detect(record.name.as_deref(), &head));
            }
        }
        EntryKind::Symlink | EntryKind::Unknown => {}
    }
}

async fn store(
    node: &Node,
    given: Vec<MetaRecord>,
    replace: bool,
) -> Result<Vec<Entry>, HttpError> {
    let mut changes = Vec::with_capacity(given.len());
    for mut record in given {
        let cids = record.derived_from.iter_mut().chain([&mut record.cid]);
        paths::replace_references(node, cids.collect()).await?;
        changes.push(record.read()?);
    }

    let cids = Vec::from_iter(changes.iter().map(|(cid, _)| *cid));
    let edit = node.metadata().edit(cids).await;
    if !replace {
        changes = edit.apply(changes).await?;
    }

    let mut records = Vec::with_capacity(changes.len());
    for (cid, mut record) in changes {
        fill_missing_fields(node, cid, &mut record).await;
        records.push((cid, Some(record)));
    }

    node.registry().shield_from(&mut records).await?;
    Ok(node.metadata().put(records).await?)
}

/// Changes this node's records; by default only their given fields.
pub async fn put(State(node): State<Node>, Json(request): Json<MetaWrite>) -> Reply<MetaRecords> {
    let stored = store(&node, request.records, request.replace).await?;
    Ok(axum::Json(MetaRecords {
        records: to_replies(stored),
    }))
}

/// Changes many records; by default only their given fields. The answer has their number only.
pub async fn import(
    State(node): State<Node>,
    Json(request): Json<MetaWrite>,
) -> Reply<MetaImported> {
    let stored = store(&node, request.records, request.replace).await?;
    Ok(axum::Json(MetaImported {
        imported: stored.len() as u64,
    }))
}

/// Removes this node's records about CIDs.
pub async fn remove(
    State(node): State<Node>,
    Json(request): Json<MetaRemoval>,
) -> Reply<MetaRemoval> {
    let mut removed = Vec::with_capacity(request.cids.len());
    for text in &request.cids {
        let cid = paths::resolve_cid(&node, text).await?;
        let entries = node.metadata().get(cid).await?;
        if !entries.iter().any(|entry| entry.author == node.peer_id()) {
            let message = format!(
                "this node has no record of its own about {cid}; only its author can remove a \
                 record"
            );
            return Err(HttpError::new(Kind::NotFound, message));
        }
        removed.push((cid, None));
    }

    let cids = Vec::from_iter(removed.iter().map(|(cid, _)| *cid));
    let _edit = node.metadata().edit(cids).await;
    node.registry().shield_from(&mut removed).await?;
    node.metadata().put(removed).await?;
    Ok(axum::Json(request))
}

/// The records of all authors about a CID. Those of a version are kept under its id, and are added
/// for its reference, or for its files if these have none.
pub async fn get(State(node): State<Node>, params: Params) -> Reply<MetaRecords> {
    let cid = params.resolved_cid(&node).await?;
    let mut entries = node.metadata().get(cid).await?;

    let text = params.arg("cid")?;
    let ids = if is_reference(text) {
        let location = Box::pin(node.registry().locate(text)).await?;
        let id = cid::parse(&location.version.id)?;
        Vec::from_iter(location.path.is_empty().then_some(id))
    } else if entries.is_empty() {
        node.registry().versions_of(&cid).await?
    } else {
        Vec::new()
    };
    for id in ids {
        entries.extend(node.metadata().get(id).await?);
    }

    Ok(axum::Json(MetaRecords {
        records: to_replies(entries),
    }))
}

/// The records that match a query.
pub async fn query(State(node): State<Node>, params: Params) -> Reply<MetaFound> {
    let mut query = Query::parse(params.text("q").unwrap_or_default(), time::unix_ms())?;
    if let Some(name) = params.text("order") {
        let found = Order::ALL.iter().find(|(known, _)| *known == name);
        query.order = found.map(|(_, order)| *order).ok_or_else(|| {
            let names: Vec<_> = Order::ALL.iter().map(|(name, _)| *name).collect();
            HttpError::invalid(format!(
                "invalid order `{name}`: expected one of {}",
                names.join(", ")
            ))
        })?;
    }
    query.limit = params.number("limit")?.unwrap_or(query.limit);

    let found = node.metadata().find(query.clone()).await?;
    let hints = if found.entries.is_empty() {
        node.metadata().hints(query).await?
    } else {
        Vec::new()
    };

    heavy::step(size_of_val(found.entries.as_slice())).await;
    Ok(axum::Json(MetaFound {
        records: to_replies(found.entries),
        index: found.index,
        compared: found.compared,
        hints,
    }))
}

/// A page of all records.
pub async fn page(State(node): State<Node>, params: Params) -> Reply<MetaPage> {
    let after = params
        .text("after")
        .map(|text| data_encoding::HEXLOWER.decode(text.as_bytes()));
    let after = after.transpose().map_err(|_| invalid_cursor())?;

    let (entries, next) = node.metadata().page(after).await?;
    Ok(axum::Json(MetaPage {
        records: to_replies(entries),
        next: next.map(|key| data_encoding::HEXLOWER.encode(&key)),
    }))
}

/// How many records this node has.
pub async fn stats(State(node): State<Node>) -> Reply<MetaStats> {
    let totals = node.metadata().totals().await?;
    let digest = data_encoding::HEXLOWER.encode(&totals.digest);
    Ok(axum::Json(MetaStats {
        records: totals.records,
        removed: totals.removed,
        digest,
    }))
}

/// Compares the records with other members now.
pub async fn sync(State(node): State<Node>) -> Reply<MetaSynced> {
    let (members, new) = node.metadata().sync().await?;
    if members == 0 && !node.online()?.cluster.is_only_member() {
        let message = "no other member was reached, so no records were compared; \
            `ipfs-kit swarm peers` shows the connections";
        return Err(HttpError::new(Kind::Offline, message));
    }
    Ok(axum::Json(MetaSynced { members, new }))
}

/// Who may be asked for copies of a CID. The question tells them the CID, so outsiders are not asked
/// about versions and results, nor about the files in those that this node has.
async fn audience_of(node: &Node, cid: Cid) -> Result<Audience, HttpError> {
    use OwnerKind::{Attempt, LocalResult, TaskInput, TaskResult, Version};

    let mut holds = node.content().holds_on(cid).await?;
    if node.repo().blocks().has(&cid).await? {
        holds.extend(node.content().holds_above(cid).await?);
    }
    let withheld = [Version, TaskInput, Attempt, TaskResult, LocalResult];
    if holds.iter().any(|hold| withheld.contains(&hold.owner.kind)) {
        return Ok(Audience::Members);
    }

    for root in holds.into_iter().map(|hold| hold.root).chain([cid]) {
        if audience_of_root(node, root).await? == Audience::Members {
            return Ok(Audience::Members);
        }
    }
    Ok(Audience::Everyone)
}

async fn audience_of_root(node: &Node, cid: Cid) -> Result<Audience, HttpError> {
    let is_withheld = match node.content().repo().pins().get(&cid) {
        Ok(Some(pin)) => !pin.is_published(),
        _ => !node.registry().versions_of(&cid).await?.is_empty(),
    };
    if is_withheld {
        return Ok(Audience::Members);
    }
    Ok(node.online()?.exchange.audience_of(cid).await)
}

/// Where copies of a CID are: here, at members of the cluster, at providers that the DHT names, and
/// as records say.
pub async fn locations(State(node): State<Node>, params: Params) -> Reply<MetaLocations> {
    let cid = params.resolved_cid(&node).await?;
    let online = node.online()?;
    let mut locations: Vec<MetaLocation> = Vec::new();
    let mut add = |peer: String, source: &str| {
        if !locations.iter().any(|known| known.peer == peer) {
            locations.push(MetaLocation {
                peer,
                source: source.into(),
            });
        }
    };

    if node.content().offline().holds(&cid).await? {
        add(node.peer_id().to_string(), "here");
        for url in node.tiering().locations(cid).await {
            add(url, "s3");
        }
    }

    // Without a cluster or a leader, the other sources still apply.
    if let Ok(Some(status)) = online.cluster.pin_status(cid).await {
        for copy in status.replicas.iter().filter(|copy| copy.is_pinned()) {
            add(copy.peer.to_string(), "cluster");
        }
    }

    let audience = Box::pin(audience_of(&node, cid)).await?;
    if audience == Audience::Everyone && !node.is_private() {
        let services = Box::pin(ipfs_kit_node::pinning::remote::holders(
            node.repo().dir(),
            cid,
        ))
        .await;
        for service in services {
            add(service, "remote");
        }
    }

    let mut providers = online
        .net
        .dht()
        .for_audience(audience)
        .find_providers(&cid.hash().to_bytes(), MAX_PROVIDERS)
        .await;
    let searching = async {
        while let Some(record) = providers.recv().await {
            add(record.peer.to_string(), "provider");
        }
    };
    // A timeout is not an error: the providers found so far are reported.
    let _ = tokio::time::timeout(params.timeout()?.unwrap_or(SEARCH_TIMEOUT), searching).await;

    let records = node
        .metadata()
        .get(cid)
        .await?
        .into_iter()
        .filter_map(|entry| entry.record);
    // This node knows better than a record whether it has a copy.
    let me = node.peer_id().to_string();
    for location in records.flat_map(|record| record.locations) {
        if location != me {
            add(location, "record");
        }
    }

    Ok(axum::Json(MetaLocations {
        cid: cid.to_string(),
        locations,
    }))
}
