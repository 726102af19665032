//! Tools that read, list, search and add content.

use data_encoding::BASE64;
use futures::{StreamExt, stream};
use rmcp::model::ContentBlock;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use ipfs_kit_client::{AddOptions, Client, routes};
use ipfs_kit_jobs::name_some;

use super::{
    Answer, Effect, Output, Server, Tool, ToolError,
    page::{Page, Paging, take_list},
};
use crate::mcp::location::{self, Found};

/// The bytes that `read_file` returns without a `limit`.
const DEFAULT_BYTES: u64 = 16 * 1024;
const MAX_BYTES: u64 = 64 * 1024;
/// The length of the longest UTF-8 character, so that every read advances.
const MIN_BYTES: u64 = 4;
const PARALLEL_STATS: usize = 50;
const MAX_IMAGE_BYTES: u64 = 1024 * 1024;
/// The types that the models' APIs accept.
const IMAGE_TYPES: [&str; 4] = ["image/jpeg", "image/png", "image/gif", "image/webp"];

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new(
            "read_file",
            Effect::Reads,
            read,
            "Read part of a file, from the network if necessary. Returns `text`, or `base64` if \
             it is not UTF-8 text, the file's `size`, and `next`: the offset of the rest, or null. \
             Without `offset` and `limit`, an image of up to 1 MiB is shown whole.",
        )
        .with_output(&[
            ("cid", "string"),
            ("size", "integer"),
            ("text", "string"),
            ("base64", "string"),
            ("next", "integer?"),
        ]),
        Tool::new(
            "list_folder",
            Effect::Reads,
            list,
            "List the entries of a folder, with CID, type and size.",
        )
        .with_output(&[("entries", "array"), ("next", "string?")]),
        Tool::new(
            "stat",
            Effect::Reads,
            stat,
            "Show the CID, type and size of a path, and the metadata records about it. Also \
             resolves an IPNS name.",
        )
        .with_output(&[
            ("cid", "string"),
            ("type", "string"),
            ("size", "integer?"),
            ("records", "array"),
            ("next", "string?"),
        ]),
        Tool::new(
            "search",
            Effect::Reads,
            search,
            "Find content by its metadata: name, title, description, tags, type, size, \
             properties. It does not search inside files, and finds only content with a record.",
        )
        .with_output(&[
            ("records", "array"),
            ("hints", "array"),
            ("next", "string?"),
        ]),
        Tool::new(
            "add",
            Effect::Adds,
            add,
            "Store a text, or a local file or folder, pin it on this node and return its CID. \
             Peers can then read it: add nothing secret.",
        )
        .with_output(&[("cid", "string"), ("uri", "string"), ("files", "integer")]),
    ]
}

