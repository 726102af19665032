//! The steps of `pull --update`.

use tokio_util::sync::CancellationToken;

use std::{
    collections::{BTreeSet, HashMap},
    os::unix::fs::{MetadataExt, fchown},
    path::Path,
};

use bytes::Bytes;

use crate::origin::Origin;
use ipfs_kit_base::Kind;
use ipfs_kit_ipfs::content::set_attributes;
use ipfs_kit_jobs::name_some;
use ipfs_kit_server::http::rest::entries::EntryType;

use super::{
    Outcome, Pull, PullError,
    error::{conflict, failure},
    file_bytes,
    folder::{DiskEntry, Folder, STAGING, Scan},
    listing,
    plan::{Plan, Planner, Trust, recover},
    record::{Item, Items, Record, split},
    staging::{Staging, Wanted},
    umask, until_stopped,
};

struct Update<'a> {
    pull: &'a Pull<'a>,
    folder: &'a Folder,
    origin: Origin,
    record: Record,
    wanted: Items,
    scan: Scan,
    plan: Plan,
    warnings: Vec<String>,
}

pub(super) async fn run(
    pull: &Pull<'_>,
    out: &Path,
    force: bool,
    stop: &CancellationToken,
) -> Result<Outcome, PullError> {
    let unchanged = |error| with_note(error, "nothing was changed");
    let folder = Folder::lock(out)?;
    let record = Record::load(out)?;
    let is_mixed = !record.pending.is_empty();
    let planning = Update::plan(pull, &folder, record, force);
    let mut update = until_stopped(stop, planning).await.map_err(unchanged)?;

    // A push refuses the folder for as long as it has the staging folder.
    let mut staging = None;
    if !update.plan.write.is_empty() || !update.plan.remove.is_empty() {
        let partial = folder.make_staging().map_err(unchanged)?;
        let staged = staging.insert(Folder::unlocked(&partial)?);

        match until_stopped(stop, update.prepare(staged)).await {
            Ok(()) => {}
            Err(error) if pull.can_continue(&error) && !staged.is_empty() => {
                return Err(pull.interrupted(error, &partial));
            }
            Err(error) => {
                let _ = folder.remove_staging();
                if is_mixed {
                    let _ = folder.make_staging();
                }
                return Err(unchanged(error));
            }
        }
    }

    // This step is short, so signals do not interrupt it.
    let unfinished = |error| with_note(error, "repeat the pull to finish the update");
    update.apply(staging.as_ref()).map_err(unfinished)?;
    update.finish().await.map_err(unfinished)
}

impl<'a> Update<'a> {
    async fn plan(
        pull: &'a Pull<'a>,
        folder: &'a Folder,
        mut record: Record,
        force: bool,
    ) -> Result<Update<'a>, PullError> {
        let out = &folder.path;
        let origin = Origin::load(out)?;
        let mut warnings = Vec::new();
        let base = origin.base_of_update(pull.base.name());
        if base.is_none() && origin.last().is_some() && record.pending.is_empty() {
            // The folder was only pushed, and under other names, so all its files are the user's.
            record.items.clear();
        }
        if let Some(base) = base
            && let Err(error) = record.catch_up(&pull.link, base).await
        {
            // The old record may describe files that the folder never had.
            record
                .items
                .retain(|path, _| folder.full_path(path).exists());
            warnings.push(format!(
                "failed to list {}, which the folder had, so its deleted files may stay: {}",
                base.reference, error
            ));
        }
        recover(&mut record, folder)?;

        let root = pull.base.address();
        let mut wanted = listing::read(&pull.link, &root, pull.top.clone(), &record.items).await?;
        for (path, item) in &mut wanted {
            item.is_written = true;
            item.set_mode(&pull.modes, path);
        }
        if wanted.contains_key(STAGING) || record.items.contains_key(STAGING) {
            return Err(conflict(
                &folder.full_path(STAGING),
                "the version contains this name, which is reserved for `--update`",
            ));
        }

        let scan =
            folder.scan(&|path| wanted.contains_key(path) || record.items.contains_key(path))?;
        let planner = Planner {
            pull,
            force,
            keeps_edits: !origin.may_be_of_another_folder(),
            folder,
            scan: &scan,
            pulled: &record.items,
            trust: Trust::of(&record, folder),
        };
        let plan = planner.plan(&mut wanted).await?;
        if !plan.conflicts.is_empty() {
            return Err(conflict(out, explain_conflicts(&plan, &planner, &wanted)));
        }

        let loses_files =
            !plan.remove.is_empty() || plan.write.iter().any(|path| scan.contains_key(path));
        if let Some(base) = base.filter(|base| base.is_pushed && loses_files && !force)
            && super::is_removed(&pull.link, base).await?
        {
            let reason = format!(
                "this folder was pushed as {}, which is removed, so the update could destroy the \
                 last copies of files; restore that version, pull into a new folder, or pass \
                 `--force`",
                base.reference
            );
            return Err(conflict(out, reason));
        }

