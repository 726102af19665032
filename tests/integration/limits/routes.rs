//! The largest inputs of every route: each parameter and JSON key in turn fills the URL or the
//! body.
//!
//! No value names a host, and routes without such input are not called, so the daemon dials
//! nothing.

use std::fs;

use serde_json::{Value, json};

use super::{
    EMPTY_DIR, URL_BYTES, base58,
    watched::{Leave, Request, Watched},
};
use crate::common::text_at;

/// The size of an upload, which has no limit.
const UPLOAD_BYTES: usize = 4 << 20;
/// What a body leaves for the form or the other keys around its large value.
const FRAME_BYTES: usize = 2048;
/// Options of every route under `/api/v0`, which are tried on one.
const SHARED_OPTIONS: [&str; 3] = ["timeout", "block-timeout", "cid-base"];

struct Operation {
    method: String,
    path: String,
    spec: Value,
}

impl Operation {
    /// All but those under `/api/v1`, which has the handlers of `/api/v2`.
    fn all(daemon: &Watched) -> Vec<Operation> {
        let document: Value =
            serde_json::from_str(&daemon.call(&Request::api("GET", "/openapi.json")).text).unwrap();

        let mut all = Vec::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, spec) in methods.as_object().unwrap() {
                all.push(Operation {
                    method: method.to_uppercase(),
                    path: path.clone(),
                    spec: spec.clone(),
                });
            }
        }
        all.retain(|operation| !operation.path.starts_with("/api/v1/"));
        all
    }

    fn parameters(&self) -> impl Iterator<Item = (&str, &Value)> {
        let all = self.spec["parameters"].as_array().unwrap().iter();
        all.map(|parameter| (parameter["name"].as_str().unwrap(), parameter))
    }

    fn body_schema(&self, media_type: &str) -> Option<&Value> {
        self.spec["requestBody"]["content"][media_type].get("schema")
    }

    fn body_bytes(&self) -> usize {
        self.spec["x-body-limit"]
            .as_u64()
            .map_or(UPLOAD_BYTES, |limit| limit as usize)
            - FRAME_BYTES
    }

    /// A request with the `given` parameter, and ordinary values for the other required ones.
    fn request(&self, given: Option<(&str, &Value)>) -> Request {
        let mut target = format!("{}?", self.path);
        for (name, parameter) in self.parameters() {
            let value = match given {
                Some((given, value)) if given == name => value.clone(),
                _ if parameter["required"] == true => ordinary(&parameter["schema"]),
                _ => continue,
            };

            for item in value
                .as_array()
                .map_or(std::slice::from_ref(&value), Vec::as_slice)
            {
                let text = item
                    .as_str()
                    .map_or_else(|| item.to_string(), str::to_owned);
                if parameter["in"] == "path" {
                    target = target.replace(&format!("{{{name}}}"), &text);
                } else {
                    target.push_str(&format!("{name}={text}&"));
                }
            }
        }
        Request::api(&self.method, &target)
    }

    fn with_ordinary_body(&self, request: Request) -> Request {
        match self.body_schema("application/json") {
            Some(schema) => request.body("application/json", ordinary(schema).to_string()),
            None if self.body_schema("multipart/form-data").is_some() => request.file("1"),
            None => request,
        }
    }

    fn largest_requests(&self) -> Vec<Request> {
        let mut requests = Vec::new();
        for (name, parameter) in self.parameters() {
            if SHARED_OPTIONS.contains(&name)
                && self.path.starts_with("/api/v0/")
                && self.path != "/api/v0/refs"
            {
                continue;
            }
            for value in largest(&parameter["schema"], URL_BYTES) {
                requests.push(self.with_ordinary_body(self.request(Some((name, &value)))));
            }
        }

        let bytes = self.body_bytes();
        for value in self
            .body_schema("application/json")
            .into_iter()
            .flat_map(|schema| largest(schema, bytes))
        {
            requests.push(
                self.request(None)
                    .body("application/json", value.to_string()),
            );
        }
        if self.body_schema("multipart/form-data").is_some() {
            requests.push(self.request(None).file(base58(bytes)));
        }
        if self.body_schema("application/octet-stream").is_some() {
            requests.push(
                self.request(None)
                    .body("application/octet-stream", base58(bytes)),
            );
        }
        requests
    }

    /// Kubo's routes take further arguments as the lines of a file.
    fn longest_list(&self) -> Option<Request> {
        self.parameters()
            .find(|(name, parameter)| *name == "arg" && has_type(&parameter["schema"], "array"))?;
        if self.method != "POST" || self.spec.get("requestBody").is_some() {
            return None;
        }

        let line = format!("{EMPTY_DIR}\n");
        Some(
            self.request(None)
                .file(line.repeat(self.body_bytes() / line.len())),
        )
    }
}

