//! The cluster's part in a backup with content: it holds roots while they are saved, and takes
//! holds and settings back.

use std::time::Duration;

use super::catalog::log_chunks;
pub use super::saved_state::{SavedConfiguration, SavedState};
use crate::base::{Cid, HasKind, Kind, random};
use crate::cluster::api_tokens::ApiTokenRecord;
use crate::cluster::link::{REQUEST_TIMEOUT, catalog_messages::CatalogRequest};
use crate::cluster::model::refused;
use crate::cluster::settings::{
    fetch, format_value, key,
    privacy::{PRIVATE, PRIVATE_TOPICS, Policy},
};
use crate::cluster::state::{
    backups::LastBackup,
    catalog::{Change, Entry, EntryId, Owner},
    group::Pool,
};
use crate::cluster::{Cluster, ClusterError};
use crate::net::Privacy;

/// How long the holds of a backup last unless they are renewed.
pub const HOLD_TTL: Duration = Duration::from_secs(3_600);
/// How long the cluster's status waits for the time of the last backup.
const AGE_TIMEOUT: Duration = Duration::from_secs(2);

/// What [`Cluster::restore_configuration`] has done.
#[derive(Default)]
pub struct RestoredConfiguration {
    pub settings: Vec<String>,
    pub tokens: Vec<String>,
    /// A sentence for each item that was refused.
    pub refusals: Vec<String>,
}

impl Cluster {
    /// Keeps roots for [`HOLD_TTL`], on behalf of the backup with the random number `run`.
    #[doc(hidden)]
    pub async fn hold_for_backup(
        &self,
        run: u64,
        roots: &[Cid],
        pool: Pool,
    ) -> Result<(), ClusterError> {
        let owner = Owner::of_backup(run).to_string();
        let pool = Some(pool.checked()?);
        let expires_ms = Some(self.expiry_in(HOLD_TTL).await?);
        let entry = |root: &Cid| Entry {
            expires_ms,
            ..Entry::new(&owner, *root)
        };

        // Not by `put_entries`, which would give the cluster what this member stores of the roots.
        for entries in log_chunks(roots.iter().map(entry).collect()) {
            let request = CatalogRequest::Change {
                change: Change::Put { entries, pool },
                id: random::bytes(),
            };
            self.ask_catalog(request).await?;
        }
        Ok(())
    }

    /// Ends the holds of a backup. If it is complete, `age` is the time since its state was read.
    #[doc(hidden)]
    pub async fn end_backup(&self, run: u64, age: Option<Duration>) -> Result<(), ClusterError> {
        if let Some(age) = age {
            let link = self.link()?;
            let age_ms = age.as_millis().try_into().unwrap_or(u64::MAX);
            let saved_ms = link.clock.now_ms().saturating_sub(age_ms);
            let recording = link.update::<LastBackup, _>("", REQUEST_TIMEOUT, |row, _| {
                *row = Some(saved_ms);
                Ok(())
            });
            Box::pin(recording).await?;
        }

        self.release_pins(&Owner::of_backup(run), None).await
    }

    /// The age of the last complete backup; `None` without one, or if no leader answers promptly.
    #[doc(hidden)]
    pub async fn backup_age(&self) -> Option<Duration> {
        let link = self.link().ok()?;
        let reading = Box::pin(link.row::<LastBackup>("", AGE_TIMEOUT));
        let saved_ms = tokio::time::timeout(AGE_TIMEOUT, reading)
            .await
            .ok()?
            .ok()??;
        Some(Duration::from_millis(
            link.clock.now_ms().saturating_sub(saved_ms),
        ))
    }

    /// Refuses to restore a private cluster's content where any peer could read it, unless the
    /// operator has opened this cluster explicitly.
    #[doc(hidden)]
    pub async fn check_privacy_for(&self, saved: &SavedConfiguration) -> Result<(), ClusterError> {
        let link = self.link()?;
        link.master("restore a backup")?;
        if !saved.is_private || self.privacy() == Privacy::Private {
            return Ok(());
        }
        if Policy::of(&fetch(&link).await?).private == Some(false) {
            return Ok(());
        }

        let message = format!(
            "the backup is of a private cluster, and this one serves its content to any peer; run \
             `ipfs-kit cluster config set {PRIVATE} true` first, or set it to false to accept that"
        );
        Err(refused(Kind::Conflict, message))
    }

    /// Takes over the settings and API tokens of another cluster, except those that this one has.
    #[doc(hidden)]
    pub async fn restore_configuration(
        &self,
        saved: &SavedConfiguration,
    ) -> Result<RestoredConfiguration, ClusterError> {
        let mut restored = RestoredConfiguration::default();
        self.restore_settings(saved, &mut restored).await?;
        restored.tokens = self.restore_tokens(&saved.tokens).await?;
        Ok(restored)
    }

    async fn restore_settings(
        &self,
        saved: &SavedConfiguration,
        restored: &mut RestoredConfiguration,
    ) -> Result<(), ClusterError> {
        let own = fetch(&*self.link()?).await?.values;
        let is_wanted =
            |name: &str| !own.contains_key(name) && ![PRIVATE, PRIVATE_TOPICS].contains(&name);
        let mut left = Vec::from_iter(saved.settings.iter().filter(|(name, _)| is_wanted(name)));

        // The numbers of copies limit each other, so one may be accepted only after another.
        loop {
            let count = left.len();
            restored.refusals.clear();

            for (name, value) in std::mem::take(&mut left) {
                let setting = async {
                    let text = format_value(key(self.data(), name)?, Some(*value));
                    self.set_setting(name, &text).await
                };
                match Box::pin(setting).await {
                    Ok(_) => restored.settings.push(name.clone()),
                    Err(error @ ClusterError::Refused { .. }) if error.kind() != Kind::Busy => {
                        let refusal = format!("the setting {name} = {value}: {error}");
                        restored.refusals.push(refusal);
                        left.push((name, value));
                    }
                    Err(error) => return Err(error),
                }
            }

            if left.len() == count {
                return Ok(());
            }
        }
    }

    /// Returns the names of the new tokens. One that was restored and then revoked stays revoked.
    async fn restore_tokens(&self, saved: &[ApiTokenRecord]) -> Result<Vec<String>, ClusterError> {
        let tokens = self.api_tokens()?;
        let before = tokens.all().await?;
        let now_ms = self.time_in(Duration::ZERO);

        for token in saved {
            let is_valid = token.expires_ms.is_none_or(|end_ms| now_ms < end_ms);
            if is_valid && !before.contains_key(&token.name) {
                tokens.import(token).await?;
            }
        }

        let names = tokens.all().await?.into_keys();
        Ok(names.filter(|name| !before.contains_key(name)).collect())
    }

    /// Adds a saved hold, unless the cluster has one with its id. The caller holds its root.
    #[doc(hidden)]
    pub async fn restore_hold(&self, mut hold: Entry) -> Result<(), ClusterError> {
        if self.entry(hold.id.clone()).await?.is_some() {
            return Ok(());
        }

        // Only a job's record ends its holds, and this cluster has none. Users can remove these.
        if Owner::parse(&hold.id.owner).is_job() {
            hold.id = EntryId::new(&format!("restored-{}", hold.id.owner), hold.cid);
            if self.entry(hold.id.clone()).await?.is_some() {
                return Ok(());
            }
        }

        if hold.request.is_some() {
            let change = Change::Request {
                entry: Box::new(hold),
                replaces: None,
                max_pins: u64::MAX,
            };
            return self.change_catalog(change).await;
        }

        let pool = hold.pool.take().map(Pool::checked).transpose()?;
        self.put_entries(vec![hold], pool).await
    }
}
