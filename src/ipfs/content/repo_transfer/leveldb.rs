//! [`Datastore`]: reads Kubo's LevelDB, which has the pins, the root of the files tree, and
//! filestore references.
//!
//! Opening a LevelDB writes to its folder, so this opens a copy. `rusty_leveldb` skips blocks with
//! a wrong checksum, takes the first invalid record for the end of a log, and panics on some
//! malformed ones. So all checksums are verified first, pins are counted against Kubo's index, and
//! the database runs on its own thread, where a panic becomes an error.

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use rusty_leveldb::{DB, LdbIterator, Options};
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::{Cid, cbor, cid};
use ipfs_kit_store::{Pin, PinKind, pins::fitting_name};

use super::{TransferError, leveldb_checksums, open};
use crate::content::ContentError;

const PINS: &[u8] = b"/pins/pin/";
const RECURSIVE_INDEX: &[u8] = b"/pins/index/cidRindex/";
const DIRECT_INDEX: &[u8] = b"/pins/index/cidDindex/";
const DIRTY: &[u8] = b"/pins/state/dirty";
const FILES_ROOT: &[u8] = b"/local/filesroot";
/// Maximum bytes of a pin record.
const MAX_RECORD_BYTES: usize = 64 * 1024;
/// Maximum bytes of a LevelDB file; Kubo's tables have about 2 MiB.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// Extensions of the files with data.
const DATA_EXTENSIONS: [&str; 3] = ["ldb", "sst", "log"];

/// Queue length of the datastore's thread.
const QUEUE_LENGTH: usize = 64;

/// A job for the datastore's thread. It receives the database, or the reason why it could not be
/// opened.
type Job = Box<dyn FnOnce(Result<&mut DB, &str>) + Send>;

/// A temporary copy of the datastore, removed on drop.
pub(super) struct Datastore {
    original: PathBuf,
    copy: Arc<tempfile::TempDir>,
    /// Opened once, as opening takes longer than a thousand reads.
    thread: OnceLock<mpsc::Sender<Job>>,
}

/// Kubo's encoding of a pin.
#[derive(Deserialize)]
struct Record {
    #[serde(with = "serde_bytes")]
    cid: Vec<u8>,
    mode: u64,
    #[serde(default)]
    name: Option<String>,
}

impl Datastore {
    /// Copies the datastore in `dir` to a new folder in `scratch`, with blocking I/O.
    pub(super) fn copy(dir: &Path, scratch: &Path) -> Result<Datastore, ContentError> {
        let copy = tempfile::Builder::new()
            .prefix("import-")
            .tempdir_in(scratch);
        let copy = copy.map_err(|e| ContentError::io(scratch, e))?;

        let entries = fs::read_dir(dir).map_err(|e| ContentError::io(dir, e))?;
        let mut has_current = false;
        for entry in entries {
            let path = entry.map_err(|e| ContentError::io(dir, e))?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
                continue;
            };
            let extension = path
                .extension()
                .and_then(|extension| extension.to_str())
                .unwrap_or_default();
            has_current |= name == "CURRENT";
            if name != "CURRENT"
                && !name.starts_with("MANIFEST-")
                && !DATA_EXTENSIONS.contains(&extension)
            {
                continue;
            }

            let error = |e| ContentError::io(&path, e);
            let file = open(&path).map_err(error)?;
            if file.metadata().map_err(error)?.len() > MAX_FILE_BYTES {
                return Err(Self::damaged(
                    &path,
                    format!("it is longer than {MAX_FILE_BYTES} bytes"),
                ));
            }
            let mut bytes = Vec::new();
            file.take(MAX_FILE_BYTES)
                .read_to_end(&mut bytes)
                .map_err(error)?;

            let checked = match extension {
                "ldb" | "sst" => leveldb_checksums::check_table(&bytes),
                _ if name == "CURRENT" => Ok(()),
                _ => leveldb_checksums::check_log(&bytes),
            };
            checked.map_err(|reason| Self::damaged(&path, reason))?;
            fs::write(copy.path().join(name), bytes)
                .map_err(|e| ContentError::io(copy.path(), e))?;
        }

        if !has_current {
            let reason = "it is not a LevelDB: the file CURRENT is missing".into();
            return Err(TransferError::NotOne {
                dir: dir.into(),
                reason,
            }
            .into());
        }

