//! `files/…`: commands on the files tree (MFS).

use axum::{Json, body::Body, extract::State, response::Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Codec, Hash,
    dag::{DagPath, cids::CidText, unixfs::Attributes},
    heavy, time,
};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::{
    content::{
        ContentError, EntryKind,
        mfs::{
            CpOptions, DirOptions, FilesEntry, FilesPath, FilesStat, Mfs, NodeStyle, WriteMode,
            WriteOptions,
        },
    },
    names::ContentPath,
};
use ipfs_kit_node::Node;

use super::{
    content,
    form::{self, Args, Form},
};
use crate::http::{
    HttpError, UploadChecks,
    model::files::{FlushReply, LsEntry, LsReply, MODE_DIR, MODE_SYMLINK, StatReply, go_mode},
    params::Params,
    paths,
    reply::{self, StreamType},
    route::{Route, Scope},
};

/// The maximum number of directory entries in one chunk of a listing.
const LS_CHUNK: usize = 512;

/// The default `format` that Kubo's command line sends with `files/stat`.
const STAT_FORMAT: &str = "<hash>\nSize: <size>\nCumulativeSize: <cumulsize>\n\
    ChildBlocks: <childs>\nType: <type>\nMode: <mode> (<mode-octal>)\nMtime: <mtime>";

type EmptyReply = Result<(), HttpError>;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/files/stat",
            Scope::Read,
            "Show the CID, type and size of a path",
            stat,
        )
        .arg("The path")
        .flag("with-local", "Measure how much of it is in the repo"),
        Route::post("/api/v0/files/ls", Scope::Read, "List a directory", ls)
            .arg("The path; `/` by default")
            .optional()
            .flag("long", "Include CIDs, types and sizes")
            .json::<LsReply>(),
        Route::post("/api/v0/files/read", Scope::Read, "Read a file", read)
            .arg("The path")
            .number("offset", "First byte")
            .number("count", "Maximum number of bytes")
            .bytes("text/plain"),
        Route::post(
            "/api/v0/files/write",
            Scope::Write,
            "Write to a file",
            write,
        )
        .arg("The path")
        .number("offset", "First byte")
        .number("count", "Maximum number of bytes")
        .flag("create", "Create the file if it is missing")
        .flag("truncate", "Empty the file first")
        .flag(
            "append",
            "Write at the file's end instead of at `offset`; not in Kubo",
        )
        .flag("exclusive", "Fail if the file exists; not in Kubo")
        .flag("raw-leaves", "Store leaves as raw blocks")
        .flag("parents", "Create missing parent directories")
        .number("cid-version", "CID version of new nodes")
        .text("hash", "Hash function of new nodes")
        .flag("flush", "Make the change durable; true by default")
        .upload(),
        Route::post(
            "/api/v0/files/mkdir",
            Scope::Write,
            "Create a directory",
            mkdir,
        )
        .arg("The path")
        .flag("parents", "Create missing parent directories")
        .number("cid-version", "CID version of new nodes")
        .text("hash", "Hash function of new nodes")
        .flag("flush", "Make the change durable; true by default"),
        Route::post(
            "/api/v0/files/cp",
            Scope::Write,
            "Copy content into or within the tree",
            cp,
        )
        .args("Source and destination")
        .flag("force", "Replace an existing file")
        .flag(
            "lazy",
            "Fetch blocks only when they are read; true by default; not in Kubo",
        )
        .flag("parents", "Create missing parent directories")
        .flag("flush", "Make the change durable; true by default"),
        Route::post(
            "/api/v0/files/mv",
            Scope::Write,
            "Move a file or directory",
            mv,
        )
        .args("Source and destination")
        .flag("parents", "Create missing parent directories")
        .flag("flush", "Make the change durable; true by default"),
        Route::post(
            "/api/v0/files/rm",
            Scope::Write,
            "Remove files or directories",
            rm,
        )
        .args("The paths")
        .flag("recursive", "Remove directories too")
        .flag("force", "Also ignore missing paths")
        .flag(
            "only-empty",
            "Remove only directories without entries; not in Kubo",
        ),
        Route::post(
            "/api/v0/files/flush",
            Scope::Write,
            "Make all changes durable",
            flush,
        )
        .arg("The path whose CID is returned")
        .optional(),
        Route::post(
            "/api/v0/files/chcid",
            Scope::Write,
            "Change a directory's CID version or hash",
            chcid,
        )
        .arg("The path")
        .optional()
        .number("cid-version", "CID version of new nodes")
        .text("hash", "Hash function of new nodes"),
        Route::post(
            "/api/v0/files/chmod",
            Scope::Write,
            "Set permissions",
            chmod,
        )
        .args("Octal mode and path"),
        Route::post(
            "/api/v0/files/touch",
            Scope::Write,
            "Set the modification time",
            touch,
        )
        .arg("The path")
        .integer("mtime", "Modification time in seconds since 1970")
        .number("mtime-nsecs", "Nanoseconds of `mtime`"),
        Route::post(
            "/api/v0/files/chroot",
            Scope::Admin,
            "Replace the root of the tree",
            chroot,
        )
        .arg("CID of the new root; an empty directory by default")
        .optional()
        .flag("confirm", "Must be true")
        .required(),
    ]
}

