//! Announces roots in the DHT: new ones at once, and all of them in a sweep every twelve hours.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use serde::Serialize;
use tokio::sync::{broadcast, mpsc, watch};

use super::{
    RootPages,
    provide::{MAX_ACTIVE, MAX_QUEUED, ProvideQueue, REANNOUNCE},
};
use crate::{
    base::{Cid, random, time},
    net::{Dht, NetError, PeerEvent},
    store::{Batch, Durability, Kv},
};

/// Roots per page of a reprovide.
const ROOT_PAGE: usize = 256;
/// While no peer is known, the peer list is checked this often, in case an event was missed.
const LOOK: Duration = Duration::from_secs(10);
/// Without new CIDs for this long, no add or pin is running.
const QUIET: Duration = Duration::from_millis(50);
/// At most [`MAX_ACTIVE`] announcements start within this time. A DHT of near servers would otherwise keep up with
/// thousands of pins a second, and each would get a lookup of its own.
const PACE: Duration = Duration::from_millis(250);
/// The pause between two bursts of [`forward_in_bursts`].
const BURST_PAUSE: Duration = Duration::from_secs(2);
/// New peers within this time cause one retry.
const SETTLE: Duration = Duration::from_millis(300);
/// New addresses of this node within this time cause one sweep.
const MOVE_SETTLE: Duration = Duration::from_secs(1);

/// Numbers of the announcements since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ProvideStat {
    /// CIDs that wait for their announcement, or for another try.
    pub queued: u64,
    /// Announcements that DHT servers have stored.
    pub announced: u64,
    /// Announcements that none has stored.
    pub failed: u64,
    /// Whether all roots are being announced again.
    pub sweeping: bool,
    /// Roots announced in the current or last sweep.
    pub swept: u64,
    /// When the last sweep has ended, in milliseconds since 1970.
    pub last_sweep_ms: Option<u64>,
}

/// Remembers how far a sweep has come, also after a restart.
pub(super) struct Progress {
    pub(super) soft: Arc<dyn Kv>,
    pub(super) stat: Arc<Mutex<ProvideStat>>,
    /// Changes with this node's addresses.
    pub(super) addresses: watch::Receiver<u64>,
    /// The clock by which records expire.
    pub(super) clock: time::WallClock,
}

const SWEEP_TABLE: &str = "sweep";
const SWEEP_KEY: &[u8] = b"after";

impl Progress {
    fn stat(&self, change: impl FnOnce(&mut ProvideStat)) {
        change(&mut self.stat.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// The last root of a sweep that a restart has interrupted.
    async fn load(&self) -> Option<Cid> {
        let soft = self.soft.clone();
        let row = crate::base::spawn_blocking(move || soft.get(SWEEP_TABLE, SWEEP_KEY)).await.ok()?.ok()??;
        Cid::try_from(row).ok()
    }

    /// Saves the last root that was announced; `None` at the end of the sweep.
    async fn save(&self, after: Option<Cid>) {
        let mut batch = Batch::new();
        match after {
            Some(cid) => batch.put(SWEEP_TABLE, SWEEP_KEY, cid.to_bytes()),
            None => batch.delete(SWEEP_TABLE, SWEEP_KEY),
        }
        let soft = self.soft.clone();
        if let Ok(Err(error)) = crate::base::spawn_blocking(move || soft.commit(batch, Durability::Lazy)).await {
            tracing::debug!(%error, "the progress of announcing all roots was not saved");
        }
    }
}

/// Publishes provider records: the DHT, or a mock.
pub(super) trait ProviderPublisher: Clone + Send + Sync + 'static {
    /// Whether no DHT peer is known.
    fn is_alone(&self) -> bool;

    /// The size of the routing table.
    fn servers(&self) -> usize;

    /// Publishes this node as provider of multihashes; returns how many peers stored each record.
    fn publish(&self, keys: Vec<Vec<u8>>) -> impl Future<Output = Result<Vec<usize>, NetError>> + Send;
}

impl ProviderPublisher for Dht {
    fn is_alone(&self) -> bool {
        Dht::is_alone(self)
    }

