//! Refuses a push that would drop files of the latest version only because they are hidden or
//! ignored in the pushing folder.

use std::time::Duration;

use futures::TryStreamExt;
use percent_encoding::percent_decode_str;

use super::{Draft, Registry, RegistryError, Result, history::History};
use crate::{
    base::{Cid, HasKind, Kind},
    content::{Content, ContentError, Selection},
};

pub const MAX_LEFT_OUT: usize = 1_000;
/// The latest version may be lost, and a push is how a user repairs that.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_NAMED: usize = 5;

impl Registry {
    /// Returns a warning if the latest version could not be read.
    pub(super) async fn check_left_out(
        &self,
        history: &History,
        root: &Cid,
        draft: &Draft,
    ) -> Result<Option<String>> {
        if draft.left_out.len() > MAX_LEFT_OUT {
            return Err(RegistryError::Invalid(format!(
                "`left_out` takes at most {MAX_LEFT_OUT} paths"
            )));
        }
        let latest = history.versions.first();
        let Some(latest) =
            latest.filter(|latest| draft.based_on.is_some() && latest.content != *root)
        else {
            return Ok(None);
        };

        let reference = history.describe(latest).reference;
        let content = self.content_for_push()?.with_timeout(BLOCK_TIMEOUT);
        let mut dropped = Vec::new();
        for path in &draft.left_out {
            match has_path(&content, latest.content, path).await {
                Ok(true) => dropped.push(path.as_str()),
                Ok(false) => {}
                Err(error) => {
                    return Ok(Some(format!(
                        "failed to check whether {reference} has the files that were left out: {error}"
                    )));
                }
            }
        }
        if dropped.is_empty() {
            return Ok(None);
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
