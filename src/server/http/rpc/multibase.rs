//! `multibase/*`: encodes and decodes multibase text.

use ::multibase::Base;
use axum::response::Response;
use bytes::Bytes;

use ipfs_kit_base::{dag::cids, heavy, id_text};

use super::form::Form;
use crate::http::{
    HttpError, Route, Scope,
    params::Params,
    reply::{self, StreamType},
};

/// The body limit; base2 takes eight times as much.
const MAX_BODY_BYTES: usize = 4 << 20;
/// The size limit for bases that are not a power of two, whose conversion takes quadratic time.
const MAX_SLOW_BYTES: usize = 16 * 1024;

pub(super) fn rows() -> Vec<Route> {
    const BASE: &str = "The multibase; by default base64url";
    let conversions = [
        Route::post(
            "/api/v0/multibase/encode",
            Scope::Read,
            "Encode a file",
            encode,
        )
        .text("b", BASE),
        Route::post(
            "/api/v0/multibase/decode",
            Scope::Read,
            "Decode a file",
            decode,
        ),
        Route::post(
            "/api/v0/multibase/transcode",
            Scope::Read,
            "Convert a file to another base",
            transcode,
        )
        .text("b", BASE),
    ];
    let list = Route::post(
        "/api/v0/multibase/list",
        Scope::Read,
        "The same as `cid/bases`",
        super::cid::bases,
    );

    conversions
        .into_iter()
        .map(|row| row.body_limit(MAX_BODY_BYTES).bytes("text/plain"))
        .chain([list])
        .collect()
}

fn check_size(base: Base, bytes: usize) -> Result<(), HttpError> {
    use Base::*;
    if bytes > MAX_SLOW_BYTES
        && matches!(
            base,
            Base10 | Base36Lower | Base36Upper | Base58Btc | Base58Flickr
        )
    {
        return Err(HttpError::invalid(format!(
            "this base takes at most {MAX_SLOW_BYTES} bytes; use base32 or base64"
        )));
    }
    Ok(())
}

fn encoded(base: Base, data: &[u8]) -> Result<Vec<u8>, HttpError> {
    check_size(base, data.len())?;
    // The crate's identity base supports UTF-8 only.
    Ok(if base == Base::Identity {
        [&[0], data].concat()
    } else {
        ::multibase::encode(base, data).into_bytes()
    })
}

fn decoded(file: &[u8]) -> Result<Vec<u8>, HttpError> {
    if let [0, data @ ..] = file {
        return Ok(data.to_vec());
    }

    let failed = |error: String| HttpError::invalid(format!("failed to decode multibase: {error}"));
    let text = encoding_rs::UTF_8.decode(file).0.replace(['\r', '\n'], "");
    let text = text.trim();
    let base = Base::from_code(text.chars().next().unwrap_or(' '))
        .map_err(|error| failed(error.to_string()))?;

    // A byte takes fewer than two digits in base36 and base58.
    check_size(base, text.len() / 2)?;
    let (_, data) = id_text::decode_multibase(text, MAX_BODY_BYTES).map_err(failed)?;
    Ok(data)
}

type Conversion = fn(Base, &[u8]) -> Result<Vec<u8>, HttpError>;

async fn convert(
    params: &Params,
    file: Bytes,
    conversion: Conversion,
) -> Result<Response, HttpError> {
    let base = cids::base_named(
        params
            .text("b")
            .filter(|name| !name.is_empty())
            .unwrap_or("base64url"),
    )?;

    heavy::step(file.len().saturating_pow(2)).await;
    let converted = conversion(base, &file)?;
    reply::stream(
        StreamType::Bytes,
        params.trailers,
        reply::once(converted.into()),
    )
    .await
}

async fn encode(params: Params, mut form: Form) -> Result<Response, HttpError> {
    convert(&params, form.file("file").await?, encoded).await
}

async fn decode(params: Params, mut form: Form) -> Result<Response, HttpError> {
    convert(&params, form.file("encoded_file").await?, |_, file| {
        decoded(file)
    })
    .await
}

async fn transcode(params: Params, mut form: Form) -> Result<Response, HttpError> {
    convert(&params, form.file("encoded_file").await?, |base, file| {
        encoded(base, &decoded(file)?)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_base_carries_any_bytes_within_its_limit() {
        let data: Vec<u8> = (0..=255).collect();
        for (name, base) in cids::BASES {
            assert_eq!(
                decoded(&encoded(*base, &data).unwrap()).unwrap(),
                data,
                "{name}"
            );
        }

        assert_eq!(decoded(b"\xef\xbb\xbfuaGVs\r\nbG8\r\n").unwrap(), b"hello");
        assert!(encoded(Base::Base58Btc, &[1; MAX_SLOW_BYTES + 1]).is_err());
        for wrong in [
            &b""[..],
            b"?a",
            b"u\xff",
            "z\u{e4}".as_bytes(),
            &[b'z'; 3 * MAX_SLOW_BYTES],
        ] {
            assert!(decoded(wrong).is_err());
        }
    }
}
