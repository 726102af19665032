//! Sans-IO: the settings of the API: its listeners and who may call it.

use super::Key;
use crate::{
    access::origin,
    address,
    value::{Shape, Value, list, text, unusable},
};

/// IPFS Companion and its beta, which Kubo allows too.
const COMPANION: [&str; 2] = [
    "chrome-extension://nibjojkomfdiaoajekhjakgkdhaomnch",
    "chrome-extension://hjoieblefckbooibpepigmacodalfndh",
];

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "api.address",
        "IPFS_KIT_API_ADDRESS",
        Shape::Text("HOST:PORT or a multiaddress; port 0 is any free one"),
        "listen address of the API; any address other than loopback requires tokens",
    )
    .in_config(
        |config, value| {
            config.api = address::api_listen(text(value)?).map_err(unusable)?;
            Ok(())
        },
        |config| Value::Text(config.api.to_string()),
    ),
    Key::new(
        "api.auth",
        "IPFS_KIT_API_AUTH",
        Shape::Choice(&["auto", "required"]),
        "when the API requires tokens: always (`required`, needed behind a proxy), or beyond \
         loopback and from other accounts (`auto`)",
    )
    .default(|| Value::Text("auto".into())),
    Key::new(
        "api.first_token_file",
        "IPFS_KIT_API_FIRST_TOKEN_FILE",
        Shape::Text("a path"),
        "file with a secret from `auth secret`, which becomes the admin token `first`; a master \
         stores it for the whole cluster",
    )
    .unset("no such token"),
    Key::new(
        "api.certificate",
        "IPFS_KIT_API_CERTIFICATE",
        Shape::Text("a path"),
        "PEM file with the API's certificate chain; reloaded when it changes",
    )
    .unset("no TLS"),
    Key::new(
        "api.certificate_key",
        "IPFS_KIT_API_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "PEM file with the private key of `api.certificate`",
    )
    .unset("the certificate's file"),
    Key::new(
        "api.socket",
        "IPFS_KIT_API_SOCKET",
        Shape::Text("a path"),
        "Unix socket for the API, on which the daemon's user needs no token",
    )
    .unset("api.sock with tokens or TLS"),
    Key::new(
        "api.cors_origins",
        "IPFS_KIT_API_CORS_ORIGINS",
        Shape::List("origins such as https://app.example, or none"),
        "the web pages and browser extensions that may call the API",
    )
    .default(|| Value::List(COMPANION.map(str::to_owned).into()))
    .check(check_origins),
    Key::new(
        "api.rate_limit",
        "IPFS_KIT_API_RATE_LIMIT",
        Shape::Number(0, 1_000_000),
        "maximum requests per second for each token without its own limit; 0 means no limit",
    )
    .default(|| Value::Number(0)),
    Key::new(
        "api.max_body",
        "IPFS_KIT_API_MAX_BODY",
        Shape::Bytes(0, 1 << 50),
        "maximum size of a request body, including uploads; 0 means no limit",
    )
    .default(|| Value::Bytes(0)),
    Key::new(
        "api.allowed_types",
        "IPFS_KIT_API_ALLOWED_TYPES",
        Shape::List("media types such as text/plain or image/*"),
        "the types of files, judged by their first bytes, that tokens without `admin` may upload; \
         if set, the API requires tokens, and refuses those tokens the routes that it cannot check",
    )
    .unset("all types")
    .check(check_media_types),
    Key::new(
        "api.scanner",
        "IPFS_KIT_API_SCANNER",
        Shape::Text("a program and its arguments, such as `clamdscan -`"),
        "gets each file from a token without `admin` on standard input, and admits it by reading \
         all of it and exiting with status 0; restricts the API as `api.allowed_types` does",
    )
    .unset("no scanner"),
];

fn check_media_types(value: &Value) -> Result<(), String> {
    let is_name = |name: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "+-._".contains(c);
        !name.is_empty() && name.chars().all(is_allowed)
    };
    let is_type = |text: &str| {
        text.split_once('/')
            .is_some_and(|(family, name)| is_name(family) && (name == "*" || is_name(name)))
    };

    for text in list(value)? {
        if !is_type(text) {
            return Err(format!("has '{text}', which is not TYPE/SUBTYPE or TYPE/*"));
        }

        let lowercase = text.to_lowercase();
        let name = lowercase.strip_prefix("text/");
        if name.is_some_and(|name| !["*", "plain", "html", "xml"].contains(&name)) {
            return Err(format!(
                "has '{text}', which a file's bytes do not show; such files count as text/plain"
            ));
        }
    }
    Ok(())
}

fn check_origins(value: &Value) -> Result<(), String> {
    let is_invalid = |text: &&String| *text != "none" && origin(text).is_none();
    match list(value)?.iter().find(is_invalid) {
        Some(text) => Err(format!(
            "has '{text}', which is not SCHEME://HOST[:PORT]; patterns are not allowed"
        )),
        None => Ok(()),
    }
}
