//! The API tokens that all members accept, by the hashes of their secrets. `http::access` gives
//! them their meaning.
//!
//! Every change also replaces the row of [`Version`]. That serialises the changes, and one small
//! read tells a member whether its copy is current.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, random};

use super::{
    link::{LOG_TIMEOUT, Link},
    model::{ClusterError, refused},
    state::{
        StateError, StateRead, StateReader,
        rows::{Table, Write},
    },
};

const MAX_TOKENS: usize = 1_000;
/// How often a change is attempted while concurrent changes of other masters come first.
const MAX_ATTEMPTS: usize = 16;

/// A token without its secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ApiTokenRecord {
    pub name: String,
    #[serde(with = "serde_bytes")]
    pub sha256: [u8; 32],
    /// The scopes as text, so that a member can skip those of later releases.
    pub scopes: Vec<String>,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    pub rate_limit: Option<NonZeroU32>,
    pub max_pins: Option<u64>,
    pub max_bytes: Option<u64>,
}

type ByName = BTreeMap<String, ApiTokenRecord>;

/// The table of tokens, by name.
struct Records;

impl Table for Records {
    const NAME: &str = "api-tokens";
    type Row = ApiTokenRecord;

    fn expires_ms(token: &ApiTokenRecord) -> Option<u64> {
        token.expires_ms
    }
}

/// The table with one row, the tokens' version. It is random, because a restored cluster would
/// repeat a counter's values.
struct Version;

impl Table for Version {
    const NAME: &str = "api-tokens-version";
    type Row = u64;
}

/// The table of the times at which hashes were imported from a file. Each is imported only once, so
/// that a restart does not undo its revocation.
struct Imported;

impl Table for Imported {
    const NAME: &str = "api-tokens-imported";
    type Row = u64;
}

/// The tokens in the state of a backup.
pub fn saved_tokens(
    state: &StateReader<impl StateRead>,
) -> Result<Vec<ApiTokenRecord>, StateError> {
    let rows = state.rows(&Records::path(""), "", usize::MAX)?;
    Ok(Records::decode(&rows)?.into_values().collect())
}

/// The handle of the tables. Any member reads them; only masters change them.
pub struct ApiTokens(pub Arc<Link>);

impl ApiTokens {
    /// The tokens' version, which differs after every change; `None` before the first.
    pub async fn version(&self) -> Result<Option<u64>, ClusterError> {
        Box::pin(self.0.row::<Version>("", LOG_TIMEOUT)).await
    }

    pub async fn all(&self) -> Result<ByName, ClusterError> {
        Box::pin(self.0.rows::<Records>(LOG_TIMEOUT)).await
    }

    pub async fn create(&self, token: &ApiTokenRecord) -> Result<(), ClusterError> {
        let name = &token.name;
        let now_ms = self.0.clock.now_ms();
        let is_valid = |other: &ApiTokenRecord| other.expires_ms.is_none_or(|end| now_ms < end);

        self.change(&|all| {
            let conflict = if all.get(name).is_some_and(is_valid) {
                format!(
                    "the cluster has a token named '{name}'; choose another name, or revoke it \
                     first"
                )
            } else if all.values().filter(|other| is_valid(other)).count() >= MAX_TOKENS {
                format!("the cluster has {MAX_TOKENS} API tokens; revoke some first")
            } else {
                return Ok(vec![Records::write(name, Some(token))]);
            };
            Err(refused(Kind::Conflict, conflict))
        })
        .await
    }

    /// Deletes the token with this hash, if there is one.
    pub async fn revoke(&self, sha256: [u8; 32]) -> Result<(), ClusterError> {
        self.change(&|all| {
            let matching = all.values().filter(|token| token.sha256 == sha256);
            Ok(matching
                .map(|token| Records::write(&token.name, None))
                .collect())
        })
        .await
    }

    /// Stores a token in place of any of its name, unless its secret was imported before.
    pub async fn import(&self, token: &ApiTokenRecord) -> Result<(), ClusterError> {
        let key = data_encoding::HEXLOWER.encode(&token.sha256);
        Box::pin(
            self.0
                .update::<Imported, _>(&key, LOG_TIMEOUT, |imported_ms, writes| {
                    if imported_ms.is_none() {
                        *imported_ms = Some(token.created_ms);
                        writes.extend([
                            Records::write(&token.name, Some(token)),
                            Version::write("", Some(&new_version())),
                        ]);
                    }
                    Ok(())
                }),
        )
        .await
    }

    /// Commits the writes that `plan` derives from the current tokens, by compare-and-swap on the
    /// version.
    async fn change(
        &self,
        plan: &(dyn Fn(&ByName) -> Result<Vec<Write>, ClusterError> + Sync),
    ) -> Result<(), ClusterError> {
        self.0.master("change the cluster's API tokens")?;

        for _ in 0..MAX_ATTEMPTS {
            let seen = self.version().await?;
            let planned = plan(&self.all().await?)?;

            let committing = self
                .0
                .update::<Version, _>("", LOG_TIMEOUT, |version, writes| {
                    let is_current = *version == seen;
                    if is_current {
                        *version = Some(new_version());
                        writes.extend_from_slice(&planned);
                    }
                    Ok(is_current)
                });
            if Box::pin(committing).await? {
                return Ok(());
            }
        }

        Err(ClusterError::Busy {
            what: "the API tokens are being changed concurrently",
        })
    }
}

fn new_version() -> u64 {
    u64::from_le_bytes(random::bytes())
}
