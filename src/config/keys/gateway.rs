//! Sans-IO: the settings of the gateway.

use std::time::Duration;

use super::Key;
use crate::config::{
    address,
    gateway::Hosts,
    value::{Shape, Value, list, text, unusable},
};

const HOUR_MS: u64 = 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "gateway.address",
        "IPFS_KIT_GATEWAY_ADDRESS",
        Shape::Text("HOST:PORT, a multiaddress, or off"),
        "Listen address of the gateway",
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
        "What the gateway serves: any content, the blocks stored here, or the cluster's pins",
    )
    .default(|| Value::Text("all".into())),
    Key::new(
        "gateway.hosts",
        "IPFS_KIT_GATEWAY_HOSTS",
        Shape::List("HOST, HOST=subdomain, HOST=dnslink or any"),
        "Host names that the gateway answers to, beside those of loopback",
    )
    .default(|| Value::List(vec!["any".into()]))
    .check(|value| Hosts::parse(list(value)?).map(drop)),
    Key::new(
        "gateway.routing",
        "IPFS_KIT_GATEWAY_ROUTING",
        Shape::Flag,
        "Whether the gateway serves /routing/v1",
    )
    .unset("true if gateway.serve is all"),
    Key::new(
        "gateway.certificate",
        "IPFS_KIT_GATEWAY_CERTIFICATE",
        Shape::Text("a path"),
        "PEM file with the gateway's certificate chain; it is read again when it changes",
    )
    .unset("no TLS"),
    Key::new(
        "gateway.certificate_key",
        "IPFS_KIT_GATEWAY_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "PEM file with the key of that certificate",
    )
    .unset("the certificate's file"),
    Key::new(
        "gateway.timeout",
        "IPFS_KIT_GATEWAY_TIMEOUT",
        Shape::Time {
            min_ms: 1000,
            max_ms: HOUR_MS,
            zero: false,
        },
        "How long the gateway waits for a block or a name before it answers 504",
    )
    .default(|| Value::Time(Duration::from_secs(30))),
    Key::new(
        "gateway.max_duration",
        "IPFS_KIT_GATEWAY_MAX_DURATION",
        Shape::Time {
            min_ms: 1000,
            max_ms: 168 * HOUR_MS,
            zero: true,
        },
        "Time after which the gateway cuts off a response",
    )
    .default(|| Value::Time(Duration::from_millis(HOUR_MS))),
    Key::new(
        "gateway.max_requests",
        "IPFS_KIT_GATEWAY_MAX_REQUESTS",
        Shape::Number(1, 1_000_000),
        "Requests that may wait or stream at once; the gateway answers 429 to more",
    )
    .default(|| Value::Number(1024)),
];
