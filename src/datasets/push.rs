//! A push: holds the content, waits for its copies, then commits the number and the aliases
//! together.

use std::time::Duration;

use tokio::sync::oneshot;

use ipfs_kit_base::{Cid, Codec, Hash, Tasks, cid, dag::Chunking, random, time};
use ipfs_kit_cluster::{ClusterError, PinStatus, Pool};
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::{
    Cluster,
    catalog::{Change, Entry, EntryId, Owner},
    job_leader::JobLeader,
};
use ipfs_kit_metadata::Record;
use ipfs_kit_store::pins::HoldGuard;

use super::{
    Collection, Draft, Registry, RegistryError, Result, Version,
    dropped::version_to_keep,
    history::{History, Removal},
    records::{self, Manifest},
    reference::Selector,
    rows::{Item, Packing, Scope, VersionRow},
    split_reference,
    sync::Authority,
};

/// The lifetime of a lease, which is the cluster's hold for a push that is not committed yet. An
/// interrupted push leaves its lease behind for this long.
const LEASE_TTL: Duration = Duration::from_secs(60);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// How long an upload waits for its push.
const UPLOAD_TTL: Duration = Duration::from_secs(60);
const MAX_UPLOADS: usize = 4_096;
/// How often a push is compared with a version that has come first.
const MAX_COMPARISONS: usize = 64;

/// A root that is kept for a push until this is dropped, or [`UPLOAD_TTL`] has passed.
pub(super) struct Upload {
    root: Cid,
    release: oneshot::Sender<()>,
}

/// A version that has everything but its number.
pub(super) struct Candidate<'a> {
    pub collection: Collection,
    pub draft: &'a Draft,
    pub id: Cid,
    pub content: Cid,
    /// `None` if the push repeats the existing version `id`.
    pub record: Option<Record>,
    pub packing: Packing,
    /// Whether the version is a spread pin with its content as a part, which this node need not
    /// fetch.
    pub is_in_parts: bool,
    pub fence: Option<&'a JobLeader>,
    /// Set if this is a removed version that comes back.
    pub removal: Option<&'a Removal>,
    /// The files of a version of which the content is known to drop none.
    pub compared: Option<Cid>,
}

impl Registry {
    /// Keeps an uploaded root from garbage collection until it is pushed.
    pub async fn expect_push(&self, root: Cid, tasks: &Tasks) -> Result<()> {
        let hold = self.content.hold(root).await?;
        let (release, released) = oneshot::channel();

        let mut uploads = self.uploads.lock();
        uploads.retain(|upload| !upload.release.is_closed());
        if uploads.len() >= MAX_UPLOADS {
            return Err(RegistryError::TooManyUploads(MAX_UPLOADS));
        }
        uploads.push(Upload { root, release });

        tasks.spawn("upload for a push", async move {
            let _ = tokio::time::timeout(UPLOAD_TTL, released).await;
            drop(hold);
        });
        Ok(())
    }

    /// Ends the hold of [`Registry::expect_push`]. Returns false if `root` was not uploaded for a
    /// push.
    fn release_upload(&self, root: Cid) -> bool {
        let mut uploads = self.uploads.lock();
        let found = uploads
            .iter()
            .position(|upload| upload.root == root && !upload.release.is_closed());
        let Some(index) = found else {
            return false;
        };

        uploads.remove(index);
        true
    }

    /// Gives `root` to the cluster if it was uploaded for it, so that it is reclaimed once the
    /// guard is dropped.
    pub async fn take_upload(&self, root: Cid) -> Result<HoldGuard> {
        let hold = self.content.hold(root).await?;
        if self.release_upload(root) && self.role()?.is_some() {
            self.content.repo().pins().hand_over(vec![root]).await?;
        }
        Ok(hold)
    }

    /// The content handle for a push. On a member, the blocks that it fetches or writes belong to
    /// the cluster, so that an interrupted push leaves nothing behind.
    pub fn content_for_push(&self) -> Result<Content> {
        Ok(if self.role()?.is_some() {
            self.content.for_cluster().passing_through()
        } else {
            self.content.clone()
        })
    }

    /// The record that a push would have, without its size. Fails if this node may not push.
    pub async fn record_of_push(
        &self,
        collection: Collection,
        root: Cid,
        draft: &Draft,
    ) -> Result<Record> {
        self.check_may_write()?;

        let mut record = draft.record(collection, root)?;
        for source in &draft.sources {
            record.derived_from.push(self.source(source).await?);
        }
        Ok(record)
    }

    /// Makes `root` the next version, unless the latest one equals it in everything.
    pub async fn push(
        &self,
        collection: Collection,
        root: Cid,
        draft: &Draft,
        wait: bool,
    ) -> Result<Version> {
        self.push_fenced(collection, root, draft, wait, None).await
    }

