//! The command line's side of uploads: their options, notes and errors.

use std::path::Path;

use ipfs_kit_client::{Client, incremental::Incremental, survey::Survey};
use ipfs_kit_server::http::rest::uploads::UploadRequest;

use super::{Context, Failure, output::printable::printable, reach};
pub(crate) use ipfs_kit_client::survey::{cache_folder, is_hidden, walk_options};

pub(super) fn incremental(context: &Context, rehash: bool, request: UploadRequest) -> Incremental {
    Incremental::new(rehash, reach::named_api(context).is_none(), request)
}

/// Removes the pins of a streamed upload, once something else keeps its content.
pub(super) async fn end_lease(client: &Client, owner: &str, context: &Context) {
    if let Err(note) = client.end_lease(owner).await {
        context.note(&printable(&format!("note: {note}")));
    }
}

/// As [`Survey::of`], with file names in errors made safe for a terminal.
pub(super) async fn survey(root: &Path, with_hidden: bool) -> Result<Survey, Failure> {
    Survey::of(root, with_hidden)
        .await
        .map_err(|error| Failure::new(printable(&error.to_string())))
}

/// An error about a path, made safe for a terminal.
pub(super) fn failure(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::new(printable(&format!("{}: {reason}", path.display())))
}