fn has_type(schema: &Value, name: &str) -> bool {
    schema["type"] == name
        || schema["type"]
            .as_array()
            .is_some_and(|types| types.contains(&json!(name)))
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf"]
        .into_iter()
        .filter_map(|key| schema[key].as_array())
        .flatten()
}

/// A small value that fits the schema.
fn ordinary(schema: &Value) -> Value {
    if let Some(value) = schema
        .get("const")
        .or(schema["enum"].get(0))
        .or(schema["examples"].get(0))
    {
        return value.clone();
    }

    match alternatives(schema).next() {
        _ if has_type(schema, "object") => {
            let required = schema["required"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            required
                .map(|key| (key, ordinary(&schema["properties"][key])))
                .collect()
        }
        Some(first) => ordinary(first),
        None if has_type(schema, "array") => json!([ordinary(&schema["items"])]),
        None if has_type(schema, "boolean") => json!(false),
        None if has_type(schema, "integer") || has_type(schema, "number") => json!(1),
        None => json!(EMPTY_DIR),
    }
}

/// Values of up to `bytes` that fit the schema. Each has one part that is as large as it can be.
fn largest(schema: &Value, bytes: usize) -> Vec<Value> {
    let mut values: Vec<Value> = alternatives(schema)
        .flat_map(|schema| largest(schema, bytes))
        .collect();
    if schema.get("const").or(schema.get("enum")).is_some() {
        return values;
    }

    let is_any = schema.get("type").is_none() && alternatives(schema).next().is_none();
    if has_type(schema, "string") || is_any {
        values.extend(["", "/p2p/"].map(|prefix| json!(format!("{prefix}{}", base58(bytes)))));
    }
    if has_type(schema, "integer") {
        values.push(json!(u32::MAX));
    }
    if has_type(schema, "array") {
        let item = ordinary(&schema["items"]);
        let count = bytes / (item.to_string().len() + "&status=".len());
        values.push(Value::Array(vec![item; count]));
        values.extend(
            largest(&schema["items"], bytes)
                .into_iter()
                .map(|item| json!([item])),
        );
    }

    let named = schema["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, schema)| (key.as_str(), schema));
    let other = schema
        .get("additionalProperties")
        .filter(|schema| **schema != false)
        .map(|schema| ("key", schema));
    for (key, property) in named.chain(other) {
        for value in largest(property, bytes) {
            let mut object = ordinary(schema);
            object[key] = value;
            values.push(object);
        }
    }
    values
}

/// A daemon in a cluster, without which many routes refuse a request before they read it.
fn master() -> Watched {
    let watched = Watched::start();
    watched.daemon.ok(&["cluster", "init"]);
    watched
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn every_route_of_the_api_bears_its_largest_input() {
    let daemon = master();
    // The Pinning Service API needs a token on loopback too.
    let created = daemon
        .daemon
        .json(&["auth", "create", "tester", "--scope", "admin"]);
    let credentials = format!("Bearer {}", created["token"].as_str().unwrap());

    let mut sent = 0;
    for request in Operation::all(&daemon)
        .iter()
        .flat_map(Operation::largest_requests)
    {
        let request = request.header("Authorization", &credentials);
        if let Some(reply) = daemon.send(&request, Leave::WhenIdle) {
            let what = request.summary();
            assert!(
                ![401, 413, 414, 431].contains(&reply.status),
                "{what} did not reach its handler"
            );
            assert!(
                !reply.text.contains("internal error"),
                "{what} caused a panic"
            );
        }
        sent += 1;
    }

    assert!(sent > 500, "only {sent} requests");
    daemon.finish();
}

/// Input whose cost depends on its meaning, which no schema tells.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn costly_options_leave_the_daemon_responsive() {
    let daemon = master();
    let job = json!({"kind": "hash", "over": EMPTY_DIR, "glob": ["*a?".repeat(80_000)]});

    for request in [
        Request::api("POST", "/api/v0/add?chunker=size-1&only-hash=true").file(vec![0; 400_000]),
        Request::api(
            "POST",
            &format!("/api/v0/files/mkdir?parents=true&arg={}", "/a".repeat(250)),
        ),
        Request::api("POST", "/api/v0/multibase/decode").file(base58(32_768)),
        Request::api("POST", "/api/v2/jobs").body("application/json", job.to_string()),
        Request::api("POST", "/api/v2/jobs/submit").body("application/json", job.to_string()),
    ] {
        daemon.call(&request);
    }
    daemon.finish();
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn matching_costly_patterns_leaves_the_daemon_responsive() {
    let daemon = Watched::start();
    let folder = tempfile::tempdir().unwrap();
    for number in 0..40_u64 {
        // Irregular names keep the matcher from caching its states.
        let bits = format!("{:064b}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        fs::write(folder.path().join(bits), "").unwrap();
    }
    let rules = format!("/:a /{}", ":a".repeat(3000));
    fs::write(folder.path().join("_redirects"), rules).unwrap();
    let added = daemon.daemon.json(&[
        "add",
        "-r",
        "--cid-version=1",
        folder.path().to_str().unwrap(),
    ]);
    let root = text_at(&added, "cid");

    let costly = (0..300).map(|number| format!("*1{}[x{number}][yz]", "?".repeat(20)));
    let globs = Vec::from_iter(costly.chain(["_redirects".into()]));
    let job = json!({"kind": "hash", "over": root, "glob": globs});
    let request = Request::api("POST", "/api/v2/jobs").body("application/json", job.to_string());
    let reply = daemon.call(&request);
    assert!(reply.text.contains(r#""entries":1,"#), "{}", reply.text);

    let host = format!("{root}.ipfs.localhost");
    let reply = daemon.call(&Request::gateway("GET", "/missing").header("X-Forwarded-Host", &host));
    assert_eq!(reply.status, 301, "{}", reply.text);
    daemon.finish();
}

fn send_longest_lists(leave: Leave) {
    let daemon = master();

    let mut sent = 0;
    for request in Operation::all(&daemon)
        .iter()
        .filter_map(Operation::longest_list)
    {
        daemon.send(&request, leave);
        sent += 1;
    }

    assert!(sent > 15, "only {sent} requests");
    daemon.finish();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn work_on_the_longest_lists_ends_when_the_client_leaves() {
    send_longest_lists(Leave::After(0.5));
}

#[test]
#[ignore = "takes minutes"]
fn the_longest_lists_are_processed_to_their_end() {
    send_longest_lists(Leave::WhenIdle);
}

/// The gateway has no table of routes.
#[test]
fn every_route_of_the_gateway_bears_its_largest_input() {
    let daemon = Watched::start();
    let long = base58(URL_BYTES);
    let folder = format!("/ipfs/{EMPTY_DIR}/");
    let mut requests = Vec::new();

    for prefix in ["/", "/ipfs/", "/ipns/", "/ipfs/?uri=ipfs://", &folder] {
        // Longer paths are refused as a whole.
        requests.extend(
            [&long[..8000], &long].map(|text| Request::gateway("GET", &format!("{prefix}{text}"))),
        );
    }
    for route in ["providers", "peers", "ipns", "dht/closest/peers"] {
        requests.push(Request::gateway(
            "GET",
            &format!("/routing/v1/{route}/{long}"),
        ));
    }
    let record = Request::gateway("PUT", &format!("/routing/v1/ipns/{EMPTY_DIR}"));
    requests.push(record.body("application/vnd.ipfs.ipns-record", base58(10 * 1024)));

    for name in [
        "format",
        "filename",
        "after",
        "format=car&dag-scope",
        "format=car&entity-bytes",
    ] {
        requests.push(Request::gateway("GET", &format!("{folder}?{name}={long}")));
    }
    for (name, value) in [
        ("X-Forwarded-Host", format!("{long}.ipfs.localhost")),
        ("X-Forwarded-Host", format!("{long}.ipns.localhost")),
        ("Accept", "a/b;q=1,".repeat(URL_BYTES / 8)),
        ("If-None-Match", "\"a\",".repeat(URL_BYTES / 4)),
        (
            "Range",
            format!("bytes={}0-0", "0-0,".repeat(URL_BYTES / 4)),
        ),
    ] {
        requests
            .push(Request::gateway("GET", &format!("{folder}?format=raw")).header(name, &value));
    }

    for request in requests {
        let status = daemon.call(&request).status;
        assert!(
            status < 500 && status != 431,
            "{status} for {}",
            request.summary()
        );
    }
    daemon.finish();
}