    /// As [`Registry::push`]. With a `fence`, the push fails once that leadership has ended.
    pub async fn push_fenced(
        &self,
        collection: Collection,
        root: Cid,
        draft: &Draft,
        wait: bool,
        fence: Option<&JobLeader>,
    ) -> Result<Version> {
        let _content = self.take_upload(root).await?;

        let mut record = self.record_of_push(collection, root, draft).await?;
        record.size = self
            .content_for_push()?
            .node_stat(&root.into())
            .await?
            .cumulative_size;
        record.check()?;

        let authority = self.sync(Scope::Name(collection, &draft.name)).await?;
        let cluster = match authority {
            Authority::Lone => None,
            Authority::Leader(cluster) => Some(cluster),
        };

        if draft.copies.is_some() && cluster.is_none() {
            return Err(ClusterError::NotMember.into());
        }

        let history = self.history(collection, &draft.name).await?;
        let manifest = Manifest {
            content: root,
            record,
            chunker: chosen_chunker(draft)?.or_else(|| history.chunker_at(u32::MAX)),
            copies: draft.copies.or(history.copies()),
            executables: draft.executables.clone(),
            private: draft.private.clone(),
        };
        let packing = manifest.packing();

        // The commit checks this again; here it spares the wait for copies.
        check_base(&history, draft, &root, &packing)?;
        Box::pin(self.check_left_out(&history, &root, draft)).await?;
        let compared = Box::pin(self.check_kept(collection, &history, &root, draft)).await?;
        // The commit would have to copy a history that is still in use.
        drop(history);

        let is_in_parts = match authority {
            Authority::Leader(cluster) => {
                let bytes = manifest.record.size.unwrap_or(0);
                self.is_for_parts(cluster, root, bytes, packing.pool()?, wait)
                    .await?
            }
            _ => false,
        };
        if !is_in_parts {
            Box::pin(self.content_for_push()?.fetch(&root)).await?;
        }
        let repeated = self
            .repeated_version(collection, &draft.name, &manifest, cluster)
            .await?;

        let adding = self.content.repo().blocks().adding();
        let id = match repeated {
            Some(id) => id,
            None => self.store_manifest(&manifest).await?,
        };
        let _manifest = self.content.hold(id).await?;
        drop(adding);

        let record = repeated.is_none().then_some(manifest.record);
        let candidate = Candidate {
            collection,
            draft,
            id,
            content: root,
            record,
            packing,
            is_in_parts,
            fence,
            removal: None,
            compared,
        };
        match cluster {
            None => self.commit_version(&candidate).await,
            Some(cluster) => Box::pin(self.copy_and_commit(cluster, &candidate, wait)).await,
        }
    }

    /// The id of the latest version, if it has this manifest and it is not lost.
    async fn repeated_version(
        &self,
        collection: Collection,
        name: &str,
        manifest: &Manifest,
        cluster: Option<&Cluster>,
    ) -> Result<Option<Cid>> {
        let history = self.history(collection, name).await?;
        let latest = history.select(&Selector::Latest).ok();
        let is_equal = |latest: &&VersionRow| {
            latest.record == manifest.record
                && latest.has_files(&manifest.content, &manifest.packing())
                && history.chunker_at(latest.number) == manifest.chunker
                && latest.packing.copies == manifest.copies
        };
        let Some(latest) = latest.filter(is_equal) else {
            return Ok(None);
        };

        if let Some(cluster) = cluster {
            match Box::pin(cluster.pin_status(latest.id)).await? {
                Some(status) if status.complete() > 0 => return Ok(Some(latest.id)),
                Some(_) => {}
                None => return Ok(None),
            }
        }
        Ok((latest.is_held && self.content.has_all_blocks(&latest.id).await?).then_some(latest.id))
    }

    async fn store_manifest(&self, manifest: &Manifest) -> Result<Cid> {
        let manifest = vec![records::to_dag_json(manifest, random::bytes())];
        let content = self.content_for_push()?;
        let storing = content.dag_put(
            manifest,
            Codec::DagJson,
            Codec::DagCbor,
            Hash::Sha2_256,
            false,
        );
        let id = Box::pin(storing).await?[0];

        // After a crash, an unlisted manifest would keep the files.
        content.repo().pins().save_lists().await?;
        Ok(id)
    }

