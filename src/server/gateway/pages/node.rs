//! Sans-IO: the preview of an IPLD node.

use maud::{Markup, html};

use ipfs_kit_base::{
    Cid, Codec,
    dag::codec::{self, Ipld},
};

use super::{Links, layout, size, text};

/// Largest block that is previewed.
const MAX_BYTES: usize = 64 * 1024;
/// Deepest nesting that is shown.
const MAX_DEPTH: usize = 12;
/// Bytes shown of a byte string.
const SHOWN_BYTES: usize = 32;

pub(crate) fn node(links: &Links<'_>, cid: &Cid, block: &[u8]) -> Markup {
    let decoded =
        (block.len() <= MAX_BYTES).then(|| codec::decode(Codec::from(cid.codec()), block));

    let content = html! {
        h1 { (codec::names::codec(cid.codec()).unwrap_or("IPLD")) " node" }
        (links.breadcrumbs())
        nav {
            span { (size(block.len() as u64)) " · " (links.by_cid(cid, None)) }
            a.button rel="nofollow" href="?format=raw" { "Download block" }
            a.button rel="nofollow" href="?format=car" { "Download CAR" }
        }
        div.card.node translate="no" {
            @match decoded {
                Some(Ok(node)) => { (value(links, &node, 0)) }
                Some(Err(error)) => { "No preview: " (error) }
                None => { "The node is too large for a preview." }
            }
        }
    };
    layout(&links.title(), &content)
}

/// Renders an IPLD value that is nested `depth` levels deep.
fn value(links: &Links<'_>, node: &Ipld, depth: usize) -> Markup {
    let pair =
        |key: String, item: &Ipld| html! { dt { (key) } dd { (value(links, item, depth + 1)) } };

    match node {
        Ipld::Null => html! { "null" },
        Ipld::Bool(flag) => html! { (flag) },
        Ipld::Int(number) => html! { (number) },
        Ipld::Float(number) => html! { (format!("{number:?}")) },
        Ipld::String(string) => html! { (format!("{string:?}")) },
        Ipld::Bytes(bytes) => html! {
            (size(bytes.len() as u64)) ": "
            (data_encoding::HEXLOWER.encode(&bytes[..bytes.len().min(SHOWN_BYTES)]))
            @if bytes.len() > SHOWN_BYTES { "…" }
        },
        Ipld::Link(cid) => links.by_cid(cid, None),
        Ipld::List(items) if items.is_empty() => html! { "[]" },
        Ipld::Map(entries) if entries.is_empty() => html! { "{}" },
        _ if depth == MAX_DEPTH => html! { "…" },
        Ipld::List(items) => html! {
            dl { @for (index, item) in items.iter().enumerate() { (pair(index.to_string(), item)) } }
        },
        Ipld::Map(entries) => {
            html! { dl { @for (key, item) in entries { (pair(text(key.as_bytes()), item)) } } }
        }
    }
}
