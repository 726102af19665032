//! A daemon's copy of the tokens of its cluster, and the first token, which comes from a file.
//!
//! The copy is synchronised with the leader every second while a token is in use, and before a
//! request if the copy is stale or lacks the token. Without a leader the last copy stays in force.
//! Start reading at [`ClusterTokens::find`].

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Notify, watch};

use ipfs_kit_base::{Kind, Role, Tasks, time};
use ipfs_kit_cluster::{ClusterError, api_tokens::ApiTokenRecord};
use ipfs_kit_member::Cluster;

use super::{
    Grant, Scope, TokenError,
    credentials::{self, SecretHash},
    refusal::Refusal,
    tokens::{Origin, Token},
};

/// The name of the token in `api.first_token_file`.
const FIRST_TOKEN_NAME: &str = "first";
/// The time between syncs while a token is in use.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The time between syncs while no token is in use.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long after a sync requests use the copy without waiting for another.
const REPLICA_TTL: Duration = Duration::from_secs(2);
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum time between syncs, which callers with invalid tokens also trigger.
const SYNC_COOLDOWN: Duration = Duration::from_millis(50);

/// This node's copy of the cluster's tokens.
#[derive(Default)]
struct Replica {
    tokens: HashMap<SecretHash, Arc<Token>>,
    /// The number of the last sync that has finished.
    round: u64,
    has_failed: bool,
    /// When the copy becomes stale, by [`time::since_boot`], which includes suspend.
    fresh_until: Duration,
}

/// The tokens of the node's cluster.
pub(crate) struct ClusterTokens {
    cluster: Cluster,
    first: Option<ApiTokenRecord>,
    replica: watch::Sender<Replica>,
    /// The number of the last sync that has started.
    started_round: AtomicU64,
    sync_requested: Notify,
    was_used: AtomicBool,
}

/// The state of synchronisation since this node's role last changed.
#[derive(Default)]
struct SyncProgress {
    /// The version of the token table that was last copied.
    version: Option<u64>,
    /// Whether this master still has to add the first token to the cluster.
    must_import: bool,
}

impl ClusterTokens {
    /// Keeps the copy in sync until `tasks` stop. An API that does not require tokens syncs only
    /// once a caller presents one.
    pub(super) fn start(
        cluster: Cluster,
        first: Option<SecretHash>,
        is_required: bool,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let grant = Grant {
            name: FIRST_TOKEN_NAME.into(),
            scopes: [Scope::Admin].into(),
            created_ms: time::unix_ms(),
            ..Grant::default()
        };
        let tokens = Arc::new(ClusterTokens {
            cluster,
            first: first.map(|hash| record_of(grant, hash)),
            replica: watch::Sender::default(),
            started_round: AtomicU64::new(0),
            sync_requested: Notify::new(),
            was_used: AtomicBool::new(false),
        });

        tasks.spawn(
            "the cluster's API tokens",
            tokens.clone().follow(is_required),
        );
        tokens
    }

    /// Whether cluster tokens can exist: this node is a member, or has a first token.
    pub(super) fn may_exist(&self) -> bool {
        self.first.is_some() || self.cluster.check_member().is_ok()
    }

    /// Looks up a token. Syncs first if the copy is stale or lacks it.
    pub(super) async fn find(&self, hash: &SecretHash) -> Result<Arc<Token>, Refusal> {
        self.was_used.store(true, Ordering::Relaxed);

        // The cluster may have revoked the first token. The copy made at startup, before the node
        // began to join, still contains it.
        let is_first = self
            .first
            .as_ref()
            .is_some_and(|first| first.sha256 == *hash);
        if is_first
            && matches!(
                self.cluster.check_member(),
                Err(ClusterError::Absent { .. })
            )
        {
            return Err(Refusal::NotJoined);
        }

        let fresh = |replica: &Replica| {
            replica
                .tokens
                .get(hash)
                .filter(|_| time::since_boot() < replica.fresh_until)
                .cloned()
        };
        if let Some(token) = fresh(&self.replica.borrow()) {
            return Ok(token);
        }

        self.refresh().await;

        let replica = self.replica.borrow();
        match replica.tokens.get(hash) {
            Some(token) => Ok(token.clone()),
            None if replica.has_failed => Err(Refusal::Unverified),
            None => Err(Refusal::InvalidToken),
        }
    }

    /// All tokens; without a leader, those of the last copy.
    pub(crate) async fn list(&self) -> Vec<Grant> {
        self.refresh().await;
        self.replica
            .borrow()
            .tokens
            .values()
            .map(|token| token.grant.clone())
            .collect()
    }

    /// Stores a token in the cluster's log and returns its secret.
    pub(crate) async fn create(&self, grant: Grant) -> Result<String, TokenError> {
        grant.check()?;

        let secret = super::new_secret();
        self.cluster
            .api_tokens()?
            .create(&record_of(grant, credentials::hash(secret.as_bytes())))
            .await?;
        Ok(secret)
    }

    /// Revokes the token with this name or secret; `None` if there is none.
    pub(crate) async fn revoke(&self, name: &str) -> Result<Option<Grant>, TokenError> {
        let as_secret = credentials::hash(name.as_bytes());
        let is_match = |record: &ApiTokenRecord| record.name == name || record.sha256 == as_secret;

        let Ok(table) = self.cluster.api_tokens() else {
            self.cluster.check_not_between_roles()?;
            return if self.first.as_ref().is_some_and(is_match) {
                Err(TokenError::FromFile)
            } else {
                Ok(None)
            };
        };

        let Some(record) = table.all().await?.into_values().find(is_match) else {
            return Ok(None);
        };

        table.revoke(record.sha256).await?;
        if let Some(token) = self.replica.borrow().tokens.get(&record.sha256) {
            token.revoke();
        }
        Ok(Some(grant_of(record)))
    }

