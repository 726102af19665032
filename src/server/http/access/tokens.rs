//! The API tokens of a repo: the file with their hashes, and its copy in memory.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use data_encoding::HEXLOWER;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio_util::sync::{CancellationToken, DropGuard};

use ipfs_kit_base::{HasKind, Kind, random, time};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_store::files;

use super::{
    Scope,
    credentials::{self, SecretHash},
    rate::RateLimiter,
};

const FILE: &str = "api-tokens.json";
const FORMAT: u32 = 1;
const MAX_TOKENS: usize = 1_000;
/// Names are shorter than secrets, so that a secret cannot become a name by mistake.
const MAX_NAME_BYTES: usize = 48;

/// Why tokens could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error(
        "invalid token name: expected 1 to {MAX_NAME_BYTES} letters, digits, '-', '_', '.' or '@'"
    )]
    Name,
    #[error("a token needs a scope: read, write, tasks, pinning or admin")]
    NoScope,
    #[error("a token named '{0}' already exists; choose another name, or revoke it first")]
    Exists(String),
    #[error("there is no token '{0}'; run `ipfs-kit auth ls` to see the names")]
    Unknown(String),
    #[error("this node has reached the limit of {MAX_TOKENS} tokens; revoke some first")]
    TooMany,
    #[error(
        "{} is damaged: {reason}; restore it, or delete it and create new tokens",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("failed to access {}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    #[error(
        "failed to save the revocation: {0}. The token is refused only until the daemon stops; \
         revoke it again"
    )]
    NotSaved(Box<TokenError>),
    #[error("failed to read `api.first_token_file` ({path}): {reason}")]
    FirstFile { path: String, reason: String },
    #[error(
        "the first token cannot be revoked outside a cluster; change `api.first_token_file` and \
         restart the daemon"
    )]
    FromFile,
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl HasKind for TokenError {
    fn kind(&self) -> Kind {
        match self {
            TokenError::Name | TokenError::NoScope | TokenError::FirstFile { .. } => Kind::Invalid,
            TokenError::Cluster(error) => error.kind(),
            TokenError::Exists(_) | TokenError::FromFile | TokenError::TooMany => Kind::Conflict,
            TokenError::Unknown(_) => Kind::NotFound,
            TokenError::Damaged { .. } => Kind::Corrupt,
            TokenError::File { error, .. } => HasKind::kind(error),
            TokenError::NotSaved(cause) => cause.kind(),
        }
    }
}

/// A token without its secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Grant {
    pub name: String,
    pub scopes: BTreeSet<Scope>,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    /// Requests per second; overrides `api.rate_limit`.
    pub rate_limit: Option<NonZeroU32>,
    /// The quotas of the Pinning Service API.
    pub max_pins: Option<u64>,
    pub max_bytes: Option<u64>,
}

impl Grant {
    pub fn check(&self) -> Result<(), TokenError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
        if !(1..=MAX_NAME_BYTES).contains(&self.name.len()) || !self.name.bytes().all(is_allowed) {
            return Err(TokenError::Name);
        }
        if self.scopes.is_empty() {
            Err(TokenError::NoScope)
        } else {
            Ok(())
        }
    }

    pub fn has_expired(&self) -> bool {
        self.expires_ms.is_some_and(|end| end <= time::unix_ms())
    }
}

#[derive(Serialize, Deserialize)]
struct TokenFile {
    format: u32,
    tokens: Vec<TokenRow>,
}

#[derive(Serialize, Deserialize)]
struct TokenRow {
    #[serde(flatten)]
    grant: Grant,
    sha256: String,
}

type Grants = Vec<(SecretHash, Grant)>;

/// Parses the token file.
pub(super) fn decode(bytes: &[u8]) -> Result<Grants, String> {
    let file: TokenFile = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if file.format != FORMAT {
        return Err(format!(
            "unsupported format {}: expected format {FORMAT}",
            file.format
        ));
    }

    let read = |row: TokenRow| {
        let hash = HEXLOWER.decode(row.sha256.as_bytes()).ok()?;
        Some((hash.try_into().ok()?, row.grant))
    };
    file.tokens
        .into_iter()
        .map(read)
        .collect::<Option<_>>()
        .ok_or_else(|| "a hash is not 64 hex digits".into())
}

/// Where a token is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Node,
    Cluster,
    Memory,
}

