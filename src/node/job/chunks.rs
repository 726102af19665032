//! Divides the folder or list of a job into the inputs of its tasks.

use std::{collections::HashSet, num::NonZeroUsize};

use super::{Job, JobError, Node};
use crate::{
    base::Cid,
    content::{AddOptions, ContentError},
    dag::read::DirEntry,
};

/// The name of a list's part in the input of a task.
const LIST: &str = "list";
/// The largest list, in bytes and in lines.
const MAX_LIST_BYTES: u64 = 64 * 1024 * 1024;
const MAX_LINES: usize = 1_000_000;
/// How many tasks a job has by default, if it has as many entries.
const TASKS: usize = 100;
/// By default a task gets at most this many times its share of the bytes, or one entry.
const MOST_SHARES: u64 = 2;

/// The part of the input that one task gets.
pub enum Chunk {
    Entries(Vec<DirEntry>),
    Lines(Vec<String>),
}

impl Chunk {
    pub fn len(&self) -> usize {
        match self {
            Chunk::Entries(entries) => entries.len(),
            Chunk::Lines(lines) => lines.len(),
        }
    }

    /// The names of the entries, or the lines.
    pub fn names(&self) -> Vec<String> {
        match self {
            Chunk::Entries(entries) => entries.iter().map(|e| String::from_utf8_lossy(&e.name).into_owned()).collect(),
            Chunk::Lines(lines) => lines.clone(),
        }
    }

    /// The name of its entry, if it has only one.
    fn only_name(&self) -> Option<&[u8]> {
        match self {
            Chunk::Entries(entries) if entries.len() == 1 => Some(&entries[0].name),
            _ => None,
        }
    }

    /// Its entries in the folder of a task; lines are stored as a file.
    pub async fn entries(&self, node: &Node) -> Result<Vec<DirEntry>, ContentError> {
        match self {
            Chunk::Entries(entries) => Ok(entries.clone()),
            Chunk::Lines(lines) => {
                let options = AddOptions { pin: false, params: node.config().import.clone(), ..AddOptions::default() };
                let file = node.content().offline().add_bytes(lines.join("\n") + "\n", options).await?;
                Ok(vec![node.link(LIST, file.cid).await?.0])
            }
        }
    }
}

/// Names the results that are files. It has the names of entries that a numbered one could equal, as in a second stage.
pub struct ResultNames<'a>(HashSet<&'a [u8]>);

impl<'a> ResultNames<'a> {
    pub fn of(chunks: &'a [Chunk]) -> Self {
        ResultNames(chunks.iter().filter_map(Chunk::only_name).filter(|name| name.starts_with(b"result-")).collect())
    }

    /// The name of the chunk's only entry, or else `result-NUMBER`, with underscores behind it until it is unique.
    pub fn name(&self, number: usize, chunk: &Chunk) -> Vec<u8> {
        if let Some(name) = chunk.only_name() {
            return name.to_vec();
        }
        let mut name = format!("result-{number}").into_bytes();
        while self.0.contains(&name[..]) {
            name.push(b'_');
        }
        name
    }
}

/// The chunks of the folder or list `over`. The entries of a folder are not fetched.
pub async fn divide(node: &Node, over: Cid, job: &Job) -> Result<Vec<Chunk>, JobError> {
    let invalid = |problem: &str| JobError::Invalid(format!("{over} {problem}"));
    let size = |total: usize| match total {
        0 => Err(invalid("is empty; --over needs a folder with entries or a list with lines")),
        _ => Ok(job.chunk.map_or_else(|| total.div_ceil(TASKS), NonZeroUsize::get)),
    };
    let unique = |name: &str| match job.with.contains_key(name) {
        true => Err(invalid(&format!("has an entry '{name}' too; choose another name in --with"))),
        false => Ok(()),
    };
    if let (_, true) = node.link("", over).await? {
        let entries = node.content().directory_links(over).await?;
        entries.iter().try_for_each(|entry| unique(&String::from_utf8_lossy(&entry.name)))?;
        let all = entries.iter().fold(0u64, |all, entry| all.saturating_add(entry.tsize));
        let bytes = if job.chunk.is_some() { u64::MAX } else { all.div_ceil(TASKS as u64) * MOST_SHARES };
        let count = size(entries.len())?;
        return Ok(split(entries, count, bytes).into_iter().map(Chunk::Entries).collect());
    }
    unique(LIST)?;
    let bytes = node.content().cat_all(over, MAX_LIST_BYTES).await?;
    // A byte order mark may announce UTF-16, which PowerShell and Excel write.
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    if malformed || text.contains('\0') {
        return Err(invalid("is neither a folder nor a text in UTF-8"));
    }
    let lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    let lines: Vec<String> = lines.take(MAX_LINES + 1).map(str::to_owned).collect();
    if lines.len() > MAX_LINES {
        return Err(invalid(&format!("has more than {MAX_LINES} lines; split the list")));
    }
    Ok(lines.chunks(size(lines.len())?).map(|part| Chunk::Lines(part.to_vec())).collect())
}

/// Consecutive parts of at most `count` entries and `bytes`; a larger entry is a part of its own.
fn split(entries: Vec<DirEntry>, count: usize, bytes: u64) -> Vec<Vec<DirEntry>> {
    let (mut parts, mut filled) = (Vec::<Vec<_>>::new(), 0u64);
    for entry in entries {
        filled = filled.saturating_add(entry.tsize);
        match parts.last_mut() {
            Some(part) if part.len() < count && filled <= bytes => part.push(entry),
            _ => {
                filled = entry.tsize;
                parts.push(vec![entry]);
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_entries_make_small_chunks() {
        let entry = |tsize| DirEntry { name: "a".into(), cid: Cid::default(), tsize };
        let parts = split([1, 1, 1, 1, 50, 6, 6, 4].map(entry).into(), 3, 10);
        assert_eq!(parts.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1, 1, 1, 2]);
    }
}
