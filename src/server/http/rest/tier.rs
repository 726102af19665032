//! `/api/v2/tiers` and `/api/v2/cache`: S3 tiers, the disk cache, and their metrics.

use std::fmt::Write;

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, cid};
use ipfs_kit_ipfs::content::Incomplete;
use ipfs_kit_node::Node;
use ipfs_kit_store::{blocks::Amount, pins::OwnerKind};
use ipfs_kit_tier::{ALERTS, DamagedPack, Tier, TierAlert, TierSpec};

use super::{Json, doctor::Finding};
use crate::http::{HttpError, Route, Scope, params::Params, paths};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get("/api/v2/tiers", Scope::Read, "List the S3 tiers", list),
        Route::post(
            "/api/v2/tiers",
            Scope::Admin,
            "Add an S3 tier, or change how it is reached",
            add,
        ),
        Route::post(
            "/api/v2/tiers/remove",
            Scope::Admin,
            "Remove an empty tier",
            remove,
        ),
        Route::get(
            "/api/v2/tiers/status",
            Scope::Read,
            "Show what is archived, and the tiers' alerts",
            status,
        )
        .arg("Count only the blocks of this CID")
        .optional(),
        Route::post(
            "/api/v2/tiers/check",
            Scope::Admin,
            "Compare the buckets with what they should have",
            check,
        ),
        Route::post(
            "/api/v2/tiers/archive",
            Scope::Admin,
            "Move content to a tier",
            archive,
        ),
        Route::post(
            "/api/v2/tiers/restore",
            Scope::Admin,
            "Move archived content to the disk",
            restore,
        ),
        Route::post(
            "/api/v2/tiers/recover",
            Scope::Admin,
            "Take over a node's content and pins from a tier",
            recover,
        ),
        Route::get(
            "/api/v2/cache/stats",
            Scope::Read,
            "Show the hits of memory, disk, cache, S3 and network",
            stats,
        ),
        Route::post(
            "/api/v2/cache/clear",
            Scope::Admin,
            "Empty the disk cache",
            clear,
        ),
    ]
}

/// The tiers of a node.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TierList {
    /// The tiers; cold content goes to the last
    pub tiers: Vec<Tier>,
}

/// A tier to remove.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveTier {
    /// The tier's name
    pub name: String,
}

/// Where blocks are.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TierStatus {
    /// Blocks on the disk
    pub local_blocks: u64,
    /// Total size of the blocks on the disk in bytes
    pub local_bytes: u64,
    /// Blocks in tiers
    pub archived_blocks: u64,
    /// Total size of the blocks in tiers in bytes
    pub archived_bytes: u64,
    /// Blocks in missing or damaged packs
    #[serde(default)]
    pub lost_blocks: u64,
    /// The roots of the pins that a recovery has left incomplete
    #[serde(default)]
    pub incomplete: Vec<String>,
    /// S3 requests since the node's start
    pub requests: u64,
    /// The open alerts
    pub alerts: Vec<TierAlert>,
}

/// Content to move.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveContent {
    /// The roots to move
    #[serde(default)]
    pub cids: Vec<String>,
    /// In place of `cids`: all pins, the copies of cluster pins, and the files tree
    #[serde(default)]
    pub all: bool,
    /// The tier to archive to; by default the last
    pub tier: Option<String>,
}

/// The blocks that were moved or removed.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BlockTotal {
    /// Number of blocks
    pub blocks: u64,
    /// Total size of the blocks in bytes
    pub bytes: u64,
}

/// A folder to recover from.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverTier {
    /// The tier's name
    pub name: String,
    /// The folder, or its node's peer ID; by default the only other one
    pub from: Option<String>,
}

/// The result of a recovery.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TierRecovery {
    /// The folder that was read
    pub folder: String,
    /// Blocks that this node lacked
    pub blocks: u64,
    /// Total size of those blocks in bytes
    pub bytes: u64,
    /// Pins of the folder that this node has now
    pub pins: u64,
    /// CIDs of the other pins, of which the folder lacks blocks
    pub incomplete: Vec<String>,
    /// Why objects were skipped
    pub damaged: Vec<String>,
    /// The missing content of each incomplete pin
    #[serde(default)]
    pub missing: Vec<Incomplete>,
    /// Blocks of the folder that no pin leads to; garbage collection removes them
    #[serde(default)]
    pub unlisted_blocks: u64,
    /// Whether the folder's list may lack the latest pins
    #[serde(default)]
    pub is_list_outdated: bool,
    /// What else the recovery has changed
    pub warnings: Vec<String>,
}

/// How much a check reads.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckTiers {
    /// The share of the packs that is downloaded and hashed, in percent
    #[serde(default)]
    #[schemars(range(min = 0, max = 100))]
    pub read_data: f64,
}

