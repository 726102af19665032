//! Creates, lists and revokes join tokens.

use std::time::Duration;

use ipfs_kit_base::{OrderBy, Role, random};
use ipfs_kit_cluster::{
    ClusterError,
    link::REQUEST_TIMEOUT,
    membership::tokens::{self, TokenRecord},
    model::Token,
    state::admission::Tokens,
};

use crate::Cluster;

impl Cluster {
    /// Creates a join token for roles up to `role`, valid for `ttl`; on masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`] on other members; it names the masters.
    pub async fn token_create(&self, role: Role, ttl: Duration) -> Result<Token, ClusterError> {
        let link = self.link()?;
        let side = link.master("create join tokens")?;
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let token = Token::create(
            &side.key,
            random::bytes(),
            role,
            link.clock.now_ms().saturating_add(ttl_ms),
        );

        if let Err(error) = tokens::record(&link, &token).await {
            warn!(
                %error,
                "failed to record the new join token; it will be listed once there is a leader, \
                 and can be revoked by its text"
            );
            link.tasks.spawn(
                "token record",
                tokens::record_later(link.clone(), token.clone()),
            );
        }
        Ok(token)
    }

    /// The join tokens that have not expired, the oldest first.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when the leader cannot be reached.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, ClusterError> {
        let link = self.link()?;
        link.master("list join tokens")?;

        let mut records = Vec::from_iter(link.rows::<Tokens>(REQUEST_TIMEOUT).await?.into_values());
        records.retain(|record| record.expires_ms > link.clock.now_ms());
        records.order_by_key(|record| record.created_ms);
        Ok(records)
    }

    /// Revokes a join token; nodes that joined with it stay. `token` is the token or its id.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for an id that no unexpired token
    /// has.
    pub async fn token_revoke(&self, token: &str) -> Result<TokenRecord, ClusterError> {
        tokens::revoke(&*self.link()?, token).await
    }
}
