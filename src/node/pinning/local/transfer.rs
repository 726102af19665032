//! A lone node's pin requests in a repo's export. A cluster's requests are in its backup.

use futures::future::{OptionFuture, try_join_all};

use ipfs_kit_base::{Cid, Kind, spawn_blocking, time};
use ipfs_kit_cluster::state::{KvTables, Overlay};
use ipfs_kit_ipfs::content::{Content, ContentError};
use ipfs_kit_member::catalog::{Catalog, Entry, EntryId, RequestState, Writer};
use ipfs_kit_store::{
    Repo,
    pins::{Owner, OwnerKind},
};

use super::Rows;
use crate::pinning::{Pinning, PinningError};

/// Requests in a page of an export.
const PAGE: usize = 256;

fn rows_of(repo: &Repo) -> Rows {
    Rows(KvTables(repo.state().clone()))
}

/// The page of requests that follows `after`; empty at the end.
pub(crate) async fn export_requests(
    repo: &Repo,
    after: Option<EntryId>,
) -> Result<Vec<Entry>, PinningError> {
    let rows = rows_of(repo);
    Ok(spawn_blocking(move || Catalog(&rows).entries_after(after.as_ref(), PAGE)).await??)
}

/// Adds the requests that this node lacks, with their ids and times, and holds their content. A
/// request whose content is incomplete is `pinning` again. `running` is the service of a node with
/// a network.
pub(crate) async fn import_requests(
    content: &Content,
    running: Option<&Pinning>,
    entries: Vec<Entry>,
) -> Result<(), PinningError> {
    entries
        .iter()
        .try_for_each(Entry::check)
        .map_err(|why| PinningError::new(Kind::Invalid, why))?;
    let local = running.map(|pinning| &pinning.local);

    // The holds are stored first, so that a `pinned` request has its content after a crash too.
    let holding = OptionFuture::from(local.map(|local| local.hold_lock.read())).await;
    let offline = content.offline();
    let entries =
        try_join_all(entries.into_iter().map(|entry| hold_roots(&offline, entry))).await?;

    let rows = rows_of(content.repo());
    let write_lock = local
        .map(|local| local.write_lock.clone())
        .unwrap_or_default();
    let commit = move || {
        let _writing = write_lock.lock();
        let mut view = Overlay::new(&rows);
        let mut writer = Writer::new(&mut view, time::unix_ms());
        entries.iter().try_for_each(|entry| writer.import(entry))?;
        rows.commit(view)
    };
    spawn_blocking(commit).await??;
    drop(holding);

    if let Some(pinning) = running {
        pinning.local.changed.notify_one();
        if pinning.is_shared() {
            pinning.local.hand_over().await?;
        }
    }
    Ok(())
}

/// Holds an entry's complete roots, and resets its request to `pinning` if blocks are missing.
async fn hold_roots(content: &Content, mut entry: Entry) -> Result<Entry, PinningError> {
    for replaced in Vec::from_iter(entry.replaced_roots()) {
        hold_if_complete(content, replaced).await?;
    }
    if let Some(request) = &mut entry.request
        && request.state == RequestState::Pinned
        && !hold_if_complete(content, entry.cid).await?
    {
        request.state = RequestState::Pinning;
    }
    Ok(entry)
}

async fn hold_if_complete(content: &Content, root: Cid) -> Result<bool, PinningError> {
    match content
        .keep(&Owner::new(OwnerKind::Request, root), root)
        .await
    {
        Err(ContentError::NotFoundOffline { .. }) => return Ok(false),
        kept => kept?,
    }
    content.announce_later(&root).await;
    Ok(true)
}
