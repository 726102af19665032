//! The logs of tasks, kept in the repo's folder `printed`, in files of half a MiB.
//!
//! A file is named `TASK.FENCE.OFFSET`, where the offset is the position of its first byte in the
//! attempt's output. Each attempt keeps its last two files, and the oldest files in the folder are
//! pruned. The supervisor writes the logs, and the daemon reads them.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;

use ipfs_kit_base::time;
use ipfs_kit_cluster::{Fence, TaskId, TaskOutput};

/// The folder in the repo.
const FOLDER: &str = "printed";
/// Size at which a new file is started.
const FILE_BYTES: u64 = 512 * 1024;
/// The maximum size of one read.
const PART_BYTES: u64 = 64 * 1024;
/// The number of files that pruning keeps.
const MAX_FILES: usize = 1_000;
/// An attempt prunes the folder once it has this many files more than [`MAX_FILES`].
const SPARE_FILES: usize = 100;
/// How often a reader polls for new output, which another process writes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The name prefix of an attempt's files.
fn prefix(task: &TaskId, fence: &Fence) -> String {
    format!("{task}.{fence}.")
}

/// Prunes the oldest logs, and returns the path prefix for a new attempt's files.
pub(super) fn prepare(repo: &Path, task: &TaskId, fence: &Fence) -> io::Result<PathBuf> {
    let folder = repo.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let files = fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()?;
    let prefix = prefix(task, fence);

    // The attempt may have run before a restart.
    for file in files.iter().filter(|file| {
        file.file_name()
            .as_encoded_bytes()
            .starts_with(prefix.as_bytes())
    }) {
        remove(&file.path())?;
    }

    if files.len() > MAX_FILES + SPARE_FILES {
        let age = |file: fs::DirEntry| Some((file.metadata().ok()?.modified().ok()?, file.path()));
        let mut files: Vec<_> = files.into_iter().filter_map(age).collect();
        files.sort();
        for (_, file) in &files[..files.len().saturating_sub(MAX_FILES)] {
            remove(file)?;
        }
    }

    std::path::absolute(folder.join(prefix))
}

/// Removes a file. The [`prepare`] of another attempt may already have removed it.
fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The log of an in-process handler, created with its first line. Clones share the log.
#[derive(Clone, Default)]
pub(crate) struct Printer {
    writer: Arc<Mutex<Option<Writer>>>,
}

impl Printer {
    /// Appends to an attempt's log.
    pub(crate) fn print(
        &self,
        repo: &Path,
        task: &TaskId,
        fence: &Fence,
        bytes: &[u8],
    ) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let writer = match &mut *writer {
            Some(writer) => writer,
            none => none.insert(Writer::new(prepare(repo, task, fence)?)),
        };
        writer.write(bytes)
    }
}

/// Writes an attempt's log, and rotates its files.
pub(super) struct Writer {
    /// The path prefix of the files.
    prefix: PathBuf,
    /// The current file, with the offset of its first byte.
    file: Option<(u64, File)>,
    /// The offset of the previous file.
    previous: Option<u64>,
    /// The total number of bytes written.
    printed: u64,
}

impl Writer {
    /// A writer of files that begin with `prefix`.
    pub(super) fn new(prefix: PathBuf) -> Self {
        Writer {
            prefix,
            file: None,
            previous: None,
            printed: 0,
        }
    }

    fn path(&self, offset: u64) -> PathBuf {
        let mut path = self.prefix.clone().into_os_string();
        path.push(offset.to_string());
        path.into()
    }

    /// Writes the next bytes.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let full = self
            .file
            .as_ref()
            .is_none_or(|(offset, _)| self.printed - offset >= FILE_BYTES);
        if full {
            if let Some(previous) = self.previous.take() {
                remove(&self.path(previous))?;
            }
            self.previous = self.file.take().map(|(offset, _)| offset);
            self.file = Some((self.printed, File::create(self.path(self.printed))?));
        }

        if let Some((_, file)) = &mut self.file {
            file.write_all(bytes)?;
        }
        self.printed += bytes.len() as u64;
        Ok(())
    }
}

