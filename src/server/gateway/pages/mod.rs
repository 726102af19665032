//! Sans-IO: the gateway's own HTML pages. `maud` escapes every value, and the pages need no script
//! or other file.
//!
//! The conformance tests compare the markup of breadcrumbs, entry links and CID links literally.

mod listing;
mod node;

use axum::http::StatusCode;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use percent_encoding::{AsciiSet, percent_decode_str, percent_encode, utf8_percent_encode};

use ipfs_kit_base::Cid;

pub(super) use self::{
    listing::{Listing, Row, listing},
    node::node,
};
use super::{
    error::GatewayError,
    request::{ContentPath, Mount, UNRESERVED, Url, encode_segments},
};

/// How much of the requested path an error page shows.
const SHOWN_PATH_BYTES: usize = 1024;
/// How much of the requested host an error page shows.
const SHOWN_HOST_BYTES: usize = 300;

/// Makes the URLs of a page.
pub(super) struct Links<'a> {
    pub path: &'a ContentPath,
    pub mount: &'a Mount,
    /// The request's host and port.
    pub host: &'a str,
}

impl Links<'_> {
    /// The requested path on this origin.
    pub(super) fn own(&self) -> String {
        match self.mount {
            Mount::Path => self.path.prefix() + &self.path.rest(),
            Mount::Link(link) => link.clone() + &self.path.rest(),
            Mount::Subdomain(_) | Mount::DnsLink => self.path.rest(),
        }
    }

    /// The requested path on this origin, with a trailing slash.
    pub(super) fn folder(&self) -> String {
        let mut path = self.own();
        if !self.path.has_trailing_slash {
            path.push('/');
        }
        path
    }

    fn title(&self) -> String {
        self.path
            .segments
            .iter()
            .fold(self.path.prefix(), |title, name| title + "/" + &text(name))
    }

    fn breadcrumbs(&self) -> Markup {
        let ContentPath {
            root,
            root_text,
            segments,
            ..
        } = self.path;
        let (base, slash) = match self.mount {
            Mount::Path => (self.path.prefix(), ""),
            Mount::Subdomain(gateway) => (format!("//{gateway}{}", self.path.prefix()), ""),
            Mount::Link(link) => (link.clone(), "/"),
            Mount::DnsLink => (format!("//{}", self.host), "/"),
        };

        html! {
            p.path translate="no" {
                "/" (root.namespace()) "/" a href={ (base) (slash) } { (root_text) }
                @for (at, name) in segments.iter().enumerate() {
                    "/" a href={ (base) (encode_segments(&segments[..=at])) } { (text(name)) }
                }
            }
        }
    }

    /// A link to content by its own CID. A site's domain has no `/ipfs`, so there it leads to the
    /// CID inspector.
    fn by_cid(&self, cid: &Cid, name: Option<&[u8]>) -> Markup {
        let cid = cid.to_string();
        let label = if cid.len() > 16 {
            format!("{}…{}", &cid[..6], &cid[cid.len() - 6..])
        } else {
            cid.clone()
        };

        // Non-ASCII characters are encoded twice, as in Kubo's listings.
        let name = name.map(|name| percent_encode(name, &AsciiSet::EMPTY).to_string());
        let query =
            name.map(|name| format!("?filename={}", utf8_percent_encode(&name, UNRESERVED)));
        let href = match self.mount {
            Mount::Path => format!("/ipfs/{cid}{}", query.unwrap_or_default()),
            Mount::Subdomain(gateway) => {
                format!("//{gateway}/ipfs/{cid}{}", query.unwrap_or_default())
            }
            Mount::Link(_) => return html! { span class="ipfs-hash" translate="no" { (label) } },
            Mount::DnsLink => format!("https://cid.ipfs.tech/#{cid}"),
        };

        let if_external = |value| (*self.mount == Mount::DnsLink).then_some(value);
        let target = if_external("_blank");
        let rel = if_external("noreferrer noopener");
        html! {
            a class="ipfs-hash" translate="no" href=(href) target=[target] rel=[rel] {
                (label)
            }
        }
    }
}

/// A name for display, without the characters that hide or reorder text.
fn text(name: &[u8]) -> String {
    let misleads =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    String::from_utf8_lossy(name).replace(misleads, "\u{fffd}")
}

fn size(bytes: u64) -> String {
    match bytes.checked_ilog(1024).unwrap_or(0) {
        0 => format!("{bytes} B"),
        power => {
            let unit = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize - 1];
            format!("{:.1} {unit}", bytes as f64 / 1024u64.pow(power) as f64)
        }
    }
}

fn layout(title: &str, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                link rel="icon" href="data:,";
                title { (title) }
                style { (PreEscaped(include_str!("style.css"))) }
            }
            body { main { (content) } footer { "ipfs-kit gateway" } }
        }
    }
}

/// The front page, at the URL that the daemon prints.
pub(super) fn front() -> Markup {
    let content = html! {
        h1 { "IPFS gateway" }
        dl.card {
            dt.path { "/ipfs/CID" }
            dd { "A file or folder, by the CID that " code { "ipfs-kit add" } " prints" }
            dt.path { "/ipns/NAME" }
            dd { "The current content of a published name, or of a domain with a DNSLink" }
        }
    };
    layout("IPFS gateway", &content)
}

/// The error page: what was requested, what was tried, and what may help.
pub(super) fn error(status: StatusCode, url: Url<'_>, error: &GatewayError) -> Markup {
    let advice = match error {
        GatewayError::NoEntry { .. } => Some("Check the spelling. Names are case-sensitive."),
        GatewayError::NotStored(_) | GatewayError::NotPinned(_) => {
            Some("Another gateway may have this content.")
        }
        GatewayError::Name(_) => {
            Some("Check the spelling. A name expires unless its publisher renews it.")
        }
        GatewayError::Redirects(_) => {
            Some("The author of the site has to fix its _redirects file.")
        }
        GatewayError::Dag(_) => {
            Some("The content is malformed or too large to read. ?format=raw returns its block.")
        }
        _ if status == StatusCode::GATEWAY_TIMEOUT => Some(
            "Check that a node with this content is running and reachable, then reload this page.",
        ),
        _ => None,
    };

    let path: Vec<u8> = percent_decode_str(url.path)
        .take(SHOWN_PATH_BYTES)
        .collect();
    let host = url.host.get(..SHOWN_HOST_BYTES).unwrap_or(url.host);
    let parent = if url.path.ends_with('/') { "../" } else { "./" };
    let content = html! {
        h1 { span.status { (status.as_str()) } " " (status.canonical_reason().unwrap_or_default()) }
        dl.card {
            dt { "Requested" } dd.path translate="no" { (host) (text(&path)) }
            dt { "What happened" } dd { (text(error.to_string().as_bytes())) }
            @if let Some(advice) = advice { dt { "What may help" } dd { (advice) } }
        }
        @if matches!(error, GatewayError::NoEntry { .. }) {
            nav { a.button href=(parent) { "Open the parent folder" } }
        }
    };
    layout(&status.to_string(), &content)
}
