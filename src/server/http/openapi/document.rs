//! Sans-IO: the route table as an OpenAPI 3.1 document.

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use crate::http::{
    error::ErrorBody,
    route::{Dialect, Param, ParamType, ReplyBody, RequestBody, Route, table},
};

const DESCRIPTION: &str = "`/api/v0` is Kubo's RPC API. `/api/v2` has the routes that Kubo lacks. \
    `/api/v1` has the same routes, and answers 500 where `/api/v2` answers 404, 409, 429, 503 or \
    504. A token is required when the API listens beyond loopback or `api.auth` is `required`. \
    The scope `admin` includes all others.";

/// The options of every route under `/api/v0`.
const KUBO_PARAMS: &[Param] = &[
    Param::new(
        "timeout",
        ParamType::Duration,
        "Time limit of the whole request",
    ),
    Param::new(
        "block-timeout",
        ParamType::Duration,
        "Time limit for each missing block; not in Kubo",
    ),
    Param::new("offline", ParamType::Flag, "Use only blocks in the repo"),
    Param::new(
        "cid-base",
        ParamType::Text,
        "Multibase of the CIDs in the reply",
    ),
];

/// An entry of the document's `components/responses`.
struct ErrorResponse {
    status: &'static str,
    name: &'static str,
    description: &'static str,
}

/// The errors that every route can return.
const ERRORS: &[ErrorResponse] = &[
    ErrorResponse {
        status: "400",
        name: "Invalid",
        description: "The request is invalid; a retry will not help",
    },
    ErrorResponse {
        status: "401",
        name: "Unauthorized",
        description: "The token is missing, wrong, revoked or expired",
    },
    ErrorResponse {
        status: "403",
        name: "Denied",
        description: "The token lacks the scope, a foreign web page sent the request, or this \
            node is not allowed to perform it",
    },
    ErrorResponse {
        status: "413",
        name: "TooLarge",
        description: "The body exceeds `api.max_body`",
    },
    ErrorResponse {
        status: "429",
        name: "Busy",
        description: "A limit is reached; retry after `Retry-After` seconds",
    },
    ErrorResponse {
        status: "500",
        name: "Failed",
        description: "Another failure; `Kind` says which",
    },
    ErrorResponse {
        status: "503",
        name: "Offline",
        description: "The network, a peer or the leader is unreachable, or the daemon is stopping",
    },
];

/// The additional errors under `/api/v2`.
const V2_ERRORS: &[ErrorResponse] = &[
    ErrorResponse {
        status: "404",
        name: "NotFound",
        description: "The item does not exist",
    },
    ErrorResponse {
        status: "409",
        name: "Conflict",
        description: "The request conflicts with the state of the node or the cluster",
    },
    ErrorResponse {
        status: "504",
        name: "Timeout",
        description: "The request timed out",
    },
];

pub(super) fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    let mut tags = Vec::new();
    for route in table() {
        for path in route.paths() {
            paths[&path][route.method.as_str().to_lowercase()] = schemas.operation(route, &path);
        }
        let tag = json!({"name": route.group});
        if !tags.contains(&tag) {
            tags.push(tag);
        }
    }

    let content =
        json!({"application/json": {"schema": schemas.replies.subschema_for::<ErrorBody>()}});
    let errors: Value = ERRORS
        .iter()
        .chain(V2_ERRORS)
        .map(|error| {
            (
                error.name,
                json!({"description": error.description, "content": content}),
            )
        })
        .collect();

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "ipfs-kit",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
        },
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas.replies.take_definitions(true),
            "responses": errors,
            "securitySchemes": {
                "bearer": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A token from `ipfs-kit auth create`",
                },
                "basic": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "Any user, and a token as the password",
                },
            },
        },
    })
}

/// A type has two schemas: a key with a default is optional in a request, and present in a reply.
struct Schemas {
    /// Request schemas are inlined, so that their names cannot clash with those of replies.
    requests: SchemaGenerator,
    replies: SchemaGenerator,
}

impl Schemas {
    fn new() -> Schemas {
        let settings = SchemaSettings::draft2020_12()
            .with(|s| s.definitions_path = "/components/schemas".into());
        Schemas {
            requests: settings
                .clone()
                .for_deserialize()
                .with(|s| s.inline_subschemas = true)
                .into_generator(),
            replies: settings.for_serialize().into_generator(),
        }
    }

    fn operation(&mut self, route: &Route, path: &str) -> Value {
        let dialect = Dialect::of(path);
        let is_new = |common: &&Param| route.params.iter().all(|own| own.name != common.name);
        let common = KUBO_PARAMS
            .iter()
            .filter(|_| dialect == Dialect::Kubo)
            .filter(is_new);
        let schemes = route
            .scopes
            .iter()
            .flat_map(|scope| [json!({"bearer": [scope]}), json!({"basic": [scope]})]);

        let name = path
            .strip_prefix("/api")
            .filter(|rest| rest.starts_with("/v"))
            .unwrap_or(path);
        let id = route.method.as_str().to_lowercase() + name.replace(['/', '-', '.'], "_").as_str();

        let mut operation = json!({
            "operationId": id,
            "tags": [route.group],
            "summary": route.summary,
            "description": route.notes.join(" "),
            "parameters": route.params.iter().chain(common).map(parameter).collect::<Value>(),
            "security": schemes.chain(route.is_liveness.then(|| json!({}))).collect::<Value>(),
            "responses": self.responses(route, dialect),
            "x-endless": route.is_endless,
            "x-body-limit": route.body_limit,
        });

        if dialect == Dialect::Pinning {
            crate::http::pinning::document(route, &mut operation, &mut self.replies);
        }
        if let Some(body) = route.body {
            operation["requestBody"] = json!({"required": true, "content": self.request(body)});
        }
        operation
    }