fn files(node: &Node, params: &Params) -> Result<Mfs, HttpError> {
    Ok(content(node, params)?.files())
}

/// The argument at an index.
fn arg<'a>(params: &'a Params, at: usize, what: &str) -> Result<&'a str, HttpError> {
    params
        .args()
        .nth(at)
        .ok_or_else(|| HttpError::usage(format!("argument \"{what}\" is required")))
}

fn path(params: &Params, at: usize, what: &str) -> Result<FilesPath, HttpError> {
    Ok(FilesPath::parse(arg(params, at, what)?).map_err(ContentError::from)?)
}

/// Resolves a source below a name or a version to an `/ipfs/` path; `None` for any other source. An entry of the
/// tree's own `/ipns` folder takes precedence.
async fn resolve_name(
    node: &Node,
    params: &Params,
    source: &str,
) -> Result<Option<String>, HttpError> {
    let in_tree = !is_named(source)
        || source.starts_with('/')
            && (ContentPath::parse(source).is_err()
                || files(node, params)?.stat(source, false).await.is_ok());
    if in_tree {
        return Ok(None);
    }

    let path = paths::resolve_files(node, params, source).await?;
    Ok(Some(path.to_string()))
}

/// Whether a source begins with a name, a version, or a CID that may be the id of a version.
fn is_named(source: &str) -> bool {
    let is_cbor = |path: DagPath| path.root.codec() == Codec::DagCbor.code();
    ContentPath::is_named(source)
        || is_reference(source)
        || DagPath::parse(source).is_ok_and(is_cbor)
}

/// Source and destination. js-ipfs took several sources; here the second would be mistaken for the
/// destination.
fn source_and_dest(params: &Params) -> Result<(&str, FilesPath), HttpError> {
    let source = arg(params, 0, "source")?;
    let dest = path(params, 1, "dest")?;
    match params.args().count() {
        2 => Ok((source, dest)),
        count => Err(HttpError::invalid(format!(
            "expected one source and one destination, got {count} paths; send one request for \
             each source"
        ))),
    }
}

/// A flag with several names.
fn flag(params: &Params, names: &[&str], default: bool) -> Result<bool, HttpError> {
    for name in names {
        if let Some(value) = params.flag(name)? {
            return Ok(value);
        }
    }
    Ok(default)
}

/// A byte count with several names.
fn bytes(params: &Params, names: &[&str], what: &str) -> Result<Option<u64>, HttpError> {
    for name in names {
        if let Some(number) = params.number::<i64>(name)? {
            let negative = |_| HttpError::invalid(format!("cannot have a negative {what}"));
            return u64::try_from(number).map(Some).map_err(negative);
        }
    }
    Ok(None)
}

fn wants_flush(params: &Params) -> Result<bool, HttpError> {
    flag(params, &["flush", "f"], true)
}

/// The CID version and hash function of new nodes, if given. As in Kubo, a hash function implies
/// CIDv1.
fn style(params: &Params) -> Result<Option<NodeStyle>, HttpError> {
    let version = match params.number::<u8>("cid-version")? {
        None => params.number::<u8>("cid-ver")?,
        version => version,
    };
    let function = params
        .text("hash")
        .filter(|name| !name.is_empty())
        .map(Hash::parse)
        .transpose()?;
    if version.is_none() && function.is_none() {
        return Ok(None);
    }

    let cid_version = if function.is_some() {
        version.unwrap_or(1).max(1)
    } else {
        version.unwrap_or(0)
    };
    Ok(Some(NodeStyle {
        cid_version,
        hash: function.unwrap_or(Hash::Sha2_256),
    }))
}

