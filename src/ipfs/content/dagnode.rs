//! IPLD nodes of any codec: path resolution, `dag get`, `dag put` and `dag stat`.

use std::time::Duration;

use futures::{Stream, stream::FuturesUnordered};

use ipfs_kit_base::{
    Block, Cid, Codec, Hash, LinkedBlock, alongside,
    dag::{self, DagError, DagPath, codec},
    heavy, time,
};

use super::{
    Content, ContentError,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    cid_set::CidSet,
    links::{LinkWalk, Repeats},
    prefetch::Follow,
    reading::{MissingName, follow_path},
};

/// Concurrent block requests of `dag stat`.
const CONCURRENT_FETCHES: usize = 64;
/// The time between two progress reports, which also keep a client's time limit from expiring.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// A progress report lists only so many of the latest roots.
const MAX_INTERIM_ROOTS: usize = 1000;

/// The result of path resolution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The last block on the path.
    pub cid: Cid,
    /// The rest of the path inside that block; empty when the path ends at the block itself.
    pub rest: Vec<String>,
}

impl Content {
    /// Resolves a path through nodes of any codec: names of UnixFS entries and DAG-PB links, map
    /// keys and list indexes, across links. The last block is fetched only if the path continues
    /// inside it.
    pub async fn resolve_path(&self, path: &DagPath) -> Result<Resolved, ContentError> {
        resolve_steps(&self.source(path.root).reading(), path).await
    }

    /// The value at a path, encoded as `output`.
    pub async fn dag_get(&self, path: &DagPath, output: Codec) -> Result<Vec<u8>, ContentError> {
        let source = self.source(path.root).reading();
        let Resolved { cid, rest } = resolve_steps(&source, path).await?;
        let bytes = source.get(&cid).await?;

        // The cost is that of the whole block, as the data of a file is encoded too.
        heavy::step(bytes.len()).await;
        let value = codec::decode(Codec::from(cid.codec()), &bytes)?;
        let mut current = &value;
        for segment in &rest {
            current = current
                .step(segment)
                .ok_or_else(|| no_entry(&cid, segment))?;
        }
        Ok(codec::encode(output, current)?)
    }

    /// Decodes values as `input`, stores them as `store` and pins them if requested. Durable when
    /// it returns.
    pub async fn dag_put(
        &self,
        values: Vec<Vec<u8>>,
        input: Codec,
        store: Codec,
        hash: Hash,
        pin: bool,
    ) -> Result<Vec<Cid>, ContentError> {
        let mut blocks = Vec::new();
        let mut cids = Vec::new();
        for bytes in values {
            heavy::step(bytes.len()).await;
            let data = codec::encode(store, &codec::decode(input, &bytes)?)?;
            self.check_supplied_size(data.len())?;

            heavy::step(data.len()).await;
            let block = Block::new(store, hash, data)?;
            let links = dag::links(block.cid(), block.data())?;
            cids.push(*block.cid());
            blocks.push(LinkedBlock { block, links });
        }

        let _adding = self.repo.blocks().adding();
        self.repo.blocks().put(blocks).await?;
        self.commit_blocks(&cids, pin).await?;
        Ok(cids)
    }

    /// Measures DAGs and fetches missing blocks. The stream has intermediate totals and, last, the
    /// final ones.
    pub fn dag_stat(
        &self,
        roots: Vec<Cid>,
    ) -> impl Stream<Item = Result<DagStats, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        let ahead = self.prefetch_roots(&roots, true);

