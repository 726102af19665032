//! Sans-IO: the settings of the API: its listeners and who may call it.

use super::Key;
use crate::config::{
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
        "where the API listens; beyond loopback it requires tokens",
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
        "whether the API requires tokens always, as it must behind a proxy, or only beyond loopback",
    )
    .default(|| Value::Text("auto".into())),
    Key::new(
        "api.first_token_file",
        "IPFS_KIT_API_FIRST_TOKEN_FILE",
        Shape::Text("a path"),
        "a file from 'auth secret', which becomes the admin token 'first'; a master stores it for its whole cluster",
    )
    .unset("no such token"),
    Key::new(
        "api.certificate",
        "IPFS_KIT_API_CERTIFICATE",
        Shape::Text("a path"),
        "PEM file with the API's certificate chain; it is read again when it changes",
    )
    .unset("no TLS"),
    Key::new(
        "api.certificate_key",
        "IPFS_KIT_API_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "PEM file with the key of that certificate",
    )
    .unset("the certificate's file"),
    Key::new(
        "api.socket",
        "IPFS_KIT_API_SOCKET",
        Shape::Text("a path"),
        "a Unix socket of the API, on which the daemon's user needs no token",
    )
    .unset("api.sock with tokens or TLS"),
    Key::new(
        "api.cors_origins",
        "IPFS_KIT_API_CORS_ORIGINS",
        Shape::List("origins such as https://app.example, or none"),
        "the web pages and browser extensions that may call the API",
    )
    .default(|| Value::List(COMPANION.map(str::to_owned).into()))
    .check(|value| match list(value)?.iter().find(|text| *text != "none" && origin(text).is_none()) {
        Some(text) => Err(format!("has '{text}', which is not SCHEME://HOST[:PORT]; patterns are not allowed")),
        None => Ok(()),
    }),
    Key::new(
        "api.rate_limit",
        "IPFS_KIT_API_RATE_LIMIT",
        Shape::Number(0, 1_000_000),
        "most requests a second of each token that has no limit of its own; 0 is no limit",
    )
    .default(|| Value::Number(0)),
    Key::new(
        "api.max_body",
        "IPFS_KIT_API_MAX_BODY",
        Shape::Bytes(0, 1 << 50),
        "the largest body of a request, also of an upload; 0 is no limit",
    )
    .default(|| Value::Bytes(0)),
];
