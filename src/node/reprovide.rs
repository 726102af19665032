//! Lists the roots to reprovide (announce again) on the DHT, for each audience (ADR 68).

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};

use ipfs_kit_base::{Cid, Tasks, spawn_blocking};
use ipfs_kit_ipfs::{
    content::Content,
    routing::{RootPages, Routing, WeakRouting},
};
use ipfs_kit_net::{Audience, Publicity};
use ipfs_kit_store::{
    StoreError,
    pins::{OwnerKind, Pin, Pins},
};

const PAGE_SIZE: usize = 256;
/// How often the files tree is checked for a new root.
const FILES_CHECK_INTERVAL: Duration = Duration::from_secs(2);

type Pages<T> = BoxStream<'static, Vec<T>>;

/// Gives routing its lists of roots. With `with_blocks`, the blocks below the published roots and
/// those of the files tree are announced too.
pub(super) fn start(content: &Content, routing: &Routing, with_blocks: bool, tasks: &Tasks) {
    // Routing keeps the lists, so they must not keep routing.
    let roots = Roots {
        content: content.offline(),
        routing: routing.downgrade(),
    };
    routing.set_roots(Audience::Members, roots.listed(Roots::for_members));
    routing.set_roots(Audience::Everyone, roots.listed(Roots::published));

    if with_blocks {
        let repo = content.repo();
        let listed = roots.listed(Roots::published_and_files);
        routing.provide_blocks(repo.blocks().clone(), listed, repo.soft().clone());
        tasks.spawn(
            "announce files",
            follow_files(content.clone(), routing.clone()),
        );
    }
}

/// Announces the new blocks of the files tree.
async fn follow_files(content: Content, routing: Routing) {
    let mut announced = content.files().root().ok();
    loop {
        tokio::time::sleep(FILES_CHECK_INTERVAL).await;
        if let Ok(root) = content.files().root()
            && announced.replace(root) != Some(root)
        {
            routing.provide_below(&root);
        }
    }
}

#[derive(Clone)]
struct Roots {
    content: Content,
    routing: WeakRouting,
}

impl Roots {
    fn listed(&self, list: fn(Roots) -> Pages<Cid>) -> RootPages {
        let roots = self.clone();
        Arc::new(move || list(roots.clone()))
    }

    /// Users' pins, their requests, what they have shared, and the copies of their cluster pins.
    fn published(self) -> Pages<Cid> {
        let own = self.pins(true).chain(self.holds(OwnerKind::is_published));
        own.chain(self.shared())
            .chain(self.published_copies())
            .boxed()
    }

    fn published_and_files(self) -> Pages<Cid> {
        let files = Vec::from_iter(self.content.files().root());
        self.published().chain(stream::iter([files])).boxed()
    }

    /// All other pins, and all other holds.
    fn for_members(self) -> Pages<Cid> {
        let content = self.content.clone();
        let holds = self.holds(|kind| !kind.is_published());
        let holds = holds.then(move |roots| with_links(content.clone(), roots));
        self.pins(false).chain(holds).boxed()
    }

    fn pins(&self, are_published: bool) -> Pages<Cid> {
        self.read(|pins, last: Option<&Pin>| pins.list(last.map(|pin| &pin.cid), PAGE_SIZE))
            .map(move |mut pins| {
                pins.retain(|pin| pin.is_published() == are_published);
                pins.iter().map(|pin| pin.cid).collect()
            })
            .boxed()
    }

    fn holds(&self, is_listed: fn(OwnerKind) -> bool) -> Pages<Cid> {
        self.read(|pins, last| pins.holds_after(None, last, PAGE_SIZE))
            .map(move |mut holds| {
                holds.retain(|hold| is_listed(hold.owner.kind));
                holds.iter().map(|hold| hold.root).collect()
            })
            .boxed()
    }

    fn published_copies(&self) -> Pages<Cid> {
        let this = self.clone();
        let select = move |mut roots: Vec<Cid>| {
            let Roots { content, routing } = this.clone();
            async move {
                let Some(routing) = routing.upgrade() else {
                    return Vec::new();
                };
                let mut publicities = routing.publicity_of_copies(&roots).await.into_iter();
                roots.retain(|_| publicities.next() == Some(Publicity::Published));
                with_links(content, roots).await
            }
        };

        let copies = self.holds(|kind| kind == OwnerKind::ClusterCopy);
        copies.then(select).boxed()
    }

    /// The shared roots. Those whose block is gone are forgotten.
    fn shared(&self) -> Pages<Cid> {
        let repo = self.content.repo().clone();
        let keep_stored = move |roots: Vec<Cid>| {
            let repo = repo.clone();
            async move {
                let mut stored = Vec::new();
                for root in roots {
                    if repo.blocks().has(&root).await.unwrap_or(true) {
                        stored.push(root);
                    } else if let Err(error) = repo.pins().unshare(root).await {
                        debug!(%error, "failed to forget a shared root");
                    }
                }
                stored
            }
        };

        let shared = self.read(|pins, last| pins.shared(last, PAGE_SIZE));
        shared.then(keep_stored).boxed()
    }

    /// Reads a table on a blocking thread. `page` gets the last row of the page before.
    fn read<T: Clone + Send + 'static>(
        &self,
        page: fn(&Pins, Option<&T>) -> Result<Vec<T>, StoreError>,
    ) -> Pages<T> {
        let pins = self.content.repo().pins().clone();
        let next = move |last: Option<T>| {
            let pins = pins.clone();
            async move {
                let rows = spawn_blocking(move || page(&pins, last.as_ref()))
                    .await
                    .ok()?
                    .inspect_err(|error| warn!(%error, "failed to read the roots to reprovide"))
                    .ok()?;
                let last = rows.last()?.clone();
                Some((rows, Some(last)))
            }
        };
        stream::unfold(None, next).boxed()
    }
}

/// Adds the links of manifests to a page.
async fn with_links(content: Content, roots: Vec<Cid>) -> Vec<Cid> {
    let mut cids = Vec::new();
    for root in roots {
        cids.extend(content.cids_of_copy(root).await);
    }
    cids
}