        Ok(Datastore {
            original: dir.into(),
            copy: Arc::new(copy),
            thread: OnceLock::new(),
        })
    }

    fn damaged(original: &Path, reason: impl ToString) -> ContentError {
        let reason = format!(
            "{}; start Kubo on the repo to let it repair the datastore, then import again",
            reason.to_string()
        );
        TransferError::NotOne {
            dir: original.into(),
            reason,
        }
        .into()
    }

    fn thread(&self) -> &mpsc::Sender<Job> {
        self.thread.get_or_init(|| {
            let (sender, mut jobs) = mpsc::channel::<Job>(QUEUE_LENGTH);
            let copy = Arc::clone(&self.copy);
            ipfs_kit_base::spawn_blocking(move || {
                let options = Options {
                    create_if_missing: false,
                    ..Options::default()
                };
                let mut db = DB::open(copy.path(), options).map_err(|e| e.to_string());
                while let Some(job) = jobs.blocking_recv() {
                    job(db.as_mut().map_err(|reason| &**reason));
                }
            });
            sender
        })
    }

    /// Queues `job` on the datastore's thread and waits for its result.
    async fn on_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut DB, &Path) -> Result<T, ContentError> + Send + 'static,
    ) -> Result<T, ContentError> {
        let (done, outcome) = oneshot::channel();
        let original = self.original.clone();
        let job: Job = Box::new(move |db| {
            let result = db
                .map_err(|reason| Self::damaged(&original, reason))
                .and_then(|db| job(db, &original));
            drop(done.send(result));
        });

        // After a panic both the send and the receive fail.
        let _ = self.thread().send(job).await;
        outcome
            .await
            .unwrap_or_else(|_| Err(Self::damaged(&self.original, "it is malformed")))
    }

    /// The value of a key.
    pub(super) async fn row(&self, key: Vec<u8>) -> Result<Option<Vec<u8>>, ContentError> {
        self.on_thread(move |db, _| Ok(db.get(&key).map(|value| value.to_vec())))
            .await
    }

    /// The root of the files tree.
    pub(super) async fn files_root(&self) -> Result<Option<Cid>, ContentError> {
        self.on_thread(|db, original| {
            let Some(bytes) = db.get(FILES_ROOT) else {
                return Ok(None);
            };
            cid::from_bytes(&bytes)
                .map(Some)
                .map_err(|e| Self::damaged(original, format!("invalid files root: {e}")))
        })
        .await
    }

    /// Sends every pin. The receiver must not call other methods meanwhile, as this blocks the
    /// thread.
    pub(super) async fn pins(
        &self,
        sender: mpsc::Sender<Result<Pin, ContentError>>,
    ) -> Result<(), ContentError> {
        self.on_thread(move |db, original| {
            let broken = |e: rusty_leveldb::Status| Self::damaged(original, e);
            let mut recursive = 0u64;
            let mut direct = 0u64;

            let mut rows = db.new_iter().map_err(broken)?;
            for_each_row(&mut rows, PINS, |_, value| {
                let Some(pin) =
                    decode_pin(value).map_err(|reason| Self::damaged(original, reason))?
                else {
                    return Ok(true);
                };
                match pin.kind {
                    PinKind::Recursive => recursive += 1,
                    PinKind::Direct => direct += 1,
                }
                // A dropped receiver ends the iteration without an error.
                Ok(sender.blocking_send(Ok(pin)).is_ok())
            })?;

            // After a crash Kubo rebuilds its index at the next start; until then it is not
            // reliable.
            if db.get(DIRTY).is_some_and(|flag| flag.first() == Some(&1)) {
                return Ok(());
            }
            for (index, found) in [(RECURSIVE_INDEX, recursive), (DIRECT_INDEX, direct)] {
                let mut listed = 0u64;
                let mut rows = db.new_iter().map_err(broken)?;
                for_each_row(&mut rows, index, |_, _| {
                    listed += 1;
                    Ok(true)
                })?;
                if listed != found {
                    return Err(Self::damaged(
                        original,
                        format!("{found} pins can be read, but the index has {listed}"),
                    ));
                }
            }
            Ok(())
        })
        .await
    }
}

