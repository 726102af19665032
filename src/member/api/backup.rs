//! The cluster's part in a backup with content: it holds roots while they are saved, and takes
//! holds and settings back.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{Cid, HasKind, Kind};
use ipfs_kit_cluster::{
    ClusterError,
    api_tokens::ApiTokenRecord,
    link::REQUEST_TIMEOUT,
    model::refused,
    settings::{
        fetch, format_value, key,
        privacy::{PRIVATE, PRIVATE_TOPICS, Policy},
    },
    state::{
        backups::LastBackup,
        catalog::{Change, Entry, EntryId, Owner},
        group::Pool,
    },
};
use ipfs_kit_net::Privacy;

pub use super::saved_state::{SavedConfiguration, SavedState};
use crate::Cluster;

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
    pub async fn hold_for_backup(
        &self,
        run: u64,
        roots: &[Cid],
        pool: Pool,
    ) -> Result<(), ClusterError> {
        let owner = Owner::of_backup(run).to_string();
        let pool = pool.checked()?;
        let expires_ms = Some(self.expiry_in(HOLD_TTL).await?);
        let entry = |root: &Cid| Entry {
            expires_ms,
            ..Entry::new(&owner, *root)
        };

        self.put_leases(roots.iter().map(entry).collect(), pool)
            .await
    }

    /// Ends the holds of a backup. If it is complete, `age` is the time since its state was read,
    /// and `read_age` the time within which all packs were read.
    pub async fn end_backup(
        &self,
        run: u64,
        age: Option<Duration>,
        read_age: Option<Duration>,
    ) -> Result<(), ClusterError> {
        if age.is_some() {
            let link = self.link()?;
            for (key, age) in [(LastBackup::SAVED, age), (LastBackup::READ, read_age)] {
                let age_ms = age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX));
                let at_ms = age_ms.map(|age_ms| link.clock.now_ms().saturating_sub(age_ms));
                let recording = link.update::<LastBackup, _>(key, REQUEST_TIMEOUT, |row, _| {
                    *row = at_ms;
                    Ok(())
                });
                Box::pin(recording).await?;
            }
        }

        self.release_pins(&Owner::of_backup(run), None).await
    }

    /// The two ages of [`Cluster::end_backup`], as they are now; `None` without a complete backup,
    /// or if no leader answers promptly.
    pub async fn backup_ages(&self) -> (Option<Duration>, Option<Duration>) {
        let age_of = async |key| {
            let link = self.link().ok()?;
            let reading = Box::pin(link.row::<LastBackup>(key, AGE_TIMEOUT));
            let row = tokio::time::timeout(AGE_TIMEOUT, reading).await.ok()?;
            let age_ms = link.clock.now_ms().saturating_sub(row.ok()??);
            Some(Duration::from_millis(age_ms))
        };
        tokio::join!(age_of(LastBackup::SAVED), age_of(LastBackup::READ))
    }

    /// Refuses to restore a private cluster's content where any peer could read it, unless the
    /// operator has opened this cluster explicitly.
    pub async fn check_privacy_for(&self, saved: &SavedConfiguration) -> Result<(), ClusterError> {
        self.link()?.master("restore a backup")?;
        if saved.is_private {
            self.admit_private_content().await?;
        }
        Ok(())
    }

    /// Fails unless the cluster is private, or its operator has opened it explicitly.
    pub async fn admit_private_content(&self) -> Result<(), ClusterError> {
        let link = self.link()?;
        if self.privacy() == Privacy::Private
            || Policy::of(&fetch(&link).await?).private == Some(false)
        {
            return Ok(());
        }
        Err(Cluster::refusal_of_private_content())
    }

    pub fn refusal_of_private_content() -> ClusterError {
        let message = format!(
            "the content is of a private cluster or node, and this cluster serves its content to \
             any peer; while the daemon runs, run `ipfs-kit cluster config set {PRIVATE} true` \
             first, or set it to false to accept that"
        );
        refused(Kind::Conflict, message)
    }

    /// Takes over the settings and API tokens of another cluster, except those that this one has.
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

    /// Adds saved holds. If the cluster has one with the same id, that gains what it lacks of the
    /// saved one, and loses nothing. The caller holds their roots.
    pub async fn restore_holds(&self, holds: Vec<Entry>) -> Result<(), ClusterError> {
        let mut by_pool = BTreeMap::<Option<Pool>, Vec<Entry>>::new();
        for hold in holds {
            let Some(mut hold) = Box::pin(self.addition_for(hold)).await? else {
                continue;
            };

            if hold.request.is_some() {
                let change = Change::Request {
                    entry: Box::new(hold),
                    replaces: None,
                    max_pins: u64::MAX,
                };
                self.change_catalog(change).await?;
            } else {
                let pool = hold.pool.take().map(Pool::checked).transpose()?;
                by_pool.entry(pool).or_default().push(hold);
            }
        }

        for (pool, holds) in by_pool {
            self.put_entries(holds, pool).await?;
        }
        Ok(())
    }

    /// The entry whose addition restores a saved hold; `None` if the cluster lacks nothing of it.
    async fn addition_for(&self, mut hold: Entry) -> Result<Option<Entry>, ClusterError> {
        let mut existing = self.entry(hold.id.clone()).await?;

        // Only a job's record ends its holds, and this cluster has none. Users can remove these.
        if Owner::parse(&hold.id.owner).is_job() {
            if existing.is_some() {
                return Ok(None);
            }
            hold.id = EntryId::new(&format!("restored-{}", hold.id.owner), hold.cid);
            existing = self.entry(hold.id.clone()).await?;
        }

        Ok(match existing {
            Some(existing) => completed(existing, hold),
            None => Some(hold),
        })
    }
}

/// The entry whose addition gives a pin what it lacks of its saved state; `None` if they are equal,
/// or if the pin has a course of its own, as a request and a followed name have.
fn completed(pin: Entry, mut saved: Entry) -> Option<Entry> {
    let has_own_course = pin.request.is_some() || pin.record.is_some() || pin.is_replacement();
    if has_own_course || pin.cid != saved.cid {
        return None;
    }

    saved.name = pin.name.clone().or(saved.name);
    saved.labels.extend(pin.labels.clone());
    saved.replaced.clear();
    saved.previous = None;

    let is_equal = pin.name == saved.name
        && pin.labels == saved.labels
        && pin.expires_ms == saved.expires_ms
        && pin.pool.unwrap_or_default() == saved.pool.unwrap_or_default();
    (!is_equal).then_some(saved)
}
