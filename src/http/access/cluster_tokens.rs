//! A daemon's copy of the tokens of its cluster, and the first token, which comes from a file.
//!
//! The copy is compared with the leader's every second while a token is in use, and before a
//! request for which it is too old or lacks the token. Without a leader the last copy counts. Start
//! reading at [`ClusterTokens::find`].

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Notify, watch};

use super::{
    Grant, Scope, TokenError,
    credentials::{self, SecretHash},
    refusal::Refusal,
    tokens::{Origin, Token},
};
use crate::{
    base::{Kind, Role, Tasks, time},
    cluster::{Cluster, ClusterError, api_tokens::ApiTokenRecord},
};

/// The name of the token in `api.first_token_file`.
const FIRST: &str = "first";
/// Between comparisons while a token is in use, and while none is.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Requests do not wait for a comparison so long after the last.
const MAX_AGE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The least time between comparisons, which callers with wrong tokens cause too.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Replica {
    tokens: HashMap<SecretHash, Arc<Token>>,
    /// The number of the last comparison that has ended.
    round: u64,
    has_failed: bool,
    /// By [`time::since_boot`], which runs while the machine sleeps.
    fresh_until: Duration,
}

/// The tokens of the node's cluster.
pub(crate) struct ClusterTokens {
    cluster: Cluster,
    first: Option<ApiTokenRecord>,
    replica: watch::Sender<Replica>,
    /// The number of the last comparison that has begun.
    begun: AtomicU64,
    demand: Notify,
    was_used: AtomicBool,
}

/// What the comparisons of one membership have done.
#[derive(Default)]
struct Progress {
    version: Option<u64>,
    must_import: bool,
}

impl ClusterTokens {
    /// Follows the cluster until `tasks` stop. An API that does not require tokens asks only when
    /// it is shown one.
    pub(super) fn start(
        cluster: Cluster,
        first: Option<SecretHash>,
        is_required: bool,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let scopes = [Scope::Admin].into();
        let created_ms = time::unix_ms();
        let grant = Grant {
            name: FIRST.into(),
            scopes,
            created_ms,
            ..Grant::default()
        };
        let first = first.map(|hash| record_of(grant, hash));
        let (replica, begun, demand, was_used) = Default::default();
        let tokens = Arc::new(ClusterTokens {
            cluster,
            first,
            replica,
            begun,
            demand,
            was_used,
        });
        tasks.spawn(
            "the cluster's API tokens",
            tokens.clone().follow(is_required),
        );
        tokens
    }

    /// Whether there can be any.
    pub(super) fn may_exist(&self) -> bool {
        self.first.is_some() || self.cluster.check_member().is_ok()
    }

    pub(super) async fn find(&self, hash: &SecretHash) -> Result<Arc<Token>, Refusal> {
        self.was_used.store(true, Ordering::Relaxed);

        // The cluster may have revoked it. The copy from the daemon's start, before it began to
        // join, still has it.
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
    pub async fn list(&self) -> Vec<Grant> {
        self.refresh().await;
        self.replica
            .borrow()
            .tokens
            .values()
            .map(|token| token.grant.clone())
            .collect()
    }

    /// Stores a token in the cluster's log and returns its secret.
    pub async fn create(&self, grant: Grant) -> Result<String, TokenError> {
        grant.check()?;
        let secret = super::new_secret();
        self.cluster
            .api_tokens()?
            .create(&record_of(grant, credentials::hash(secret.as_bytes())))
            .await?;
        Ok(secret)
    }

    /// Revokes the token with this name or secret; `None` if there is none.
    pub async fn revoke(&self, name: &str) -> Result<Option<Grant>, TokenError> {
        let as_secret = credentials::hash(name.as_bytes());
        let is_meant = |record: &ApiTokenRecord| record.name == name || record.sha256 == as_secret;
        let Ok(table) = self.cluster.api_tokens() else {
            self.cluster.check_not_between_roles()?;
            return if self.first.as_ref().is_some_and(is_meant) {
                Err(TokenError::FromFile)
            } else {
                Ok(None)
            };
        };
        let Some(record) = table.all().await?.into_values().find(is_meant) else {
            return Ok(None);
        };
        table.revoke(record.sha256).await?;
        if let Some(token) = self.replica.borrow().tokens.get(&record.sha256) {
            token.revoke();
        }
        Ok(Some(grant_of(record)))
    }

    /// Waits for a comparison that begins after this call.
    async fn refresh(&self) {
        if !self.may_exist() && self.replica.borrow().tokens.is_empty() {
            return;
        }
        let before = self.begun.load(Ordering::SeqCst);
        self.demand.notify_one();
        let _ = self
            .replica
            .subscribe()
            .wait_for(|replica| replica.round > before)
            .await;
    }

    async fn follow(self: Arc<Self>, is_required: bool) {
        let mut role = self.cluster.watch_role();
        let mut progress = Progress::default();
        role.mark_changed();
        loop {
            let is_due = async {
                for _ in 0..IDLE_INTERVAL.as_secs() / INTERVAL.as_secs() {
                    tokio::time::sleep(INTERVAL).await;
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
                    progress = Progress { version: None, must_import };
                }
                () = self.demand.notified() => {}
                () = is_due, if is_required || has_tokens || progress.must_import => {}
            }
            let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let compared =
                tokio::time::timeout(TIMEOUT, Box::pin(self.compare(&mut progress))).await;
            let has_failed = !matches!(compared, Ok(Ok(())));
            // Without a leader the next comparison takes its whole time too, and requests should
            // not wait for each.
            let fresh_until = time::since_boot()
                + if has_failed {
                    MAX_AGE + TIMEOUT
                } else {
                    MAX_AGE
                };
            self.replica.send_modify(|replica| {
                (replica.round, replica.has_failed, replica.fresh_until) =
                    (round, has_failed, fresh_until);
            });
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Whether a token was shown since the last call, or an open request holds one.
    fn is_in_use(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed)
            || self
                .replica
                .borrow()
                .tokens
                .values()
                .any(|token| Arc::strong_count(token) > 1)
    }

    async fn compare(&self, progress: &mut Progress) -> Result<(), ClusterError> {
        let table = match self.cluster.api_tokens() {
            Ok(table) => table,
            Err(absence) => {
                // The cluster that this node waits for may have revoked the first token.
                self.adopt(Vec::from_iter(
                    self.first
                        .clone()
                        .filter(|_| matches!(absence, ClusterError::NotMember)),
                ));
                return Ok(());
            }
        };
        if let Some(first) = self.first.as_ref().filter(|_| progress.must_import) {
            match table.import(first).await {
                // The cluster has no tables yet, and so has not revoked it.
                Err(ClusterError::Refused {
                    kind: Kind::Busy, ..
                }) if table.version().await?.is_none() => {
                    self.adopt(vec![first.clone()]);
                    return Ok(());
                }
                imported => imported?,
            }
            progress.must_import = false;
        }
        let version = table.version().await?;
        if version.is_none() {
            self.adopt(Vec::new());
        } else if version != progress.version {
            self.adopt(table.all().await?.into_values().collect());
        }
        progress.version = version;
        Ok(())
    }

    /// Replaces the copy. Tokens that stay keep their requests and rate limits; the requests of the
    /// others end.
    fn adopt(&self, records: Vec<ApiTokenRecord>) {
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