/// The mode and modification time, as sent by kubo-rpc-client.
fn attributes(params: &Params) -> Result<Option<Attributes>, HttpError> {
    let mode = params
        .text("mode")
        .filter(|text| !text.is_empty())
        .map(octal)
        .transpose()?;
    let nanos = params.number::<u32>("mtime-nsecs")?.unwrap_or(0);
    let mtime = params
        .number::<i64>("mtime")?
        .map(|seconds| (seconds, nanos));
    let attributes = Attributes { mode, mtime };
    Ok((!attributes.is_empty()).then_some(attributes))
}

fn octal(text: &str) -> Result<u32, HttpError> {
    let bad = |_| {
        HttpError::invalid(format!(
            "invalid mode `{text}`: expected an octal number such as 0644"
        ))
    };
    Ok(u32::from_str_radix(text, 8).map_err(bad)? & 0o7777)
}

/// Returns the metadata of a path.
async fn stat(State(node): State<Node>, params: Params) -> Result<Json<StatReply>, HttpError> {
    let local = flag(&params, &["with-local"], false)?;
    let text = params.cid_text()?;

    // These options only affect the output of the command line, but as in Kubo the daemon rejects
    // combinations.
    let format = params
        .text("format")
        .is_some_and(|format| !format.is_empty() && format != STAT_FORMAT);
    let format_options = [
        flag(&params, &["hash"], false)?,
        flag(&params, &["size"], false)?,
        format,
    ];
    if format_options.into_iter().filter(|is_set| *is_set).count() > 1 {
        let message = "invalid parameters: format was set by multiple options; give one of \
            --hash, --size and --format";
        return Err(HttpError::usage(message));
    }

    let path = arg(&params, 0, "path")?;
    let resolved = resolve_name(&node, &params, path).await?;
    let stat = files(&node, &params)?
        .stat(resolved.as_deref().unwrap_or(path), local)
        .await?;
    Ok(Json(stat_reply(stat, text)))
}

fn stat_reply(stat: FilesStat, text: CidText) -> StatReply {
    let kind_bits = match stat.kind {
        EntryKind::Directory => MODE_DIR,
        EntryKind::Symlink => MODE_SYMLINK,
        EntryKind::File | EntryKind::Unknown => 0,
    };
    let mode = match (stat.attributes.mode.unwrap_or(0), stat.kind) {
        (0, EntryKind::Symlink) => kind_bits | 0o777,
        (0, _) => 0,
        (mode, _) => kind_bits | go_mode(mode),
    };
    let (mtime, mtime_nsecs) = stat.attributes.mtime.unwrap_or_default();

    StatReply {
        hash: text.of(&stat.cid),
        size: stat.size,
        cumulative_size: stat.cumulative_size,
        blocks: stat.links as u64,
        kind: if stat.kind == EntryKind::Directory {
            "directory"
        } else {
            "file"
        }
        .into(),
        with_locality: stat.local.is_some(),
        local: stat.local.is_some_and(|(all, _)| all),
        size_local: stat.local.map_or(0, |(_, bytes)| bytes),
        mode: if mode == 0 {
            String::new()
        } else {
            format!("{mode:04o}")
        },
        mtime,
        mtime_nsecs,
    }
}

/// Lists a directory as one JSON object, streamed while the directory is read.
async fn ls(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let path = FilesPath::parse(params.args().next().unwrap_or("/")).map_err(ContentError::from)?;
    let long = flag(&params, &["long", "l"], false)?;
    let entries = files(&node, &params)?.ls(&path, long).await?;
    reply::stream(
        StreamType::Lines,
        params.trailers,
        Box::pin(listing(entries, long)),
    )
    .await
}

