//! Writes to a repo and prints each acknowledgement; after a crash it checks that nothing
//! acknowledged is lost. Driven by `powercut.sh`.
//!
//! `crash_writer write REPO` writes blocks, pins, log entries, votes and states until it is killed
//! or its disk fails; `crash_writer content REPO` adds, pins and changes the files tree beside log
//! entries and votes. `crash_writer check REPO < ACKNOWLEDGEMENTS` opens the repo and compares.
//! Standard output, with the acknowledgements, must not be on the disk under test.

mod content;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::BufRead,
    ops::Bound,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use tokio::sync::mpsc;

use content::{Fail, noise, say};

use ipfs_kit_base::{Block, Cid, Codec, Hash};
use ipfs_kit_store::{Batch, Durability, Kv, NewBlock, PinKind, Repo, StoreOptions};

const WAL: &str = "rig";
const KV: &str = "rig";
const BLOCK_WRITERS: u64 = 3;
const MAX_APPENDS_IN_FLIGHT: usize = 16;

/// A range of log entries that has become durable.
struct Appended {
    first: u64,
    last: u64,
    term: u64,
}

#[tokio::main]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let usage = "usage: crash_writer write REPO | crash_writer content REPO | \
                 crash_writer check REPO < ACKNOWLEDGEMENTS";
    match arguments {
        ["write", repo] => write(Path::new(repo)).await,
        ["content", repo] => {
            let repo = content::open(Path::new(repo))?;
            let (wal, recovered) = repo.open_wal(WAL)?;
            let run = begin(&repo)?;
            tokio::select! {
                ended = content::write(repo, run) => ended,
                ended = entries(wal, recovered) => ended,
            }
        }
        ["check", repo] => check(Path::new(repo)).await,
        _ => Err(usage.into()),
    }
}

/// The bytes of the log entry with this index and term.
fn entry(index: u64, term: u64) -> Bytes {
    let length = 20 + (index * 37 % 3000) as usize;
    Bytes::from(noise(index.wrapping_mul(1_000_003) ^ (term << 40), length))
}

