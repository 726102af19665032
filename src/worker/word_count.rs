//! The task kind `word-count`: counts lines, words and bytes of all files of the input, as `wc`
//! does.
//!
//! As GNU `wc` in the C locale: a line is a newline byte, a word is a longest run of bytes that are
//! none of space, tab, newline, vertical tab, form feed and carriage return. No word spans two
//! files; a file that occurs twice in the tree counts twice; symbolic links are not files. The
//! result is one JSON file, `{"files":…,"bytes":…,"lines":…,"words":…}` and a newline.

use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use ipfs_kit_cluster::BoxFuture;
use ipfs_kit_ipfs::content::TreeEvent;

use super::{TaskContext, TaskHandler, TaskResult, WorkError};

/// The sums over all files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WordCounts {
    /// The number of files.
    pub files: u64,
    /// The number of bytes.
    pub bytes: u64,
    /// The number of newlines.
    pub lines: u64,
    /// The number of words.
    pub words: u64,
}

/// An incremental word counter.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WordCounter {
    counts: WordCounts,
    in_word: bool,
}

impl WordCounter {
    /// A counter at zero.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Starts a file.
    pub(crate) fn file(&mut self) {
        self.counts.files += 1;
        self.in_word = false;
    }

    /// Counts the next bytes of the file.
    pub(crate) fn data(&mut self, bytes: &[u8]) {
        self.counts.bytes += bytes.len() as u64;

        let mut lines = 0u64;
        let mut words = 0u64;
        let mut was_in_word = self.in_word;
        for byte in bytes {
            let in_word = !matches!(byte, b' ' | b'\t' | b'\n' | 0x0b | 0x0c | b'\r');
            lines += u64::from(*byte == b'\n');
            words += u64::from(in_word & !was_in_word);
            was_in_word = in_word;
        }

        self.in_word = was_in_word;
        self.counts.lines += lines;
        self.counts.words += words;
    }

    /// The sums so far.
    pub(crate) fn counts(&self) -> WordCounts {
        self.counts
    }
}

/// The handler of the task kind `word-count`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WordCount;

impl TaskHandler for WordCount {
    fn version(&self) -> Option<String> {
        Some(super::handler::BUILT_IN_VERSION.into())
    }

    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        let context = context.without_syncs();
        Box::pin(async move {
            let mut counter = WordCounter::new();
            let mut events = std::pin::pin!(context.content.walk(context.input()?));
            while let Some(event) = events.try_next().await? {
                match event {
                    TreeEvent::File { .. } => counter.file(),
                    TreeEvent::Data(bytes) => counter.data(&bytes),
                    TreeEvent::Attributes(_)
                    | TreeEvent::Dir { .. }
                    | TreeEvent::Symlink { .. } => {}
                }
            }

            let json = serde_json::to_string(&counter.counts())
                .map_err(|error| WorkError::failed(error.to_string()))?;
            context.output(json + "\n").await
        })
    }

    fn reads_whole_input(&self) -> bool {
        true
    }
}