/// Serialises `entries` as one [`LsReply`], chunk by chunk.
fn listing(
    entries: impl Stream<Item = Result<FilesEntry, ContentError>> + Send,
    long: bool,
) -> impl Stream<Item = Result<Bytes, HttpError>> + Send {
    let chunks = entries
        .try_ready_chunks(LS_CHUNK)
        .map_err(|error| HttpError::from(error.1));

    // The first separator opens the object; all later ones are commas.
    let state = Some((Box::pin(chunks), &b"{\"Entries\":["[..]));
    stream::try_unfold(state, move |state| async move {
        let Some((mut chunks, mut separator)) = state else {
            return Ok(None);
        };
        let Some(chunk) = chunks.next().await.transpose()? else {
            let end: &[u8] = if separator == b"," {
                b"]}\n"
            } else {
                b"{\"Entries\":null}\n"
            };
            return Ok(Some((Bytes::from_static(end), None)));
        };

        let mut out = Vec::with_capacity(chunk.len() * 64);
        for entry in chunk {
            out.extend_from_slice(separator);
            separator = b",";
            let kind = u8::from(entry.kind == EntryKind::Directory);
            let hash = entry.cid.to_string();
            let hash = if long { hash } else { String::new() };
            let line = LsEntry {
                name: entry.name,
                kind,
                size: entry.size,
                hash,
            };
            serde_json::to_writer(&mut out, &line).expect("plain data becomes JSON");
        }
        Ok(Some((Bytes::from(out), Some((chunks, separator)))))
    })
}

/// Streams the bytes of a file.
async fn read(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let offset = bytes(&params, &["offset", "o"], "offset")?.unwrap_or(0);
    let count = bytes(&params, &["count", "n"], "count")?;
    let stream = files(&node, &params)?
        .read(&path(&params, 0, "path")?, offset, count)
        .await?;
    reply::stream(
        StreamType::Bytes,
        params.trailers,
        stream.map_err(HttpError::from),
    )
    .await
}

/// Writes the form's first part into a file.
async fn write(
    State(node): State<Node>,
    checks: UploadChecks,
    params: Params,
    mut form: Form,
) -> EmptyReply {
    let options = WriteOptions {
        offset: bytes(&params, &["offset", "o"], "offset")?.unwrap_or(0),
        count: bytes(&params, &["count", "n"], "count")?,
        create: flag(&params, &["create", "e"], false)?,
        parents: flag(&params, &["parents", "p"], false)?,
        truncate: flag(&params, &["truncate", "t"], false)?,
        raw_leaves: params.flag("raw-leaves")?,
        style: style(&params)?.unwrap_or_default(),
        attributes: attributes(&params)?,
    };
    let mode = WriteMode {
        append: flag(&params, &["append"], false)?,
        exclusive: flag(&params, &["exclusive"], false)?,
    };

    let starts_empty = options.truncate || mode.exclusive;
    if !starts_empty || options.offset > 0 || options.count.is_some() {
        checks.forbid("`files write` without `--truncate`, or with an offset or a count,")?;
    }

    let path = path(&params, 0, "path")?;
    let flush = wants_flush(&params)?;
    let part = form
        .next_part()
        .await?
        .ok_or_else(|| form::missing("data"))?;
    let name = path.to_string();
    let pieces = checks.file(name.as_bytes(), part.pieces()).await?;
    Ok(files(&node, &params)?
        .write_in_mode(&path, &options, mode, pieces, flush)
        .await?)
}

/// Creates a directory.
async fn mkdir(State(node): State<Node>, params: Params) -> EmptyReply {
    let options = DirOptions {
        parents: flag(&params, &["parents", "p"], false)?,
        style: style(&params)?.unwrap_or_default(),
        attributes: attributes(&params)?.unwrap_or_default(),
    };
    Ok(files(&node, &params)?
        .mkdir(&path(&params, 0, "path")?, &options, wants_flush(&params)?)
        .await?)
}

/// Copies an IPFS path or a path of the tree.
async fn cp(State(node): State<Node>, checks: UploadChecks, params: Params) -> EmptyReply {
    let options = CpOptions {
        parents: flag(&params, &["parents", "p"], false)?,
        force: flag(&params, &["force"], false)?,
        lazy: flag(&params, &["lazy"], true)?,
        style: style(&params)?.unwrap_or_default(),
    };

    let (from, mut to) = source_and_dest(&params)?;
    let resolved = resolve_name(&node, &params, from).await?;
    let dest = arg(&params, 1, "dest")?;
    if resolved.is_some() && dest.ends_with('/') {
        to = FilesPath::parse(&format!("{dest}{}", ContentPath::file_name(from)))
            .map_err(ContentError::from)?;
    }

    let from = resolved.as_deref().unwrap_or(from);
    if let Ok(outside) = DagPath::parse(from) {
        checks.root(&node, outside.root).await?;
    }
    Ok(files(&node, &params)?
        .cp(from, &to, &options, wants_flush(&params)?)
        .await?)
}

