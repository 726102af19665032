//! Announces roots in the DHT: new ones at once, and all of them in a sweep every twelve hours.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::OptionFuture, stream::FuturesUnordered};
use tokio::sync::{broadcast, mpsc, watch};

use ipfs_kit_base::{Cid, Tasks, random, time};
use ipfs_kit_net::{Audience, Dht, Net, NetError, PeerEvent, is_announced};
use ipfs_kit_store::Kv;

use super::{
    RootPages, all_roots,
    announcements::{Announcements, QueuedCount},
    provide::{MAX_ACTIVE, MAX_QUEUED, ProvideQueue, REANNOUNCE},
};

/// While no peer is known, the peer list is checked this often, in case an event was missed.
const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After this long without a new CID, no add or pin is assumed to be running.
const QUIET_DELAY: Duration = Duration::from_millis(50);
/// At most [`MAX_ACTIVE`] announcements start within this time. A DHT of near servers would
/// otherwise keep up with thousands of pins a second, and each would get a lookup of its own.
const PACING_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two bursts of [`forward_in_bursts`].
const BURST_INTERVAL: Duration = Duration::from_secs(2);
/// New peers within this time cause one retry.
const NEW_PEER_DELAY: Duration = Duration::from_millis(300);
/// New addresses of this node within this time cause one sweep.
const ADDRESS_CHANGE_DELAY: Duration = Duration::from_secs(1);
/// Capacity of the channels that lead to the provide queue.
const INTAKE_CAPACITY: usize = 4096;

/// The handle of the task that announces roots to one audience.
pub(super) struct Announcer {
    now: mpsc::Sender<Cid>,
    later: mpsc::Sender<Cid>,
    /// A change starts a sweep.
    pub roots: watch::Sender<Option<RootPages>>,
    pub shared: Arc<Announcements>,
}

impl Announcer {
    /// `soft` stores how far a sweep has come.
    pub(super) fn start(
        net: &Net,
        audience: Audience,
        soft: Arc<dyn Kv>,
        tasks: &Tasks,
    ) -> Announcer {
        let (now, intake) = mpsc::channel(INTAKE_CAPACITY);
        let (later, delayed) = mpsc::channel(INTAKE_CAPACITY);
        tasks.spawn("announce later", forward_in_bursts(delayed, now.clone()));

        let (roots, roots_seen) = watch::channel(None);
        let shared = Arc::new(Announcements::default());
        let progress = Progress {
            soft,
            shared: shared.clone(),
            addresses: net.peers().address_changes(),
            clock: Default::default(),
        };
        let dht = net.dht().separate().for_audience(audience);
        let events = net.peers().subscribe();
        tasks.spawn(
            "announce",
            announcer(dht, events, intake, roots_seen, progress),
        );

        Announcer {
            now,
            later,
            roots,
            shared,
        }
    }

    pub(super) async fn push(&self, cid: Cid) {
        // Sending fails only while the node is stopping.
        let _ = self.now.send(cid).await;
    }

    /// As [`Announcer::push`], but the CID may wait for the next burst.
    pub(crate) async fn push_later(&self, cid: Cid) {
        if self.later.try_send(cid).is_err() {
            self.push(cid).await;
        }
    }
}

/// Remembers how far a sweep has come, also after a restart.
struct Progress {
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    /// Changes with this node's addresses.
    addresses: watch::Receiver<u64>,
    /// The clock by which records expire.
    clock: time::WallClock,
}

/// Publishes provider records: the DHT, or a mock.
pub(super) trait ProviderPublisher: Clone + Send + Sync + 'static {
    /// Whether no DHT peer is known.
    fn is_alone(&self) -> bool;

    /// The size of the routing table.
    fn servers(&self) -> usize;

    /// Publishes this node as provider of multihashes; returns how many peers stored each record.
    /// Reports each result to `queued`.
    fn publish(
        &self,
        keys: Vec<Vec<u8>>,
        queued: QueuedCount,
    ) -> impl Future<Output = Result<Vec<usize>, NetError>> + Send;
}

impl ProviderPublisher for Dht {
    fn is_alone(&self) -> bool {
        Dht::is_alone(self)
    }

    fn servers(&self) -> usize {
        self.routing_table_size()
    }

    async fn publish(
        &self,
        keys: Vec<Vec<u8>>,
        queued: QueuedCount,
    ) -> Result<Vec<usize>, NetError> {
        self.record_own(&keys);
        self.announce(&keys, &|stored| queued.done(stored)).await
    }
}

