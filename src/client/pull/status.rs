//! How a folder differs from the version that it has.

use std::{
    collections::HashMap,
    ffi::OsStr,
    fs::File,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{
    Client, ClientError,
    origin::{Base, Origin},
    survey::Survey,
};
use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_datasets::FileMode;
use ipfs_kit_ipfs::content::local::write_back;

use super::{
    CONCURRENT_REQUESTS, PullError, below, blocking,
    compare::has_content,
    error::failure,
    folder::{Folder, STAGING},
    link::Link,
    plan::{Trust, recover},
    record::{Item, Record, Stamp},
    umask,
};

#[derive(Default, Serialize, JsonSchema)]
pub struct FolderStatus {
    /// The version of the folder's last pull or push, as `dataset:NAME@3`
    pub reference: String,
    /// The latest version of that name; null if it could not be looked up
    pub latest: Option<String>,
    /// Files that the version does not have
    pub added: Vec<String>,
    /// Files with other bytes or another mode
    pub changed: Vec<String>,
    /// Files of the version that the folder does not have
    pub deleted: Vec<String>,
    /// Warnings, such as about hidden files
    pub warnings: Vec<String>,
}

/// A local file, after any symbolic links.
#[derive(Clone, Copy)]
struct Found {
    stamp: Stamp,
    mode: u32,
}

impl FolderStatus {
    /// Compares the files of `survey` in the folder `out` with `base`, the last version of its
    /// `origin`. `patience` is how long the node may be out of reach.
    pub async fn of(
        client: &Client,
        out: &Path,
        origin: &Origin,
        base: &Base,
        survey: &Survey,
        patience: Option<Duration>,
    ) -> Result<FolderStatus, PullError> {
        let mut status = FolderStatus {
            reference: format!("{}{}", base.reference, base.path),
            ..FolderStatus::default()
        };
        let (collection, name) = base.name().split_once(':').unwrap_or_default();
        match client.locate_version(collection.parse()?, name).await {
            Ok(latest) => {
                status.warnings = latest.version.warnings;
                status.latest = Some(latest.version.reference);
            }
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Conflict) => {
                status.warnings.push(error.to_string())
            }
            Err(ClientError::Refused {
                kind: Kind::Offline,
                message,
            }) => status.warnings.push(message),
            Err(error) => return Err(error.into()),
        }

        let link = Link::new(client, patience)?;
        compare(&link, out, survey, base, &mut status).await?;
        if super::is_removed(&link, base).await? {
            let warning = format!(
                "{} is removed, so this folder may have the last copies of files",
                base.reference
            );
            status.warnings.push(warning);
        }
        if origin.may_be_of_another_folder() {
            let warning = "another folder was at this path at the last pull or push";
            status.warnings.push(warning.into());
        }
        if below(out, STAGING).exists() {
            let warning = "a pull into this folder is unfinished; repeat that pull";
            status.warnings.push(warning.into());
        }

        Ok(status)
    }
}

/// Fills in the lists of files.
async fn compare(
    link: &Link,
    out: &Path,
    survey: &Survey,
    base: &Base,
    status: &mut FolderStatus,
) -> Result<(), PullError> {
    let folder = Folder::lock(out)?;
    let mut record = Record::load(out)?;
    let was_interrupted = !record.pending.is_empty();
    record.catch_up(link, base).await?;
    recover(&mut record, &folder)?;

    let mut local = HashMap::new();
    for file in &survey.scan.files {
        let path = file.path_below_root();
        if record.items.get(path).is_none_or(Item::is_folder) {
            status.added.push(shown(path));
        }
        let stamp = Stamp::from(file.stamp);
        local.insert(
            path,
            Found {
                stamp,
                mode: file.mode(),
            },
        );
    }
    status.added.sort();

    let is_trusted = Trust::of(&record, &folder) == Trust::Full;
    let mut changed = Vec::new();
    let mut doubtful = Vec::new();
    for (path, item) in record.items.iter().filter(|(_, item)| item.is_file()) {
        // A file of the version counts even if it is hidden or ignored.
        match local.get(&path[..]).copied().or_else(|| look_up(out, path)) {
            None => status.deleted.push(shown(path)),
            Some(found) if found.stamp.size != item.node.size => changed.push(path.clone()),
            Some(found) if has_other_mode(item, found.mode) => changed.push(path.clone()),
            Some(found) if is_trusted && item.stamp == Some(found.stamp) => {}
            Some(found) => doubtful.push((path.clone(), found.stamp)),
        }
    }

    let confirmed = read_doubtful(link, out, base, &record, doubtful, &mut changed).await?;
    changed.sort();
    status.changed = changed.iter().map(|path| shown(path)).collect();
    status.warnings.extend(survey.warning());

    // The next command need not read these files again. It only loses time if this fails.
    if !confirmed.is_empty() && !was_interrupted {
        for (path, stamp) in confirmed {
            record
                .items
                .entry(path)
                .and_modify(|item| item.stamp = Some(stamp));
        }
        let _ = record.finish().await;
    }
    Ok(())
}

/// Reads the files whose stamps say nothing, and adds those with other bytes to `changed`. Returns
/// the equal ones whose stamps can be recorded.
async fn read_doubtful(
    link: &Link,
    out: &Path,
    base: &Base,
    record: &Record,
    doubtful: Vec<(Bytes, Stamp)>,
    changed: &mut Vec<Bytes>,
) -> Result<Vec<(Bytes, Stamp)>, PullError> {
    let full_paths = Vec::from_iter(doubtful.iter().map(|(path, _)| below(out, path)));
    let are_tracked = blocking(move || Ok(write_back(&full_paths))).await?;

    let root = base.address();
    let read = async |(path, _): &(Bytes, Stamp)| {
        let item = &record.items[path];
        let full_path = below(out, path);
        let file = File::open(&full_path).map_err(|error| failure(&full_path, error))?;
        let address = item.node.address(&root, path);

        // The version may be gone, so the network is not searched for it.
        let client = link.client.clone().offline();
        Ok::<_, PullError>(
            has_content(&client, &address, item, &file)
                .await
                .unwrap_or(false),
        )
    };
    let reads = stream::iter(&doubtful).map(read);
    let are_equal: Vec<bool> = reads.buffered(CONCURRENT_REQUESTS).try_collect().await?;

    let mut confirmed = Vec::new();
    for (index, (path, stamp)) in doubtful.into_iter().enumerate() {
        if !are_equal[index] {
            changed.push(path);
        } else if are_tracked[index] {
            confirmed.push((path, stamp));
        }
    }
    Ok(confirmed)
}

/// Whether a file's mode differs from the version's, other than by the umask of a pull.
fn has_other_mode(item: &Item, mode: u32) -> bool {
    let found = FileMode::of(mode);
    found != item.mode() && found != FileMode::of(item.mode().bits(umask()))
}

fn look_up(out: &Path, path: &[u8]) -> Option<Found> {
    let metadata = below(out, path).metadata().ok()?;
    metadata.is_file().then(|| Found {
        stamp: Stamp::of(&metadata),
        mode: metadata.mode(),
    })
}

fn shown(path: &[u8]) -> String {
    OsStr::from_bytes(path).to_string_lossy().into_owned()
}
