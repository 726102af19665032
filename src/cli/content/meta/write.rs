//! `meta put` and `meta rm`, and the records that `add` writes.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::{
    import::{REQUEST_BYTES, store},
    show::{rebase, whole},
};
use crate::{
    cli::{Context, Failure},
    http::{
        Client,
        model::{MetaRecord, MetaRecords},
    },
    metadata::{Property, files},
};

#[derive(Args, Debug)]
pub struct PutArgs {
    /// The content that the record describes
    #[arg(value_name = "CID")]
    cid: String,
    /// Name of the file or folder
    #[arg(long)]
    name: Option<String>,
    /// Title
    #[arg(long)]
    title: Option<String>,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Person, organisation or program that made it
    #[arg(long, value_name = "NAME")]
    creator: Option<String>,
    /// Media type, such as application/pdf
    #[arg(long = "type", value_name = "TYPE")]
    media_type: Option<String>,
    /// Size in bytes
    #[arg(long, value_name = "BYTES")]
    size: Option<u64>,
    /// Tag; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// The CIDs of its sources; may be repeated
    #[arg(long, value_name = "CID")]
    derived_from: Vec<String>,
    /// Where a copy is, as a peer ID or a URL; may be repeated [default: this node, if it pins the
    /// CID]
    #[arg(long = "location", value_name = "WHERE")]
    locations: Vec<String>,
    /// Anything else, such as pages=12; may be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    properties: Vec<(String, Property)>,
}

#[derive(Serialize, JsonSchema)]
pub struct RemoveOutput {
    /// CIDs whose records were removed
    removed: Vec<String>,
}

fn property(text: &str) -> Result<(String, Property), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    let value = files::property(value);
    Ok((name.to_owned(), value))
}

pub async fn put(args: PutArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let PutArgs {
        cid,
        name,
        title,
        description,
        creator,
        media_type,
        size,
        tags,
        derived_from,
        locations,
        properties,
    } = args;
    let tags = tags.into_iter().collect();
    let properties = properties.into_iter().collect();
    let author = None;
    let time = None;
    let record = MetaRecord {
        cid,
        name,
        title,
        description,
        creator,
        media_type,
        size,
        tags,
        derived_from,
        locations: locations.into_iter().collect(),
        properties,
        author,
        time,
    };
    let mut stored: MetaRecords = client
        .post_json(
            "/api/v1/meta",
            &MetaRecords {
                records: vec![record],
            },
        )
        .await?;
    rebase(&mut stored.records, context)?;
    let output = stored.records.pop().unwrap_or_default();
    context.show(&output, || whole(&output))
}

/// Adds the name, title, size and tags of each record to this node's record about its CID.
pub async fn extend(client: &Client, additions: Vec<MetaRecord>) -> Result<(), Failure> {
    let me = Some(client.id().await?.id);
    let mut records = Vec::new();
    for MetaRecord {
        cid,
        name,
        title,
        size,
        tags,
        ..
    } in additions
    {
        let known: MetaRecords = client.get_json("/api/v1/meta", &[("arg", &cid)]).await?;
        let mut own = known
            .records
            .into_iter()
            .find(|record| record.author == me)
            .unwrap_or_default();
        own.tags.extend(tags);
        records.push(MetaRecord {
            cid,
            name: own.name.or(name),
            title: title.or(own.title),
            size,
            ..own
        });
    }
    store(records.into_iter().map(Ok), client).await.map(drop)
}

pub async fn rm(cids: Vec<String>, client: &Client, context: &Context) -> Result<(), Failure> {
    remove(client, &cids).await?;
    let output = RemoveOutput { removed: cids };
    context.show(&output, || {
        output
            .removed
            .iter()
            .map(|cid| format!("removed {cid}"))
            .collect::<Vec<_>>()
            .join("\n")
    })
}

/// Removes this node's records, in requests that fit. Each request removes all of its records or
/// none.
async fn remove(client: &Client, cids: &[String]) -> Result<(), Failure> {
    let longest = cids
        .iter()
        .map(|cid| cid.len() + "\"\",".len())
        .max()
        .unwrap_or(1);
    let at_once = (REQUEST_BYTES / longest).max(1);
    for (number, part) in cids.chunks(at_once).enumerate() {
        match client
            .post_json::<serde_json::Value>("/api/v1/meta/rm", &json!({"cids": part}))
            .await
        {
            Err(error) if number > 0 => {
                return Err(Failure::new(format!(
                    "{error}; the first {} records are removed",
                    number * at_once
                )));
            }
            removed => drop(removed?),
        }
    }
    Ok(())
}
