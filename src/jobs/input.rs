//! Reads the entries of a stage's folder or list, and stores the inputs of its tasks.

use std::ops::Range;

use futures::{FutureExt, StreamExt, stream};

use ipfs_kit_base::{
    Cid, Codec, OrderBy,
    dag::{dir::printable, read::DirEntry},
};
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_worker::Registry;

use super::{
    Error, Jobs, chunks,
    links::{self, READS},
    repeat,
    results::MAX_DEPTH,
    run::Run,
    spec::Plan,
    tree::{MAX_ENTRIES, MAX_PATH_BYTES, too_large},
};

/// The name of the file that holds a task's lines of a list.
const LIST: &str = "list";
const MAX_LIST_BYTES: u64 = 64 * 1024 * 1024;
/// The built-in kinds that read files. The other kinds treat a symbolic link as a plain block.
const FILE_KINDS: [&str; 2] = ["hash", "word-count"];

/// The items that a stage runs over.
pub(crate) enum Input {
    /// Entries of a folder, each named by its path.
    Entries(Vec<DirEntry>),
    Lines(Vec<String>),
}

impl Input {
    /// Reads the folder or list `over`. Skipped entries are reported in `notes`.
    pub(crate) async fn read(
        run: &Run<'_>,
        over: Cid,
        plan: &Plan,
        notes: &mut Vec<String>,
    ) -> Result<Input, Error> {
        let jobs = run.data();
        let invalid = |problem: &str| Error::Invalid(format!("{over} {problem}"));
        let needs_files = plan.each || plan.glob.is_some();
        let (_, is_folder) = jobs.link("", over).await?;

        let input = if is_folder && needs_files {
            Input::Entries(links::files(jobs, over, plan, notes).boxed().await?)
        } else if is_folder {
            Input::Entries(entries(run, over, plan, notes).boxed().await?)
        } else if needs_files {
            return Err(invalid(
                "is not a folder; `--each` and `--glob` require one",
            ));
        } else {
            Input::Lines(
                lines(&jobs.content.cat_all(over, MAX_LIST_BYTES).await?)
                    .map_err(|reason| invalid(&reason))?,
            )
        };

        if input.len() == 0 {
            let problem = match plan.glob {
                Some(_) => "has no file that matches `--glob`",
                None => "is empty; `--over` requires a non-empty folder or list",
            };
            notes.insert(0, problem.into());
            return Err(invalid(&notes.join("; ")));
        }

        let is_taken = |name: &&String| match &input {
            Input::Entries(entries) => entries
                .iter()
                .any(|entry| top_name(entry) == name.as_bytes()),
            Input::Lines(_) => *name == LIST,
        };
        match plan.with.keys().find(is_taken) {
            Some(name) => Err(invalid(&format!(
                "already has an entry named `{name}`; choose another name in `--with`"
            ))),
            None => Ok(input),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Input::Entries(entries) => entries.len(),
            Input::Lines(lines) => lines.len(),
        }
    }

    /// The path of an entry, or a line.
    pub(crate) fn name(&self, index: usize) -> &[u8] {
        match self {
            Input::Entries(entries) => &entries[index].name,
            Input::Lines(lines) => lines[index].as_bytes(),
        }
    }

    /// The entries of a folder; a list has none.
    pub(crate) fn entries(&self) -> &[DirEntry] {
        match self {
            Input::Entries(entries) => entries,
            Input::Lines(_) => &[],
        }
    }

    /// Divides the input into chunks. A program sees which entries share its task, so reuse may
    /// affect the chunks only with `each`.
    pub(crate) fn chunks(&self, plan: &Plan, is_reused: bool) -> Vec<Range<usize>> {
        let all = 0..self.len();
        let sizes: Vec<_> = all
            .clone()
            .map(|index| self.entries().get(index).map_or(0, |entry| entry.tsize))
            .collect();
        let ranks = || Vec::from_iter(all.clone().map(|index| chunks::rank(self.name(index))));

        if plan.reduce {
            vec![all]
        } else if plan.each && is_reused {
            chunks::small(&ranks(), &sizes, plan.chunk)
        } else if plan.each || plan.chunk.is_some() {
            chunks::even(&sizes, plan.chunk)
        } else {
            chunks::stable(&ranks(), &sizes)
        }
    }

    /// The one chunk that `--only` selects: the entry alone, unless the chunks' size is given.
    pub(crate) fn chunk_with(
        &self,
        entry: &str,
        plan: &Plan,
        mut chunks: Vec<Range<usize>>,
    ) -> Result<Vec<Range<usize>>, Error> {
        let is_wanted = |index: &usize| String::from_utf8_lossy(self.name(*index)) == entry;
        let Some(index) = (0..self.len()).find(is_wanted) else {
            return Err(Error::Invalid(format!(
                "the input has no entry `{}`; name one as a failed job does, such as `{}`",
                entry.escape_debug(),
                repeat::option("only", &String::from_utf8_lossy(self.name(0)))
            )));
        };

        chunks.retain(|chunk| chunk.contains(&index));
        if plan.chunk.is_none() && !plan.reduce {
            chunks.fill(index..index + 1);
        }
        Ok(chunks)
    }

