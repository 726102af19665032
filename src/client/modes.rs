//! The client's side of a version's [`Modes`]: listing them for a push, and reading them for a pull.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;

use ipfs_kit_datasets::{FileMode, MAX_MODES_BYTES, Modes, PathSet};
use ipfs_kit_ipfs::content::local::Scan;
use ipfs_kit_jobs::name_some;
use ipfs_kit_server::http::rest::entries::escape;

use super::{Client, ClientError, origin::Base};

/// A list as a manifest has it.
pub(super) fn to_texts(list: &PathSet) -> BTreeSet<String> {
    list.paths().map(escape).collect()
}

fn is_too_long(list: &PathSet) -> bool {
    let quoted = to_texts(list).into_iter().map(|text| json!(text));
    quoted.map(|text| text.to_string().len() + 1).sum::<usize>() > MAX_MODES_BYTES
}

/// Lists the modes of a push's files, and warns of what the version does not keep of them.
pub(super) fn of_scan(scan: &Scan, warnings: &mut Vec<String>) -> Modes {
    // A single file keeps its name in the version.
    let files = scan.files.iter().map(|file| match file.path_below_root() {
        [] => (&file.name[..], file.mode()),
        path => (path, file.mode()),
    });

    let private = files
        .clone()
        .filter(|(_, mode)| FileMode::of(*mode).is_private);
    let private = Vec::from_iter(private.map(|(path, _)| path));
    if !private.is_empty() {
        warnings.push(format!(
            "everyone who can read the version can read these files, which only their owner may \
             read here: {}",
            name_some(&private)
        ));
    }

    let mut modes = Modes::of(files);
    if is_too_long(&modes.executables) {
        modes.executables = PathSet::default();
        warnings.push(format!(
            "the version keeps no run bits: the paths of its executable files have more than \
             {MAX_MODES_BYTES} bytes"
        ));
    }
    if is_too_long(&modes.private) {
        modes.private = PathSet::all();
        warnings.push(format!(
            "a pull makes all files of the version private: the paths of its private files have \
             more than {MAX_MODES_BYTES} bytes"
        ));
    }
    modes
}

impl Client {
    /// Reads the modes of a version, or of its part, from the manifest.
    #[doc(hidden)]
    pub async fn modes(&self, base: &Base) -> Result<Modes, ClientError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Manifest {
            executables: BTreeSet<String>,
            private: BTreeSet<String>,
        }

        if !base.has_modes {
            return Ok(Modes::default());
        }
        let manifest: Manifest = self.dag_get(&base.id, None).await?.json().await?;
        Ok(Modes::decode(&manifest.executables, &manifest.private).below(&base.path))
    }
}
