//! `config KEY [VALUE]`: Kubo's form of the command, with Kubo's keys.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use ipfs_kit_client::routes;
use ipfs_kit_server::http::rpc::config::ConfigField;

use crate::cli::{Context, Failure, Need, reach};

#[derive(Args, Debug)]
pub(super) struct KuboArgs {
    /// A key of Kubo's configuration, such as Addresses.API, to show or change in place of a
    /// command
    #[arg(required = true, value_parser = kubo_key)]
    key: Option<String>,
    /// New value for the key
    value: Option<String>,
    /// Parse the value as JSON
    #[arg(long, alias = "bool", requires = "key")]
    json: bool,
}

#[derive(Serialize, JsonSchema)]
struct FieldOutput {
    /// Kubo's key
    key: String,
    /// Value of the key
    value: Value,
}

/// Accepts only capitalized keys, so that a mistyped subcommand is still a usage error.
fn kubo_key(text: &str) -> Result<String, &'static str> {
    if text.starts_with(|first: char| first.is_ascii_uppercase()) {
        Ok(text.into())
    } else {
        Err("expected get, set, show, save, check, or one of Kubo's keys, such as Addresses.API")
    }
}

pub(super) async fn run(args: KuboArgs, context: &Context) -> Result<(), Failure> {
    let words = args
        .key
        .iter()
        .chain(&args.value)
        .map(|word| ("arg", word.as_str()));
    let query: Vec<_> = words.chain(args.json.then_some(("json", "true"))).collect();

    let need = match args.value {
        Some(_) => Need::Write,
        None => Need::Repo,
    };
    let node = reach::node(context, need).await?;
    let ConfigField { key, value, notes } = node.client().call(routes::CONFIG, &query).await?;
    node.close().await;

    for note in &notes {
        context.note(note);
    }
    let output = FieldOutput { key, value };
    context.show(&output, || match &output.value {
        _ if args.value.is_some() => String::new(),
        Value::String(text) => text.clone(),
        value => format!("{value:#}"),
    })
}
