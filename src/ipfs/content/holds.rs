//! The one set of a node's holds: users' pins, the stored holds of other owners, the files tree and
//! running operations.
//!
//! Garbage collection, verification, exports and tiers read this set, and know no owner by name.
//! Start with [`Content::hold_pages`].

use futures::{
    StreamExt, TryStreamExt,
    future::ready,
    stream::{self, BoxStream},
};

use ipfs_kit_base::{Cid, Codec, spawn_blocking};
use ipfs_kit_store::{
    Pin, PinKind,
    blocks::AddGuard,
    pins::{Hold, HoldGuard, Owner, OwnerKind, same_root},
};

use super::{
    CidSet, Content, ContentError, PinProgress,
    block_source::empty_dir,
    links::{DagSearch, Inspected, is_invalid_block},
};

/// Holds read from the store at a time.
const PAGE_SIZE: usize = 4096;

type Pages<T> = BoxStream<'static, Result<Vec<T>, ContentError>>;

#[doc(hidden)]
impl Content {
    /// Keeps the blocks that this node has of a DAG until the guard is dropped, also from a
    /// collection that is running. Nothing is fetched.
    pub async fn hold(&self, root: Cid) -> Result<HoldGuard, ContentError> {
        let guard = self.repo.pins().under_way(&root);
        let _adding = match self.store_cached(root).await {
            // The operation can still read the blocks from the cache.
            Err(error) if error.is_full() => None,
            stored => stored?,
        };

        self.protect(root).await?;
        Ok(guard)
    }

    /// As [`Content::hold`], for several roots.
    pub async fn hold_all(&self, roots: &[Cid]) -> Result<Vec<HoldGuard>, ContentError> {
        let mut guards = Vec::with_capacity(roots.len());
        for root in roots {
            guards.push(self.hold(*root).await?);
        }
        Ok(guards)
    }

    /// Fetches a whole DAG, makes it durable, and stores a hold on it for `owner`.
    pub async fn keep(&self, owner: &Owner, root: Cid) -> Result<(), ContentError> {
        let _guards = self.guard_fetch(&root);

        self.fetch_counted(&root, &PinProgress::default()).await?;
        Ok(self.repo.pins().hold_for(owner, &root).await?)
    }

    /// Copies the blocks of a DAG that only the disk cache has to the repo, where a hold can keep
    /// them. The guard protects them until the hold is made.
    pub(crate) async fn store_cached(&self, root: Cid) -> Result<Option<AddGuard>, ContentError> {
        if self.repo.blocks().disk_cache().is_none() {
            return Ok(None);
        }

        let adding = self.repo.blocks().adding();
        let mut walk = self
            .stored_blocks(root)
            .storing_cached()
            .ignoring(is_invalid_block);
        while Box::pin(walk.next()).await?.is_some() {}
        Ok(Some(adding))
    }

    /// All holds. They come in the order in which a root is handed on, so that it is listed under
    /// one owner at least: from an operation to a stored hold, and from there to a pin.
    pub fn hold_pages(&self) -> Pages<Hold> {
        let pins = self
            .pin_pages()
            .map_ok(|page| page.into_iter().map(Hold::from).collect());
        self.pages_without_pins().chain(pins).boxed()
    }

    fn pages_without_pins(&self) -> Pages<Hold> {
        let pins = self.repo.pins().clone();
        let stored = stream::try_unfold(None, move |after: Option<Hold>| {
            let pins = pins.clone();
            async move {
                let reading =
                    spawn_blocking(move || pins.holds_after(None, after.as_ref(), PAGE_SIZE));
                let page = reading.await.map_err(ContentError::joined)??;
                Ok(page.last().cloned().map(|last| (page, Some(last))))
            }
        });
        stream::iter([self.partial_holds()]).chain(stored).boxed()
    }

    /// All holds except users' pins. The stored ones are read in one go, so that a hold that
    /// changes its owner is not missed. Blocks the thread.
    pub(super) fn holds_without_pins(&self) -> Result<impl Iterator<Item = Hold>, ContentError> {
        let partial = self.partial_holds()?;
        let stored = self.repo.pins().holds_after(None, None, usize::MAX)?;
        Ok(stored.into_iter().chain(partial))
    }

