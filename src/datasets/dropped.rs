//! Refuses a push that would drop files of the latest version which its user has not deleted: the
//! pushing folder hides or ignores them, or may never have had them. A folder of unknown origin must
//! not undo another member's changes either.

use std::time::Duration;

use futures::TryStreamExt;
use percent_encoding::percent_decode_str;

use ipfs_kit_base::{Cid, HasKind, Kind, PeerId};
use ipfs_kit_ipfs::content::{Content, ContentError, Selection};

use super::{
    Collection, Draft, Registry, RegistryError, Result,
    diff::{missing_files, reverted_paths},
    history::History,
    push::base_of,
    rows::VersionRow,
};

pub const MAX_LEFT_OUT: usize = 1_000;
/// The latest version may be lost, and a forced push is how a user repairs that.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_NAMED: usize = 5;
/// How many changes of other members a folder of unknown origin is checked against.
const MAX_CHECKED_CHANGES: usize = 32;

/// The latest version, if a push of `root` must have all its files.
pub(super) fn version_to_keep<'a>(
    history: &'a History,
    root: &Cid,
    draft: &Draft,
) -> Result<Option<&'a VersionRow>> {
    let is_foreign = |base: Cid| !history.has(&base) && !history.was_removed(&base);
    let must_keep = draft.keep_files || base_of(draft)?.is_some_and(is_foreign);

    let latest = history.versions.first();
    Ok(latest.filter(|latest| must_keep && latest.content != *root))
}

/// The files of the latest versions that other members than `pusher` have replaced. Its own changes
/// do not count, because a script may well write a file as it did before.
fn replaced_by_others(history: &History, pusher: PeerId) -> Vec<Cid> {
    let changes = history.versions.array_windows();
    changes
        .filter(|[newer, older]| newer.author != pusher && older.is_held)
        .map(|[_, older]| older.content)
        .take(MAX_CHECKED_CHANGES)
        .collect()
}

/// Joins the first [`MAX_NAMED`] paths.
fn name_first(mut paths: Vec<String>) -> String {
    if let Some(last) = paths.get_mut(MAX_NAMED) {
        *last = "and more".into();
    }
    paths.join(", ")
}

impl Registry {
    /// Fails if a push lacks files of the [`version_to_keep`], or reverts them. Returns the CID
    /// of that version's files, if there is one.
    pub(super) async fn check_kept(
        &self,
        collection: Collection,
        history: &History,
        root: &Cid,
        draft: &Draft,
    ) -> Result<Option<Cid>> {
        let Some(latest) = version_to_keep(history, root, draft)? else {
            return Ok(None);
        };

        let reference = format!("{}@{}", draft.name, latest.number);
        let content = self.content_for_push()?.with_timeout(BLOCK_TIMEOUT);
        let not_compared = |error| RegistryError::NotCompared {
            reference: reference.clone(),
            source: Box::new(error),
        };

        let missing = missing_files(&content, latest.content, *root, MAX_NAMED + 1);
        let missing = missing.await.map_err(not_compared)?;
        if !missing.is_empty() {
            return Err(RegistryError::LacksFiles {
                collection,
                reference,
                paths: name_first(missing),
            });
        }

        // A known base shows what the user has changed on purpose.
        if base_of(draft)?.is_none_or(|base| !history.has(&base)) {
            let earlier = replaced_by_others(history, self.author().peer);
            let reverted = reverted_paths(&content, earlier, latest.content, *root, MAX_NAMED + 1);
            let reverted = Box::pin(reverted).await.map_err(not_compared)?;
            if !reverted.is_empty() {
                return Err(RegistryError::RevertsFiles {
                    collection,
                    reference,
                    paths: name_first(reverted),
                });
            }
        }
        Ok(Some(latest.content))
    }

    /// Fails if the latest version has files that the pushing folder hides or ignores.
    pub(super) async fn check_left_out(
        &self,
        history: &History,
        root: &Cid,
        draft: &Draft,
    ) -> Result<()> {
        if draft.left_out.len() > MAX_LEFT_OUT {
            return Err(RegistryError::Invalid(format!(
                "`left_out` takes at most {MAX_LEFT_OUT} paths"
            )));
        }
        let latest = history.versions.first();
        let Some(latest) =
            latest.filter(|latest| draft.based_on.is_some() && latest.content != *root)
        else {
            return Ok(());
        };

        let reference = history.describe(latest).reference;
        let content = self.content_for_push()?.with_timeout(BLOCK_TIMEOUT);
        let mut dropped = Vec::new();
        for path in &draft.left_out {
            match has_path(&content, latest.content, path).await {
                Ok(true) => dropped.push(path.as_str()),
                Ok(false) => {}
                Err(error) => {
                    let source = Box::new(error.into());
                    return Err(RegistryError::NotCompared { reference, source });
                }
            }
        }
        if dropped.is_empty() {
            return Ok(());
        }

        let mut paths = dropped[..dropped.len().min(MAX_NAMED)].join(", ");
        if dropped.len() > MAX_NAMED {
            paths += &format!(" and {} more", dropped.len() - MAX_NAMED);
        }
        Err(RegistryError::WouldDrop { reference, paths })
    }
}

/// Whether a folder has an entry at a percent-encoded path.
async fn has_path(content: &Content, root: Cid, path: &str) -> Result<bool, ContentError> {
    let mut folder = root;
    for name in path.split('/') {
        let selection = Selection::Name(percent_decode_str(name).collect());
        match content.entries(folder.into(), selection).try_next().await {
            Ok(Some(entry)) => folder = entry.cid,
            Ok(None) => return Ok(false),
            // The version has a file where the pushing folder has a folder.
            Err(error) if error.kind() == Kind::Invalid => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}