/// The result of a check.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TierCheck {
    /// Packs that were looked for in a listing
    pub packs: u64,
    /// Packs whose blocks were hashed
    pub read_packs: u64,
    /// Total size of the hashed packs in bytes
    pub read_bytes: u64,
    /// S3 requests of the node during the check
    pub requests: u64,
    /// The packs whose blocks count as absent
    pub damaged: Vec<DamagedPack>,
    /// The retained content that has blocks in damaged packs
    pub affected: Vec<Incomplete>,
    /// The repairs that the check made
    pub repaired: Vec<String>,
    /// Why a tier could not be checked or repaired
    pub problems: Vec<String>,
}

/// Where reads have found their blocks since the node's start.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CacheStats {
    /// The sources, in the order in which they are tried
    pub tiers: Vec<CacheTier>,
    /// Blocks that the disk cache has evicted
    pub evictions: u64,
}

/// A source of blocks.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CacheTier {
    /// `memory`, `disk` (the repo), `cache` (the disk cache), `s3` or `network`
    pub tier: String,
    /// Blocks read from this source
    pub hits: u64,
    /// Blocks stored in this source
    pub blocks: u64,
    /// Total size of the stored blocks in bytes
    pub bytes: u64,
    /// Capacity in bytes; null for no limit
    pub capacity: Option<u64>,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

impl MoveContent {
    async fn roots(&self, node: &Node) -> Result<Vec<Cid>, HttpError> {
        if self.all != self.cids.is_empty() {
            return Err(HttpError::invalid("expected either `cids` or `all`"));
        }

        let parse = |text: &String| match text.strip_prefix("/ipfs/").unwrap_or(text) {
            path if path.contains('/') => Err(HttpError::invalid(
                "expected a CID without a path; run `ipfs-kit resolve` to get it",
            )),
            root => Ok(cid::parse(root)?),
        };

        let mut cids = self.cids.clone();
        paths::replace_references(node, cids.iter_mut().collect()).await?;
        cids.iter().map(parse).collect()
    }
}

fn total(Amount { blocks, bytes }: Amount) -> Reply<BlockTotal> {
    Ok(axum::Json(BlockTotal { blocks, bytes }))
}

async fn list(State(node): State<Node>) -> Reply<TierList> {
    Ok(axum::Json(TierList {
        tiers: node.tiering().tiers.list(),
    }))
}

async fn add(State(node): State<Node>, Json(mut spec): Json<TierSpec>) -> Reply<Tier> {
    spec.credentials_file = spec
        .credentials_file
        .map(|file| node.repo().dir().join(file));
    Ok(axum::Json(node.tiering().add(spec).await?))
}

async fn remove(State(node): State<Node>, Json(request): Json<RemoveTier>) -> Reply<Tier> {
    Ok(axum::Json(
        node.tiering().tiers.remove(&request.name).await?,
    ))
}

async fn status(State(node): State<Node>, params: Params) -> Reply<TierStatus> {
    let cid = match params.args().next() {
        Some(_) => Some(params.resolved_cid(&node).await?),
        None => None,
    };
    let found = node.tiering().placement(cid).await?;
    let tiers = &node.tiering().tiers;
    let incomplete = node.repo().pins().holds_of(OwnerKind::Recovery)?;

    Ok(axum::Json(TierStatus {
        local_blocks: found.local.blocks,
        local_bytes: found.local.bytes,
        archived_blocks: found.archived.blocks,
        archived_bytes: found.archived.bytes,
        incomplete: incomplete
            .iter()
            .map(|hold| hold.root.to_string())
            .collect(),
        lost_blocks: found.lost_blocks,
        requests: tiers.requests(),
        alerts: tiers.alerts(),
    }))
}

async fn archive(State(node): State<Node>, Json(request): Json<MoveContent>) -> Reply<BlockTotal> {
    total(
        node.tiering()
            .archive(&request.roots(&node).await?, request.tier.as_deref())
            .await?,
    )
}

async fn restore(State(node): State<Node>, Json(request): Json<MoveContent>) -> Reply<BlockTotal> {
    total(node.tiering().restore(&request.roots(&node).await?).await?)
}

async fn recover(
    State(node): State<Node>,
    Json(request): Json<RecoverTier>,
) -> Reply<TierRecovery> {
    let (name, from) = (&request.name, request.from.as_deref());
    let mut warnings = Vec::new();
    if node.tiering().tiers.is_folder_private(name, from).await? {
        warnings.extend(node.prepare_for_private_content().await?);
    }

    let recovered = node.tiering().recover(name, from).await?;
    let adopted = recovered.adopted;
    let incomplete = recovered.incomplete;

    Ok(axum::Json(TierRecovery {
        folder: adopted.folder,
        blocks: adopted.added.blocks,
        bytes: adopted.added.bytes,
        pins: (adopted.pins.len() - incomplete.len()) as u64,
        incomplete: incomplete.iter().map(|pin| pin.cid.clone()).collect(),
        damaged: adopted.damaged,
        missing: incomplete,
        unlisted_blocks: recovered.unlisted_blocks,
        is_list_outdated: adopted.is_list_replaced
            || (adopted.is_list_outdated && recovered.unlisted_blocks > 0),
        warnings,
    }))
}