    /// The holds of the files tree and of running operations, whose DAGs may be incomplete.
    fn partial_holds(&self) -> Result<Vec<Hold>, ContentError> {
        let operations = self.repo.pins().roots_under_way();

        // A restart restores the durable root. The root of an empty tree need not be stored.
        let current = self.files().root()?;
        let durable = self.repo.files_root()?.filter(|root| *root != current);
        let files = [current]
            .into_iter()
            .chain(durable)
            .filter(|root| root != empty_dir().cid());

        let held_by = |kind: OwnerKind| move |root: Cid| Hold::new(Owner::new(kind, ""), root);
        let operations = operations.into_iter().map(held_by(OwnerKind::Operation));
        Ok(files
            .map(held_by(OwnerKind::Files))
            .chain(operations)
            .collect())
    }

    /// The complete DAGs that this node has promised to keep: users' pins, and a pin for each root
    /// of a lasting hold that has none.
    pub fn kept_roots(&self) -> Pages<Pin> {
        let content = self.clone();
        let held = stream::try_unfold(
            (self.pages_without_pins(), CidSet::default()),
            move |(mut pages, mut seen)| {
                let content = content.clone();
                async move {
                    let Some(mut page) = pages.try_next().await? else {
                        return Ok(None);
                    };
                    page.retain(|hold| hold.owner.kind.is_promise());
                    page.retain(|hold| seen.insert(&to_v1(&hold.root)));

                    let pins = spawn_blocking(move || content.as_new_pins(&page))
                        .await
                        .map_err(ContentError::joined)??;
                    Ok(Some((pins, (pages, seen))))
                }
            },
        );
        held.chain(self.pin_pages()).boxed()
    }

    /// A pin for each of these holds whose root is not pinned recursively.
    fn as_new_pins(&self, holds: &[Hold]) -> Result<Vec<Pin>, ContentError> {
        let mut pins = Vec::new();
        for hold in holds {
            if self
                .pins_on(&hold.root)?
                .iter()
                .all(|pin| pin.kind == PinKind::Direct)
            {
                pins.push(hold.to_pin());
            }
        }
        Ok(pins)
    }

    /// The pins of a root, under both versions of its CID.
    fn pins_on(&self, root: &Cid) -> Result<Vec<Pin>, ContentError> {
        let v0 = Cid::new_v0(*root.hash())
            .ok()
            .filter(|v0| same_root(v0, root));
        let mut pins = Vec::new();
        for cid in v0.into_iter().chain([to_v1(root)]) {
            pins.extend(self.repo.pins().get(&cid)?);
        }
        Ok(pins)
    }

    /// The holds whose root is `cid`.
    pub async fn holds_on(&self, cid: Cid) -> Result<Vec<Hold>, ContentError> {
        let pins = self.pins_on(&cid)?.into_iter().map(Hold::from).collect();
        let add_matching = move |mut found: Vec<Hold>, page: Vec<Hold>| {
            found.extend(page.into_iter().filter(|hold| same_root(&hold.root, &cid)));
            ready(Ok(found))
        };
        self.pages_without_pins().try_fold(pins, add_matching).await
    }

    /// The holds that link to `cid` below their root. It walks all held DAGs offline, and shared
    /// blocks once.
    pub async fn holds_above(&self, cid: Cid) -> Result<Vec<Hold>, ContentError> {
        let source = &self.source(cid).offline();
        let inspect = move |block: Cid| async move {
            // Blocks are stored by hash, and `refs local` lists them all as raw.
            if block.hash() == cid.hash() {
                return Ok(Inspected::Found(()));
            }
            if Codec::from(block.codec()) == Codec::Raw || !source.blocks.has(&block).await? {
                return Ok(Inspected::Links(Vec::new()));
            }
            match source.links(&block).await {
                Err(ContentError::NotFoundOffline { .. }) => Ok(Inspected::Links(Vec::new())),
                Err(error) if is_invalid_block(&error) => Ok(Inspected::Links(Vec::new())),
                links => links.map(Inspected::Links),
            }
        };

        let mut search = DagSearch::new(1);
        let mut found = Vec::new();
        let mut pages = self.hold_pages();
        while let Some(page) = pages.try_next().await? {
            for hold in page {
                let may_contain = (hold.scope == PinKind::Recursive
                    || hold.root.hash() == cid.hash())
                    && !same_root(&hold.root, &cid);
                if may_contain && !search.below(hold.root, inspect).await?.is_empty() {
                    found.push(hold);
                }
            }
        }
        Ok(found)
    }
}

fn to_v1(cid: &Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}
