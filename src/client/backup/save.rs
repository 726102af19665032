//! Makes a backup: reads the cluster's state, holds the roots that the destination lacks, and
//! fetches their missing blocks into packs. Start with [`save`].

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{SinkExt, StreamExt, TryStreamExt, channel::mpsc, stream, stream::FuturesOrdered};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::{
    Destination, blocking, copies_of,
    index::{FaultKind, Index},
    pack::{self, Key, PackBuilder},
};
use ipfs_kit_base::{
    Block, Cid, Kind, alongside, cbor,
    dag::car::{CarReader, Item},
    random, time,
    units::plural,
};
use ipfs_kit_cluster::Pool;
use ipfs_kit_member::backup::{HOLD_TTL, SavedState};
use ipfs_kit_node::backup::{BackupCall, SavedRecords, WantedBlocks};
use ipfs_kit_server::http::rest::cluster::AlertsReply;

use super::{
    Backup, BackupError, Backups, Contents, Observer, Result,
    lock::Lock,
    manifest::{BACKUPS, Manifest, manifest_name, new_id, records_name, state_name},
    mark::check_mark,
    rotation,
};
use crate::{Client, ClientError, routes};

/// The size of the pieces of the state and of the records.
const PIECE_BYTES: usize = 8 << 20;
/// How many pieces of the state are compressed and written at once.
const CONCURRENT_PIECES: usize = 4;
const ROOTS_PER_CALL: usize = 1_000;
/// The limits of one request for blocks.
const BATCH_BLOCKS: usize = 256;
const BATCH_BYTES: u64 = 8 << 20;
/// The most that a link counts toward a batch: a larger DAG has an inner node as its root.
const NODE_BYTES: u64 = 1 << 20;
/// What a link counts whose size is unknown.
const UNKNOWN_BYTES: u64 = 32 << 10;
const CONCURRENT_BATCHES: usize = 3;
const CONCURRENT_WRITES: usize = 3;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(HOLD_TTL.as_secs() / 4);

#[derive(Default, Serialize, JsonSchema)]
pub struct Saved {
    /// ID of the new backup
    pub backup: String,
    /// Number of pins, pin requests and holds of jobs
    pub pins: usize,
    /// Number of versions of datasets and models
    pub versions: usize,
    /// Number of metadata records
    pub records: u64,
    /// Size of the backup's distinct blocks
    pub bytes: u64,
    /// Bytes of blocks that were read from the cluster
    pub read_bytes: u64,
    /// A pin or version of which no member has sent every block
    pub incomplete: Vec<String>,
    /// ID of an older backup that has lost content which the cluster no longer has
    pub damaged: Vec<String>,
    /// What the cluster has, and no backup with content does
    pub left_out: Vec<String>,
    #[serde(skip)]
    pub written_bytes: u64,
    /// Whether this backup has found a pack that is damaged or missing.
    #[serde(skip)]
    pub has_found_damage: bool,
    #[serde(skip)]
    record_entries: u64,
    /// The time since which every pack of the destination was read or written.
    #[serde(skip)]
    all_read_since_ms: Option<u64>,
}

/// One backup in progress.
struct Run<'a> {
    client: &'a Client,
    destination: &'a Destination,
    observer: &'a dyn Observer,
    /// Names the cluster's holds for this backup.
    number: u64,
}

/// Adds a backup of the cluster of which `client` reaches a master. When `stop` ends first, it
/// gives up its lock and its holds, and fails.
pub async fn save(
    client: &Client,
    destination: &Destination,
    observer: &dyn Observer,
    stop: impl Future<Output = ()>,
) -> Result<Saved> {
    let run = Run {
        client,
        destination,
        observer,
        number: random::u64(),
    };

    let mut stopped = pin!(async {
        stop.await;
        let message = "the backup was interrupted, and continues if you repeat it";
        BackupError::new(Kind::Conflict, message)
    });

    let lock = tokio::select! {
        lock = Lock::shared(destination, observer) => lock?,
        error = &mut stopped => return Err(error),
    };
    let saving = async {
        tokio::select! {
            saved = Box::pin(run.save(&lock)) => saved,
            error = stopped => Err(error),
        }
    };
    let saved = lock.around(saving).await;

    let age = match &saved {
        Ok((saved, began)) if saved.incomplete.is_empty() => Some(time::since_boot() - *began),
        _ => None,
    };
    let read_ms = saved.as_ref().ok().and_then(|it| it.0.all_read_since_ms);
    let read_age = read_ms.map(|ms| Duration::from_millis(time::unix_ms().saturating_sub(ms)));
    let ended = run
        .call(&BackupCall::End {
            run: run.number,
            age,
            read_age,
        })
        .await;
    if let (Ok(_), Err(error)) = (&saved, ended) {
        observer.note(&format!(
            "the backup is written, but the cluster does not know that, and holds its pins for up \
             to an hour: {error}"
        ));
    }
    saved.map(|(saved, _)| saved)
}