/// The log of an attempt from `offset` on; waits up to `wait` for more.
pub(crate) async fn printed(
    repo: PathBuf,
    task: TaskId,
    fence: Fence,
    offset: u64,
    wait: Duration,
) -> TaskOutput {
    let started = time::now();
    loop {
        let repo = repo.clone();
        let reading = ipfs_kit_base::spawn_blocking(move || {
            read(&repo.join(FOLDER), &prefix(&task, &fence), offset)
        });
        let output = match reading.await {
            Ok(Ok(output)) => output,
            Ok(Err(error)) => {
                // The file may have been pruned just before the read.
                debug!(%task, %error, "failed to read a task's log");
                empty_output(offset)
            }
            Err(_) => return empty_output(offset),
        };

        if !output.data.is_empty() || started.elapsed() >= wait {
            return output;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn empty_output(offset: u64) -> TaskOutput {
    TaskOutput {
        offset,
        ..TaskOutput::default()
    }
}

/// Reads up to [`PART_BYTES`] of the log whose files begin with `prefix`.
fn read(folder: &Path, prefix: &str, offset: u64) -> io::Result<TaskOutput> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(empty_output(offset));
        }
        entries => entries?,
    };

    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        if let Some(first) = name
            .to_str()
            .and_then(|name| name.strip_prefix(prefix)?.parse::<u64>().ok())
        {
            files.push((first, entry.path()));
        }
    }
    files.sort();

    let Some((last, path)) = files.last() else {
        return Ok(empty_output(offset));
    };
    let printed = last + fs::metadata(path)?.len();
    // The bytes before the first file are gone.
    let offset = offset.max(files[0].0).min(printed);

    let mut data = Vec::new();
    if let Some((first, path)) = files.iter().rev().find(|(first, _)| *first <= offset) {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset - first))?;
        file.take(PART_BYTES).read_to_end(&mut data)?;
    }

    Ok(TaskOutput {
        offset,
        data,
        printed,
        ..TaskOutput::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_a_long_output_is_kept_and_read_from_any_byte() {
        let repo = tempfile::tempdir().unwrap();
        let task = TaskId([7; 32]);
        let fence = Fence { epoch: 1, index: 5 };
        let part = async |fence, offset| {
            printed(repo.path().to_owned(), task, fence, offset, Duration::ZERO).await
        };

        assert_eq!(
            part(fence, 3).await,
            TaskOutput {
                offset: 3,
                ..TaskOutput::default()
            }
        );

        let mut writer = Writer::new(prepare(repo.path(), &task, &fence).unwrap());
        let line = |n: u64| format!("{n:099}\n").into_bytes();
        let lines = 30_000;
        for n in 0..lines {
            writer.write(&line(n)).unwrap();
        }

        // Another attempt, whose fence begins with the same digits.
        let other = Fence { index: 50, ..fence };
        Writer::new(prepare(repo.path(), &task, &other).unwrap())
            .write(b"other")
            .unwrap();
        assert_eq!(part(other, 2).await.data, b"her");

        // A worker that has restarted may run an attempt again.
        let mut long = Writer::new(prepare(repo.path(), &task, &other).unwrap());
        (0..lines).for_each(|n| long.write(&line(n)).unwrap());
        Writer::new(prepare(repo.path(), &task, &other).unwrap())
            .write(b"again")
            .unwrap();
        assert_eq!(part(other, 0).await.printed, 5);

        let mut all = Vec::new();
        let mut at = 0;
        loop {
            let TaskOutput {
                offset,
                data,
                printed,
                ..
            } = part(fence, at).await;
            assert!(
                printed == lines * 100 && (at == 0 || offset == at),
                "{offset} {at}"
            );
            if data.is_empty() {
                break;
            }
            at = offset + data.len() as u64;
            all.extend(data);
        }

        assert!(
            all.len() as u64 > FILE_BYTES && all.len() as u64 <= 2 * FILE_BYTES + 200,
            "{}",
            all.len()
        );
        let first = lines - all.len() as u64 / 100;
        let expected: Vec<u8> = (first..lines).flat_map(line).collect();
        assert!(all == expected);

        for index in 0..(MAX_FILES + SPARE_FILES) as u64 {
            let fence = Fence { epoch: 2, index };
            Writer::new(prepare(repo.path(), &task, &fence).unwrap())
                .write(b"x")
                .unwrap();
        }

        let files = fs::read_dir(repo.path().join(FOLDER)).unwrap().count();
        assert!(files <= MAX_FILES + SPARE_FILES + 1, "{files}");
        assert_eq!(
            part(
                Fence {
                    epoch: 2,
                    index: 1_099
                },
                0
            )
            .await
            .data,
            b"x"
        );
    }

    #[test]
    fn attempts_go_on_when_another_has_removed_the_same_old_files() {
        let repo = tempfile::tempdir().unwrap();
        let start =
            || prepare(repo.path(), &TaskId([7; 32]), &Fence { epoch: 1, index: 5 }).unwrap();
        let mut writer = Writer::new(start());
        let part = vec![0; FILE_BYTES as usize];

        (0..2).for_each(|_| writer.write(&part).unwrap());
        fs::remove_file(writer.path(0)).unwrap();
        writer.write(&part).unwrap();

        (0..2 * MAX_FILES)
            .for_each(|n| fs::write(repo.path().join(FOLDER).join(n.to_string()), "").unwrap());
        std::thread::scope(|threads| (0..4).for_each(|_| drop(threads.spawn(start))));
    }
}