/// A token in use.
pub(super) struct Token {
    pub grant: Grant,
    pub origin: Origin,
    limiter: Mutex<RateLimiter>,
    /// Mirrors `revocation`, which would take a lock for every chunk of a response.
    is_revoked: AtomicBool,
    revocation: CancellationToken,
}

impl Token {
    pub(super) fn new(grant: Grant, origin: Origin) -> Arc<Token> {
        Arc::new(Token {
            grant,
            origin,
            limiter: Mutex::default(),
            is_revoked: false.into(),
            revocation: CancellationToken::new(),
        })
    }

    pub(crate) fn has_any(&self, scopes: &[Scope]) -> bool {
        self.grant
            .scopes
            .iter()
            .any(|scope| *scope == Scope::Admin || scopes.contains(scope))
    }

    /// Counts a request unless it is over the limit.
    pub(super) fn admit(&self, per_second: NonZeroU32) -> bool {
        self.limiter.lock().admit(per_second, time::since_boot())
    }

    /// Refuses the token from now on, and aborts its requests.
    pub(crate) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Release);
        self.revocation.cancel();
    }

    pub(super) fn is_valid(&self) -> bool {
        !self.is_revoked.load(Ordering::Acquire) && !self.grant.has_expired()
    }

    /// Resolves when the token is revoked or expires.
    pub(super) async fn ended(&self) {
        let Some(end) = self.grant.expires_ms else {
            return self.revocation.cancelled().await;
        };
        let remaining = Duration::from_millis(end.saturating_sub(time::unix_ms()));
        let _ = tokio::time::timeout(remaining, self.revocation.cancelled()).await;
    }
}

/// A random secret.
pub fn new_secret() -> String {
    credentials::secret(random::bytes())
}

/// A token in memory, which is revoked when this is dropped.
pub struct TemporaryToken {
    secret: String,
    store: Arc<Store>,
}

impl TemporaryToken {
    pub fn secret(&self) -> &str {
        &self.secret
    }
}

impl Drop for TemporaryToken {
    fn drop(&mut self) {
        let hash = credentials::hash(self.secret.as_bytes());
        if let Some(token) = self.store.live.write().remove(&hash) {
            token.revoke();
        }
    }
}

/// The tokens of a repo. Clones share them.
#[derive(Clone)]
pub struct Tokens(Arc<Store>);

struct Store {
    path: PathBuf,
    /// Locked while the file is changed. The repo's lock excludes other processes.
    writer: Mutex<()>,
    live: RwLock<HashMap<SecretHash, Arc<Token>>>,
}

impl Tokens {
    /// The tokens of `repo`; none if their file cannot be read. All routers of a node share them,
    /// so that a revocation through one holds for the others.
    pub fn of(repo: &Path) -> Tokens {
        static OPEN: Mutex<Vec<Weak<Store>>> = Mutex::new(Vec::new());

        let path = repo.join(FILE);
        let mut open = OPEN.lock();
        if let Some(store) = open
            .iter()
            .filter_map(Weak::upgrade)
            .find(|store| store.path == path)
        {
            return Tokens(store);
        }

        let store = Store {
            path,
            writer: Mutex::default(),
            live: RwLock::default(),
        };
        let live = store
            .read()
            .unwrap_or_default()
            .into_iter()
            .map(|(hash, grant)| (hash, Token::new(grant, Origin::Node)));
        let store = Arc::new(Store {
            live: RwLock::new(live.collect()),
            ..store
        });

        open.retain(|other| other.strong_count() > 0);
        open.push(Arc::downgrade(&store));
        Tokens(store)
    }

    /// Fails if the token file cannot be read.
    pub(super) fn check(&self) -> Result<(), TokenError> {
        self.0.read().map(drop)
    }

    pub(super) fn find(&self, hash: &SecretHash) -> Option<Arc<Token>> {
        self.0.live.read().get(hash).cloned()
    }

    pub(super) fn any_is_valid(&self) -> bool {
        self.0.live.read().values().any(|token| token.is_valid())
    }

    /// All tokens, the oldest first. Expired ones stay until the next is created.
    pub async fn list(&self) -> Result<Vec<Grant>, TokenError> {
        self.with_file(|store| Ok(store.read()?.into_iter().map(|(_, grant)| grant).collect()))
            .await
    }

    /// Stores a token durably and returns its secret.
    pub async fn create(&self, grant: Grant) -> Result<String, TokenError> {
        grant.check()?;
        self.with_file(|store| store.create(grant)).await
    }

