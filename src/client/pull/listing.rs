//! Lists a version, and asks the node only about what differs from the known items.

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};

use ipfs_kit_base::{Kind, dag::dir::check_name};
use ipfs_kit_ipfs::content::MAX_DEPTH;
use ipfs_kit_server::http::rest::entries::{
    EntryReply, EntrySelection, EntryType, MAX_CIDS, unescape,
};

use super::{
    CONCURRENT_REQUESTS, PullError,
    link::Link,
    record::{Item, Items, MAX_ITEMS, join},
};
use crate::ClientError;

/// Each changed folder costs two round trips. This many connections stay open between requests.
const CONCURRENT_FOLDERS: usize = 32;

type Nodes = Vec<(Bytes, EntryReply)>;

/// All items of the folder `top` at `root`. A known file without a CID is taken to be the version's.
pub(super) async fn read(
    link: &Link,
    root: &str,
    top: EntryReply,
    known: &Items,
) -> Result<Items, PullError> {
    if top.kind != EntryType::Directory {
        return Err(PullError::new(
            Kind::Invalid,
            format!("{root} is not a folder"),
        ));
    }

    let mut items = Items::new();
    let mut level = insert(&mut items, vec![(Bytes::new(), top)], known)?;
    for _ in 0..=MAX_DEPTH {
        let folders = stream::iter(std::mem::take(&mut level));
        let mut listed = folders
            .map(|(path, node)| entries(link, root, path, node, known))
            .buffer_unordered(CONCURRENT_FOLDERS);

        while let Some(nodes) = listed.try_next().await? {
            level.extend(insert(&mut items, nodes, known)?);
        }
        if level.is_empty() {
            return Ok(items);
        }
    }
    Err(PullError::new(
        Kind::Invalid,
        format!("this version has more than {MAX_DEPTH} levels of folders"),
    ))
}

/// Adds `nodes` to `items`, copying unchanged subtrees from `known`. Returns the folders that still
/// need to be listed.
fn insert(items: &mut Items, nodes: Nodes, known: &Items) -> Result<Nodes, PullError> {
    let mut changed = Vec::new();
    for (path, node) in nodes {
        if node.kind == EntryType::Directory {
            if known
                .get(&path)
                .is_some_and(|item| item.node.cid == node.cid)
            {
                let prefix = join(&path, b"");
                let below = known
                    .range(prefix.clone()..)
                    .take_while(|(path, _)| path.starts_with(&prefix));
                items
                    .extend(below.map(|(path, item)| (path.clone(), Item::new(item.node.clone()))));
            } else {
                changed.push((path.clone(), node.clone()));
            }
        }
        items.insert(path, Item::new(node));
    }

    if items.len() > MAX_ITEMS {
        return Err(PullError::new(
            Kind::Invalid,
            format!("a version of more than {MAX_ITEMS} files and folders cannot be updated"),
        ));
    }
    Ok(changed)
}

/// Lists one folder, and requests details only for the entries that differ from `known`.
async fn entries(
    link: &Link,
    root: &str,
    folder: Bytes,
    node: EntryReply,
    known: &Items,
) -> Result<Nodes, PullError> {
    let address = node.address(root, &folder);
    let mut nodes = Vec::new();
    let mut unknown = Vec::new();

    let address = &address;
    let select = |selection: EntrySelection| {
        link.call(async move |client| client.entries(address, selection.clone()).await)
    };
    for link in select(EntrySelection::Links).await? {
        let name = unescape(&link.name);
        check_name(&name).map_err(ClientError::refused)?;

        let path = join(&folder, &name);
        match known.get(&path).map(|item| &item.node) {
            Some(old)
                if old.cid == link.cid || (old.cid.is_empty() && old.kind == EntryType::File) =>
            {
                nodes.push((
                    path,
                    EntryReply {
                        cid: link.cid,
                        ..old.clone()
                    },
                ));
            }
            _ => unknown.push((path, link.cid)),
        }
    }

    let requests = stream::iter(unknown.chunks(MAX_CIDS)).map(|batch| {
        let (paths, cids): (Vec<Bytes>, Vec<String>) = batch.iter().cloned().unzip();
        select(EntrySelection::Cids(cids)).map_ok(|described| (paths, described))
    });
    let mut replies = requests.buffered(CONCURRENT_REQUESTS);
    while let Some((paths, described)) = replies.try_next().await? {
        if described.len() != paths.len() {
            return Err(PullError::new(
                Kind::Invalid,
                format!("the node did not describe all entries of {address}"),
            ));
        }
        nodes.extend(paths.into_iter().zip(described));
    }
    Ok(nodes)
}
