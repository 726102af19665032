//! `/openapi.json`, made from the route table, and `/docs`, a page that shows it and sends
//! requests.

mod document;
#[cfg(test)]
mod reference;

use std::sync::LazyLock;

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use data_encoding::BASE64;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{Route, Scope};

const PAGE: &str = include_str!("docs.html");
const SCRIPT: &str = include_str!("docs.js");
const STYLE: &str = include_str!("docs.css");

/// This module's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/openapi.json",
            Scope::Read,
            "Describe this API in OpenAPI 3.1",
            openapi,
        )
        .any_scope()
        .json::<Value>(),
        Route::get("/docs", Scope::Read, "Browse and try the routes", docs)
            .any_scope()
            .bytes("text/html"),
    ]
}

async fn openapi() -> Response {
    static TEXT: LazyLock<String> = LazyLock::new(|| document::document().to_string());
    ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str()).into_response()
}

/// Serves `/docs`. Its security policy only lets the page run its own script and call this API.
async fn docs() -> Response {
    let [script, style] = [SCRIPT, STYLE].map(|text| BASE64.encode(&Sha256::digest(text)));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'"
    );

    let page = PAGE
        .replace("/* docs.css */", STYLE)
        .replace("/* docs.js */", SCRIPT);
    (
        [(header::CONTENT_SECURITY_POLICY, policy)],
        axum::response::Html(page),
    )
        .into_response()
}
