//! `add`: imports a multipart form of files, directories and symlinks, and streams progress events.

mod backlog;

use std::{future::ready, sync::Once};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, Version},
    response::Response,
};
use futures::{StreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{
    Cid, HasKind, Hash,
    dag::{Chunking, ImportParams, Layout, cids::CidText, unixfs::Attributes},
};
use ipfs_kit_ipfs::content::{
    AddEvent as Event, AddEventFilter, AddOptions, Added, Content,
    mfs::{CpOptions, FilesPath},
};
use ipfs_kit_node::Node;

use super::{
    content,
    form::{self, Form, Part},
    part,
};
use crate::http::{HttpError, UploadChecks, model::AddEvent, params::Params, reply};
use backlog::Backlog;

/// The capacity of the queue of events to the client.
const EVENT_QUEUE: usize = 64;
/// The default `inline-limit`: blocks up to this size are embedded in identity CIDs when `inline`
/// is set.
const DEFAULT_INLINE_BYTES: usize = 32;
/// The longest symlink target.
const MAX_TARGET_BYTES: usize = 4096;
/// Kubo's options for announcing content at once, which this node accepts and ignores.
const FAST_PROVIDE_OPTIONS: [&str; 3] =
    ["fast-provide-root", "fast-provide-dag", "fast-provide-wait"];

/// Adds the files of the form.
pub(crate) async fn add(
    State(node): State<Node>,
    checks: UploadChecks,
    params: Params,
    version: Version,
    headers: HeaderMap,
    form: Form,
) -> Result<Response<Body>, HttpError> {
    let content = content(&node, &params)?;
    let (sender, events) = mpsc::channel(EVENT_QUEUE);
    let (outcome_tx, outcome_rx) = oneshot::channel();

    let mut options = options(&params, &node.config().import)?;
    options.events = Some(sender);
    let progress = params.flag("progress")?.unwrap_or(false);
    let silent = params.flag("silent")?.unwrap_or(false);
    let wrapped = options.wrap;
    let text = params.cid_text()?;
    let to_files = to_files(&params, &options)?;
    let pusher = params
        .flag("for-push")?
        .unwrap_or(false)
        .then(|| node.clone());
    // `roots-only` is not in Kubo: it omits the events of files below the roots.
    options.news = match (params.flag("roots-only")?.unwrap_or(false), progress) {
        (true, _) => AddEventFilter::Roots,
        (false, true) => AddEventFilter::All,
        (false, false) => AddEventFilter::Added,
    };

    let passed = (!options.only_hash).then(|| checks.clone());
    let lines = ReceiverStream::new(events).filter_map(move |event| {
        // The client may pin a root as soon as it has read its line.
        if let (Some(checks), Event::Added(added)) = (&passed, &event)
            && !added.path.contains('/')
        {
            checks.remember(added.cid);
        }

        let line = match event {
            Event::Progress { path, bytes } if progress => Some(AddEvent {
                name: path,
                bytes: Some(bytes),
                ..AddEvent::default()
            }),
            Event::Added(added) if !silent => Some(line(*added, wrapped, text)),
            _ => None,
        };
        ready(line.map(Ok))
    });

    let (client, pieces) = mpsc::channel(1);
    let mut backlog = Backlog::new(node.repo().clone(), client);
    let early = backlog::may_respond_early(version, &headers);
    let lines = reply::json_lines(lines).boxed();
    let adding = async move {
        let (added, buffered) = tokio::join!(
            run(content, options, form, checks, to_files, pusher),
            backlog.fill(lines, early)
        );
        buffered?;
        backlog.drain().await?;
        added
    };
    node.tasks()
        .spawn("add", async move { drop(outcome_tx.send(adding.await)) });

    // The outcome follows the last event. A dropped sender means that the daemon has aborted the
    // import.
    let ended = stream::once(outcome_rx).filter_map(|ended| {
        let outcome = ended.unwrap_or_else(|_| Err(HttpError::stopping()));
        ready(outcome.err().map(Err))
    });
    reply::stream(
        reply::StreamType::Lines,
        params.trailers,
        ReceiverStream::new(pieces).map(Ok).chain(ended).boxed(),
    )
    .await
}

fn line(added: Added, wrapped: bool, text: CidText) -> AddEvent {
    // As in Kubo, unnamed content is named by its CID, and the wrapping directory has no name.
    let name = if added.path.is_empty() && !wrapped {
        added.cid.to_string()
    } else {
        added.path
    };
    let mode = added
        .attributes
        .mode
        .filter(|mode| *mode != 0)
        .map(|mode| format!("0{mode:o}"));
    let (mtime, nanos) = added.attributes.mtime.unzip();

    AddEvent {
        name,
        bytes: None,
        hash: Some(text.of(&added.cid)),
        size: Some(added.tsize.to_string()),
        mode,
        mtime,
        mtime_nsecs: nanos.filter(|nanos| *nanos != 0),
    }
}

/// Imports the parts of `form`. With `pusher`, that node's registry holds the roots for a push.
async fn run(
    content: Content,
    options: AddOptions,
    mut form: Form,
    checks: UploadChecks,
    to_files: Option<FilesPath>,
    pusher: Option<Node>,
) -> Result<(), HttpError> {
    // Protects blocks from garbage collection until the files tree or a push holds them.
    let _adding =
        (to_files.is_some() || pusher.is_some()).then(|| content.repo().blocks().adding());

    let mut tree = content.add_tree(options.clone())?;
    let mut has_parts = false;
    let mut has_tree = options.wrap;
    while let Some(part) = form.next_part().await? {
        let head = part::PartHeaders::read(part.headers());
        let path = head.path;
        has_parts = true;
        if to_files.as_ref().is_some_and(FilesPath::names_directory) {
            check_root_name(&path)?;
        }

        match part.media_type().as_deref() {
            // An unnamed directory is the wrapping directory.
            Some("application/x-directory") if path.is_empty() => {}
            Some("application/x-directory") => {
                tree.dir(&path, head.attributes).await?;
                has_tree = true;
            }
            Some("application/symlink") => {
                let target = read_symlink_target(part).await?;
                checks.symlink(&path, &target).await?;
                tree.symlink(&path, head.attributes, &target).await?;
                has_tree = true;
            }
            _ if path.is_empty() && options.wrap => {
                let pieces = checks.file(&path, part.pieces()).await?;
                tree.nameless(head.attributes, pieces).await?;
            }
            _ if path.is_empty() => {
                let pieces = checks.file(&path, part.pieces()).await?;
                content.add_stream(pieces, options.clone()).await?;
                if to_files.is_some() {
                    let message = "to-files: content without a name cannot be put into the files \
                        tree; name it with `--stdin-name`";
                    return Err(HttpError::invalid(message));
                }
            }
            _ => {
                let pieces = checks.file(&path, part.pieces()).await?;
                tree.file(&path, head.attributes, pieces).await?;
                has_tree = true;
            }
        }
    }
    if !has_parts {
        return Err(form::missing("path"));
    }

    if has_tree {
        let roots = tree.finish().await?;
        if let Some(node) = pusher {
            for root in &roots {
                node.registry().expect_push(root.cid, node.tasks()).await?;
            }
        }
        if let Some(to) = to_files {
            for root in &roots {
                copy_to_files(&content, root.cid, &root.path, &to).await?;
            }
        }
    }
    Ok(())
}

/// Rejects a root whose name cannot be expressed as a path of the files tree.
fn check_root_name(path: &[u8]) -> Result<(), HttpError> {
    let name = path.split(|byte| *byte == b'/').next().unwrap_or_default();
    str::from_utf8(name).map(drop).map_err(|_| {
        let name = name.escape_ascii();
        HttpError::invalid(format!(
            "to-files: the name {name} is not UTF-8; give a path that ends with a new name"
        ))
    })
}

/// Copies a root into the files tree: into `to` when it ends with a slash, else to the path `to`.
pub(crate) async fn copy_to_files(
    content: &Content,
    root: Cid,
    name: &str,
    to: &FilesPath,
) -> Result<(), HttpError> {
    let to = if to.names_directory() {
        to.join(name)
    } else {
        to.clone()
    };
    // All its blocks have just been stored.
    let options = CpOptions {
        lazy: true,
        ..CpOptions::default()
    };

    content
        .files()
        .cp(&format!("/ipfs/{root}"), &to, &options, true)
        .await
        .map_err(|error| {
            let message =
                format!("to-files: added {name} as {root}, but failed to copy it there: {error}");
            HttpError::new(error.kind(), message)
        })?;
    Ok(())
}

async fn read_symlink_target(mut part: Part<'_>) -> Result<Vec<u8>, HttpError> {
    let mut out = Vec::new();
    while let Some(piece) = part.chunk().await? {
        if out.len() + piece.len() > MAX_TARGET_BYTES {
            return Err(HttpError::invalid(
                "a symlink's target is over 4096 bytes long",
            ));
        }
        out.extend_from_slice(&piece);
    }
    Ok(out)
}

/// The options of the request, combined as in Kubo; `import` has the node's defaults.
pub(crate) fn options(params: &Params, import: &ImportParams) -> Result<AddOptions, HttpError> {
    for refused in ["nocopy", "fscache"] {
        if params.flag(refused)? == Some(true) {
            return Err(HttpError::invalid(format!(
                "add does not support --{refused}: this node keeps every block in its own store \
                 and has no filestore; remove the option"
            )));
        }
    }

    let given = |name: &str| params.text(name).filter(|text| !text.is_empty());
    let only_hash = params.flag("only-hash")?.unwrap_or(false);
    let wrap = params.flag("wrap-with-directory")?.unwrap_or(false);
    let pin = params.flag("pin")?.unwrap_or(true);
    if given("pin-name").is_some() && !pin {
        return Err(HttpError::invalid(
            "pin-name and pin=false options are not compatible",
        ));
    }

    let set = Attributes {
        mode: mode(params)?,
        mtime: mtime(params)?,
    };
    let preserve_mode = params.flag("preserve-mode")?.unwrap_or(false);
    let preserve_mtime = params.flag("preserve-mtime")?.unwrap_or(false);
    let has_attributes = preserve_mode || preserve_mtime || !set.is_empty();

    for ignored in FAST_PROVIDE_OPTIONS {
        params.flag(ignored)?;
    }
    warn_of_fast_provide(params);

    Ok(AddOptions {
        params: import_params(params, import, has_attributes)?,
        pin: pin && !only_hash,
        pin_name: given("pin-name").map(str::to_owned),
        empty_dirs: params.flag("empty-dirs")?.unwrap_or(true),
        wrap,
        preserve_mode,
        preserve_mtime,
        set,
        only_hash,
        ..AddOptions::default()
    })
}

/// Logs the first request that sets one of [`FAST_PROVIDE_OPTIONS`]. Kubo's replies have no place
/// for a warning.
pub(super) fn warn_of_fast_provide(params: &Params) {
    static WARNED: Once = Once::new();

    let is_set = |option| matches!(params.flag(option), Ok(Some(true)));
    if FAST_PROVIDE_OPTIONS.into_iter().any(is_set) {
        WARNED.call_once(|| {
            warn!(
                "a client has set `fast-provide-*`, which is ignored: pinned roots are announced \
                 in the background; call `routing/provide` to wait for an announcement"
            );
        });
    }
}

/// The `to-files` path in the files tree; empty means the root.
pub(crate) fn to_files(
    params: &Params,
    options: &AddOptions,
) -> Result<Option<FilesPath>, HttpError> {
    let Some(path) = params.text("to-files") else {
        return Ok(None);
    };

    for (other, given) in [
        ("only-hash", options.only_hash),
        ("wrap-with-directory", options.wrap),
    ] {
        if given {
            return Err(HttpError::invalid(format!(
                "{other} and to-files options are not compatible"
            )));
        }
    }

    let path = if path.is_empty() { "/" } else { path };
    Ok(Some(FilesPath::parse(path)?))
}

/// The parameters that determine the CIDs.
fn import_params(
    params: &Params,
    import: &ImportParams,
    has_attributes: bool,
) -> Result<ImportParams, HttpError> {
    let given = |name: &str| params.text(name).filter(|text| !text.is_empty());
    let mut out = match given("profile") {
        Some(profile) => ImportParams::profile(profile)?,
        None => import.clone(),
    };

    // As in Kubo: a hash function other than SHA2-256 needs CIDv1, and CIDv1 implies raw leaves
    // unless a profile sets them.
    let has_profile = given("profile").is_some();
    if let Some(name) = given("hash") {
        out.hash = Hash::parse(name)?;
    }
    match params.number::<u8>("cid-version")? {
        Some(version) => {
            out.cid_version = version;
            if !has_profile {
                out.raw_leaves = version > 0;
            }
        }
        None if out.hash != Hash::Sha2_256 && out.cid_version == 0 => {
            out.cid_version = 1;
            out.raw_leaves |= !has_profile;
        }
        None => {}
    }

    match params.flag("raw-leaves")? {
        Some(true) if has_attributes => {
            let message =
                "raw-leaves can't be used with UnixFS metadata like mode or modification time";
            return Err(HttpError::invalid(message));
        }
        Some(raw) => out.raw_leaves = raw,
        // Only a UnixFS node can store mode and mtime.
        None if has_attributes => out.raw_leaves = false,
        None => {}
    }

    if let Some(chunker) = given("chunker") {
        out.chunker = Chunking::parse(chunker)?;
    }
    match params.flag("trickle")? {
        Some(true) => out.layout = Layout::Trickle,
        Some(false) => out.layout = Layout::Balanced,
        None => {}
    }
    if let Some(links) = params.number("max-file-links")? {
        out.max_file_links = links;
    }
    if let Some(links) = params.number("max-directory-links")? {
        out.max_directory_links = links;
    }
    if let Some(fanout) = params.number("max-hamt-fanout")? {
        out.hamt_fanout = fanout;
    }
    match params.flag("inline")? {
        Some(true) => {
            out.inline = Some(
                params
                    .number("inline-limit")?
                    .unwrap_or(DEFAULT_INLINE_BYTES),
            );
        }
        Some(false) => out.inline = None,
        None => {}
    }

    out.validate()?;
    Ok(out)
}

/// The `mode` for all files; 0 means unset. One with file-type bits only, in Go's notation, means a
/// mode of 0.
fn mode(params: &Params) -> Result<Option<u32>, HttpError> {
    let Some(text) = params.text("mode").filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let invalid = || {
        HttpError::invalid(format!(
            "invalid `mode={text}`: expected a mode such as 0644"
        ))
    };

    // Go's notation: a leading 0 or 0o means octal digits.
    let mode = match (
        text.strip_prefix("0x"),
        text.strip_prefix("0o").or(text.strip_prefix('0')),
    ) {
        (Some(digits), _) => u32::from_str_radix(digits, 16).map_err(|_| invalid())?,
        (None, Some("")) => 0,
        (None, Some(digits)) => u32::from_str_radix(digits, 8).map_err(|_| invalid())?,
        (None, None) => text.parse().map_err(|_| invalid())?,
    };
    Ok((mode != 0).then(|| part::unix_mode(mode)))
}

/// The `mtime` for all files; 0 seconds mean unset.
fn mtime(params: &Params) -> Result<Option<(i64, u32)>, HttpError> {
    let seconds = params
        .number::<i64>("mtime")?
        .filter(|seconds| *seconds != 0);
    let nanos = params
        .number::<u32>("mtime-nsecs")?
        .filter(|nanos| *nanos != 0);

    match (seconds, nanos) {
        (None, Some(_)) => Err(HttpError::invalid(
            "option \"mtime-nsecs\" requires \"mtime\" to be provided as well",
        )),
        // Nanoseconds beyond a second are carried over.
        (Some(seconds), nanos) => {
            let nanos = nanos.unwrap_or(0);
            Ok(Some((
                seconds.saturating_add(i64::from(nanos / 1_000_000_000)),
                nanos % 1_000_000_000,
            )))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use axum::{extract::FromRequestParts, http::Request};

    use super::*;

    async fn params(query: &str) -> Params {
        let (mut parts, ()) = Request::builder()
            .uri(format!("/add?{query}"))
            .body(())
            .unwrap()
            .into_parts();
        Params::from_request_parts(&mut parts, &()).await.unwrap()
    }

    /// The expected values are those of Kubo with these options, or with the profile in its
    /// configuration.
    #[tokio::test]
    async fn a_profile_overrides_raw_leaves_of_the_cid_version() {
        for (query, version, raw_leaves) in [
            ("", 0, false),
            ("cid-version=1", 1, true),
            ("hash=blake3", 1, true),
            ("profile=unixfs-v0-2015&cid-version=1", 1, false),
            ("profile=unixfs-v1-2025&cid-version=0", 0, true),
            ("profile=unixfs-v1-2025", 1, true),
            (
                "profile=unixfs-v1-2025&cid-version=0&raw-leaves=false",
                0,
                false,
            ),
        ] {
            let params =
                import_params(&params(query).await, &ImportParams::default(), false).unwrap();
            assert_eq!(
                (params.cid_version, params.raw_leaves),
                (version, raw_leaves),
                "{query}"
            );
        }
    }

    #[tokio::test]
    async fn modes_are_parsed_in_go_notation() {
        for (text, read) in [
            ("0644", Some(0o644)),
            ("420", Some(0o644)),
            ("0x1a4", Some(0o644)),
            ("040000755", Some(0o4755)),
            ("0", None),
            // Set, so it overrides the mode of each file, but without permission bits.
            ("06000", Some(0)),
        ] {
            assert_eq!(
                mode(&params(&format!("mode={text}")).await).unwrap(),
                read,
                "{text}"
            );
        }
    }
}