    /// The entries of a chunk's input folder. The lines of a list are stored as one file.
    pub(crate) async fn part(
        &self,
        jobs: &Jobs,
        chunk: Range<usize>,
    ) -> Result<Vec<DirEntry>, ContentError> {
        match self {
            Input::Entries(entries) => Ok(entries[chunk].to_vec()),
            Input::Lines(lines) => Ok(vec![
                jobs.put_file(LIST, lines[chunk].join("\n") + "\n").await?,
            ]),
        }
    }
}

/// The first component of an entry's path.
pub(crate) fn top_name(entry: &DirEntry) -> &[u8] {
    entry
        .name
        .split(|byte| *byte == b'/')
        .next()
        .unwrap_or_default()
}

/// Decodes a list into its non-blank lines.
fn lines(bytes: &[u8]) -> Result<Vec<String>, String> {
    // A byte order mark may announce UTF-16, which PowerShell and Excel write.
    let (text, _, malformed) = encoding_rs::UTF_8.decode(bytes);
    if malformed || text.contains('\0') {
        return Err("is neither a folder nor UTF-8 text".into());
    }

    let lines = text
        .split(['\r', '\n'])
        .filter(|line| !line.trim().is_empty());
    let lines: Vec<String> = lines.take(MAX_ENTRIES + 1).map(str::to_owned).collect();
    if lines.len() > MAX_ENTRIES {
        return Err(format!("has more than {MAX_ENTRIES} lines; split the list"));
    }
    Ok(lines)
}

/// Lists the entries of a folder. Subfolders are divided only for built-in kinds, because a program
/// may need their files together.
async fn entries(
    run: &Run<'_>,
    mut over: Cid,
    plan: &Plan,
    notes: &mut Vec<String>,
) -> Result<Vec<DirEntry>, Error> {
    let jobs = run.data();
    let is_built_in = Registry::builtin().get(&plan.kind).is_ok();
    if !is_built_in || FILE_KINDS.contains(&plan.kind.as_str()) {
        over = links::follow(jobs, over, run.holds, notes).boxed().await?;
    }

    let top = jobs.content.directory_links(over).await?;
    if plan.chunk.is_some() || plan.reduce {
        return Ok(top);
    }
    if is_built_in {
        return open_large(jobs, top).await;
    }

    let total = top
        .iter()
        .map(|entry| entry.tsize)
        .fold(0, u64::saturating_add);
    let largest = top
        .iter()
        .find(|entry| entry.tsize > chunks::SMALL_BYTES.max(total / 2));
    if let Some(largest) = largest
        && matches!(jobs.link("", largest.cid).await, Ok((_, true)))
    {
        let name = printable(&largest.name);
        notes.push(format!(
            "one task got `{name}`, which is most of the input; pass `--glob '*'` to divide \
             subfolders"
        ));
    }
    Ok(top)
}

/// Opens the subfolders that are too large for one task. Only the first blocks of large entries are
/// fetched.
async fn open_large(jobs: &Jobs, top: Vec<DirEntry>) -> Result<Vec<DirEntry>, Error> {
    let large = chunks::max_bytes(top.iter().map(|entry| entry.tsize)) + 1;
    let opened = match open(jobs, top.clone(), large).await {
        // Continue undivided, so that only the tasks with unreadable entries fail.
        Err(Error::Content(_)) => return Ok(top),
        opened => opened?,
    };

    // A subfolder that fits into a small chunk stays whole.
    let mut entries = Vec::new();
    for parts in opened.chunk_by(|a, b| top_name(a) == top_name(b)) {
        let whole = top
            .binary_search_by(|entry| entry.name[..].cmp(top_name(&parts[0])))
            .map(|index| &top[index]);
        match whole {
            Ok(whole)
                if parts.len() <= chunks::SMALL_ENTRIES && whole.tsize <= chunks::SMALL_BYTES =>
            {
                entries.push(whole.clone())
            }
            _ => entries.extend_from_slice(parts),
        }
    }
    Ok(entries)
}

/// Replaces folders of at least `bytes` by their entries, at any depth.
async fn open(jobs: &Jobs, mut level: Vec<DirEntry>, bytes: u64) -> Result<Vec<DirEntry>, Error> {
    let mut found = Vec::new();
    let mut count = level.len();
    let mut path_bytes = 0;

    for _ in 0..MAX_DEPTH {
        let list = |entry: DirEntry| async move {
            let may_open = entry.tsize >= bytes && Codec::from(entry.cid.codec()) == Codec::DagPb;
            let children = if may_open && jobs.link("", entry.cid).await?.1 {
                Some(Box::pin(jobs.content.directory_links(entry.cid)).await?)
            } else {
                None
            };
            Ok::<_, ContentError>((entry, children))
        };

        let mut listed = stream::iter(std::mem::take(&mut level))
            .map(list)
            .buffer_unordered(READS);
        while let Some((entry, children)) = listed.next().await.transpose()? {
            let Some(children) = children.filter(|children| !children.is_empty()) else {
                found.push(entry);
                continue;
            };

            for child in children {
                let name = [&entry.name[..], b"/", &child.name].concat();
                count += 1;
                path_bytes += name.len();
                if count > MAX_ENTRIES || path_bytes > MAX_PATH_BYTES {
                    return Err(too_large());
                }
                level.push(DirEntry { name, ..child });
            }
        }

        if level.is_empty() {
            found.order_by(|a, b| a.name.cmp(&b.name));
            return Ok(found);
        }
    }
    Err(too_large())
}