    /// Waits for a sync that starts after this call.
    async fn refresh(&self) {
        if !self.may_exist() && self.replica.borrow().tokens.is_empty() {
            return;
        }

        let before = self.started_round.load(Ordering::SeqCst);
        self.sync_requested.notify_one();
        let _ = self
            .replica
            .subscribe()
            .wait_for(|replica| replica.round > before)
            .await;
    }

    /// The sync loop: runs after a change of role, on request, and periodically.
    async fn follow(self: Arc<Self>, is_required: bool) {
        let mut role = self.cluster.watch_role();
        let mut progress = SyncProgress::default();
        role.mark_changed();

        loop {
            let is_due = async {
                for _ in 0..IDLE_SYNC_INTERVAL.as_secs() / SYNC_INTERVAL.as_secs() {
                    tokio::time::sleep(SYNC_INTERVAL).await;
                    if progress.must_import || self.is_in_use() {
                        return;
                    }
                }
            };
            let has_tokens = !self.replica.borrow().tokens.is_empty();
            tokio::select! {
                biased;
                Ok(()) = role.changed() => {
                    let must_import = self.first.is_some() && *role.borrow() == Some(Role::Master);
                    progress = SyncProgress { version: None, must_import };
                }
                () = self.sync_requested.notified() => {}
                () = is_due, if is_required || has_tokens || progress.must_import => {}
            }

            let round = self.started_round.fetch_add(1, Ordering::SeqCst) + 1;
            let synced =
                tokio::time::timeout(SYNC_TIMEOUT, Box::pin(self.sync(&mut progress))).await;
            let has_failed = !matches!(synced, Ok(Ok(())));

            // Without a leader the next sync will time out too, and requests should not wait for
            // each.
            let ttl = if has_failed {
                REPLICA_TTL + SYNC_TIMEOUT
            } else {
                REPLICA_TTL
            };
            let fresh_until = time::since_boot() + ttl;
            self.replica.send_modify(|replica| {
                replica.round = round;
                replica.has_failed = has_failed;
                replica.fresh_until = fresh_until;
            });
            tokio::time::sleep(SYNC_COOLDOWN).await;
        }
    }

    /// Whether a token was presented since the last call, or an open request holds one.
    fn is_in_use(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed)
            || self
                .replica
                .borrow()
                .tokens
                .values()
                .any(|token| Arc::strong_count(token) > 1)
    }

    async fn sync(&self, progress: &mut SyncProgress) -> Result<(), ClusterError> {
        let table = match self.cluster.api_tokens() {
            Ok(table) => table,
            Err(absence) => {
                // The first token is valid only on a standalone node: a cluster that this node is
                // waiting for may have revoked it.
                let records = match (absence, &self.first) {
                    (ClusterError::NotMember, Some(first)) => vec![first.clone()],
                    _ => Vec::new(),
                };
                self.replace_tokens(records);
                return Ok(());
            }
        };

        if progress.must_import
            && let Some(first) = &self.first
        {
            match table.import(first).await {
                // The cluster has no token table yet, so it cannot have revoked the token.
                Err(ClusterError::Refused {
                    kind: Kind::Busy, ..
                }) if table.version().await?.is_none() => {
                    self.replace_tokens(vec![first.clone()]);
                    return Ok(());
                }
                imported => imported?,
            }
            progress.must_import = false;
        }

        let version = table.version().await?;
        if version.is_none() {
            self.replace_tokens(Vec::new());
        } else if version != progress.version {
            self.replace_tokens(table.all().await?.into_values().collect());
        }
        progress.version = version;
        Ok(())
    }

    /// Replaces the copy. Tokens that stay keep their requests and rate limits; the requests of the
    /// others end.
    fn replace_tokens(&self, records: Vec<ApiTokenRecord>) {
        self.replica.send_modify(|replica| {
            let mut former = std::mem::take(&mut replica.tokens);
            for record in records {
                let hash = record.sha256;
                let token = former
                    .remove(&hash)
                    .unwrap_or_else(|| Token::new(grant_of(record), Origin::Cluster));
                replica.tokens.insert(hash, token);
            }
            former.values().for_each(|token| token.revoke());
        });
    }
}

fn record_of(grant: Grant, sha256: SecretHash) -> ApiTokenRecord {
    let Grant {
        name,
        scopes,
        created_ms,
        expires_ms,
        rate_limit,
        max_pins,
        max_bytes,
    } = grant;
    let scopes = scopes
        .iter()
        .map(|scope| scope.as_str().to_owned())
        .collect();

    ApiTokenRecord {
        name,
        sha256,
        scopes,
        created_ms,
        expires_ms,
        rate_limit,
        max_pins,
        max_bytes,
    }
}

fn grant_of(record: ApiTokenRecord) -> Grant {
    let ApiTokenRecord {
        name,
        scopes,
        created_ms,
        expires_ms,
        rate_limit,
        max_pins,
        max_bytes,
        ..
    } = record;
    let scopes = scopes
        .iter()
        .filter_map(|scope| scope.parse().ok())
        .collect();

    Grant {
        name,
        scopes,
        created_ms,
        expires_ms,
        rate_limit,
        max_pins,
        max_bytes,
    }
}