impl Run<'_> {
    /// Also returns when the state was read, since the machine's start.
    async fn save(&self, lock: &Lock<'_>) -> Result<(Saved, Duration)> {
        let reading = rotation::read_due_packs(self.destination, time::unix_ms());
        let (rotten, all_read_since_ms) = Box::pin(reading).await?;
        let (mut index, faults) = Index::load(self.destination, true).await?;
        let mut has_found_damage = false;
        for fault in rotten.iter().chain(&faults) {
            if fault.kind != FaultKind::Unindexed {
                has_found_damage = true;
                self.observer.note(&format!(
                    "{}; saving its blocks again if the cluster has them",
                    fault.describe()
                ));
            }
        }
        check_mark(self.destination, true).await?;
        let older = Backups::of(self.destination).await?;
        self.replace_lost_copies(&older.readable).await?;

        let began = time::since_boot();
        let time_ms = time::unix_ms();
        let (file, state) = self.read_state().await?;

        let mut lacking = state.roots.clone();
        lacking.retain(|root, _| index.size_of(root).is_none());
        self.hold(&lacking).await?;

        let mut saved = Saved {
            backup: new_id(self.destination).await?,
            all_read_since_ms,
            has_found_damage,
            ..Saved::default()
        };
        let writing = async {
            let state_pieces = self.write_state(file, &mut saved).await?;
            let record_pieces = self.write_records(&mut saved).await?;
            self.write_blocks(&lacking, &mut index, &mut saved).await?;
            Ok::<_, BackupError>((state_pieces, record_pieces))
        };
        let (state_pieces, record_pieces) =
            alongside(writing, Some(self.keep_holding(&lacking))).await?;

        let roots = Vec::from_iter(state.roots.keys().copied());
        let mut incomplete = roots.clone();
        incomplete.retain(|root| index.size_of(root).is_none());
        saved.bytes = index.bytes_of(&index.reached_from(&roots));
        saved.left_out = left_out(&state);
        saved.left_out.extend(self.forgotten_pins().await);

        let damaged = older
            .readable
            .iter()
            .filter(|it| it.has_lost_content(&mut index));
        saved.damaged = damaged.map(|backup| backup.id.clone()).collect();

        let cluster = state.configuration.cluster.to_string();
        let contents = Contents::of(state)?;
        (saved.pins, saved.versions) = contents.counts();
        saved.incomplete = contents.names_of(&incomplete);

        let manifest = Manifest {
            cluster,
            time_ms,
            state_pieces,
            record_pieces,
            records: saved.records,
            record_entries: saved.record_entries,
            roots,
            incomplete,
            bytes: saved.bytes,
        };
        saved.left_out.extend(older.lost_records(&manifest));

        saved.written_bytes += self.commit(lock, &saved.backup, &manifest).await?;
        Ok((saved, began))
    }

    /// Writes the manifest, unless a prune may have deleted what it needs.
    async fn commit(&self, lock: &Lock<'_>, id: &str, manifest: &Manifest) -> Result<u64> {
        lock.renew().await?;
        let name = manifest_name(id);
        let written = self.destination.put_twice(&name, manifest).await?;

        if let Err(error) = lock.renew().await {
            for copy in copies_of(&name) {
                self.destination.storage.delete(&copy).await?;
            }
            return Err(error);
        }
        Ok(written)
    }

    /// Gives the documents of earlier backups their second copy again, where the listing lacks it.
    async fn replace_lost_copies(&self, backups: &[Backup]) -> Result<()> {
        let Run { destination, .. } = self;
        let sizes = destination.storage.list(BACKUPS).await?;
        let size_of = |copy: String| sizes.get(&copy[BACKUPS.len() + 1..]).copied();
        for backup in backups {
            for name in backup.documents() {
                let [first, second] = copies_of(&name).map(size_of);
                if first != second {
                    destination.check_copies(&name, true).await?;
                }
            }
        }
        Ok(())
    }

    /// A line for [`Saved::left_out`] if members have copies that the state does not list.
    async fn forgotten_pins(&self) -> Option<String> {
        let asking = self.client.call(routes::CLUSTER_ALERTS, &[]);
        let AlertsReply { alerts, .. } = match asking.await {
            Ok(reply) => reply,
            Err(error) => return Some(format!("any pins that the masters forgot; {error}")),
        };

        let line = "the pins that the masters forgot, of which the members may have the only \
            copies; run `ipfs-kit cluster pin restore --forgotten`, and back up again";
        let has_some = alerts.iter().any(|alert| alert.name == "pins-forgotten");
        has_some.then(|| line.into())
    }

    async fn call(&self, call: &BackupCall) -> Result<Vec<u8>> {
        Ok(self.client.backup_step(call).await?.bytes().await?)
    }

    /// The cluster's state as a file, and what is in it.
    async fn read_state(&self) -> Result<(Bytes, SavedState)> {
        let mut reply = self.client.call(routes::CLUSTER_BACKUP, &[]).await?;
        let mut file = Vec::new();
        while let Some(piece) = reply.next().await? {
            file.extend_from_slice(&piece);
        }

        let file = Bytes::from(file);
        let reading = blocking(move || SavedState::read(&file).map(|state| (file, state)));
        Ok(reading.await??)
    }

    /// Holds each root with the copies that it has, so that none is copied for the backup.
    async fn hold(&self, roots: &BTreeMap<Cid, Pool>) -> Result<()> {
        let mut by_pool = BTreeMap::<Pool, Vec<Cid>>::new();
        for (root, pool) in roots {
            by_pool.entry(*pool).or_default().push(*root);
        }

        for (pool, roots) in by_pool {
            for roots in roots.chunks(ROOTS_PER_CALL) {
                let call = BackupCall::Hold {
                    run: self.number,
                    roots: roots.to_vec(),
                    pool,
                };
                self.call(&call).await?;
            }
        }
        Ok(())
    }

    async fn keep_holding(&self, roots: &BTreeMap<Cid, Pool>) {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            if let Err(error) = self.hold(roots).await {
                self.observer
                    .note(&format!("failed to renew the backup's holds: {error}"));
            }
        }
    }

    /// Returns the number of pieces.
    async fn write_state(&self, file: Bytes, saved: &mut Saved) -> Result<u32> {
        let pieces = file.len().div_ceil(PIECE_BYTES) as u32;
        let write = |number: u32| {
            let name = state_name(&saved.backup, number);
            let start = number as usize * PIECE_BYTES;
            let piece = file.slice(start..file.len().min(start + PIECE_BYTES));
            async move { self.destination.put_twice(&name, &piece).await }
        };

        let writes = stream::iter(0..pieces).map(write);
        let sizes: Vec<u64> = writes.buffered(CONCURRENT_PIECES).try_collect().await?;
        saved.written_bytes += sizes.iter().sum::<u64>();
        Ok(pieces)
    }

    /// Returns the number of pieces, each of which has some pages.
    async fn write_records(&self, saved: &mut Saved) -> Result<u32> {
        let mut pieces = 0;
        let mut pages = Vec::<Bytes>::new();
        let mut next = Some(Bytes::new());

        while let Some(after) = next.take() {
            let reply = self.call(&BackupCall::Records { after }).await?;
            let page: Option<SavedRecords> =
                cbor::from_slice(&reply, reply.len()).map_err(malformed)?;
            if let Some(page) = page {
                saved.records += page.records;
                saved.record_entries += page.entries;
                pages.push(page.page);
                next = Some(page.last);
            }

            let bytes: usize = pages.iter().map(Bytes::len).sum();
            if bytes >= PIECE_BYTES || (bytes > 0 && next.is_none()) {
                let name = records_name(&saved.backup, pieces);
                saved.written_bytes += self
                    .destination
                    .put_twice(&name, &mem::take(&mut pages))
                    .await?;
                pieces += 1;
            }
        }
        Ok(pieces)
    }

    /// Saves the blocks that `index` lacks below `roots`, and adds their packs to it.
    async fn write_blocks(
        &self,
        roots: &BTreeMap<Cid, Pool>,
        index: &mut Index,
        saved: &mut Saved,
    ) -> Result<()> {
        let (sender, packs) = mpsc::channel(0);
        let writing = packs
            .map(|pack: PackBuilder| pack.write(self.destination))
            .buffer_unordered(CONCURRENT_WRITES)
            .err_into::<BackupError>()
            .try_collect::<Vec<_>>();

        let mut walk = Walk::new(index);
        for root in roots.keys().rev() {
            walk.follow(*root, pack::without_inline(vec![(*root, 0)]));
        }

        let (read_bytes, written) = tokio::try_join!(self.fetch_all(walk, sender), writing)?;
        saved.read_bytes = read_bytes;
        for (id, pack, bytes) in written {
            saved.written_bytes += bytes;
            index.add(id, pack);
        }
        Ok(())
    }

    /// Fetches what the walk wants, and sends it on in packs. Returns the bytes that were read.
    async fn fetch_all(
        &self,
        mut walk: Walk<'_>,
        mut packs: mpsc::Sender<PackBuilder>,
    ) -> Result<u64> {
        let closed = |_| BackupError::new(Kind::Bug, "the packs are no longer written");
        let mut fetches = FuturesOrdered::new();
        let mut pack = PackBuilder::default();
        let mut blocks = 0;
        let mut bytes = 0;

        loop {
            while fetches.len() < CONCURRENT_BATCHES && !walk.pending.is_empty() {
                fetches.push_back(self.fetch(walk.take_batch()));
            }
            let Some(batch) = fetches.try_next().await? else {
                break;
            };

            let mut below = Vec::new();
            for (root, found) in batch {
                let Some((block, links)) = found else {
                    walk.doubtful.insert(root);
                    continue;
                };

                blocks += 1;
                bytes += block.data().len() as u64;
                if !walk.index.has(&Key::of(block.cid())) {
                    pack.add_with_links(
                        &block,
                        links.iter().map(|(link, _)| Key::of(link)).collect(),
                    );
                }
                below.push((root, links));

                if pack.is_full() {
                    packs.send(mem::take(&mut pack)).await.map_err(closed)?;
                }
            }

            for (root, links) in below.into_iter().rev() {
                walk.follow(root, links);
            }
            self.observer.progress(blocks, bytes);
        }

        if !pack.is_empty() {
            packs.send(pack).await.map_err(closed)?;
        }
        Ok(bytes)
    }

    /// For each wanted block its root, and the block with its links if the node has sent it.
    async fn fetch(&self, wanted: Vec<WantedBlocks>) -> Result<Vec<(Cid, Option<(Block, Links)>)>> {
        let asked = wanted
            .iter()
            .flat_map(|group| group.cids.iter().map(|cid| (group.root, *cid)));
        let asked = Vec::from_iter(asked);

        let mut reply = self.client.backup_step(&BackupCall::Blocks(wanted)).await?;
        let mut car = CarReader::new();
        while let Some(piece) = reply.next().await? {
            car.feed(piece).map_err(malformed)?;
        }
        car.finish().map_err(malformed)?;

        let verifying = blocking(move || {
            let mut sent = BTreeMap::new();
            while let Some(item) = car.next_item() {
                if let Item::Section(section) = item {
                    let block = section.verify().map_err(malformed)?;
                    let links = pack::links_of(&block);
                    sent.insert(*block.cid(), (block, links));
                }
            }

            let found = |(root, cid)| (root, sent.remove(&cid));
            Ok(asked.into_iter().map(found).collect())
        });
        verifying.await?
    }
}