        Ok(Update {
            pull,
            folder,
            origin,
            record,
            wanted,
            scan,
            plan,
            warnings,
        })
    }

    /// Does all that can be done without changing the folder.
    async fn prepare(&mut self, staged: &Folder) -> Result<(), PullError> {
        let staging = Staging {
            pull: self.pull,
            folder: staged,
            target: Some(self.folder),
            out: &self.folder.path,
        };
        self.stage(&staging).await?;

        let mut files = Vec::new();
        let mut regrouped = Vec::new();
        for path in self
            .plan
            .write
            .iter()
            .filter(|path| self.wanted[*path].is_file())
        {
            if !self.set_access(staged, path)? {
                regrouped.push(path.clone());
            }
            files.push(path);
        }
        staged.sync(files)?;
        if !regrouped.is_empty() {
            self.warnings.push(format!(
                "these files now have your user or group in place of their earlier one: {}",
                sample_paths(&regrouped)
            ));
        }

        self.check_again()?;
        self.save_intent(staged)
    }

    /// Writes the new files and links into the staging folder.
    async fn stage(&self, staging: &Staging<'_>) -> Result<(), PullError> {
        let written = self.plan.write.iter().map(|path| &self.wanted[path]);
        self.pull.restart_progress(file_bytes(written));

        let by_cid: HashMap<&str, &Bytes> = self
            .record
            .items
            .iter()
            .filter(|(path, _)| self.is_file(path))
            .map(|(path, item)| (item.node.cid.as_str(), path))
            .collect();

        let mut entries = Vec::new();
        for path in self.plan.write.iter().rev() {
            let item = &self.wanted[path];
            // The same file under another name, or the one that it replaces.
            let earlier = by_cid.get(item.node.cid.as_str()).copied().unwrap_or(path);
            entries.push(Wanted {
                path,
                item,
                earlier: self.is_file(earlier).then_some(earlier),
                is_complete: false,
            });
        }
        staging.fill(&entries).await
    }

    fn is_file(&self, path: &[u8]) -> bool {
        matches!(self.scan.get(path), Some(DiskEntry::File { .. }))
    }

    /// Gives a staged file the owner and mode of the file that it replaces, unless the version
    /// records a mode. Returns false if this user may not set that owner or group.
    fn set_access(&self, staged: &Folder, path: &Bytes) -> Result<bool, PullError> {
        let failed = |error| failure(&self.folder.full_path(path), error);
        let file = staged.open(path)?;

        let mut keeps_owner = true;
        let mut replaced_mode = None;
        if self.is_file(path) {
            let old = self
                .folder
                .full_path(path)
                .symlink_metadata()
                .map_err(failed)?;
            let new = file.metadata().map_err(failed)?;
            if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
                let _ = fchown(&file, None, Some(old.gid()));
                keeps_owner = fchown(&file, Some(old.uid()), Some(old.gid())).is_ok();
            }
            replaced_mode = Some(old.mode() & 0o777);
        }

        staged.change_mode(path, |new_mode| {
            let mode = replaced_mode.unwrap_or(new_mode);
            let wanted = self.plan.modes.get(path);
            wanted.map_or(mode, |wanted| wanted.applied_to(mode, umask()))
        })?;
        set_attributes(&file, &self.wanted[path].attributes())
            .map_err(|error| failed(error.into()))?;
        Ok(keeps_owner)
    }

    /// Checks again for local changes, because the downloads may have taken hours.
    fn check_again(&self) -> Result<(), PullError> {
        let now = self
            .folder
            .scan(&|path| self.wanted.contains_key(path) || self.record.items.contains_key(path))?;
        let paths = self.plan.write.iter().chain(&self.plan.remove);
        let changed: BTreeSet<&Bytes> = paths
            .filter(|path| now.get(*path) != self.scan.get(*path))
            .collect();
        if changed.is_empty() {
            return Ok(());
        }

        let changed = name_some(&Vec::from_iter(changed));
        Err(conflict(
            &self.folder.full_path(b""),
            format!("local changes were made during the update: {changed}"),
        ))
    }

    /// Records the planned changes, so that after a kill at any point the next update can tell them
    /// from the user's.
    fn save_intent(&mut self, staged: &Folder) -> Result<(), PullError> {
        let pending = &mut self.record.pending;
        for path in &self.plan.remove {
            pending.insert(path.clone(), Item::of_kind(EntryType::Unknown));
        }
        for path in &self.plan.write {
            let mut item = self.wanted[path].clone();
            item.stamp = item.is_file().then(|| staged.stamp(path)).transpose()?;
            pending.insert(path.clone(), item);
        }

        // Existing folders are recorded too, so that recovery descends into them.
        for (path, item) in &self.wanted {
            if item.is_folder() && self.scan.get(path) == Some(&DiskEntry::Folder) {
                pending.entry(path.clone()).or_insert_with(|| item.clone());
            }
        }
        self.record.save()
    }

    /// Removes the old entries, moves the staged ones into place, and syncs the changed folders.
    fn apply(&mut self, staged: Option<&Folder>) -> Result<(), PullError> {
        for path in &self.plan.remove {
            self.folder.remove(path, &self.scan[path])?;
        }

        let mut modes = self.plan.modes.clone();
        for path in self.plan.write.iter().rev() {
            let item = self
                .wanted
                .get_mut(path)
                .expect("only wanted paths are written");
            if item.is_folder() {
                self.folder.make_folder(path)?;
            } else if let Some(staged) = staged {
                let replaces = self.scan.contains_key(path);
                item.stamp = Some(self.folder.place(staged, path, replaces)?);
            }
            modes.remove(path);
        }

        for (path, wanted) in &modes {
            self.folder
                .change_mode(path, |mode| wanted.applied_to(mode, umask()))?;
            self.wanted
                .entry(path.clone())
                .and_modify(|item| item.stamp = None);
        }
        self.folder.sync(modes.keys())?;

        // A change touches the parent, and the path itself.
        let changes = self.plan.write.iter().chain(&self.plan.remove);
        let touched: BTreeSet<&[u8]> = changes
            .flat_map(|path| [split(path).0, &path[..]])
            .collect();
        for (path, item) in self
            .wanted
            .iter()
            .rev()
            .filter(|(_, item)| item.is_folder())
        {
            let old = self.record.items.get(path);
            let differs = old.is_none_or(|old| old.attributes() != item.attributes());
            let exists = self.scan.get(path) == Some(&DiskEntry::Folder);
            if (differs && exists) || touched.contains(&path[..]) {
                self.folder.complete(path, item)?;
            }
        }
        Ok(())
    }

    /// Records the new version, and only then lets pushes take the folder again.
    async fn finish(mut self) -> Result<Outcome, PullError> {
        let mut outcome = self.outcome();
        let mut base = self.pull.base.clone();
        base.is_pushed = self
            .origin
            .last()
            .is_some_and(|last| last.is_pushed && last.id == base.id);
        let root = self.wanted[&Bytes::new()].clone();
        self.origin
            .save(base.clone())
            .map_err(|reason| PullError::new(Kind::Bug, reason))?;

        self.record.items = self.wanted;
        self.record.version = Some(base.into());
        self.record.finish().await?;

        if self.folder.full_path(STAGING).symlink_metadata().is_ok() {
            self.folder.remove_staging()?;
            self.folder.complete(b"", &root)?;
        }
        outcome.warnings.extend(self.warnings);
        Ok(outcome)
    }

    fn outcome(&self) -> Outcome {
        let plan = &self.plan;

        // A deleted folder stands for its files.
        let edited: BTreeSet<&[u8]> = plan.edited.iter().map(|path| &path[..]).collect();
        let mut topmost = plan.edited.clone();
        topmost.retain(|path| !edited.contains(split(path).0));

        let lists = [
            ("kept local changes, which `--force` discards", &topmost),
            ("kept local files that are not in the version", &plan.kept),
            ("restored deleted files", &plan.restored),
        ];
        let warnings = lists
            .into_iter()
            .filter(|(_, paths)| !paths.is_empty())
            .map(|(what, paths)| format!("{what}: {}", sample_paths(paths)));

        let written = plan
            .write
            .iter()
            .filter(|path| !self.wanted[*path].is_folder());
        let removed = plan
            .remove
            .iter()
            .filter(|path| self.scan[*path] != DiskEntry::Folder);
        Outcome {
            size: file_bytes(self.wanted.values()),
            written: written.count() as u64,
            removed: removed.count() as u64,
            fetched: 0,
            warnings: warnings.collect(),
        }
    }
}

