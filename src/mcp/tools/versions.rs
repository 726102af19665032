//! Tools for datasets and models.

use ipfs_kit_client::routes;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::{
    Answer, Effect, Server, Tool,
    page::{Page, Paging, take_list},
};

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new(
            "list_datasets",
            Effect::Reads,
            list,
            "List the datasets or the models with their latest versions, or all versions of one \
             name. A version's `reference` is a path for list_folder and read_file.",
        )
        .with_output(&[("versions", "array"), ("next", "string?")]),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct List {
    /// List the versions of this name
    name: Option<String>,
    /// List models in place of datasets
    #[serde(default)]
    models: bool,
    #[serde(flatten)]
    paging: Paging,
}

async fn list(Server { client, .. }: Server, args: List) -> Answer {
    let kind = ("kind", if args.models { "model" } else { "dataset" });
    let mut reply: Value = match &args.name {
        Some(name) => {
            let query = [kind, ("arg", name)];
            client
                .call(routes::REGISTRY_LOG.read_as::<Value>(), &query)
                .await?
        }
        None => {
            client
                .call(routes::REGISTRY.read_as::<Value>(), &[kind])
                .await?
        }
    };

    let page = Page::new(&args.paging)?.fill(take_list(&mut reply, "versions"));
    let mut answer = page.answer("versions");
    let warnings = take_list(&mut reply, "warnings");
    if !warnings.is_empty() {
        answer["warnings"] = warnings.into();
    }
    Ok(answer)
}