    /// Holds a version in the cluster under a lease, waits for its copies if `wait` is set, and
    /// commits it.
    pub(super) async fn copy_and_commit(
        &self,
        cluster: &Cluster,
        candidate: &Candidate<'_>,
        wait: bool,
    ) -> Result<Version> {
        let id = candidate.id;
        let pool = candidate.packing.pool()?;
        let owner = Owner::Versions(format!("{}:{}", candidate.collection, candidate.draft.name))
            .to_string();
        // The lease has its own key, so that a late renewal cannot give the version's hold an
        // expiry.
        let lease = Entry {
            id: EntryId::new(&owner, format!("push/{id}")),
            ..Entry::new(&owner, id)
        };

        if candidate.is_in_parts && candidate.record.is_some() {
            self.hold_in_parts(
                cluster,
                Entry {
                    expires_ms: Some(cluster.expiry_in(LEASE_TTL).await?),
                    ..lease.clone()
                },
                pool,
            )
            .await?;
        }

        renew(cluster, &lease, pool).await?;

        let committing = async {
            self.content
                .repo()
                .pins()
                .hand_over(vec![candidate.content])
                .await?;

            let shortfall = if wait {
                // Other numbers of copies would move every part.
                let may_substitute = !candidate.is_in_parts;
                let status = Box::pin(wait_for_copies(cluster, &lease, may_substitute)).await?;
                Box::pin(shortfall(cluster, &status)).await
            } else {
                Some("may have no copies yet, so keep this node running".to_owned())
            };

            let mut version = self.commit_version(candidate).await?;
            if let Some(shortfall) = shortfall {
                version.warnings.push(format!(
                    "{} {shortfall}; see `ipfs-kit cluster pin status {id}`",
                    version.reference
                ));
            }
            Ok::<_, RegistryError>(version)
        };

        let committed = tokio::select! {
            committed = committing => committed,
            error = keep_renewing(cluster, &lease) => return Err(error.into()),
        };

        if let Err(error) = cluster.change_catalog(Change::Remove(vec![lease.id])).await {
            debug!(%error, "failed to release the lease of a push; it will expire");
        }
        committed
    }

    pub(super) async fn commit_version(&self, candidate: &Candidate<'_>) -> Result<Version> {
        let Candidate {
            collection,
            draft,
            content,
            mut compared,
            ..
        } = *candidate;

        // A comparison reads blocks, so it must not run while the table is locked.
        for _ in 0..MAX_COMPARISONS {
            match self.try_commit(candidate, compared).await {
                Err(RegistryError::Overtaken) => {}
                committed => return committed,
            }
            let history = self.history(collection, &draft.name).await?;
            compared = Box::pin(self.check_kept(collection, &history, &content, draft)).await?;
        }
        Err(RegistryError::Overtaken)
    }

    /// Fails with `Overtaken` if the push must keep the files of another version than `compared`.
    async fn try_commit(
        &self,
        candidate: &Candidate<'_>,
        compared: Option<Cid>,
    ) -> Result<Version> {
        let selector = Selector::Id(candidate.id.to_string());
        let draft = candidate.draft;

        let mut plan = |history: &History, _: Authority<'_>| {
            let author = self.author();

            let mut rows = Vec::new();
            match (history.select(&selector), &candidate.record) {
                (Ok(_), _) => {}
                (Err(removed), None) => return Err(removed),
                (Err(_), Some(record)) => {
                    // The leader commits these rows only after exactly this history.
                    check_base(history, draft, &candidate.content, &candidate.packing)?;
                    if version_to_keep(history, &candidate.content, draft)?
                        .is_some_and(|latest| Some(latest.content) != compared)
                    {
                        return Err(RegistryError::Overtaken);
                    }

                    let number = match candidate.removal {
                        Some(removal) => history.number_to_restore(removal)?,
                        None => history.next_number()?,
                    };
                    let was = candidate.removal.and_then(|removal| removal.was.as_ref());

                    rows.push(history.row(Item::Version(Box::new(VersionRow {
                        id: candidate.id,
                        number,
                        content: candidate.content,
                        record: record.clone(),
                        author: was.map_or(author.peer, |was| was.author),
                        created_ms: was.map_or(author.now_ms, |was| was.created_ms),
                        is_held: true,
                        has_old_pins: false,
                        packing: candidate.packing.clone(),
                    }))))
                }
            }
            for alias in &draft.aliases {
                // A version that comes back takes no alias from another.
                if candidate.removal.is_none() || history.target_of(alias).is_none() {
                    rows.extend(history.move_alias(alias, Some(candidate.id), author)?);
                }
            }
            Ok(rows)
        };
        let name = &draft.name;
        let changing = self.change(candidate.collection, name, candidate.fence, &mut plan);
        let history = Box::pin(changing).await?;

