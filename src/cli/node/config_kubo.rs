//! `config KEY [VALUE]`: Kubo's form of the command, with Kubo's keys.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::{
    cli::{Context, Failure, Need, reach},
    http::rpc::config::ConfigField,
};

#[derive(Args, Debug)]
pub struct KuboArgs {
    /// A key of Kubo's configuration, such as Addresses.API, to show or change in place of a
    /// command
    #[arg(required = true, value_parser = kubo_key)]
    key: Option<String>,
    /// Its new value
    value: Option<String>,
    /// The value is JSON
    #[arg(long, alias = "bool", requires = "key")]
    json: bool,
}

#[derive(Serialize, JsonSchema)]
struct FieldOutput {
    /// Kubo's key
    key: String,
    /// Its value
    value: Value,
}

/// Keeps a mistyped command a usage error.
fn kubo_key(text: &str) -> Result<String, &'static str> {
    let is_key = text.starts_with(|first: char| first.is_ascii_uppercase());
    is_key
        .then(|| text.into())
        .ok_or("give get, set, show, save, check, or one of Kubo's keys, such as Addresses.API")
}

pub async fn run(args: KuboArgs, context: &Context) -> Result<(), Failure> {
    let words = args
        .key
        .iter()
        .chain(&args.value)
        .map(|word| ("arg", word.as_str()));
    let query: Vec<_> = words.chain(args.json.then_some(("json", "true"))).collect();
    let node = reach::node(context, Need::Repo).await?;
    let ConfigField { key, value, notes } = node
        .client()
        .call_kubo("/api/v0/config", &query)
        .await?
        .json()
        .await?;
    node.close().await;
    notes.iter().for_each(|note| context.note(note));
    let output = FieldOutput { key, value };
    context.show(&output, || match &output.value {
        _ if args.value.is_some() => String::new(),
        Value::String(text) => text.clone(),
        value => format!("{value:#}"),
    })
}
