//! Versions as commits, by which Hugging Face's libraries name and cache them.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::{Collection, Reference, Registry, RegistryError, Result, Version, reference::Selector};

/// The parameter in which an import records where the files came from.
pub const SOURCE_PARAM: &str = "source";
/// The parameter in which an import from the Hub records that it has left no file out.
pub const COMPLETE_PARAM: &str = "source_complete";
const COMMIT_BYTES: usize = 20;

/// Whether a text has the form of Git's ids.
pub fn is_commit(text: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.len() == 2 * COMMIT_BYTES && text.bytes().all(is_digit)
}

impl Version {
    /// The version's own commit, which is derived from its id.
    pub fn commit(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(&self.id)[..COMMIT_BYTES])
    }

    /// Whether the version has all files of this commit: its own, or the Hub's.
    pub fn is_all_of(&self, commit: &str) -> bool {
        self.commit() == commit
            || (self.is_import_of(commit) && self.params.contains_key(COMPLETE_PARAM))
    }

    /// Whether the version was imported from this commit of the Hub.
    fn is_import_of(&self, commit: &str) -> bool {
        let source = self.params.get(SOURCE_PARAM);
        let source = source.and_then(|url| url.strip_prefix("hf://")?.rsplit_once('@'));
        source.is_some_and(|(_, imported)| imported == commit)
    }
}

impl Registry {
    /// The version that a revision names: a commit, a number, an alias, or `main` for the latest
    /// one unless that is an alias. `None` if the name has versions, but not this one.
    pub async fn revision(
        &self,
        collection: Collection,
        name: &str,
        revision: &str,
    ) -> Result<Option<Version>> {
        let (history, staleness) = self.read(collection, &Reference::latest(name)?).await?;

        let selector = match format!("{name}@{revision}").parse::<Reference>() {
            _ if is_commit(revision) => None,
            _ if revision == "main" && history.target_of(revision).is_none() => {
                Some(Selector::Latest)
            }
            reference => reference.ok().map(|reference| reference.selector),
        };
        let found = match selector.as_ref().map(|selector| history.select(selector)) {
            Some(Ok(row)) => Some(history.describe(row)),
            Some(Err(RegistryError::NotFound(_))) => None,
            Some(Err(error)) => return Err(error),
            None => {
                let versions = || history.versions.iter().map(|row| history.describe(row));
                let complete = versions().find(|version| version.is_all_of(revision));
                complete.or_else(|| versions().find(|version| version.is_import_of(revision)))
            }
        };

        let may_move = matches!(selector, Some(Selector::Latest | Selector::Alias(_)));
        match (staleness, found) {
            (Some(_), Some(version)) if may_move => Err(RegistryError::MayHaveMoved {
                text: format!("{name}@{revision}"),
                last_known: format!("revision {}", version.version),
            }),
            (Some(reason), None) => Err(ipfs_kit_cluster::ClusterError::NoLeader { reason }.into()),
            (_, found) => history.require_versions().map(|_| found),
        }
    }
}