    fn servers(&self) -> usize {
        self.routing_table_size()
    }

    async fn publish(&self, keys: Vec<Vec<u8>>) -> Result<Vec<usize>, NetError> {
        self.provide_all(&keys).await
    }
}

/// Publishes CIDs together; returns for each whether a peer stored its record.
async fn publish(publisher: impl ProviderPublisher, cids: Vec<Cid>) -> Vec<(Cid, bool)> {
    let stored = match publisher.publish(cids.iter().map(|cid| cid.hash().to_bytes()).collect()).await {
        Ok(stored) => stored,
        Err(error) => {
            tracing::debug!(%error, "publishing provider records failed");
            vec![0; cids.len()]
        }
    };
    cids.into_iter().zip(stored).map(|(cid, stored)| (cid, stored > 0)).collect()
}

/// Forwards the first CID at once, and then those that have come during each pause, so that they are announced together.
pub(super) async fn forward_in_bursts(mut from: mpsc::Receiver<Cid>, to: mpsc::Sender<Cid>) {
    let mut burst = Vec::new();
    while from.recv_many(&mut burst, MAX_QUEUED).await > 0 {
        for cid in burst.drain(..) {
            if to.send(cid).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(BURST_PAUSE).await;
    }
}

/// The announcement of all roots, in pages.
#[derive(Default)]
struct Sweep {
    /// The last root that was read; `None` when no sweep is running.
    after: Option<Option<Cid>>,
    /// The next page, being read.
    page: Option<BoxFuture<'static, Vec<Cid>>>,
    /// Roots to announce together.
    batch: Vec<Cid>,
}

/// Announces new CIDs, and all roots every [`REANNOUNCE`].
pub(super) async fn announcer(
    publisher: impl ProviderPublisher,
    mut events: broadcast::Receiver<PeerEvent>,
    mut intake: mpsc::Receiver<Cid>,
    mut roots: watch::Receiver<Option<RootPages>>,
    mut progress: Progress,
) {
    let mut queue = ProvideQueue::new();
    let mut active = FuturesUnordered::new();
    let mut recent = FuturesUnordered::new();
    let mut sweep = Sweep::default();
    let mut announcing: Option<BoxFuture<'_, Vec<(Cid, bool)>>> = None;
    let mut resume = progress.load().await;
    // The first sweep begins when the list of roots is set.
    let clock = progress.clock.clone();
    let mut round = clock.sleep(REANNOUNCE).boxed();
    let mut met = false;
    // Runs from the last change of the addresses.
    let mut moved = None;
    // A sweep is due, or the queue was full: one begins when the last has ended.
    let mut owed = false;
    // No new CID for `QUIET`.
    let mut quiet = false;
    loop {
        if owed && sweep.after.is_none() && queue.len() < MAX_QUEUED / 2 {
            (owed, sweep.after) = (false, Some(None));
        }
        if let Some(after) = sweep.after
            && sweep.page.is_none()
            && announcing.is_none()
        {
            sweep.page = Some(next_page(roots.borrow().clone(), after).boxed());
        }
        // Without DHT peers, failed announcements wait for a connection.
        let alone = publisher.is_alone();
        if !alone {
            queue.wake(time::now());
        }
        // Without DHT peers only the local record is written, which can wait until no add or pin is running.
        while (quiet || !alone)
            && (alone || recent.len() < MAX_ACTIVE)
            && let Some(cids) = queue.pop_together(publisher.servers())
        {
            active.push(publish(publisher.clone(), cids));
            recent.extend((!alone).then(|| tokio::time::sleep(PACE)));
        }
        progress.stat(|stat| (stat.queued, stat.sweeping) = (queue.len() as u64, sweep.after.is_some()));
        let due = queue.next_due().map(|at| at.saturating_duration_since(time::now()));
        let due = due.map(|due| if alone { due.max(LOOK) } else { due });
        tokio::select! {
            Some(results) = active.next(), if !active.is_empty() => {
                progress.stat(|stat| stat.count(&results));
                queue.done_together(results, time::now(), random::fraction());
            }
            Some(()) = recent.next(), if !recent.is_empty() => {}
            // Received at once, so that add and pin never wait for failing announcements; without DHT peers the CIDs
            // after the first are received in a batch.
            Some(cid) = intake.recv(), if quiet || !alone => {
                owed |= !queue.push(cid);
                // A burst stays together.
                while !alone && let Ok(cid) = intake.try_recv() {
                    owed |= !queue.push(cid);
                }
                quiet = false;
            }
            () = tokio::time::sleep(QUIET), if !quiet => {
                quiet = true;
                while let Ok(cid) = intake.try_recv() {
                    owed |= !queue.push(cid);
                    quiet = false;
                }
            }
            Some(cids) = OptionFuture::from(sweep.page.as_mut()) => {
                (sweep.page, sweep.after) = (None, cids.last().map(|last| Some(*last)));
                sweep.batch.extend(cids);
                // Together, so that neighbours in the DHT share their lookups.
                if sweep.batch.len() >= MAX_QUEUED || sweep.after.is_none() {
                    announcing = Some(publish(publisher.clone(), std::mem::take(&mut sweep.batch)).boxed());
                }
            }
            Some(results) = OptionFuture::from(announcing.as_mut()) => {
                announcing = None;
                progress.stat(|stat| {
                    stat.count(&results);
                    stat.swept += results.len() as u64;
                    if sweep.after.is_none() {
                        stat.last_sweep_ms = Some(time::unix_ms());
                    }
                });
                progress.save(sweep.after.flatten()).await;
                for (cid, _) in results.into_iter().filter(|(_, announced)| !announced) {
                    // The next sweep has those that do not fit into the queue.
                    queue.push_failed(cid, time::now(), random::fraction());
                }
            }
            changed = roots.changed() => {
                if changed.is_err() {
                    return;
                }
                progress.stat(|stat| stat.swept = 0);
                sweep = Sweep { after: Some(resume.take()), ..Sweep::default() };
            }
            () = &mut round => {
                round = clock.sleep(REANNOUNCE).boxed();
                progress.stat(|stat| stat.swept = 0);
                owed = true;
            }
            () = tokio::time::sleep(due.unwrap_or(REANNOUNCE)), if due.is_some() => {}
            event = events.recv() => match event {
                Ok(PeerEvent::Identified(_)) | Err(broadcast::error::RecvError::Lagged(_)) => met = true,
                Ok(_) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            },
            // The records of all roots name the former addresses.
            Ok(()) = progress.addresses.changed() => moved = Some(tokio::time::sleep(MOVE_SETTLE).boxed()),
            Some(()) = OptionFuture::from(moved.as_mut()) => (moved, owed) = (None, true),
            () = tokio::time::sleep(SETTLE), if met => {
                met = false;
                queue.hurry();
            }
        }
    }
}

impl ProvideStat {
    fn count(&mut self, results: &[(Cid, bool)]) {
        let announced = results.iter().filter(|(_, announced)| *announced).count() as u64;
        self.announced += announced;
        self.failed += results.len() as u64 - announced;
    }
}

async fn next_page(pages: Option<RootPages>, after: Option<Cid>) -> Vec<Cid> {
    match pages {
        Some(pages) => pages(after, ROOT_PAGE).await,
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::HashMap,
        sync::atomic::{AtomicBool, Ordering},
    };

    use super::*;
    use crate::{
        base::{Block, Codec, Hash, Tasks},
        store::kv::MemoryKv,
    };

    fn progress() -> Progress {
        let (stat, clock) = Default::default();
        Progress { soft: Arc::new(MemoryKv::new()), stat, addresses: watch::channel(0).1, clock }
    }

    #[derive(Clone)]
    struct MockPublisher {
        alone: Arc<AtomicBool>,
        records: mpsc::Sender<Vec<u8>>,
    }

    impl ProviderPublisher for MockPublisher {
        fn servers(&self) -> usize {
            200
        }

        fn is_alone(&self) -> bool {
            self.alone.load(Ordering::Relaxed)
        }

        async fn publish(&self, keys: Vec<Vec<u8>>) -> Result<Vec<usize>, NetError> {
            let stored = vec![1; keys.len()];
            for key in keys {
                self.records.send(key).await.unwrap();
            }
            Ok(stored)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_peers_announcements_wait_until_adds_pause() {
        let cid = |n: u8| *Block::new(Codec::Raw, Hash::Sha2_256, vec![n]).unwrap().cid();
        let (records, mut published) = mpsc::channel(64);
        let publisher = MockPublisher { alone: Arc::new(AtomicBool::new(true)), records };
        let (announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (_roots, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn("announce", announcer(publisher.clone(), events, intake, roots, progress()));
        for n in 0..20 {
            announce.send(cid(n)).await.unwrap();
            tokio::time::sleep(QUIET * 4 / 5).await;
            assert!(published.is_empty(), "{n} is announced while there is more to come");
        }
        for n in 0..20 {
            assert_eq!(published.recv().await.unwrap(), cid(n).hash().to_bytes());
        }
        publisher.alone.store(false, Ordering::Relaxed);
        for n in 20..20 + MAX_ACTIVE as u8 {
            announce.send(cid(n)).await.unwrap();
            let soon = tokio::time::timeout(QUIET / 50, published.recv()).await;
            assert_eq!(soon.expect("it is announced at once").unwrap(), cid(n).hash().to_bytes());
        }
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_of_many_copies_is_announced_at_once_and_the_others_in_a_burst() {
        let cid = |n: u8| *Block::new(Codec::Raw, Hash::Sha2_256, vec![n]).unwrap().cid();
        let ((later, from), (to, mut forwarded), tasks) = (mpsc::channel(64), mpsc::channel(64), Tasks::new());
        tasks.spawn("forward", forward_in_bursts(from, to));
        let began = time::timer_now();
        later.send(cid(0)).await.unwrap();
        assert_eq!((forwarded.recv().await, time::timer_now()), (Some(cid(0)), began));
        for n in 1..10 {
            later.send(cid(n)).await.unwrap();
        }
        for n in 1..10 {
            assert_eq!((forwarded.recv().await, time::timer_now()), (Some(cid(n)), began + BURST_PAUSE));
        }
        tasks.stop();
    }

    /// Reports the number of keys in each announcement.
    #[derive(Clone)]
    struct CountingPublisher(mpsc::Sender<usize>);

    impl ProviderPublisher for CountingPublisher {
        fn servers(&self) -> usize {
            40
        }

        fn is_alone(&self) -> bool {
            false
        }

        async fn publish(&self, keys: Vec<Vec<u8>>) -> Result<Vec<usize>, NetError> {
            self.0.send(keys.len()).await.unwrap();
            Ok(vec![1; keys.len()])
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_flow_of_cids_shares_its_announcements_in_a_fast_dht() {
        const CIDS: usize = 2000;
        let (sizes, mut published) = mpsc::channel(CIDS);
        let (announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (_roots, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn("announce", announcer(CountingPublisher(sizes), events, intake, roots, progress()));
        for n in 0..CIDS {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec()).unwrap();
            announce.send(*block.cid()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let (mut cids, mut announcements) = (0, 0);
        while cids < CIDS {
            let next = tokio::time::timeout(Duration::from_secs(1), published.recv()).await;
            cids += next.expect("the rest is announced soon").unwrap();
            announcements += 1;
        }
        assert!(announcements < CIDS / 10, "{announcements} announcements");
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_cids_is_one_announcement_in_a_small_dht() {
        let (sizes, mut published) = mpsc::channel(64);
        let (announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (_roots, roots) = watch::channel(None);
        for n in 0..10 {
            announce.try_send(*Block::new(Codec::Raw, Hash::Sha2_256, vec![n]).unwrap().cid()).unwrap();
        }
        let tasks = Tasks::new();
        tasks.spawn("announce", announcer(CountingPublisher(sizes), events, intake, roots, progress()));
        assert_eq!(published.recv().await, Some(10));
        tasks.stop();
    }

    #[derive(Clone)]
    struct SlowPublisher(mpsc::Sender<Vec<u8>>);

    impl ProviderPublisher for SlowPublisher {
        fn servers(&self) -> usize {
            200
        }

        fn is_alone(&self) -> bool {
            false
        }

        async fn publish(&self, keys: Vec<Vec<u8>>) -> Result<Vec<usize>, NetError> {
            tokio::time::sleep(Duration::from_secs(600)).await;
            let stored = vec![1; keys.len()];
            for key in keys {
                self.0.send(key).await.unwrap();
            }
            Ok(stored)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reprovide_longer_than_its_interval_reaches_the_last_root() {
        let all: Vec<Cid> = (0..MAX_QUEUED as u32 / 2 + 1000)
            .map(|n| *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec()).unwrap().cid())
            .collect();
        let last = all[all.len() - 1].hash().to_bytes();
        let place: HashMap<Cid, usize> = all.iter().enumerate().map(|(n, cid)| (*cid, n)).collect();
        let list: RootPages = Arc::new(move |after, limit| {
            let start = after.map_or(0, |cid| place[&cid] + 1);
            let page = all.iter().skip(start).take(limit).copied().collect();
            async move {
                // A slow store.
                tokio::time::sleep(Duration::from_secs(60)).await;
                page
            }
            .boxed()
        });
        let (records, mut published) = mpsc::channel(64);
        let (_announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (lists, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn("announce", announcer(SlowPublisher(records), events, intake, roots, progress()));
        lists.send(Some(list)).unwrap();
        let reached = async { while published.recv().await.unwrap() != last {} };
        tokio::time::timeout(REANNOUNCE * 30, reached).await.expect("the last root is announced");
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_sweep_continues_after_a_restart() {
        let all: Vec<Cid> = (0..9).map(|n| *Block::new(Codec::Raw, Hash::Sha2_256, vec![n]).unwrap().cid()).collect();
        let (progress, listed) = (progress(), all.clone());
        progress.save(Some(all[5])).await;
        let list: RootPages = Arc::new(move |after, _| {
            let start = listed.iter().position(|cid| Some(*cid) == after).map_or(0, |at| at + 1);
            std::future::ready(listed[start..].to_vec()).boxed()
        });
        let (records, mut published) = mpsc::channel(64);
        let (_announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (lists, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn("announce", announcer(SlowPublisher(records), events, intake, roots, progress));
        lists.send(Some(list)).unwrap();
        // The next sweep has all.
        for cid in all[6..].iter().chain(&all) {
            assert_eq!(published.recv().await.unwrap(), cid.hash().to_bytes());
        }
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_sweep_begins_soon_after_a_long_suspend_or_a_move() {
        let root = *Block::new(Codec::Raw, Hash::Sha2_256, vec![1]).unwrap().cid();
        let list: RootPages =
            Arc::new(move |after, _| std::future::ready(Vec::from_iter(after.xor(Some(root)))).boxed());
        let ((sizes, mut published), (moves, addresses)) = (mpsc::channel(64), watch::channel(0));
        let progress = Progress { addresses, ..progress() };
        let (_announce, intake) = mpsc::channel(64);
        let (peers, events) = broadcast::channel(1);
        let ((lists, roots), clock, tasks) = (watch::channel(None), progress.clock.clone(), Tasks::new());
        tasks.spawn("announce", announcer(CountingPublisher(sizes), events, intake, roots, progress));
        lists.send(Some(list)).unwrap();
        assert_eq!(published.recv().await, Some(1));
        assert!(tokio::time::timeout(REANNOUNCE / 4, published.recv()).await.is_err());
        clock.set_wrong(4 * REANNOUNCE.as_millis() as i64);
        assert_eq!(tokio::time::timeout(Duration::from_secs(90), published.recv()).await, Ok(Some(1)));
        // Peers come and go meanwhile.
        tasks.spawn("peers", async move {
            while peers.send(PeerEvent::Disconnected(crate::base::PeerId::random())).is_ok() {
                tokio::time::sleep(MOVE_SETTLE / 2).await;
            }
        });
        moves.send_replace(1);
        assert_eq!(tokio::time::timeout(10 * MOVE_SETTLE, published.recv()).await, Ok(Some(1)));
        tasks.stop();
    }
}