/// Moves a file or directory.
async fn mv(State(node): State<Node>, params: Params) -> EmptyReply {
    let from = path(&params, 0, "source")?;
    let (_, to) = source_and_dest(&params)?;
    // Kubo has no such option, but kubo-rpc-client sends it.
    let parents = if flag(&params, &["parents", "p"], false)? {
        Some(style(&params)?.unwrap_or_default())
    } else {
        None
    };

    Ok(files(&node, &params)?
        .mv_making(&from, &to, parents, wants_flush(&params)?)
        .await?)
}

/// The maximum number of paths listed in the error of `files/rm`.
const MAX_LISTED_FAILURES: usize = 100;

/// Removes all paths that can be removed, and reports the others.
async fn rm(State(node): State<Node>, Args(params): Args) -> EmptyReply {
    if !wants_flush(&params)? {
        let message = "files rm always flushes for safety. The --flush flag cannot be set to false \
            for this command";
        return Err(HttpError::new(ipfs_kit_base::Kind::Conflict, message));
    }

    arg(&params, 0, "path")?;
    if flag(&params, &["only-empty"], false)? {
        for text in params.args() {
            let path = FilesPath::parse(text).map_err(ContentError::from)?;
            files(&node, &params)?.rmdir(&path).await?;
        }
        return Ok(());
    }

    let paths: Vec<String> = params.args().map(str::to_owned).collect();
    let recursive = flag(&params, &["recursive", "r"], false)?;
    let force = flag(&params, &["force"], false)?;

    let mut failures = files(&node, &params)?.rm(&paths, recursive, force).await?;
    if failures.is_empty() {
        return Ok(());
    }

    let unlisted = failures.len().saturating_sub(MAX_LISTED_FAILURES);
    if unlisted > 0 {
        failures.truncate(MAX_LISTED_FAILURES);
        failures.push(format!("and {unlisted} more"));
    }
    heavy::step(failures.iter().map(String::len).sum()).await;
    Err(HttpError::new(
        ipfs_kit_base::Kind::NotFound,
        format!("can't remove some files: {}", failures.join("; ")),
    ))
}

/// Makes all changes durable.
async fn flush(State(node): State<Node>, params: Params) -> Result<Json<FlushReply>, HttpError> {
    let path = FilesPath::parse(params.args().next().unwrap_or("/")).map_err(ContentError::from)?;
    let text = params.cid_text()?;
    let cid = text.of(&files(&node, &params)?.flush(&path).await?);
    Ok(Json(FlushReply { cid }))
}

/// Changes the CID version or hash function of a directory.
async fn chcid(State(node): State<Node>, params: Params) -> EmptyReply {
    let path = FilesPath::parse(params.args().next().unwrap_or("/")).map_err(ContentError::from)?;
    Ok(files(&node, &params)?
        .chcid(&path, style(&params)?, wants_flush(&params)?)
        .await?)
}

/// Sets permissions.
async fn chmod(State(node): State<Node>, params: Params) -> EmptyReply {
    let mode = octal(arg(&params, 0, "mode")?)?;
    Ok(files(&node, &params)?
        .chmod(&path(&params, 1, "path")?, mode, wants_flush(&params)?)
        .await?)
}

/// Sets the modification time; the default is now.
async fn touch(State(node): State<Node>, params: Params) -> EmptyReply {
    let nanos = params.number::<u32>("mtime-nsecs")?.unwrap_or(0);
    let mtime = match params.number::<i64>("mtime")?.unwrap_or(0) {
        0 => {
            let now = time::unix_ms();
            ((now / 1000) as i64, (now % 1000) as u32 * 1_000_000)
        }
        seconds => (
            seconds.saturating_add(i64::from(nanos / 1_000_000_000)),
            nanos % 1_000_000_000,
        ),
    };

    Ok(files(&node, &params)?
        .touch(&path(&params, 0, "path")?, mtime, wants_flush(&params)?)
        .await?)
}

/// Replaces the root of the tree; returns the old root.
async fn chroot(State(node): State<Node>, params: Params) -> Result<Json<FlushReply>, HttpError> {
    if !flag(&params, &["confirm"], false)? {
        let message = "this is a potentially destructive operation; pass --confirm to proceed";
        return Err(HttpError::new(ipfs_kit_base::Kind::Conflict, message));
    }

    let root = match params.args().next() {
        Some(_) => Some(params.resolved_cid(&node).await?),
        None => None,
    };
    let old = files(&node, &params)?.chroot(root).await?;
    Ok(Json(FlushReply {
        cid: old.to_string(),
    }))
}