/// CIDs with their declared sizes.
type Links = Vec<(Cid, u64)>;

/// A depth-first walk of the DAGs that the destination lacks. It also asks for the saved blocks
/// above a missing one, since the node finds the holders of a part by them.
struct Walk<'a> {
    index: &'a mut Index,
    /// Each block with its root and what it counts toward a batch; the next one is last.
    pending: Vec<(Cid, Cid, u64)>,
    seen: HashSet<Key>,
    /// The roots of which a block was not found.
    doubtful: HashSet<Cid>,
}

impl<'a> Walk<'a> {
    fn new(index: &'a mut Index) -> Self {
        Walk {
            index,
            pending: Vec::new(),
            seen: HashSet::new(),
            doubtful: HashSet::new(),
        }
    }

    fn follow(&mut self, root: Cid, links: Links) {
        for (cid, declared) in links.into_iter().rev() {
            if self.index.size_of(&cid).is_none() && self.seen.insert(Key::of(&cid)) {
                let bytes = if declared == 0 {
                    UNKNOWN_BYTES
                } else {
                    declared
                };
                self.pending.push((root, cid, bytes.min(NODE_BYTES)));
            }
        }
    }

    fn take_batch(&mut self) -> Vec<WantedBlocks> {
        let mut groups = Vec::<WantedBlocks>::new();
        let mut blocks = 0;
        let mut total = 0;

        while blocks < BATCH_BLOCKS
            && total < BATCH_BYTES
            && let Some((root, cid, bytes)) = self.pending.pop()
        {
            blocks += 1;
            total += bytes;
            match groups.last_mut() {
                Some(group) if group.root == root => group.cids.push(cid),
                _ => groups.push(WantedBlocks {
                    root,
                    cids: vec![cid],
                    is_doubtful: self.doubtful.contains(&root),
                }),
            }
        }
        groups
    }
}

fn malformed(error: impl ToString) -> BackupError {
    let reason = error.to_string();
    ClientError::Malformed { reason }.into()
}

fn left_out(state: &SavedState) -> Vec<String> {
    let mut left_out = vec![
        "each member's own pins, files tree, keys, names, settings and tokens; see \
         `ipfs-kit repo export`"
            .into(),
    ];
    if state.task_results > 0 {
        let count = plural(state.task_results, "single task");
        left_out.push(format!(
            "the results of {count}; pin those that have to last"
        ));
    }
    if state.uploads > 0 {
        left_out.push(plural(state.uploads, "unfinished upload"));
    }
    left_out
}
