//! Sans-IO: the listing of a folder.

use maud::{Markup, html};
use percent_encoding::percent_encode;

use ipfs_kit_base::{Cid, OrderBy, dag::read::DirEntry};

use super::{Links, layout, size, text};
use crate::gateway::{
    read::NodeKind,
    request::{UNRESERVED, encode_segments},
};

/// Below a longer path the links are relative, so that a page does not repeat it for every entry.
const MAX_REPEATED_PATH_BYTES: usize = 256;

/// One page of a folder.
pub(crate) struct Listing {
    pub cid: Cid,
    pub rows: Vec<Row>,
    pub is_sharded: bool,
    pub is_first: bool,
    /// The name after which the next page begins.
    pub next: Option<Vec<u8>>,
}

/// One entry of a listing.
pub(crate) struct Row {
    pub entry: DirEntry,
    /// The entry's kind, or `None` if its block is not stored.
    pub kind: Option<NodeKind>,
}

/// Renders one page of a listing, with the folders first.
pub(crate) fn listing(links: &Links<'_>, page: Listing) -> Markup {
    let Listing {
        cid,
        mut rows,
        is_sharded,
        is_first,
        next,
    } = page;
    let is_folder = |row: &Row| row.kind.as_ref().is_some_and(NodeKind::is_directory);
    rows.order_by_key(|row| (!is_folder(row), row.entry.name.to_ascii_lowercase()));

    let folder = links.folder();
    let base = if folder.len() > MAX_REPEATED_PATH_BYTES {
        "."
    } else {
        folder.trim_end_matches('/')
    };
    let name = links.path.segments.last();
    let is_whole = is_first && next.is_none();

    let pager = html! {
        @if !is_first { a.button href=(folder) { "First page" } }
        @if let Some(last) = &next {
            a.button rel="next" href={ "?after=" (percent_encode(last, UNRESERVED)) } { "Next page" }
        }
    };
    let content = html! {
        h1 { "Index of " bdi translate="no" { (name.map_or("/".into(), |name| text(name))) } }
        (links.breadcrumbs())
        nav {
            span {
                (rows.len()) (if rows.len() == 1 { " entry" } else { " entries" })
                @if !is_whole { " on this page" @if is_sharded { " (pages are not in order of names)" } }
                " · " (links.by_cid(&cid, None))
            }
            (pager)
            a.button rel="nofollow" href="?format=tar" { "Download tar" }
            a.button rel="nofollow" href="?format=car" { "Download CAR" }
        }
        table.card translate="no" {
            thead { tr { th { "Name" } th { "CID" } th { "Size" } } }
            tbody {
                @if name.is_some() { tr { td.folder { a href={ (base) "/.." } { ".." } } td {} td {} } }
                @for entry in &rows { (row(links, base, entry)) }
            }
        }
        @if !is_whole { nav { (pager) } }
    };
    layout(&links.title(), &content)
}

fn row(links: &Links<'_>, base: &str, Row { entry, kind }: &Row) -> Markup {
    let is_folder = kind.as_ref().is_some_and(NodeKind::is_directory);
    let filename = (!is_folder).then_some(entry.name.as_slice());
    let (icon, bytes) = match kind {
        Some(NodeKind::File { size }) => ("file", Some(*size)),
        Some(NodeKind::Directory | NodeKind::ShardedDirectory) => ("folder", Some(entry.tsize)),
        Some(NodeKind::Symlink { .. }) => ("file", None),
        Some(NodeKind::Other) | None => ("unknown", Some(entry.tsize)),
    };

    html! {
        tr {
            td class=(icon) {
                a href={ (base) (encode_segments(&[&entry.name])) } { (text(&entry.name)) }
                @if let Some(NodeKind::Symlink { target }) = kind { span { " → " (text(target)) } }
            }
            td { (links.by_cid(&entry.cid, filename)) }
            td { (bytes.map(size).unwrap_or_default()) }
        }
    }
}
