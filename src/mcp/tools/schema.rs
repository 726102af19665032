//! Sans-IO: the tools' schemas, in the part of JSON Schema that all clients accept.

use rmcp::model::JsonObject;
use serde_json::{Value, json};

/// The keys of an answer with their JSON types; `?` after a type permits null.
pub(super) type Keys = &'static [(&'static str, &'static str)];

/// Removes formats such as `uint64`, which Ajv refuses, and `additionalProperties: false`, which
/// crashes google-genai. A call with an unknown argument is still refused.
pub(super) fn make_portable(schema: &mut JsonObject) {
    schema.retain(|key, value| match key.as_str() {
        "format" => !value.is_string(),
        "additionalProperties" => !value.is_boolean(),
        _ => true,
    });
    schema
        .values_mut()
        .filter_map(Value::as_object_mut)
        .for_each(make_portable);
}

/// The schema of an answer. It permits further keys, which a newer daemon may send.
pub(super) fn of_answer(keys: Keys) -> JsonObject {
    let properties = keys.iter().map(|(key, kind)| match kind.strip_suffix('?') {
        Some(kind) => (*key, json!({"type": [kind, "null"]})),
        None => (*key, json!({"type": kind})),
    });
    JsonObject::from_iter([
        ("type".to_owned(), json!("object")),
        ("properties".to_owned(), properties.collect()),
    ])
}

/// Turns `20.0` into `20`: both are integers in JSON Schema, but not for serde.
pub(super) fn normalize_integers(arguments: &mut JsonObject) {
    for value in arguments.values_mut().filter(|value| value.is_f64()) {
        if let Some(number) = value
            .as_f64()
            .filter(|number| *number >= 0.0 && number.fract() == 0.0)
        {
            *value = json!(number as u64);
        }
    }
}