    fn request(&mut self, body: RequestBody) -> Value {
        let file = json!({"type": "string", "format": "binary"});
        match body {
            RequestBody::Json(schema) => {
                json!({"application/json": {"schema": schema(&mut self.requests)}})
            }
            RequestBody::Bytes => json!({"application/octet-stream": {"schema": file}}),
            RequestBody::Files => json!({"multipart/form-data": {"schema": {
                "type": "object",
                "properties": {"file": {"type": "array", "items": file}},
                "required": ["file"],
            }}}),
        }
    }

    fn responses(&mut self, route: &Route, dialect: Dialect) -> Value {
        let errors = ERRORS
            .iter()
            .chain(V2_ERRORS.iter().filter(|_| dialect == Dialect::V2));
        let reference = |name| json!({"$ref": format!("#/components/responses/{name}")});
        let mut responses: Value = errors
            .map(|error| (error.status, reference(error.name)))
            .collect();

        let mut content = Map::new();
        let mut descriptions = Vec::new();
        for reply in &route.replies {
            let (media_type, schema, about) = match *reply {
                ReplyBody::Json(schema) => ("application/json", Some(schema), "JSON"),
                ReplyBody::Lines(schema) => (
                    dialect.lines_type(),
                    Some(schema),
                    "JSON lines, each of this schema",
                ),
                ReplyBody::Events(schema) => (
                    "text/event-stream",
                    Some(schema),
                    "Events with data of this schema",
                ),
                ReplyBody::Bytes(media_type) => (media_type, None, "Bytes"),
                ReplyBody::WebSocket => {
                    responses["101"] = json!({"description": "The connection becomes a WebSocket"});
                    continue;
                }
            };

            descriptions.push(about);
            let media = content.entry(media_type).or_insert_with(|| json!({}));
            if let Some(schema) = schema {
                add_alternative(&mut media["schema"], schema(&mut self.replies).into());
            }
            if route.is_liveness {
                let alive = json!({
                    "type": "object",
                    "properties": {"status": {"const": "ok"}},
                    "required": ["status"],
                });
                add_alternative(&mut media["schema"], alive);
            }
        }

        descriptions.dedup();
        if route.replies.is_empty() {
            responses["200"] = json!({"description": "Done; the body is empty"});
        } else if !content.is_empty() {
            responses["200"] =
                json!({"description": descriptions.join(", or "), "content": content});
        }
        responses
    }
}

fn add_alternative(schema: &mut Value, other: Value) {
    // OpenAPI Generator refuses the schema `true`.
    let other = if other == true { json!({}) } else { other };
    *schema = match schema.take() {
        Value::Null => other,
        first => json!({"anyOf": [first, other]}),
    };
}

fn parameter(param: &Param) -> Value {
    let schema = match param.kind {
        ParamType::Text => json!({"type": "string"}),
        ParamType::Texts => json!({"type": "array", "items": {"type": "string"}}),
        ParamType::Flag => json!({"type": "boolean"}),
        ParamType::Number => json!({"type": "integer", "minimum": 0}),
        ParamType::Integer => json!({"type": "integer"}),
        ParamType::Duration => json!({"type": "string", "examples": ["30s"]}),
        ParamType::Choice(values) => json!({"type": "string", "enum": values}),
    };

    json!({
        "name": param.name,
        "in": "query",
        "description": param.about,
        "required": param.is_required,
        "schema": schema,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn references_resolve_and_operation_ids_are_unique() {
        let document = document();
        let text = document.to_string();
        let values = |key: &'static str| {
            text.split(key)
                .skip(1)
                .map(|rest| rest.split('"').next().unwrap())
        };

        assert!(values("\"$ref\":\"#").count() > table().len());
        for pointer in values("\"$ref\":\"#") {
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }

        let ids: BTreeSet<_> = values("\"operationId\":\"").collect();
        assert_eq!(ids.len(), table().iter().flat_map(Route::paths).count());
    }

    #[test]
    fn schemas_follow_the_handlers_types() {
        let document = document();
        let ban = &document["paths"]["/api/v2/peers/ban"]["post"];
        assert_eq!(
            ban["requestBody"]["content"]["application/json"]["schema"]["required"],
            json!(["peer"])
        );
        let reply = &ban["responses"]["200"]["content"]["application/json"]["schema"];
        assert_eq!(reply["$ref"], "#/components/schemas/BanReply");
    }
}