/// Names the local changes that stop an update, and what to do about them.
fn explain_conflicts(plan: &Plan, planner: &Planner<'_>, wanted: &Items) -> String {
    let is_followed_link = |path: &Bytes| {
        matches!(planner.scan.get(path), Some(DiskEntry::Link(_)))
            && wanted
                .get(path)
                .is_some_and(|item| item.node.kind != EntryType::Symlink)
    };

    let advice = if planner.force {
        "move these away, as they have data that no version has"
    } else if planner.pulled.is_empty() {
        "no earlier pull into it is recorded, so move these files away, or first update it to the \
         version that it contains"
    } else if plan.conflicts.iter().any(is_followed_link) {
        "an update does not write through symbolic links. `--force` replaces them by the version's \
         files, and discards all local changes"
    } else if !planner.keeps_edits {
        "another folder was at this path at the last pull or push, so these may be of any version. \
         Move them away, or discard them with `--force`"
    } else {
        "the version changes them too. Move them away, or discard all local changes with `--force`"
    };
    format!(
        "the folder has local changes: {}; {advice}",
        sample_paths(&plan.conflicts)
    )
}

/// The first paths of a plan's list, in alphabetical order.
fn sample_paths(paths: &[Bytes]) -> String {
    name_some(&Vec::from_iter(paths.iter().rev()))
}

fn with_note(error: PullError, note: &str) -> PullError {
    match error {
        PullError::Stopped => error,
        error => error.with_note(note),
    }
}
