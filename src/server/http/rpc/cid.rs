//! `cid/format`, `cid/base32`, `cid/inspect`, `cid/bases`, `cid/codecs` and `cid/hashes`. They need
//! no blocks.

use axum::{Json, body::Body, response::Response};
use futures::stream;

use ipfs_kit_base::{
    PeerId,
    dag::{
        cids::{self, BASES, Rewrite},
        codec::names,
    },
    id_text,
};

use super::form::Args;
use crate::http::{
    HttpError,
    model::dag::{
        CidFormatted, CidInspected, CodeAndName, InspectedBase, InspectedCodec, InspectedHash,
    },
    params::Params,
    reply,
    route::{Route, Scope},
};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/cid/format",
            Scope::Read,
            "Convert and format CIDs",
            format,
        )
        .args("The CIDs")
        .text("f", "Format string; `%s` by default")
        .text("v", "CID version")
        .text("mc", "Codec")
        .text("b", "Multibase")
        .lines::<CidFormatted>(),
        Route::post(
            "/api/v0/cid/base32",
            Scope::Read,
            "Convert CIDs to version 1 in base32",
            base32,
        )
        .args("The CIDs")
        .lines::<CidFormatted>(),
        Route::post(
            "/api/v0/cid/inspect",
            Scope::Read,
            "Show the parts of a CID",
            inspect,
        )
        .arg("The CID"),
        Route::post("/api/v0/cid/bases", Scope::Read, "List multibases", bases),
        Route::post("/api/v0/cid/codecs", Scope::Read, "List codecs", codecs)
            .flag("supported", "Only those that the node can decode"),
        Route::post(
            "/api/v0/cid/hashes",
            Scope::Read,
            "List hash functions",
            hashes,
        ),
    ]
}

async fn format(Args(params): Args) -> Result<Response<Body>, HttpError> {
    let text = |name| params.text(name).unwrap_or_default();
    let rewrite = Rewrite::parse(text("v"), text("mc"), text("b"))?;
    let format = params.format("f", "%s")?;
    if !format.contains('%') {
        return Err(HttpError::invalid(format!(
            "invalid format string: {format:?}"
        )));
    }
    format_all(params, rewrite, format).await
}

async fn base32(Args(params): Args) -> Result<Response<Body>, HttpError> {
    format_all(params, Rewrite::parse("1", "", "base32")?, "%s".into()).await
}

async fn format_all(
    params: Params,
    rewrite: Rewrite,
    format: String,
) -> Result<Response<Body>, HttpError> {
    params.arg("cid")?;
    let trailers = params.trailers;
    let lines = params
        .into_args()
        .map(move |text| Ok(reply::line(&formatted(&text, &rewrite, &format))));
    reply::stream(reply::StreamType::Lines, trailers, stream::iter(lines)).await
}

/// Formats one CID, or returns the error.
pub fn formatted(text: &str, rewrite: &Rewrite, format: &str) -> CidFormatted {
    let (formatted, error_msg) = match rewrite.apply(text.trim(), format) {
        Ok(formatted) => (formatted, String::new()),
        Err(error) => (String::new(), error.to_string()),
    };
    CidFormatted {
        cid_str: text.to_owned(),
        formatted,
        error_msg,
    }
}

async fn inspect(Args(params): Args) -> Result<Json<CidInspected>, HttpError> {
    Ok(Json(inspected(params.arg("cid")?)))
}

/// Returns the parts of a CID, or the error.
pub fn inspected(text: &str) -> CidInspected {
    let parts = match cids::inspect(text) {
        Ok(parts) => parts,
        Err(error) => {
            let peer = id_text::decode::<PeerId>(text)
                .ok()
                .and_then(|peer| cids::of_peer(&peer, multibase::Base::Base36Lower));
            let hint = peer
                .map(|cid| format!("\nNote: this is a peer id; as a CID it is\n  {cid}"))
                .unwrap_or_default();
            return CidInspected {
                cid: text.into(),
                error_msg: format!("invalid CID: {error}{hint}"),
                ..Default::default()
            };
        }
    };

    CidInspected {
        cid: text.into(),
        version: parts.version,
        multibase: InspectedBase {
            prefix: parts.base.0.into(),
            name: parts.base.1.into(),
        },
        multicodec: InspectedCodec {
            code: parts.codec.0,
            name: parts.codec.1,
        },
        multihash: InspectedHash {
            code: parts.hash.0,
            name: parts.hash.1,
            length: parts.digest.len(),
            digest: data_encoding::HEXLOWER.encode(&parts.digest),
        },
        cid_v0: parts.v0.unwrap_or_default(),
        cid_v1: parts.v1,
        error_msg: String::new(),
    }
}

pub(super) async fn bases() -> Json<Vec<CodeAndName>> {
    let item = |(name, base): &(&str, multibase::Base)| CodeAndName {
        code: base.code() as u64,
        name: (*name).into(),
    };
    Json(BASES.iter().map(item).collect())
}

async fn codecs(params: Params) -> Result<Json<Vec<CodeAndName>>, HttpError> {
    let supported = params.flag("supported")?.unwrap_or(false);
    let wanted = names::CODECS
        .iter()
        .filter(|(code, _)| !supported || names::is_known((*code).into()));
    Ok(Json(
        wanted
            .map(|(code, name)| CodeAndName {
                code: *code,
                name: (*name).into(),
            })
            .collect(),
    ))
}

async fn hashes() -> Json<Vec<CodeAndName>> {
    Json(
        names::hashes()
            .into_iter()
            .map(|(code, name)| CodeAndName { code, name })
            .collect(),
    )
}