        let mut version = self.describe(&history, history.select(&selector)?)?;
        if let Some(base) = base_of(draft)?
            && history.versions.len() > 1
            && candidate.record.is_some()
            && !(history.has(&base) || history.was_removed(&base))
        {
            version.warnings.push(format!(
                "the folder comes from a version of another cluster or node, so it was not \
                 checked for changes that others have made to the files of {name} here"
            ));
        }
        Ok(version)
    }

    /// The CID of a source: the id of `dataset:REFERENCE` or `model:REFERENCE`, or the text itself.
    async fn source(&self, text: &str) -> Result<Cid> {
        let invalid = || {
            RegistryError::Invalid(format!(
                "invalid source {text:?}: expected `dataset:NAME`, `model:NAME@3` or a CID"
            ))
        };
        let Some((collection, reference)) = split_reference(text) else {
            return cid::parse(text).map_err(|_| invalid());
        };

        let version = self.get(collection, &reference.parse()?).await?;
        if version.stale {
            return Err(ClusterError::NoLeader {
                reason: format!("failed to look up the source {text}"),
            }
            .into());
        }
        Ok(cid::parse(&version.id)?)
    }
}

/// The chunker that a push names, in its usual spelling.
fn chosen_chunker(draft: &Draft) -> Result<Option<String>> {
    let chunker = draft.chunker.as_deref().map(Chunking::parse).transpose();
    let chunker = chunker.map_err(|error| RegistryError::Invalid(error.to_string()))?;
    Ok(chunker.map(|chunker| chunker.to_string()))
}

pub(super) fn base_of(draft: &Draft) -> Result<Option<Cid>> {
    Ok(draft.based_on.as_deref().map(cid::parse).transpose()?)
}

/// Fails if a push would undo a version that is later than the one it is based on.
fn check_base(history: &History, draft: &Draft, content: &Cid, packing: &Packing) -> Result<()> {
    match base_of(draft)? {
        Some(base) => history.check_base(&base, content, packing),
        None => Ok(()),
    }
}

/// Waits for as many of a lease's copies as the live members can keep. Fails if those are fewer
/// than the minimum.
async fn wait_for_copies(
    cluster: &Cluster,
    lease: &Entry,
    may_substitute: bool,
) -> Result<PinStatus> {
    let mut status = cluster.wait_for_copies(lease.cid).await?;
    let min = status.min as usize;

    // A holder that is away is replaced at once only below the minimum, so the lease asks for the
    // target as its minimum.
    if status.complete() < status.target as usize
        && status.replicas.iter().any(|copy| copy.is_away())
        && may_substitute
        && let Ok(pool) = Pool::new(Some(status.target as u8), status.target as u8, None)
    {
        let entry = Entry {
            expires_ms: Some(cluster.expiry_in(LEASE_TTL).await?),
            ..lease.clone()
        };
        match cluster.put_entries(vec![entry], Some(pool)).await {
            Ok(()) => status = cluster.wait_for_copies(lease.cid).await?,
            Err(error) => debug!(%error, "failed to replace a holder that is away"),
        }
    }

    let complete = status.complete();
    if complete < min {
        let reason = status
            .replicas
            .into_iter()
            .filter(|copy| copy.is_failed())
            .find_map(|copy| copy.reason);
        let reason = reason.unwrap_or_else(|| "too few members are alive".into());
        return Err(RegistryError::TooFewCopies {
            complete,
            min,
            reason,
        });
    }
    Ok(status)
}

/// Says how a version's copies are less safe than they should be.
async fn shortfall(cluster: &Cluster, status: &PinStatus) -> Option<String> {
    let complete = status.complete();
    if complete < status.target as usize {
        return Some(format!("has only {complete} of {} copies", status.target));
    }

    // The push has succeeded even if the leader does not answer; its alert then names the pin.
    cluster.pin_details(status.cid).await.ok()??.zone_risk()
}

/// Adds or renews a lease. Without a `pool` it keeps its numbers of copies.
async fn renew(cluster: &Cluster, lease: &Entry, pool: Option<Pool>) -> Result<(), ClusterError> {
    let entry = Entry {
        expires_ms: Some(cluster.expiry_in(LEASE_TTL).await?),
        ..lease.clone()
    };
    Box::pin(cluster.put_entries(vec![entry], pool)).await
}

/// Renews a lease periodically. Returns the last error once renewals have failed for so long that
/// the lease has expired.
async fn keep_renewing(cluster: &Cluster, lease: &Entry) -> ClusterError {
    let mut renewed = time::now();
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        match renew(cluster, lease, None).await {
            Ok(()) => renewed = time::now(),
            Err(error) if renewed.elapsed() >= LEASE_TTL => return error,
            Err(error) => debug!(%error, "failed to renew a push's lease; will retry"),
        }
    }
}