        let read = move |sender: Sender<DagStats>| async move {
            let mut stats = DagStats::default();
            // Roots may share blocks; a single root visits each block once anyway.
            let mut seen = (roots.len() > 1).then(CidSet::default);
            let mut last_report = time::now();

            for root in roots {
                let source = content
                    .source(root)
                    .reading()
                    .with_prefetch(root, Follow::Links);
                stats.roots.push(DagStat {
                    cid: root,
                    bytes: 0,
                    blocks: 0,
                });

                let mut walk = LinkWalk::new(Repeats::SkipQueued);
                walk.add_root(root, ());
                let mut running = FuturesUnordered::new();
                let visit = |cid, ()| measure(&source, cid);
                while let Some(measured) = walk
                    .next_finished(&mut running, CONCURRENT_FETCHES, visit)
                    .await
                {
                    let MeasuredBlock { cid, bytes, links } = measured?;
                    if let Some(root) = stats.roots.last_mut() {
                        root.bytes += bytes;
                        root.blocks += 1;
                    }
                    if seen.as_mut().is_none_or(|seen| seen.insert(&cid)) {
                        stats.unique_blocks += 1;
                        stats.unique_bytes += bytes;
                    }

                    walk.follow(&links)?;
                    if last_report.elapsed() >= REPORT_INTERVAL {
                        last_report = time::now();
                        sender
                            .send(Ok(stats.interim()))
                            .await
                            .map_err(stream_closed)?;
                    }
                }
            }

            stats.done = true;
            sender.send(Ok(stats)).await.map_err(stream_closed)
        };
        channel_stream(1, move |sender| alongside(read(sender), ahead))
    }
}

struct MeasuredBlock {
    cid: Cid,
    bytes: u64,
    links: Vec<Cid>,
}

async fn measure(source: &BlockSource, cid: Cid) -> Result<MeasuredBlock, ContentError> {
    heavy::step(0).await;
    let links = source.links(&cid).await?;
    let bytes = match source.blocks.size(&cid).await? {
        Some(size) => u64::from(size),
        None => source.get(&cid).await?.len() as u64,
    };
    Ok(MeasuredBlock { cid, bytes, links })
}

/// Sizes of several DAGs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DagStats {
    /// Each DAG; a block counts once per DAG.
    pub roots: Vec<DagStat>,
    /// Distinct blocks of all DAGs.
    pub unique_blocks: u64,
    /// Total size of the distinct blocks.
    pub unique_bytes: u64,
    /// Whether these are the final totals.
    pub done: bool,
}

impl DagStats {
    /// A progress report. Repeating all roots in each would take quadratic time.
    fn interim(&self) -> DagStats {
        let first = self.roots.len().saturating_sub(MAX_INTERIM_ROOTS);
        DagStats {
            roots: self.roots[first..].to_vec(),
            ..*self
        }
    }
}

/// Size of a DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DagStat {
    /// The root of the DAG.
    pub cid: Cid,
    /// Total size of the DAG's blocks.
    pub bytes: u64,
    /// The number of blocks.
    pub blocks: u64,
}

fn no_entry(cid: &Cid, name: &str) -> DagError {
    DagError::NoEntry {
        cid: Box::new(*cid),
        name: name.to_owned(),
    }
}

/// Resolves a path that must end at a block.
pub(super) async fn resolve(source: &BlockSource, path: &DagPath) -> Result<Cid, ContentError> {
    let Resolved { cid, rest } = resolve_steps(source, path).await?;
    if rest.is_empty() {
        return Ok(cid);
    }

    let reason = format!(
        "it ends inside block {cid}, at /{}; use `dag get` to read that value",
        rest.join("/")
    );
    Err(DagError::BadPath {
        path: path.to_string(),
        reason,
    }
    .into())
}

async fn resolve_steps(source: &BlockSource, path: &DagPath) -> Result<Resolved, ContentError> {
    // A request may have many paths that need no block.
    heavy::step(0).await;

    let segments = &path.segments;
    let names = Vec::from_iter(segments.iter().map(|name| name.as_bytes().to_vec()));
    match follow_path(source, path.root, &names).await? {
        Ok(end) => Ok(Resolved {
            cid: end.cid,
            rest: segments[segments.len() - end.names_inside..].to_vec(),
        }),
        Err(MissingName { block, position }) => Err(no_entry(&block, &segments[position]).into()),
    }
}
