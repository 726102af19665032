//! The steps of `pull --update`.

use std::{
    collections::{BTreeSet, HashMap},
    path::Path,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::{
    CONCURRENT_REQUESTS, Outcome,
    files::{Download, Totals},
    folder::{DiskEntry, Folder, STAGING, Scan},
    listing,
    plan::{Plan, Planner, Trust, recover},
    record::{Item, Items, Record, join, split},
    until_stopped,
};
use crate::{
    cli::{Failure, node::daemon::Stop, output::progress::Progress, upload::failure},
    http::{Client, rest::entries::EntryType},
    jobs::name_some,
};

struct Update {
    folder: Folder,
    record: Record,
    wanted: Items,
    scan: Scan,
    plan: Plan,
    totals: Totals,
}

pub async fn run(
    client: &Client,
    root: &str,
    out: &Path,
    progress: &Progress,
    stop: &mut Stop,
) -> Result<Outcome, Failure> {
    let preparing = async {
        let mut update = Update::plan(client, root, out).await?;
        update.stage(client, root, progress).await?;
        update.check_again()?;
        update.save_intent()?;
        Ok::<_, Failure>(update)
    };
    let mut update = until_stopped(stop, preparing)
        .await
        .map_err(|error| with_note(error, "nothing was changed"))?;

    // This step is short, so signals do not interrupt it.
    let unfinished = |error| with_note(error, "repeat the command to finish the update");
    update.apply().map_err(unfinished)?;

    let outcome = update.outcome();
    update.record.items = update.wanted;
    update.record.finish().await.map_err(unfinished)?;
    Ok(outcome)
}

impl Update {
    async fn plan(client: &Client, root: &str, out: &Path) -> Result<Update, Failure> {
        let mut folder = Folder::lock(out)?;
        let mut record = Record::load(out)?;
        recover(&mut record, &folder)?;

        let mut wanted = listing::read(client, root, &record.items).await?;
        if wanted.contains_key(STAGING) || record.items.contains_key(STAGING) {
            return Err(failure(
                &folder.full_path(STAGING),
                "the version contains this name, which is reserved for `--update`",
            ));
        }

        let scan =
            folder.scan(&|path| wanted.contains_key(path) || record.items.contains_key(path))?;
        let planner = Planner {
            client,
            root,
            folder: &folder,
            scan: &scan,
            pulled: &record.items,
            trust: Trust::of(&record, &folder),
        };
        let plan = planner.plan(&mut wanted).await?;
        if !plan.conflicts.is_empty() {
            let advice = if record.items.is_empty() {
                "no earlier pull into it is recorded, so move these files away, or first update \
                 it to the version that it contains"
            } else {
                "move these files away, or delete them to get the version's files"
            };
            return Err(failure(
                out,
                format!(
                    "the folder has local changes: {}; {advice}",
                    sample_paths(&plan.conflicts)
                ),
            ));
        }

        folder.begin_staging(!plan.write.is_empty())?;
        Ok(Update {
            folder,
            record,
            wanted,
            scan,
            plan,
            totals: Totals::default(),
        })
    }

    /// Writes the new files and links into the staging folder.
    async fn stage(&self, client: &Client, root: &str, progress: &Progress) -> Result<(), Failure> {
        progress.expect(file_bytes(
            self.plan.write.iter().map(|path| &self.wanted[path]),
        ));

        let files = self
            .record
            .items
            .iter()
            .filter(|(path, _)| self.is_file(path));
        let by_cid: HashMap<&str, &Bytes> = files
            .map(|(path, item)| (item.node.cid.as_str(), path))
            .collect();
        let by_cid = &by_cid;

        let writes =
            stream::iter(self.plan.write.iter().enumerate()).map(|(number, path)| async move {
                let item = &self.wanted[path];
                match item.node.kind {
                    EntryType::Directory => return Ok(()),
                    EntryType::Symlink => return self.folder.make_link(&staged(number), item),
                    EntryType::File | EntryType::Unknown => {}
                }

                // The same file under another name, or the one that it replaces.
                let base = by_cid.get(item.node.cid.as_str()).copied().unwrap_or(path);
                let base = if self.is_file(base) {
                    self.folder.open(base).ok()
                } else {
                    None
                };

                let download = Download {
                    client,
                    progress,
                    totals: &self.totals,
                    address: item.node.address(root, path),
                    path: self.folder.full_path(path),
                    file: self.folder.create(&staged(number))?,
                };
                download.run(item, base).await
            });
        writes
            .buffer_unordered(CONCURRENT_REQUESTS)
            .try_collect()
            .await
    }

    fn is_file(&self, path: &[u8]) -> bool {
        matches!(self.scan.get(path), Some(DiskEntry::File(_)))
    }

    /// Checks again for local changes, because the downloads may have taken hours.
    fn check_again(&self) -> Result<(), Failure> {
        let now = self
            .folder
            .scan(&|path| self.wanted.contains_key(path) || self.record.items.contains_key(path))?;
        let paths = self.wanted.keys().chain(&self.plan.remove);
        let changed: BTreeSet<&Bytes> = paths
            .filter(|path| now.get(*path) != self.scan.get(*path))
            .collect();
        if changed.is_empty() {
            return Ok(());
        }

        let changed = name_some(&Vec::from_iter(changed));
        Err(failure(
            &self.folder.full_path(b""),
            format!("local changes were made during the update: {changed}"),
        ))
    }

    /// Records the planned writes, so that after a kill at any point the next update can tell these
    /// files from the user's.
    fn save_intent(&mut self) -> Result<(), Failure> {
        if self.plan.write.is_empty() && self.plan.remove.is_empty() {
            return Ok(());
        }

        for (number, path) in self.plan.write.iter().enumerate() {
            let node = self.wanted[path].node.clone();
            let stamp = if node.kind == EntryType::File {
                Some(self.folder.stamp(&staged(number))?)
            } else {
                None
            };
            self.record.pending.insert(
                path.clone(),
                Item {
                    node,
                    stamp,
                    is_written: true,
                },
            );
        }

        // Existing folders are recorded too, so that recovery descends into them.
        for (path, item) in self.wanted.iter().filter(|(_, item)| item.is_folder()) {
            self.record
                .pending
                .entry(path.clone())
                .or_insert_with(|| item.clone());
        }
        self.record.save()
    }

    /// Removes the old entries, moves the staged ones into place, and syncs the changed folders.
    fn apply(&mut self) -> Result<(), Failure> {
        for path in &self.plan.remove {
            self.folder.remove(path, &self.scan[path])?;
        }

        for (number, path) in self.plan.write.iter().enumerate().rev() {
            let item = self
                .wanted
                .get_mut(path)
                .expect("only wanted paths are written");
            item.is_written = true;
            if item.is_folder() {
                self.folder.make_folder(path)?;
            } else {
                item.stamp = Some(self.folder.place(
                    &staged(number),
                    path,
                    self.scan.contains_key(path),
                )?);
            }
        }
        self.folder.remove_staging()?;

        // A change touches the root (which held the staging folder), the parent, and the path
        // itself.
        let changes = self.plan.write.iter().chain(&self.plan.remove);
        let touched: BTreeSet<&[u8]> = changes
            .flat_map(|path| [&path[..0], split(path).0, &path[..]])
            .collect();
        for (path, item) in self
            .wanted
            .iter()
            .rev()
            .filter(|(_, item)| item.is_folder())
        {
            let differs = self
                .record
                .items
                .get(path)
                .is_none_or(|old| old.node.cid != item.node.cid);
            if differs || touched.contains(&path[..]) {
                self.folder.complete(path, item)?;
            }
        }
        Ok(())
    }

    fn outcome(&self) -> Outcome {
        let Plan {
            write,
            remove,
            kept,
            restored,
            ..
        } = &self.plan;

        let mut warnings = Vec::new();
        if !kept.is_empty() {
            warnings.push(format!(
                "kept local files that are not in the version: {}",
                sample_paths(kept)
            ));
        }
        if !restored.is_empty() {
            warnings.push(format!(
                "restored deleted files: {}",
                sample_paths(restored)
            ));
        }

        Outcome {
            size: file_bytes(self.wanted.values()),
            written: write
                .iter()
                .filter(|path| !self.wanted[*path].is_folder())
                .count() as u64,
            removed: remove
                .iter()
                .filter(|path| self.scan[*path] != DiskEntry::Folder)
                .count() as u64,
            fetched: self.totals.fetched.get(),
            warnings,
        }
    }
}

/// Where the entry of this number in [`Plan::write`] is staged.
fn staged(number: usize) -> Bytes {
    join(STAGING, number.to_string().as_bytes())
}

fn file_bytes<'a>(items: impl Iterator<Item = &'a Item>) -> u64 {
    items
        .filter(|item| item.node.kind == EntryType::File)
        .map(|item| item.node.size)
        .fold(0, u64::saturating_add)
}

/// The first paths of a plan's list, in alphabetical order.
fn sample_paths(paths: &[Bytes]) -> String {
    name_some(&Vec::from_iter(paths.iter().rev()))
}

fn with_note(error: Failure, note: &str) -> Failure {
    match error {
        Failure::Message(text) => Failure::new(format!("{text}; {note}")),
        other => other,
    }
}
