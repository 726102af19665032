//! Checks of all files in a repo but block data, which [`super::Blocks::verify`] hashes.

use std::{fs, io, path::Path};

use ipfs_kit_base::Cid;

use super::{
    Keys, Repo, StoreError,
    repo::{ID_FILE, KEY_FILE, STATE_FILE, VERSION_FILE, check_version, decode_id, read_key},
    wal,
};
use crate::files::read_small;

/// A corrupt or missing file or block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The file, relative to the repo.
    pub file: String,
    /// Byte offset of the damage; `None` for a whole file.
    pub offset: Option<u64>,
    /// The affected block, if known.
    pub cid: Option<Cid>,
    /// The problem and its remedy.
    pub reason: String,
    /// Whether the fault was repaired.
    pub mended: bool,
}

impl Fault {
    /// A fault that affects a whole file.
    pub fn of(file: impl Into<String>, reason: impl ToString) -> Self {
        Fault {
            file: file.into(),
            offset: None,
            cid: None,
            reason: reason.to_string(),
            mended: false,
        }
    }
}

impl Repo {
    /// Checks all files except block data, and rebuilds some. Blocking. An error means that the
    /// check itself failed.
    pub fn check_files(&self) -> Result<Vec<Fault>, StoreError> {
        let mut faults = Vec::new();
        let dir = self.dir();
        let mut report = |file: &str, checked: Result<(), StoreError>| {
            if let Err(error) = checked {
                faults.push(fault(dir, file, &error));
            }
        };

        report(VERSION_FILE, check_version(dir));
        report(ID_FILE, check_id(self));
        report(KEY_FILE, check_key(self));
        let keys = Keys::of(dir);
        for name in keys.names()? {
            report("keys", keys.get(&name).map(drop));
        }

        report(STATE_FILE, self.check_tables());
        if !dir.join(STATE_FILE).exists() {
            let reason = "it is missing; run `ipfs-kit repo export` before this process ends to save \
             its content";
            report(STATE_FILE, Err(damaged(STATE_FILE, reason)));
        }
        for name in names(dir, ".redb")? {
            let checked = self.open_kv(&name).and_then(|kv| kv.check());
            report(&format!("{name}.redb"), checked);
        }

        for name in names(&dir.join("raft"), "")? {
            let log = dir.join("raft").join(&name);
            if log.is_dir() {
                report(&format!("raft/{name}"), wal::check(&log));
            }
        }

        faults.extend(self.blocks().check_checkpoints()?);
        Ok(faults)
    }

    /// Decodes all pins, holds and roots.
    fn check_tables(&self) -> Result<(), StoreError> {
        const PAGE_PINS: usize = 4096;

        let mut after = None;
        loop {
            let page = self.pins().list(after.as_ref(), PAGE_PINS)?;
            let Some(last) = page.last() else { break };
            after = Some(last.cid);
        }

        self.pins().holds("")?;
        self.files_root().map(drop)
    }
}

fn check_id(repo: &Repo) -> Result<(), StoreError> {
    let text =
        read_small(&repo.dir().join(ID_FILE)).map_err(StoreError::io("reading the storage id"))?;
    match text.as_deref().and_then(decode_id) {
        Some(id) if id == repo.storage_id() => Ok(()),
        _ => Err(damaged(
            ID_FILE,
            "it has changed since the repo was opened; restore it from a backup",
        )),
    }
}

fn check_key(repo: &Repo) -> Result<(), StoreError> {
    match read_key(repo.dir())? {
        Some(key) if key.public() == repo.keypair().public() => Ok(()),
        _ => Err(damaged(
            KEY_FILE,
            "it is not the key the repo was opened with; restore it from a backup",
        )),
    }
}

fn damaged(what: &str, reason: &str) -> StoreError {
    StoreError::Damaged {
        what: what.into(),
        offset: 0,
        reason: reason.into(),
    }
}

/// Names in a folder that end with `ending`, without it; none if the folder is missing.
pub(super) fn names(dir: &Path, ending: &str) -> Result<Vec<String>, StoreError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(StoreError::io("listing the repo")(e)),
    };

    let mut out = Vec::new();
    for entry in entries {
        let name = entry
            .map_err(StoreError::io("listing the repo"))?
            .file_name();
        if let Some(name) = name.to_str().and_then(|name| name.strip_suffix(ending)) {
            out.push(name.to_owned());
        }
    }
    out.sort_unstable();
    Ok(out)
}

/// Converts an error about `file` to a fault; [`StoreError::Damaged`] may name a more precise file
/// and offset.
fn fault(repo: &Path, file: &str, error: &StoreError) -> Fault {
    match error {
        StoreError::Damaged {
            what,
            offset,
            reason,
        } => {
            let named = Path::new(what)
                .strip_prefix(repo)
                .ok()
                .and_then(Path::to_str);
            let file = named.unwrap_or(file).to_owned();

            Fault {
                file,
                offset: Some(*offset),
                cid: None,
                reason: reason.clone(),
                mended: false,
            }
        }
        other => Fault::of(file, other),
    }
}
