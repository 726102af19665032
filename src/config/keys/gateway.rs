//! Sans-IO: the settings of the gateway.

use std::time::Duration;

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    address,
    gateway::{Hosts, headers},
    value::{Shape, Value, list, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "gateway.address",
        "IPFS_KIT_GATEWAY_ADDRESS",
        Shape::Text("HOST:PORT, a multiaddress, or off"),
        "listen address of the gateway",
    )
    .default(|| Value::Text("127.0.0.1:8080".into()))
    .check(|value| match text(value)? {
        "off" => Ok(()),
        text => address::api(text).map(drop).map_err(unusable),
    }),
    Key::new(
        "gateway.serve",
        "IPFS_KIT_GATEWAY_SERVE",
        Shape::Choice(&["all", "local", "cluster"]),
        "content that the gateway serves: any, the blocks stored on this node, or the cluster's \
         pins",
    )
    .default(|| Value::Text("all".into())),
    Key::new(
        "gateway.hosts",
        "IPFS_KIT_GATEWAY_HOSTS",
        Shape::List("HOST, HOST=subdomain, HOST=dnslink or any"),
        "host names that the gateway serves, in addition to loopback names",
    )
    .default(|| Value::List(vec!["any".into()]))
    .check(|value| Hosts::parse(list(value)?).map(drop)),
    Key::new(
        "gateway.routing",
        "IPFS_KIT_GATEWAY_ROUTING",
        Shape::Flag,
        "whether the gateway serves /routing/v1",
    )
    .unset("true if gateway.serve is all"),
    Key::new(
        "gateway.gzip",
        "IPFS_KIT_GATEWAY_GZIP",
        Shape::Flag,
        "whether the gateway compresses text for clients that accept gzip",
    )
    .default(|| Value::Flag(false)),
    Key::new(
        "gateway.headers",
        "IPFS_KIT_GATEWAY_HEADERS",
        Shape::List("'NAME: VALUE'"),
        "headers of every gateway response; they replace the gateway's own of the same name",
    )
    .unset("none")
    .check(|value| headers(list(value)?).map(drop)),
    Key::new(
        "gateway.certificate",
        "IPFS_KIT_GATEWAY_CERTIFICATE",
        Shape::Text("a path"),
        "PEM file with the gateway's certificate chain; reloaded when it changes",
    )
    .unset("no TLS"),
    Key::new(
        "gateway.certificate_key",
        "IPFS_KIT_GATEWAY_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "PEM file with the private key of `gateway.certificate`",
    )
    .unset("the certificate's file"),
    Key::new(
        "gateway.timeout",
        "IPFS_KIT_GATEWAY_TIMEOUT",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: HOUR_MS,
            zero: false,
        },
        "how long the gateway waits for a block or a name before it answers 504",
    )
    .default(|| Value::Time(Duration::from_secs(30))),
    Key::new(
        "gateway.max_duration",
        "IPFS_KIT_GATEWAY_MAX_DURATION",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 168 * HOUR_MS,
            zero: true,
        },
        "maximum duration of a gateway response, after which it is cut off",
    )
    .default(|| Value::Time(Duration::from_millis(HOUR_MS))),
    Key::new(
        "gateway.max_requests",
        "IPFS_KIT_GATEWAY_MAX_REQUESTS",
        Shape::Number(1, 1_000_000),
        "maximum concurrent gateway requests, waiting or streaming; further requests get 429",
    )
    .default(|| Value::Number(1024)),
];
