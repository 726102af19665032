//! The users of the Pinning Service API. In a cluster, no two members' own tokens may pin under one
//! name.

use std::time::Duration;

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_member::catalog::REQUESTS;

use super::{Pinning, PinningError};

/// How long creating or revoking a token waits for a leader before it continues without one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// A token's name, and its quota.
pub struct Account {
    pub name: String,
    pub max_pins: Option<u64>,
    pub max_bytes: Option<u64>,
}

impl Account {
    /// The owner of the account's entries in the catalog.
    pub(super) fn owner(&self) -> String {
        format!("{REQUESTS}{}", self.name)
    }
}

impl Pinning {
    /// Reserves a name for this member's own token. Fails if another member has it.
    pub async fn claim_name(&self, name: &str) -> Result<(), PinningError> {
        self.set_claim(name, true).await
    }

    /// Reserves or frees a name if a leader answers. Fails only if another member has it.
    pub async fn try_set_claim(&self, name: &str, is_claimed: bool) -> Result<(), PinningError> {
        match tokio::time::timeout(LEADER_TIMEOUT, self.set_claim(name, is_claimed)).await {
            Ok(Err(error)) if error.kind() == Kind::Denied => Err(error),
            _ => Ok(()),
        }
    }

    async fn set_claim(&self, name: &str, is_claimed: bool) -> Result<(), PinningError> {
        if !self.is_shared() {
            return Ok(());
        }
        let Some(other) = self.cluster.claim_account(name, is_claimed).await? else {
            return Ok(());
        };

        let why = format!(
            "the pins of '{name}' belong to a token of the member {other}; choose another name. To \
             share one user among all members, revoke the token there and create it with `--cluster`"
        );
        Err(PinningError::new(Kind::Denied, why))
    }
}