/// Returns `bytes` as a string if they are text. If the file `continues`, an incomplete last
/// character is left for the next read.
pub(crate) fn text(bytes: &[u8], continues: bool) -> Option<&str> {
    let whole = match std::str::from_utf8(bytes) {
        Err(error) if continues && error.error_len().is_none() => &bytes[..error.valid_up_to()],
        _ => bytes,
    };
    std::str::from_utf8(whole)
        .ok()
        .filter(|text| !text.contains('\0'))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Read {
    /// CID, CID/name, /ipns/NAME/name, dataset:NAME@VERSION/name, the same with model:, or a
    /// resource's URI
    path: String,
    /// Offset of the first byte to read
    #[serde(default)]
    offset: u64,
    /// Maximum number of bytes: 16384 by default, at most 65536
    limit: Option<u64>,
}

async fn read(Server { client, .. }: Server, args: Read) -> Result<Output, ToolError> {
    let found = location::find(&client, &args.path).await?;
    let file = &found.stat;
    let size = file.size.ok_or_else(|| {
        ToolError::Refused("this is not a file; for a folder use list_folder".into())
    })?;

    let offset = args.offset.min(size);
    let limit = args
        .limit
        .unwrap_or(DEFAULT_BYTES)
        .clamp(MIN_BYTES, MAX_BYTES);
    let bytes = client
        .cat(&file.cid, offset, Some(limit))
        .await?
        .bytes()
        .await?;

    let as_text = text(&bytes, limit < size - offset);
    let (key, value, length) = match as_text {
        Some(text) => ("text", text.to_owned(), text.len()),
        None => ("base64", BASE64.encode(&bytes), bytes.len()),
    };
    let end = offset + length as u64;
    let answer =
        json!({"cid": file.cid, "size": size, key: value, "next": (end < size).then_some(end)});
    let mut output = Output::from(found.annotate(answer));

    let may_show =
        as_text.is_none() && offset == 0 && args.limit.is_none() && size <= MAX_IMAGE_BYTES;
    let image_type = infer::get(&bytes)
        .map(|kind| kind.mime_type())
        .filter(|kind| IMAGE_TYPES.contains(kind));
    if may_show && let Some(image_type) = image_type {
        output.content = Some(show_image(&client, &found, image_type).await?);
    }
    Ok(output)
}

async fn show_image(
    client: &Client,
    image: &Found,
    mime_type: &str,
) -> Result<Vec<ContentBlock>, ToolError> {
    let bytes = client
        .cat(&image.stat.cid, 0, Some(MAX_IMAGE_BYTES))
        .await?
        .bytes()
        .await?;
    let caption = image.annotate(json!({"cid": image.stat.cid, "size": image.stat.size}));
    Ok(vec![
        ContentBlock::text(caption.to_string()),
        ContentBlock::image(BASE64.encode(&bytes), mime_type),
    ])
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct List {
    /// CID, CID/name, /ipns/NAME/name, dataset:NAME@VERSION/name, the same with model:, or a
    /// resource's URI
    path: String,
    #[serde(flatten)]
    paging: Paging,
}

async fn list(Server { client, .. }: Server, args: List) -> Answer {
    let folder = location::find(&client, &args.path).await?;
    if folder.stat.size.is_some() {
        return Err(ToolError::Refused("this is a file; use read_file".into()));
    }

    let page = entries(&client, folder.stat.cid.clone(), &args.paging).await?;
    Ok(folder.annotate(page.answer("entries")))
}

/// Lists one page of a folder. Only that page's entries are fetched; an entry that cannot be
/// fetched has an `error`.
pub(in crate::mcp) async fn entries(
    client: &Client,
    path: String,
    paging: &Paging,
) -> Result<Page, ToolError> {
    let mut page = Page::new(paging)?;
    let mut listing = client.ls(&[path], false).await?;
    while let Some((_, link)) = listing.next().await? {
        if !page.push(json!({"name": link.name, "cid": link.hash})) {
            break;
        }
    }

    let describe = |mut entry: Value| async move {
        match client.stat(entry["cid"].as_str().unwrap_or_default()).await {
            Ok(stat) => {
                entry["type"] = json!(stat.kind);
                entry["size"] = json!(stat.size);
            }
            Err(error) => entry["error"] = error.to_string().into(),
        }
        entry
    };
    page.items = stream::iter(page.items)
        .map(describe)
        .buffered(PARALLEL_STATS)
        .collect()
        .await;
    Ok(page)
}

async fn stat(Server { client, .. }: Server, args: List) -> Answer {
    let target = location::find(&client, &args.path).await?;
    let mut found: Value = client
        .call(
            routes::META.read_as::<Value>(),
            &[("arg", &target.stat.cid)],
        )
        .await?;
    let page = Page::new(&args.paging)?.fill(take_list(&mut found, "records"));

    let mut answer = target.annotate(json!(target.stat));
    answer["records"] = page.items.into();
    answer["next"] = page.next.into();
    Ok(answer)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Search {
    /// Words and conditions, joined by spaces, `or`, `not`:
    /// `annual tag=report type=image/* size>10MiB time>7d`
    query: String,
    #[serde(flatten)]
    paging: Paging,
}

async fn search(Server { client, .. }: Server, args: Search) -> Answer {
    let page = Page::new(&args.paging)?;
    let limit = page.needed().to_string();
    let mut found: Value = client
        .call(
            routes::META_QUERY.read_as::<Value>(),
            &[("q", &args.query), ("limit", &limit)],
        )
        .await?;

    let mut answer = page
        .fill(take_list(&mut found, "records"))
        .answer("records");
    answer["hints"] = take_list(&mut found, "hints").into();
    Ok(answer)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Add {
    /// The content of a new file
    text: Option<String>,
    /// Instead of `text`: a file or folder below one that the operator has allowed; hidden files
    /// and those that a .ipfsignore names are left out
    local_path: Option<String>,
    /// Name of the pin, which list_pins shows
    name: Option<String>,
}

async fn add(
    Server {
        client,
        permissions,
    }: Server,
    args: Add,
) -> Answer {
    let mut options = AddOptions {
        pin_name: args.name,
        ..AddOptions::default()
    };
    options.walk.recursive = true;

    let added = match (args.text, args.local_path) {
        (Some(text), None) => client.add_bytes(text.as_bytes(), &options).await?,
        (None, Some(path)) => {
            client
                .add(&permissions.folders.resolve(&path)?, &options, |_| ())
                .await?
        }
        _ => {
            return Err(ToolError::Refused(
                "pass either `text` or `local_path`".into(),
            ));
        }
    };

    let uri = format!("ipfs://{}", added.cid);
    let mut answer = json!({"cid": added.cid, "uri": uri, "files": added.files});
    let left_out = [added.left_out.hidden, added.left_out.ignored].concat();
    let omissions = [
        ("hidden or ignored files", left_out),
        ("the targets of links", added.left_out.link_targets),
    ];
    let warnings: Vec<_> = omissions
        .iter()
        .filter(|(_, paths)| !paths.is_empty())
        .map(|(what, paths)| format!("left out {what}: {}", name_some(paths)))
        .collect();
    if !warnings.is_empty() {
        answer["warnings"] = json!(warnings);
    }
    Ok(answer)
}