async fn check(State(node): State<Node>, Json(request): Json<CheckTiers>) -> Reply<TierCheck> {
    if !(0.0..=100.0).contains(&request.read_data) {
        return Err(HttpError::invalid(
            "invalid `read_data`: expected a percentage from 0 to 100",
        ));
    }

    let tiers = &node.tiering().tiers;
    let requests_before = tiers.requests();
    let (checked, affected) = node.tiering().check(request.read_data).await?;

    let mut problems: Vec<String> = checked
        .failures
        .iter()
        .chain(&checked.obstacles)
        .map(ToString::to_string)
        .collect();
    problems.dedup();
    Ok(axum::Json(TierCheck {
        packs: checked.packs,
        read_packs: checked.read_packs,
        read_bytes: checked.read_bytes,
        requests: tiers.requests() - requests_before,
        damaged: tiers.damaged(),
        affected,
        repaired: checked.repaired,
        problems,
    }))
}

async fn stats(State(node): State<Node>) -> Reply<CacheStats> {
    Ok(axum::Json(measure(&node).await))
}

async fn clear(State(node): State<Node>) -> Reply<BlockTotal> {
    let Some(cache) = node.repo().blocks().disk_cache() else {
        return total(Amount::default());
    };

    // Blocks of the files tree that were read by their CID may be in the cache only.
    let _files = node.content().hold(node.content().files().root()?).await?;

    // Pinned blocks that a tier has lost may also be in the cache only.
    node.repo().blocks().check_archive().await;
    node.repo().blocks().repair_from_cache().await?;

    let before = cache.stat().await.stored;
    cache.clear().await;
    total(before)
}

async fn measure(node: &Node) -> CacheStats {
    let store = node.repo().blocks();
    let cache = match store.disk_cache() {
        Some(cache) => cache.stat().await,
        None => Default::default(),
    };
    let memory = store.cache_stat();
    let disk = store.stat();
    let archived = store.archived();
    let hits = store.hits();

    let row = |tier: &str, hits, blocks, bytes, capacity| CacheTier {
        tier: tier.into(),
        hits,
        blocks,
        bytes,
        capacity,
    };
    let tiers = vec![
        row(
            "memory",
            memory.hits,
            memory.entries,
            memory.bytes,
            Some(memory.capacity),
        ),
        row(
            "disk",
            hits.disk,
            disk.blocks.saturating_sub(archived.blocks),
            disk.disk_bytes,
            store.limit(),
        ),
        row(
            "cache",
            cache.hits,
            cache.stored.blocks,
            cache.stored.bytes,
            Some(cache.capacity),
        ),
        row("s3", hits.archive, archived.blocks, archived.bytes, None),
        row("network", hits.network, 0, 0, None),
    ];

    CacheStats {
        tiers,
        evictions: cache.evictions,
    }
}

/// The part of `/metrics` about tiers.
pub(super) async fn metrics(node: &Node) -> String {
    let stats = measure(node).await;
    let tiers = &node.tiering().tiers;

    let mut text = String::new();
    let mut family = |name: &str, help: &str, kind: &str, samples: Vec<(String, u64)>| {
        let _ = writeln!(
            text,
            "# HELP ipfs_kit_{name} {help}\n# TYPE ipfs_kit_{name} {kind}"
        );
        let suffix = if kind == "counter" { "_total" } else { "" };
        for (labels, value) in samples {
            let _ = writeln!(text, "ipfs_kit_{name}{suffix}{labels} {value}");
        }
    };
    let by_tier = |value: fn(&CacheTier) -> u64| {
        stats
            .tiers
            .iter()
            .map(|row| (format!("{{tier=\"{}\"}}", row.tier), value(row)))
            .collect()
    };

    family(
        "tier_hits",
        "Blocks read, by their source.",
        "counter",
        by_tier(|row| row.hits),
    );
    family(
        "tier_bytes",
        "Bytes of blocks, by their place.",
        "gauge",
        by_tier(|row| row.bytes),
    );
    family(
        "cache_evictions",
        "Blocks evicted from the disk cache.",
        "counter",
        vec![(String::new(), stats.evictions)],
    );
    family(
        "tier_requests",
        "Requests to S3.",
        "counter",
        vec![(String::new(), tiers.requests())],
    );

    let open = tiers.alerts();
    let count = |name| {
        (
            format!("{{name=\"{name}\"}}"),
            open.iter().filter(|alert| alert.name == name).count() as u64,
        )
    };
    family(
        "tier_alerts",
        "Open alerts of S3 tiers, by name.",
        "gauge",
        ALERTS.map(count).into(),
    );
    text
}

/// The part of `doctor` about tiers.
pub(super) fn findings(node: &Node) -> Vec<Finding> {
    let finding = |alert: TierAlert| Finding {
        about: "tier".into(),
        ok: false,
        found: format!("The tier {} has the alert {}.", alert.tier, alert.name),
        advice: Some(alert.message),
    };
    node.tiering()
        .tiers
        .alerts()
        .into_iter()
        .map(finding)
        .collect()
}