/// Parses a decimal number; 0 if it is invalid.
fn number(bytes: &[u8]) -> u64 {
    std::str::from_utf8(bytes)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

/// The last key of a table as a number; 0 if the table is empty.
fn last_number(kv: &Arc<dyn Kv>, table: &str) -> Result<u64, Fail> {
    Ok(kv.last(table)?.map_or(0, |(key, _)| {
        u64::from_be_bytes(key.try_into().unwrap_or_default())
    }))
}

/// Records a new run, and returns its number.
fn begin(repo: &Repo) -> Result<u64, Fail> {
    let run = last_number(repo.state(), "rig-runs")? + 1;
    let mut batch = Batch::new();
    batch.put("rig-runs", run.to_be_bytes().to_vec(), Vec::new());
    repo.state().commit(batch, Durability::Immediate)?;
    say(&format!("kv rig-runs {run}"));
    Ok(run)
}

async fn write(dir: &Path) -> Result<(), Fail> {
    let repo = Repo::open(dir, StoreOptions::default())?;
    let (wal, recovered) = repo.open_wal(WAL)?;
    let (fail, mut failed) = mpsc::channel::<String>(16);

    let run = begin(&repo)?;

    for writer in 0..BLOCK_WRITERS {
        let repo = repo.clone();
        let fail = fail.clone();
        tokio::spawn(async move {
            if let Err(error) = blocks(repo, run * 1_000_000_000 + writer * 100_000_000).await {
                let _ = fail.send(format!("blocks: {error}")).await;
            }
        });
    }

    let state_repo = repo.clone();
    let state_fail = fail.clone();
    tokio::spawn(async move {
        if let Err(error) = states(state_repo, run).await {
            let _ = state_fail.send(format!("states: {error}")).await;
        }
    });

    let log = tokio::spawn(async move { entries(wal, recovered).await });
    tokio::select! {
        error = failed.recv() => Err(error.unwrap_or_default().into()),
        ended = log => Err(format!("log: {ended:?}").into()),
    }
}

/// Puts batches of blocks, syncs, pins some and removes older pins.
async fn blocks(repo: Repo, first: u64) -> Result<(), Fail> {
    let mut pinned: Vec<Cid> = Vec::new();
    for round in 0.. {
        let mut cids = Vec::new();
        let mut batch = Vec::new();
        for at in 0..8 {
            let seed = first + round * 8 + at;
            let length = 1 + (seed * 7919 % 60_000) as usize;
            let block = Block::new(Codec::Raw, Hash::Sha2_256, noise(seed, length))?;
            cids.push(*block.cid());
            batch.push(NewBlock {
                block,
                links: Vec::new(),
            });
        }

        repo.blocks().put(batch).await?;
        repo.blocks().sync().await?;
        for cid in &cids {
            say(&format!("block {cid}"));
        }

        repo.pins().add(&cids[0], PinKind::Recursive, None).await?;
        say(&format!("pin {}", cids[0]));
        pinned.push(cids[0]);

        if pinned.len() > 20 {
            let old = pinned.remove(0);
            say(&format!("begin-unpin {old}"));
            repo.pins().remove(&old, None).await?;
            say(&format!("unpin {old}"));
        }
    }
    Ok(())
}

/// Commits lazily to a separate key-value engine and syncs at intervals, as the Raft state machine
/// does.
async fn states(repo: Repo, run: u64) -> Result<(), Fail> {
    let kv = repo.open_kv(KV)?;
    let mut next = last_number(&kv, "applied")? + 1;

    loop {
        let writer = kv.clone();
        next = tokio::task::spawn_blocking(move || -> Result<u64, Fail> {
            for step in 0..20 {
                let mut batch = Batch::new();
                batch.put(
                    "applied",
                    (next + step).to_be_bytes().to_vec(),
                    run.to_be_bytes().to_vec(),
                );
                batch.put(
                    "mirror",
                    (next + step).to_be_bytes().to_vec(),
                    noise(next + step, 200),
                );
                writer.commit(batch, Durability::Lazy)?;
            }
            writer.sync()?;
            Ok(next + 20)
        })
        .await??;

        say(&format!("state {}", next - 1));
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

/// Appends to the write-ahead log concurrently, stores votes, truncates the tail and purges the
/// head.
async fn entries(
    wal: ipfs_kit_store::Wal,
    recovered: ipfs_kit_store::Recovered,
) -> Result<(), Fail> {
    let mut next = recovered
        .last
        .or(recovered.purged.as_ref().map(|(index, _)| *index))
        .map_or(1, |last| last + 1);
    let mut purged_index = recovered.purged.as_ref().map_or(0, |(index, _)| *index);
    let mut term = recovered.vote.as_deref().map_or(0, number);
    let (done, mut acknowledged) = mpsc::channel(256);

    loop {
        term += 1;
        wal.save_vote(term.to_string().into_bytes()).await?;
        say(&format!("vote {term}"));

        if next > purged_index + 12 {
            let keep = next - 6;
            say(&format!("begin-truncate {keep}"));
            wal.truncate_after(Some(keep)).await?;
            say(&format!("truncate {keep}"));
            next = keep + 1;
        }

        let mut in_flight = 0;
        let mut last = next - 1;
        for _ in 0..120 {
            let batch: Vec<(u64, Bytes)> = (next..next + 1 + next % 5)
                .map(|index| (index, entry(index, term)))
                .collect();
            let first = next;
            let to = next + batch.len() as u64 - 1;
            next = to + 1;

            let done = done.clone();
            wal.append(
                batch,
                Box::new(move |result| {
                    let _ = done.try_send(
                        result
                            .map(|()| Appended {
                                first,
                                last: to,
                                term,
                            })
                            .map_err(|error| error.to_string()),
                    );
                }),
            );

            in_flight += 1;
            while in_flight >= MAX_APPENDS_IN_FLIGHT {
                last = acknowledge(&mut acknowledged).await?;
                in_flight -= 1;
            }
        }

        while in_flight > 0 {
            last = acknowledge(&mut acknowledged).await?;
            in_flight -= 1;
        }

        wal.save_committed(last.to_string().into_bytes()).await?;
        if last > purged_index + 2000 {
            purged_index = last - 500;
            say(&format!("begin-purge {purged_index}"));
            wal.purge_upto(purged_index, purged_index.to_string().into_bytes())
                .await?;
        }
    }
}

/// Waits for the next durable append, prints its entries, and returns its last index.
async fn acknowledge(done: &mut mpsc::Receiver<Result<Appended, String>>) -> Result<u64, Fail> {
    let Appended { first, last, term } = done.recv().await.ok_or("the log's thread is gone")??;
    for index in first..=last {
        say(&format!("entry {index} {term}"));
    }
    Ok(last)
}

/// The writes that were acknowledged before the crash.
#[derive(Default)]
struct Acknowledged {
    blocks: BTreeSet<String>,
    /// The term of each log entry, by index.
    entries: BTreeMap<u64, u64>,
    purged: u64,
    vote: u64,
    state: u64,
    run: u64,
    content: content::Known,
}

fn read_acknowledgements() -> Acknowledged {
    let mut known = Acknowledged::default();
    for line in std::io::stdin().lock().lines().map_while(Result::ok) {
        let words: Vec<&str> = line.split_whitespace().collect();
        if known.content.read(&words) {
            continue;
        }

        let value = |at: usize| {
            words
                .get(at)
                .and_then(|word| word.parse::<u64>().ok())
                .unwrap_or(0)
        };
        match words.first().copied() {
            Some("block") => _ = known.blocks.insert(words[1].to_owned()),
            Some("entry") => _ = known.entries.insert(value(1), value(2)),
            Some("begin-truncate") => _ = known.entries.split_off(&(value(1) + 1)),
            Some("begin-purge") => known.purged = known.purged.max(value(1)),
            Some("vote") => known.vote = known.vote.max(value(1)),
            Some("state") => known.state = known.state.max(value(1)),
            Some("kv") => known.run = known.run.max(value(2)),
            _ => {}
        }
    }

    known.entries = known.entries.split_off(&(known.purged + 1));
    known
}

/// Compares the repo with the acknowledgements on standard input.
async fn check(dir: &Path) -> Result<(), Fail> {
    let known = read_acknowledgements();
    let repo = Repo::open(dir, StoreOptions::default())?;
    let mut lost = Vec::new();

    for text in &known.blocks {
        let cid: Cid = text.parse()?;
        let found = repo.blocks().get(&cid).await;
        if !matches!(&found, Ok(Some(data)) if Block::verify(cid, data.clone()).is_ok()) {
            lost.push(format!(
                "block {cid}: {:?}",
                found.map(|data| data.map(|bytes| bytes.len()))
            ));
        }
    }
    lost.extend(known.content.lost(&repo).await?);

    let (wal, recovered) = repo.open_wal(WAL)?;
    if recovered.vote.as_deref().map_or(0, number) < known.vote {
        lost.push(format!(
            "vote {}: the log holds {:?}",
            known.vote,
            recovered.vote.as_deref().map(number)
        ));
    }

    let first = known.entries.keys().next().copied();
    let last = known.entries.keys().last().copied();
    if let (Some(first), Some(last)) = (first, last) {
        let mut at = first;
        let mut stored = BTreeMap::new();
        while at <= last {
            let part = match wal.read(at, last + 1, 1 << 20).await {
                Ok(part) if !part.is_empty() => part,
                other => {
                    lost.push(format!(
                        "entries from {at} on: {:?}",
                        other.map(|part| part.len())
                    ));
                    break;
                }
            };
            at = part.last().map_or(last, |(index, _)| *index) + 1;
            stored.extend(part);
        }

        for (index, term) in &known.entries {
            if stored.get(index) != Some(&entry(*index, *term)) {
                lost.push(format!("entry {index} of term {term}"));
            }
        }
    }

    let kv = repo.open_kv(KV)?;
    let applied = last_number(&kv, "applied")?;
    if applied < known.state {
        lost.push(format!("state {}: the engine holds {applied}", known.state));
    }

    let mirrored = kv.scan("mirror", Bound::Unbounded, Bound::Unbounded, usize::MAX)?;
    let has_wrong_value = mirrored.iter().any(|(key, value)| {
        let key = u64::from_be_bytes(key.as_slice().try_into().unwrap_or_default());
        *value != noise(key, 200)
    });
    if mirrored.len() as u64 != applied || has_wrong_value {
        lost.push(format!(
            "state: {} mirrored of {applied} applied; a batch was torn",
            mirrored.len()
        ));
    }

    if last_number(repo.state(), "rig-runs")? < known.run {
        lost.push(format!("run {}", known.run));
    }
    repo.close().await;

    for line in lost.iter().take(20) {
        println!("LOST {line}");
    }
    println!(
        "{} blocks, {} entries, vote {}, state {}, {}: {} lost",
        known.blocks.len(),
        known.entries.len(),
        known.vote,
        known.state,
        known.content.summary(),
        lost.len()
    );

    if lost.is_empty() {
        Ok(())
    } else {
        Err(format!("{} acknowledged writes are lost", lost.len()).into())
    }
}
