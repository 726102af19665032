//! `/ui/`: the files of the dashboard, which `npm run build` in `ui/` writes to `assets/`.
//!
//! They are the same on every node, so they are not in the route table and need no token. The page
//! gets all its data from the API, with the token that its user enters.

use std::{io::Write, sync::OnceLock};

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use data_encoding::HEXLOWER;
use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};

use ipfs_kit_node::Node;

use super::rest::session::gateway_url;

/// The names and contents of the files that are embedded in the program.
const FILES: &[(&str, &[u8])] = include!("assets/list.in");
const PAGE: &str = "index.html";

/// Each file is prepared when it is first requested.
static ASSETS: [OnceLock<Asset>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

/// An embedded file, prepared for serving.
struct Asset {
    media_type: &'static str,
    plain: &'static [u8],
    gzipped: Vec<u8>,
    etag: String,
}

impl Asset {
    fn new(name: &str, plain: &'static [u8]) -> Asset {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let gzipped = encoder
            .write_all(plain)
            .and_then(|()| encoder.finish())
            .expect("a Vec takes every write");

        Asset {
            media_type: media_type(name),
            plain,
            gzipped,
            etag: format!("W/\"{}\"", HEXLOWER.encode(&Sha256::digest(plain)[..12])),
        }
    }

    fn respond(&'static self, node: &Node, request: &HeaderMap) -> Response {
        let policy = policy(gateway_url(node).as_deref());
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            (header::CONTENT_SECURITY_POLICY, policy.as_str()),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "same-origin"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "accept-encoding"),
            (header::ETAG, self.etag.as_str()),
        ];

        let lists = |name: header::HeaderName, item: &str| {
            let list = request
                .get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default();
            list.split(',').any(|listed| listed.trim() == item)
        };
        if lists(header::IF_NONE_MATCH, &self.etag) {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else if lists(header::ACCEPT_ENCODING, "gzip") {
            (
                headers,
                [(header::CONTENT_ENCODING, "gzip")],
                self.gzipped.as_slice(),
            )
                .into_response()
        } else {
            (headers, self.plain).into_response()
        }
    }
}

/// The dashboard's files.
pub(super) fn router() -> Router<Node> {
    // Relative, for a proxy that serves the API below a path.
    let redirect = || async { Redirect::temporary("ui/") };
    let mut router = Router::new()
        .route("/", get(redirect))
        .route("/ui", get(redirect));
    for (&(name, content), asset) in FILES.iter().zip(&ASSETS) {
        let file = move |State(node): State<Node>, request: HeaderMap| async move {
            let asset = asset.get_or_init(|| Asset::new(name, content));
            asset.respond(&node, &request)
        };
        let name = if name == PAGE { "" } else { name };
        router = router.route(&format!("/ui/{name}"), get(file));
    }
    router
}

/// The content security policy. It lets the page run its own files, call this API and show content
/// of the gateway. Trusted Types keep text from becoming markup.
fn policy(gateway: Option<&str>) -> String {
    // The gateway is allowed by port: only the browser knows under which name it reaches this
    // machine.
    let source = gateway.and_then(|url| {
        let (scheme, _) = url.split_once(':')?;
        let (_, port) = url.rsplit_once(':')?;
        Some(format!("{scheme}://*:{port}"))
    });

    let also = source.as_deref().unwrap_or_default();
    let only = source.as_deref().unwrap_or("'none'");
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self' {also}; \
         img-src 'self' {also}; media-src {only}; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types 'none'"
    )
}
