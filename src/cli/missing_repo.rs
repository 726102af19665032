//! What a command does when its repo does not exist yet. No command needs `init` first, and only
//! those that store something create a folder that the user has named.

use std::path::Path;

use tempfile::TempDir;

use ipfs_kit_store::repo::VERSION_FILE;

use super::{Context, Failure, Need, output};

/// Whether `folder` has no repo. If it cannot be read, opening the repo reports why.
pub(super) fn is_missing(folder: &Path) -> bool {
    matches!(folder.join(VERSION_FILE).try_exists(), Ok(false))
}

/// Prepares for opening the missing repo in `folder`. For a command that only reads, returns a
/// temporary folder to open in its place.
pub(super) fn prepare(
    context: &Context,
    need: Need,
    folder: &Path,
) -> Result<Option<TempDir>, Failure> {
    if need == Need::Read {
        let text = format!(
            "there is no repo at {}, so this command reads an empty one",
            folder.display()
        );
        if context.has_explicit_repo() {
            output::warn(&text);
        } else {
            context.note(&format!("note: {text}"));
        }

        let empty = tempfile::tempdir()
            .map_err(|e| Failure::new(format!("failed to create a temporary repo: {e}")))?;
        return Ok(Some(empty));
    }

    if need == Need::Repo && context.has_explicit_repo() && !folder.is_dir() {
        return Err(error(folder));
    }
    note_creation(context, folder);
    Ok(None)
}

pub(super) fn note_creation(context: &Context, folder: &Path) {
    context.note(&format!(
        "note: creating the repo {}, which keeps this node's identity, content and results of jobs",
        folder.display()
    ));
}

/// Fails if there is no repo in `folder`, for commands that repair or convert one.
pub(super) fn refuse(folder: &Path) -> Result<(), Failure> {
    if is_missing(folder) {
        return Err(error(folder));
    }
    Ok(())
}

fn error(folder: &Path) -> Failure {
    Failure::new(format!(
        "there is no repo at {}, and this command is about an existing one; check `--repo` and \
         $IPFS_KIT_PATH",
        folder.display()
    ))
}