/// Publishes CIDs together; returns for each whether a peer stored its record.
pub(super) async fn publish(
    publisher: impl ProviderPublisher,
    cids: Vec<Cid>,
    shared: Arc<Announcements>,
) -> Vec<(Cid, bool)> {
    let queued = QueuedCount::new(&shared, cids.len());
    let keys = cids.iter().map(|cid| cid.hash().to_bytes()).collect();
    let stored = match publisher.publish(keys, queued).await {
        Ok(stored) => stored,
        Err(error) => {
            debug!(%error, "failed to publish provider records");
            vec![0; cids.len()]
        }
    };

    cids.into_iter()
        .zip(stored)
        .map(|(cid, stored)| (cid, stored > 0))
        .collect()
}

/// Forwards the first CID at once, and then those that have come during each pause, so that they
/// are announced together.
async fn forward_in_bursts(mut from: mpsc::Receiver<Cid>, to: mpsc::Sender<Cid>) {
    let mut burst = Vec::new();
    while from.recv_many(&mut burst, MAX_QUEUED).await > 0 {
        for cid in burst.drain(..) {
            if to.send(cid).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(BURST_INTERVAL).await;
    }
}

/// Announces new CIDs, and all roots every [`REANNOUNCE`].
async fn announcer(
    publisher: impl ProviderPublisher,
    mut events: broadcast::Receiver<PeerEvent>,
    mut intake: mpsc::Receiver<Cid>,
    mut roots: watch::Receiver<Option<RootPages>>,
    mut progress: Progress,
) {
    let mut queue = ProvideQueue::new();
    let mut active = FuturesUnordered::new();
    let mut pacing_timers = FuturesUnordered::new();
    let shared = progress.shared.clone();
    // `publish` counts the CIDs in `active`, so this count leaves them out.
    let queued = QueuedCount::new(&shared, 0);
    let mut active_cids = 0;

    // False when the queue is full.
    let enqueue = |queue: &mut ProvideQueue, cid: Cid| {
        if !is_announced(&cid) {
            return true;
        }
        let added = queue.push(cid);
        if added {
            shared.add_root(&cid);
        }
        added
    };

    let (report_failed, mut failed) = mpsc::channel(1);
    let sweep_from = |slice, pages: Option<RootPages>| {
        let soft = progress.soft.clone();
        let failed = report_failed.clone();
        Some(
            all_roots::sweep(
                publisher.clone(),
                pages?,
                slice,
                soft,
                shared.clone(),
                failed,
            )
            .boxed(),
        )
    };

    let mut sweep = None;
    let mut resume = all_roots::load(progress.soft.clone()).await;
    // The first sweep begins when the list of roots is set.
    let clock = progress.clock.clone();
    let mut reannounce_timer = clock.sleep(REANNOUNCE).boxed();
    let mut has_new_peers = false;
    // Restarted whenever this node's addresses change.
    let mut address_timer = None;
    // Set when the interval has passed, the addresses have changed or the queue has overflowed. The
    // sweep begins once the previous one has ended.
    let mut sweep_due = false;
    // Whether no new CID has arrived for `QUIET_DELAY`.
    let mut quiet = false;

    loop {
        if sweep_due && sweep.is_none() && queue.len() < MAX_QUEUED / 2 {
            sweep_due = false;
            sweep = sweep_from(0, roots.borrow().clone());
        }

        // Without DHT peers, failed announcements wait for a connection.
        let alone = publisher.is_alone();
        if !alone {
            queue.wake(time::now());
        }

        // Without DHT peers only the local record is written, which can wait until no add or pin is
        // running.
        while (quiet || !alone)
            && (alone || pacing_timers.len() < MAX_ACTIVE)
            && let Some(cids) = queue.pop_together(publisher.servers())
        {
            active_cids += cids.len();
            active.push(publish(publisher.clone(), cids, shared.clone()));
            if !alone {
                pacing_timers.push(tokio::time::sleep(PACING_INTERVAL));
            }
        }

        queued.set(queue.len().saturating_sub(active_cids) as u64);
        shared.stat().sweeping = sweep.is_some();

        let due = queue
            .next_due()
            .map(|at| at.saturating_duration_since(time::now()));
        let due = due.map(|due| {
            if alone {
                due.max(PEER_CHECK_INTERVAL)
            } else {
                due
            }
        });
        tokio::select! {
            Some(results) = active.next(), if !active.is_empty() => {
                active_cids -= results.len();
                queue.done_together(results, time::now(), random::fraction());
            }
            Some(()) = pacing_timers.next(), if !pacing_timers.is_empty() => {}
            // Received at once, so that add and pin never wait for failing announcements; without
            // DHT peers the CIDs after the first are received in a batch.
            Some(cid) = intake.recv(), if quiet || !alone => {
                sweep_due |= !enqueue(&mut queue, cid);
                // A burst stays together.
                while !alone && let Ok(cid) = intake.try_recv() {
                    sweep_due |= !enqueue(&mut queue, cid);
                }
                quiet = false;
            }
            () = tokio::time::sleep(QUIET_DELAY), if !quiet => {
                quiet = true;
                while let Ok(cid) = intake.try_recv() {
                    sweep_due |= !enqueue(&mut queue, cid);
                    quiet = false;
                }
            }
            Some(swept) = OptionFuture::from(sweep.as_mut()) => {
                sweep = None;
                if let Err(error) = swept {
                    warn!(%error, "failed to read the roots to announce");
                }
            }
            Some(cids) = failed.recv() => {
                for cid in cids {
                    // CIDs that do not fit into the queue are left to the next sweep.
                    queue.push_failed(cid, time::now(), random::fraction());
                }
            }
            changed = roots.changed() => {
                if changed.is_err() {
                    return;
                }
                sweep = sweep_from(resume.take().unwrap_or(0), roots.borrow().clone());
            }
            () = &mut reannounce_timer => {
                reannounce_timer = clock.sleep(REANNOUNCE).boxed();
                sweep_due = true;
            }
            () = tokio::time::sleep(due.unwrap_or(REANNOUNCE)), if due.is_some() => {}
            event = events.recv() => match event {
                Ok(PeerEvent::Identified(_)) | Err(broadcast::error::RecvError::Lagged(_)) => {
                    has_new_peers = true;
                }
                Ok(_) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            },
            // The provider records of all roots contain the old addresses.
            Ok(()) = progress.addresses.changed() => {
                address_timer = Some(tokio::time::sleep(ADDRESS_CHANGE_DELAY).boxed());
            }
            Some(()) = OptionFuture::from(address_timer.as_mut()) => {
                address_timer = None;
                sweep_due = true;
            }
            () = tokio::time::sleep(NEW_PEER_DELAY), if has_new_peers => {
                has_new_peers = false;
                queue.hurry();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::stream;

    use ipfs_kit_base::{Block, Codec, Hash};
    use ipfs_kit_store::kv::MemoryKv;

    use super::*;

    fn progress() -> Progress {
        Progress {
            soft: Arc::new(MemoryKv::new()),
            shared: Arc::default(),
            addresses: watch::channel(0).1,
            clock: Default::default(),
        }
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

        async fn publish(
            &self,
            keys: Vec<Vec<u8>>,
            _: QueuedCount,
        ) -> Result<Vec<usize>, NetError> {
            let stored = vec![1; keys.len()];
            for key in keys {
                self.records.send(key).await.unwrap();
            }
            Ok(stored)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_peers_announcements_wait_until_adds_pause() {
        let cid = |n: u8| {
            *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
                .unwrap()
                .cid()
        };
        let (records, mut published) = mpsc::channel(64);
        let publisher = MockPublisher {
            alone: Arc::new(AtomicBool::new(true)),
            records,
        };
        let (announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (_roots, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn(
            "announce",
            announcer(publisher.clone(), events, intake, roots, progress()),
        );

        for n in 0..20 {
            announce.send(cid(n)).await.unwrap();
            tokio::time::sleep(QUIET_DELAY * 4 / 5).await;
            assert!(
                published.is_empty(),
                "{n} is announced while there is more to come"
            );
        }

        for n in 0..20 {
            assert_eq!(published.recv().await.unwrap(), cid(n).hash().to_bytes());
        }

        publisher.alone.store(false, Ordering::Relaxed);
        for n in 20..20 + MAX_ACTIVE as u8 {
            announce.send(cid(n)).await.unwrap();
            let soon = tokio::time::timeout(QUIET_DELAY / 50, published.recv()).await;
            assert_eq!(
                soon.expect("it is announced at once").unwrap(),
                cid(n).hash().to_bytes()
            );
        }
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_of_many_copies_is_announced_at_once_and_the_others_in_a_burst() {
        let cid = |n: u8| {
            *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
                .unwrap()
                .cid()
        };
        let (later, from) = mpsc::channel(64);
        let (to, mut forwarded) = mpsc::channel(64);
        let tasks = Tasks::new();
        tasks.spawn("forward", forward_in_bursts(from, to));

        let began = time::timer_now();
        later.send(cid(0)).await.unwrap();
        assert_eq!(
            (forwarded.recv().await, time::timer_now()),
            (Some(cid(0)), began)
        );

        for n in 1..10 {
            later.send(cid(n)).await.unwrap();
        }
        for n in 1..10 {
            assert_eq!(
                (forwarded.recv().await, time::timer_now()),
                (Some(cid(n)), began + BURST_INTERVAL)
            );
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

        async fn publish(
            &self,
            keys: Vec<Vec<u8>>,
            _: QueuedCount,
        ) -> Result<Vec<usize>, NetError> {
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
        tasks.spawn(
            "announce",
            announcer(CountingPublisher(sizes), events, intake, roots, progress()),
        );

        for n in 0..CIDS {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec()).unwrap();
            announce.send(*block.cid()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        let mut cids = 0;
        let mut announcements = 0;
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

        // It gets no record.
        announce
            .try_send(
                *Block::new(Codec::Raw, Hash::Identity, vec![1])
                    .unwrap()
                    .cid(),
            )
            .unwrap();
        for n in 0..10 {
            announce
                .try_send(
                    *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
                        .unwrap()
                        .cid(),
                )
                .unwrap();
        }

        let tasks = Tasks::new();
        tasks.spawn(
            "announce",
            announcer(CountingPublisher(sizes), events, intake, roots, progress()),
        );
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

        async fn publish(
            &self,
            keys: Vec<Vec<u8>>,
            _: QueuedCount,
        ) -> Result<Vec<usize>, NetError> {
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
            .map(|n| {
                *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
                    .unwrap()
                    .cid()
            })
            .collect();
        let last = all[all.len() - 1].hash().to_bytes();
        let list: RootPages = Arc::new(move || {
            let pages: Vec<_> = all.chunks(256).map(<[Cid]>::to_vec).collect();
            // A slow store.
            let read = |page| tokio::time::sleep(Duration::from_secs(60)).map(|()| page);
            stream::iter(pages).then(read).boxed()
        });

        let (records, mut published) = mpsc::channel(64);
        let (_announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (lists, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn(
            "announce",
            announcer(SlowPublisher(records), events, intake, roots, progress()),
        );

        lists.send(Some(list)).unwrap();
        let reached = async { while published.recv().await.unwrap() != last {} };
        tokio::time::timeout(REANNOUNCE * 30, reached)
            .await
            .expect("the last root is announced");
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_sweep_continues_after_a_restart() {
        let mut all: Vec<Cid> = (0..9)
            .map(|n| {
                *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
                    .unwrap()
                    .cid()
            })
            .collect();
        let progress = progress();
        let listed = all.clone();
        all_roots::save(progress.soft.clone(), Some(128)).await;
        let list: RootPages = Arc::new(move || stream::iter([listed.clone()]).boxed());

        let (records, mut published) = mpsc::channel(64);
        let (_announce, intake) = mpsc::channel(64);
        let (_events, events) = broadcast::channel(1);
        let (lists, roots) = watch::channel(None);
        let tasks = Tasks::new();
        tasks.spawn(
            "announce",
            announcer(SlowPublisher(records), events, intake, roots, progress),
        );

        lists.send(Some(list)).unwrap();
        let slice = |cid: &Cid| {
            Hash::Sha2_256
                .digest(&cid.hash().to_bytes())
                .unwrap()
                .digest()[0]
        };
        all.sort_by_key(slice);
        // The next sweep has all.
        for cid in all.iter().filter(|cid| slice(cid) >= 128).chain(&all) {
            assert_eq!(published.recv().await.unwrap(), cid.hash().to_bytes());
        }
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_sweep_begins_soon_after_a_long_suspend_or_a_move() {
        let root = *Block::new(Codec::Raw, Hash::Sha2_256, vec![1])
            .unwrap()
            .cid();
        let list: RootPages = Arc::new(move || stream::iter([vec![root]]).boxed());
        let (sizes, mut published) = mpsc::channel(64);
        let (moves, addresses) = watch::channel(0);
        let progress = Progress {
            addresses,
            ..progress()
        };
        let (_announce, intake) = mpsc::channel(64);
        let (peers, events) = broadcast::channel(1);
        let (lists, roots) = watch::channel(None);
        let clock = progress.clock.clone();
        let tasks = Tasks::new();
        tasks.spawn(
            "announce",
            announcer(CountingPublisher(sizes), events, intake, roots, progress),
        );

        lists.send(Some(list)).unwrap();
        assert_eq!(published.recv().await, Some(1));
        assert!(
            tokio::time::timeout(REANNOUNCE / 4, published.recv())
                .await
                .is_err()
        );

        clock.set_wrong(4 * REANNOUNCE.as_millis() as i64);
        assert_eq!(
            tokio::time::timeout(Duration::from_secs(90), published.recv()).await,
            Ok(Some(1))
        );

        // Peers come and go meanwhile.
        tasks.spawn("peers", async move {
            while peers
                .send(PeerEvent::Disconnected(ipfs_kit_base::PeerId::random()))
                .is_ok()
            {
                tokio::time::sleep(ADDRESS_CHANGE_DELAY / 2).await;
            }
        });
        moves.send_replace(1);
        assert_eq!(
            tokio::time::timeout(10 * ADDRESS_CHANGE_DELAY, published.recv()).await,
            Ok(Some(1))
        );
        tasks.stop();
    }
}
