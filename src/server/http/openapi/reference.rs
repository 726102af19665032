//! Writes the routes of `docs/reference/http.md` from the table, and checks that the page is
//! current.

use std::fmt::Write;

use serde_json::Value;

use super::document::document;
use crate::http::route::{Dialect, ReplyBody, RequestBody, Route, table};

const BEGIN: &str = "<!-- routes: written by `UPDATE_DOCS=1 cargo test --lib http_page` -->\n";
const END: &str = "\n<!-- end of routes -->";

fn routes(document: &Value) -> String {
    let mut text = String::new();
    for (heading, is_kubo) in [
        ("Routes that Kubo does not have", false),
        ("Routes under `/api/v0`", true),
    ] {
        writeln!(text, "\n## {heading}").unwrap();

        for tag in document["tags"].as_array().unwrap() {
            let is_here = |route: &&Route| {
                tag["name"] == route.group && (Dialect::of(route.path) == Dialect::Kubo) == is_kubo
            };
            let rows: String = table()
                .iter()
                .filter(is_here)
                .map(|route| row(document, route))
                .collect();

            if !rows.is_empty() {
                let head = "| route | scope | does | takes | replies |\n|---|---|---|---|---|";
                write!(
                    text,
                    "\n### {}\n\n{head}\n{rows}",
                    tag["name"].as_str().unwrap()
                )
                .unwrap();
            }
        }
    }
    text
}

fn row(document: &Value, route: &Route) -> String {
    let path = route.path;
    let operation = &document["paths"][&path][route.method.as_str().to_lowercase()];
    let cells = [
        format!("`{} {path}`", route.method),
        route.scope_text(),
        format!("{}. {}", route.summary, route.notes.join(" ")),
        inputs(route, operation).join("<br>"),
        reply(document, route, operation),
    ];

    format!(
        "| {} |\n",
        cells
            .map(|cell| cell.trim().replace('\n', " ").replace('|', "\\|"))
            .join(" | ")
    )
}

fn inputs(route: &Route, operation: &Value) -> Vec<String> {
    let input = |name: &str, is_required: bool, about: &str| {
        let bold = if is_required { "**" } else { "" };
        format!("{bold}`{name}`{bold}: {}", about.trim_end_matches('.'))
    };

    let mut inputs = Vec::new();
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    for (name, key) in schema["properties"].as_object().into_iter().flatten() {
        let is_required = schema["required"]
            .as_array()
            .is_some_and(|all| all.iter().any(|other| other == name));
        inputs.push(input(
            name,
            is_required,
            key["description"].as_str().unwrap_or_default(),
        ));
    }

    match route.body {
        Some(RequestBody::Files) => inputs.push("Files in a form".into()),
        Some(RequestBody::Bytes) => inputs.push("Bytes".into()),
        _ => {}
    }
    inputs.extend(
        route
            .params
            .iter()
            .map(|param| input(&format!("?{}", param.name), param.is_required, param.about)),
    );
    inputs
}

fn reply(document: &Value, route: &Route, operation: &Value) -> String {
    let mut keys = Vec::new();
    let success = operation["responses"]
        .get("202")
        .unwrap_or(&operation["responses"]["200"]);
    for media in success["content"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.values())
    {
        top_keys(document, &media["schema"], &mut keys);
    }

    let form = |reply: &ReplyBody| match reply {
        ReplyBody::Json(_)
            if operation["responses"]["200"]["content"]["application/json"]["schema"]["type"]
                == "array" =>
        {
            "list"
        }
        ReplyBody::Json(_) => "object",
        ReplyBody::Lines(_) if route.is_endless => "lines without end",
        ReplyBody::Lines(_) => "lines",
        ReplyBody::Events(_) => "server-sent events",
        ReplyBody::Bytes(_) => "bytes",
        ReplyBody::WebSocket => "WebSocket",
    };
    let mut forms: Vec<_> = route.replies.iter().map(form).collect();
    forms.dedup();

    if keys.is_empty() {
        forms.join(" or ")
    } else {
        format!("{}: `{}`", forms.join(" or "), keys.join("`, `"))
    }
}

/// Collects the top-level keys of `schema`, following references, lists and alternatives.
fn top_keys<'a>(document: &'a Value, schema: &'a Value, keys: &mut Vec<&'a str>) {
    let target = schema["$ref"]
        .as_str()
        .and_then(|reference| document.pointer(&reference[1..]));
    let alternatives = ["oneOf", "anyOf"]
        .into_iter()
        .filter_map(|name| schema[name].as_array())
        .flatten();
    for inner in target
        .into_iter()
        .chain(schema.get("items"))
        .chain(alternatives)
    {
        top_keys(document, inner, keys);
    }

    for (key, _) in schema["properties"].as_object().into_iter().flatten() {
        if !keys.contains(&key.as_str()) {
            keys.push(key);
        }
    }
}

#[test]
fn http_page_is_current() {
    let file = test_support::checkout().join("docs/reference/http.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let before = page.split_once(BEGIN).unwrap().0;
    let after = page.split_once(END).unwrap().1;
    let wanted = format!("{before}{BEGIN}{}{END}{after}", routes(&document()));

    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&file, &wanted).unwrap();
    } else {
        assert!(
            page == wanted,
            "run: UPDATE_DOCS=1 cargo test --lib http_page"
        );
    }
}