    /// Creates a token that is neither stored nor listed.
    pub fn temporary(&self, name: String, scopes: &[Scope]) -> TemporaryToken {
        let secret = new_secret();
        let scopes = scopes.iter().copied().collect();
        let token = Token::new(
            Grant {
                name,
                scopes,
                created_ms: time::unix_ms(),
                ..Grant::default()
            },
            Origin::Memory,
        );

        self.0
            .live
            .write()
            .insert(credentials::hash(secret.as_bytes()), token);
        TemporaryToken {
            secret,
            store: self.0.clone(),
        }
    }

    /// Revokes the token with this name or secret, and ends its requests.
    pub(crate) async fn revoke(&self, name: String) -> Result<Grant, TokenError> {
        let revoking = self.with_file(move |store| {
            let mut requests = Vec::new();
            Ok((store.revoke(&name, &mut requests), requests))
        });
        // The token's requests are aborted only when the guards are dropped here, so that a token
        // that revokes itself gets its reply.
        let (revoked, _requests) = revoking.await?;
        revoked
    }

    /// Runs `work` under the file's lock, to completion even if the request is dropped.
    async fn with_file<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, TokenError> + Send + 'static,
    ) -> Result<T, TokenError> {
        let store = self.0.clone();
        let done = ipfs_kit_base::spawn_blocking(move || {
            let _writer = store.writer.lock();
            work(&store)
        });
        done.await
            .map_err(|error| self.0.file_error(error.into()))?
    }
}

impl Store {
    fn create(&self, grant: Grant) -> Result<String, TokenError> {
        let mut grants = self.read()?;
        grants.retain(|(_, other)| !other.has_expired());
        if grants.iter().any(|(_, other)| other.name == grant.name) {
            return Err(TokenError::Exists(grant.name));
        }
        if grants.len() >= MAX_TOKENS {
            return Err(TokenError::TooMany);
        }

        let secret = new_secret();
        let hash = credentials::hash(secret.as_bytes());
        grants.push((hash, grant.clone()));
        self.write(grants)?;

        let mut live = self.live.write();
        live.retain(|_, token| token.is_valid());
        live.insert(hash, Token::new(grant, Origin::Node));
        Ok(secret)
    }

    /// Revokes in memory first: a full disk or a damaged file must not keep a leaked token working.
    /// Dropping the guards in `requests` aborts the token's requests.
    fn revoke(&self, name: &str, requests: &mut Vec<DropGuard>) -> Result<Grant, TokenError> {
        let as_secret = credentials::hash(name.as_bytes());
        let is_match = |hash: &SecretHash, grant: &Grant| grant.name == name || *hash == as_secret;

        let mut revoked = None;
        let mut live = self.live.write();
        for (_, token) in live.extract_if(|hash, token| is_match(hash, &token.grant)) {
            token.is_revoked.store(true, Ordering::Release);
            requests.push(token.revocation.clone().drop_guard());
            revoked = Some(token.grant.clone());
        }
        drop(live);

        let not_saved = |error| TokenError::NotSaved(Box::new(error));
        let mut grants = self.read().map_err(not_saved)?;
        if let Some(index) = grants
            .iter()
            .position(|(hash, grant)| is_match(hash, grant))
        {
            revoked = Some(grants.remove(index).1);
            self.write(grants).map_err(not_saved)?;
        }

        revoked.ok_or_else(|| {
            TokenError::Unknown(
                credentials::redact(name)
                    .chars()
                    .take(MAX_NAME_BYTES)
                    .collect(),
            )
        })
    }

    fn read(&self) -> Result<Grants, TokenError> {
        match std::fs::read(&self.path) {
            Ok(bytes) => decode(&bytes).map_err(|reason| TokenError::Damaged {
                path: self.path.clone(),
                reason,
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(self.file_error(error)),
        }
    }

    fn write(&self, grants: Grants) -> Result<(), TokenError> {
        let tokens = grants.into_iter().map(|(hash, grant)| TokenRow {
            grant,
            sha256: HEXLOWER.encode(&hash),
        });
        let file = TokenFile {
            format: FORMAT,
            tokens: tokens.collect(),
        };

        let bytes = serde_json::to_vec_pretty(&file).expect("plain data becomes JSON");
        files::write_atomic(&self.path, &bytes).map_err(|error| self.file_error(error))
    }

    fn file_error(&self, error: io::Error) -> TokenError {
        TokenError::File {
            path: self.path.clone(),
            error,
        }
    }
}
