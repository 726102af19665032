//! `ipfs://`, `ipns://`, `dataset://` and `model://` resources. Listing them returns the node's
//! pins.

use data_encoding::BASE64;
use rmcp::{
    ErrorData,
    model::{
        ListResourceTemplatesResult, ListResourcesResult, ReadResourceResult, Resource,
        ResourceContents, ResourceTemplate,
    },
};

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_client::Client;

use super::{
    ToolError, location,
    tools::{content, page::Paging, pins},
};

/// Largest file that is served as a resource.
const MAX_BYTES: u64 = 1024 * 1024;

impl From<ToolError> for ErrorData {
    fn from(error: ToolError) -> ErrorData {
        let kind = match &error {
            ToolError::Node(error) => error.kind(),
            ToolError::Refused(_) => Kind::Invalid,
            ToolError::NoDaemon(_) => Kind::Offline,
        };
        match kind {
            Kind::NotFound => ErrorData::resource_not_found(error.to_string(), None),
            Kind::Invalid => ErrorData::invalid_params(error.to_string(), None),
            _ => ErrorData::internal_error(error.to_string(), None),
        }
    }
}

pub(super) fn templates() -> ListResourceTemplatesResult {
    ListResourceTemplatesResult::with_all_items(vec![
        ResourceTemplate::new("ipfs://{+path}", "content")
            .with_description("A file or folder: CID or CID/name"),
        ResourceTemplate::new("ipns://{+path}", "named")
            .with_description("A file or folder below an IPNS name or a domain"),
        ResourceTemplate::new("dataset://{+path}", "dataset")
            .with_description("NAME@VERSION or NAME@VERSION/name"),
        ResourceTemplate::new("model://{+path}", "model")
            .with_description("NAME@VERSION or NAME@VERSION/name"),
    ])
}

pub(super) async fn list(
    client: &Client,
    cursor: Option<String>,
) -> Result<ListResourcesResult, ToolError> {
    let paging = Paging {
        cursor,
        limit: None,
    };
    let page = pins::of_node(client, None, &paging).await?;

    let resources = page.items.iter().filter_map(|pin| {
        let cid = pin["cid"].as_str()?;
        let name = pin["name"].as_str().filter(|name| !name.is_empty());
        Some(Resource::new(format!("ipfs://{cid}"), name.unwrap_or(cid)))
    });
    let mut result = ListResourcesResult::with_all_items(resources.collect());
    result.next_cursor = page.next;
    Ok(result)
}

pub(super) async fn read(client: &Client, uri: &str) -> Result<ReadResourceResult, ToolError> {
    let path = location::of_uri(uri).ok_or_else(|| {
        ToolError::Refused("invalid URI: expected ipfs://, ipns://, dataset:// or model://".into())
    })?;
    let stat = location::find(client, &path).await?.stat;

    let contents = match stat.size {
        None => {
            let page = content::entries(client, stat.cid, &Paging::default()).await?;
            ResourceContents::text(page.answer("entries").to_string(), uri)
                .with_mime_type("application/json")
        }
        Some(size) if size > MAX_BYTES => {
            return Err(ToolError::Refused(format!(
                "the file has {size} bytes, but a resource is limited to 1 MiB; use read_file"
            )));
        }
        Some(_) => {
            let bytes = client
                .cat(&stat.cid, 0, Some(MAX_BYTES))
                .await?
                .bytes()
                .await?;
            let media_type = mime_guess::from_path(&path)
                .first_raw()
                .or(infer::get(&bytes).map(|found| found.mime_type()));
            match content::text(&bytes, false) {
                Some(text) => ResourceContents::text(text, uri)
                    .with_mime_type(media_type.unwrap_or("text/plain")),
                None => ResourceContents::blob(BASE64.encode(&bytes), uri)
                    .with_mime_type(media_type.unwrap_or("application/octet-stream")),
            }
        }
    };
    Ok(ReadResourceResult::new(vec![contents]))
}