/// Calls `row` for every row whose key begins with `prefix`, until it returns false.
fn for_each_row(
    rows: &mut impl LdbIterator,
    prefix: &[u8],
    mut row: impl FnMut(&[u8], &[u8]) -> Result<bool, ContentError>,
) -> Result<(), ContentError> {
    rows.seek(prefix);
    while rows.valid() {
        let Some((key, value)) = rows.current() else {
            break;
        };
        if !key.starts_with(prefix) || !row(&key, &value)? {
            break;
        }
        rows.advance();
    }
    Ok(())
}

/// Decodes a pin record; `None` for kinds other than recursive and direct.
pub(super) fn decode_pin(bytes: &[u8]) -> Result<Option<Pin>, String> {
    let record: Record = cbor::from_slice(bytes, MAX_RECORD_BYTES)
        .map_err(|e| format!("invalid pin record: {e}"))?;
    let cid = cid::from_bytes(&record.cid).map_err(|e| format!("invalid pin record: {e}"))?;

    let kind = match record.mode {
        0 => PinKind::Recursive,
        1 => PinKind::Direct,
        _ => return Ok(None),
    };
    Ok(Some(Pin {
        cid,
        kind,
        name: fitting_name(record.name),
    }))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn unpacked() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let archive = test_support::checkout().join("tests/fixtures/kubo-repo.tar.gz");
        let status = Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .arg("-C")
            .arg(dir.path())
            .status()
            .unwrap();
        assert!(status.success());
        dir
    }

    async fn pins(dir: &Path) -> Result<usize, ContentError> {
        let datastore = Datastore::copy(&dir.join("kubo/datastore"), dir)?;
        let (sender, mut found) = mpsc::channel(100);
        datastore.pins(sender).await?;
        let mut count = 0;
        while let Some(pin) = found.recv().await {
            pin?;
            count += 1;
        }
        datastore.files_root().await?;
        Ok(count)
    }

    #[tokio::test]
    async fn damaged_files_never_lose_a_pin_silently() {
        let dir = unpacked();
        assert_eq!(pins(dir.path()).await.unwrap(), 5);

        let mut noticed = 0;
        let mut tried = 0;
        for entry in fs::read_dir(dir.path().join("kubo/datastore")).unwrap() {
            let path = entry.unwrap().path();
            let bytes = fs::read(&path).unwrap();
            for at in (0..bytes.len()).step_by(23) {
                let mut bent = bytes.clone();
                bent[at] ^= 0x55;
                fs::write(&path, bent).unwrap();
                tried += 1;
                match pins(dir.path()).await {
                    Ok(count) => assert_eq!(count, 5, "{} at {at}", path.display()),
                    Err(_) => noticed += 1,
                }
            }
            fs::write(&path, bytes).unwrap();
        }

        assert!(noticed * 5 > tried * 3, "{noticed} of {tried}");
        assert_eq!(pins(dir.path()).await.unwrap(), 5);
    }

    #[tokio::test]
    async fn special_files_and_large_files_are_refused() {
        let dir = unpacked();
        let log = dir.path().join("kubo/datastore/000062.log");
        // A sparse file, which takes no disk space.
        fs::File::options()
            .write(true)
            .open(&log)
            .unwrap()
            .set_len(MAX_FILE_BYTES + 1)
            .unwrap();
        assert!(
            pins(dir.path())
                .await
                .unwrap_err()
                .to_string()
                .contains("longer")
        );

        fs::remove_file(&log).unwrap();
        assert!(Command::new("mkfifo").arg(&log).status().unwrap().success());
        assert!(
            pins(dir.path())
                .await
                .unwrap_err()
                .to_string()
                .contains("not a regular file")
        );
    }

    #[test]
    fn records_of_pins_have_limits() {
        // {"cid": h'..', "mode": 0} of the empty directory, and invalid records.
        let mut record = vec![0xa2, 0x63, b'c', b'i', b'd', 0x58, 34];
        record.extend(
            cid::parse("QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn")
                .unwrap()
                .to_bytes(),
        );
        record.extend([0x64, b'm', b'o', b'd', b'e', 0]);

        assert_eq!(
            decode_pin(&record).unwrap().unwrap().kind,
            PinKind::Recursive
        );
        *record.last_mut().unwrap() = 1;
        assert_eq!(decode_pin(&record).unwrap().unwrap().kind, PinKind::Direct);
        *record.last_mut().unwrap() = 3;
        assert!(decode_pin(&record).unwrap().is_none());
        assert!(decode_pin(&record[..20]).is_err());
        assert!(decode_pin(&vec![0; MAX_RECORD_BYTES + 1]).is_err());
    }
}
