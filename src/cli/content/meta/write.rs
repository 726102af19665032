//! `meta put` and `meta rm`, and the records that `add` writes.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_metadata::{Property, files};
use ipfs_kit_server::http::{
    model::{MetaRecord, MetaRecords},
    rest::metadata::{MetaRemoval, MetaWrite},
};

use super::{
    import::{REQUEST_BYTES, store},
    show::{details, rebase},
};
use crate::cli::{Context, Failure, output::lines};

#[derive(Args, Debug)]
pub(super) struct PutArgs {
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
    /// Person, organisation or program that created the content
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
    /// CID that the content was derived from; may be repeated
    #[arg(long, value_name = "CID")]
    derived_from: Vec<String>,
    /// Where a copy is, as a peer ID or a URL; may be repeated [default: this node, if it pins the
    /// CID]
    #[arg(long = "location", value_name = "WHERE")]
    locations: Vec<String>,
    /// A custom property, such as pages=12; may be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    properties: Vec<(String, Property)>,
    /// Replace the whole record, and so remove the fields that are not given
    #[arg(long)]
    replace: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RemoveOutput {
    /// CIDs whose records were removed
    removed: Vec<String>,
}

fn property(text: &str) -> Result<(String, Property), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let value = files::property(value);
    Ok((name.to_owned(), value))
}

pub(super) async fn put(args: PutArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let mut record = MetaRecord::default();
    record.cid = args.cid;
    record.name = args.name;
    record.title = args.title;
    record.description = args.description;
    record.creator = args.creator;
    record.media_type = args.media_type;
    record.size = args.size;
    record.tags = args.tags.into_iter().collect();
    record.derived_from = args.derived_from;
    record.locations = args.locations.into_iter().collect();
    record.properties = args.properties.into_iter().collect();
    let request = MetaWrite {
        records: vec![record],
        replace: args.replace,
    };
    let mut stored: MetaRecords = client.post(routes::META_SET, &request).await?;

    rebase(&mut stored.records, context)?;
    let output = stored.records.pop().unwrap_or_default();
    context.show(&output, || details(&output))
}

/// Adds the name, title, size and tags of each record to this node's record about its CID.
pub(crate) async fn extend(client: &Client, additions: Vec<MetaRecord>) -> Result<(), Failure> {
    let own_id = Some(client.id().await?.id);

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
        let known: MetaRecords = client.call(routes::META, &[("arg", &cid)]).await?;
        let mut own = known
            .records
            .into_iter()
            .find(|record| record.author == own_id)
            .unwrap_or_default();

        own.tags.extend(tags);
        own.cid = cid;
        own.name = own.name.or(name);
        own.title = title.or(own.title);
        own.size = size;
        records.push(own);
    }

    store(records.into_iter().map(Ok), false, client)
        .await
        .map(drop)
}

pub(super) async fn rm(
    cids: Vec<String>,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    remove(client, &cids).await?;
    let output = RemoveOutput { removed: cids };
    context.show(&output, || {
        lines(&output.removed, |cid| format!("removed {cid}"))
    })
}

/// Removes this node's records, in batches of at most [`REQUEST_BYTES`]. Each batch is atomic.
async fn remove(client: &Client, cids: &[String]) -> Result<(), Failure> {
    let longest = cids
        .iter()
        .map(|cid| cid.len() + "\"\",".len())
        .max()
        .unwrap_or(1);
    let batch_size = (REQUEST_BYTES / longest).max(1);

    for (number, batch) in cids.chunks(batch_size).enumerate() {
        match client
            .post(
                routes::META_RM,
                &MetaRemoval {
                    cids: batch.to_vec(),
                },
            )
            .await
        {
            Err(error) if number > 0 => {
                return Err(Failure::new(format!(
                    "{error}; the first {} records were removed",
                    number * batch_size
                )));
            }
            Err(error) => return Err(error.into()),
            Ok(_) => {}
        }
    }
    Ok(())
}
