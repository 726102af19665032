//! Lists the roots to reprovide (announce again) on the DHT, in pages.

use std::sync::Arc;

use crate::{base::Cid, dag::parts::is_manifest, routing::RootPages, store::Repo};

/// A page ends early once the links of manifests have grown it to this many CIDs.
const MAX_PAGE_LINKS: usize = 65_536;

/// Pages of roots: pins first, then the stored holds of all other owners.
pub fn pages(repo: Repo) -> RootPages {
    Arc::new(move |after, limit| {
        let repo = repo.clone();
        Box::pin(async move {
            // Reading pins is blocking I/O.
            let reader = repo.clone();
            let roots = crate::base::spawn_blocking(move || page(&reader, after, limit))
                .await
                .unwrap_or_default();
            with_links_of_manifests(&repo, roots).await
        })
    })
}

/// Adds the links of manifests, which peers outside the cluster search for. They come before their
/// manifest, because the next page starts after the last CID.
async fn with_links_of_manifests(repo: &Repo, roots: Vec<Cid>) -> Vec<Cid> {
    let mut cids = Vec::new();
    for root in roots {
        if is_manifest(&root)
            && let Ok(Some(links)) = repo.blocks().links(&root).await
        {
            cids.extend(links);
        }
        cids.push(root);
        if cids.len() >= MAX_PAGE_LINKS {
            break;
        }
    }
    cids
}

fn page(repo: &Repo, after: Option<Cid>, limit: usize) -> Vec<Cid> {
    let pins = repo.pins();
    let failed = |error| warn!(%error, "failed to read the roots to reprovide");

    let is_pin = after.is_none_or(|cid| matches!(pins.get(&cid), Ok(Some(_))));
    if is_pin {
        let page = pins
            .list(after.as_ref(), limit)
            .map_err(failed)
            .unwrap_or_default();
        if !page.is_empty() {
            return page.into_iter().map(|pin| pin.cid).collect();
        }
    }

    let holds = pins
        .holds_after(None, None, usize::MAX)
        .map_err(failed)
        .unwrap_or_default();
    let mut held: Vec<Cid> = holds.into_iter().map(|hold| hold.root).collect();
    held.retain(|cid| matches!(pins.get(cid), Ok(None)));
    held.sort_unstable();
    held.dedup();

    let from = match after {
        Some(after) if !is_pin => held.partition_point(|cid| *cid <= after),
        _ => 0,
    };
    held.into_iter().skip(from).take(limit).collect()
}
