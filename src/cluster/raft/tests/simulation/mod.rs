//! A simulation of five masters in one process. A seed decides the faults: masters stop and start
//! again, are cut off whole or in one direction, pass the leadership on and build snapshots, while
//! clients write and read. Each [`Invariant`] has a file of its own.
//!
//! `SIMULATION_SEED` repeats the faults of a run; how threads take turns differs.
//! `SIMULATION_FAULTS` sets their number.

mod current_reads;
mod equal_logs;
mod nothing_lost;
mod one_history;

use std::{env, sync::Arc};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    sync::{Mutex, RwLock, mpsc, watch},
    time::timeout,
};

use ipfs_kit_base::random;

use super::{masters::Masters, *};
use crate::{raft::State, state::Event};

const MASTERS: [u8; 5] = [1, 2, 3, 4, 5];
const CLIENTS: u8 = 3;
/// Keys that clients write, so that they overwrite each other's.
const KEYS: u64 = 20;
/// Time limit of a write or a read.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Something that happened in the simulation.
enum Observation {
    /// A master applied an entry.
    Applied(u8, u64, Event),
    /// A write was acknowledged with its revision.
    Written {
        key: String,
        value: String,
        revision: u64,
    },
    /// A read found `found` as the revision of a key, and the latest write acknowledged before it
    /// began had `known`.
    Read { key: String, known: u64, found: u64 },
}

/// Something that must always hold; it panics when it does not.
trait Invariant {
    fn observe(&mut self, observation: &Observation);

    /// Compares with the state on which all masters agree in the end.
    fn end(&mut self, _: &State) {}
}

/// The state that clients and the fault injector share.
struct Simulation {
    masters: RwLock<Masters>,
    observations: mpsc::Sender<Observation>,
    /// The revisions of the latest acknowledged writes, by key.
    known: Mutex<BTreeMap<String, u64>>,
    tasks: Tasks,
}

impl Simulation {
    /// Reports what a master that has just started applies.
    async fn watch(&self, n: u8) {
        let masters = self.masters.read().await;
        let mut events = masters.raft(n).events();
        let applied = self.observations.clone();
        self.tasks.spawn("events", async move {
            while let Ok((index, event)) = events.recv().await {
                if applied
                    .send(Observation::Applied(n, index, event))
                    .await
                    .is_err()
                {
                    return;
                }
            }
        });
    }

    /// Writes and reads at one master after another until `stop`.
    async fn client(self: Arc<Self>, client: u8, mut stop: watch::Receiver<bool>) {
        let mut count = 0u64;
        while !*stop.borrow_and_update() {
            for n in MASTERS {
                count += 1;
                let key = format!("k{}", (count * 7 + u64::from(client)) % KEYS);
                let value = format!("{client}-{count}");
                let masters = self.masters.read().await;
                if !masters.running().contains(&n) {
                    continue;
                }

                let known = self
                    .known
                    .lock()
                    .await
                    .get(&key)
                    .copied()
                    .unwrap_or_default();
                if let Ok(Ok(())) = timeout(CALL_TIMEOUT, masters.raft(n).read_barrier()).await {
                    let found = masters
                        .raft(n)
                        .state()
                        .setting(&key)
                        .unwrap()
                        .map_or(0, |record| record.revision);
                    let _ = self
                        .observations
                        .send(Observation::Read {
                            key: key.clone(),
                            known,
                            found,
                        })
                        .await;
                }

                if let Ok(Ok(revision)) =
                    timeout(CALL_TIMEOUT, masters.write_at(n, &key, &value)).await
                {
                    let mut known = self.known.lock().await;
                    let latest = known.entry(key.clone()).or_default();
                    *latest = revision.max(*latest);
                    let _ = self
                        .observations
                        .send(Observation::Written {
                            key,
                            value,
                            revision,
                        })
                        .await;
                }

                drop(masters);
                tokio::task::yield_now().await;
            }
        }
    }

    /// One or two masters fail, most often the leader; the others are a majority.
    async fn fail(&self, rng: &mut StdRng) {
        let leader = self.masters.read().await.leader(&MASTERS).await;
        let first = if rng.random_bool(0.6) {
            leader
        } else {
            rng.random_range(1..=5)
        };
        let failing: Vec<u8> = [first, rng.random_range(1..=5)]
            .into_iter()
            .take(rng.random_range(1..=2))
            .collect();
        let rest: Vec<u8> = MASTERS
            .into_iter()
            .filter(|n| !failing.contains(n))
            .collect();

        for n in failing {
            let others: Vec<PeerId> = MASTERS
                .into_iter()
                .filter(|other| *other != n)
                .map(peer)
                .collect();
            // Only stopping waits for the clients' calls.
            let network = self.masters.read().await.network.clone();
            match rng.random_range(0..4) {
                0 => {
                    let mut masters = self.masters.write().await;
                    if masters.running().contains(&n) {
                        masters.stop(n).await;
                    }
                }
                1 => network.cut(&[peer(n)], &others),
                2 => network.cut(&others, &[peer(n)]),
                _ => network.partition(&[peer(n)], &others),
            }
        }

        let masters = self.masters.read().await;
        // These may fail while the others elect a leader.
        let one = *rest.choose(rng).unwrap();
        match rng.random_range(0..3) {
            0 => drop(masters.raft(one).snapshot_now().await),
            // A leader that the others cannot call may continue, as long as it calls them.
            1 => {
                let leader = masters.leader(&masters.running()).await;
                drop(masters.raft(leader).transfer_leader(node(one)).await);
            }
            _ => {}
        }
    }

    /// All masters run and reach each other again.
    async fn heal(&self) {
        let mut masters = self.masters.write().await;
        masters.network.heal();
        let stopped: Vec<u8> = MASTERS
            .into_iter()
            .filter(|n| !masters.running().contains(n))
            .collect();
        for n in &stopped {
            masters.start(*n).await;
        }
        drop(masters);
        for n in stopped {
            self.watch(n).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow; .ci/run slow runs it"]
async fn five_masters_keep_their_promises_under_random_faults() {
    let number = |name: &str| {
        env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    let seed = number("SIMULATION_SEED").unwrap_or_else(random::u64);
    let faults = number("SIMULATION_FAULTS").unwrap_or(8);
    println!("SIMULATION_SEED={seed} SIMULATION_FAULTS={faults}");
    let mut rng = StdRng::seed_from_u64(seed);

    let masters = Masters::new(
        5,
        SnapshotPolicy {
            every: 100,
            keep: 20,
        },
    )
    .await;
    let (observations, mut seen) = mpsc::channel(100_000);
    let tasks = Tasks::new();
    let simulation = Simulation {
        masters: RwLock::new(masters),
        observations,
        known: Mutex::default(),
        tasks,
    };
    let simulation = Arc::new(simulation);

    let (stop, stopped) = watch::channel(false);
    for n in MASTERS {
        simulation.watch(n).await;
    }
    let clients = Tasks::new();
    for client in 0..CLIENTS {
        clients.spawn("client", simulation.clone().client(client, stopped.clone()));
    }

    let mut invariants: [Box<dyn Invariant + Send>; 4] = [
        Box::<one_history::OneHistory>::default(),
        Box::<equal_logs::EqualLogs>::default(),
        Box::<nothing_lost::NothingLost>::default(),
        Box::<current_reads::CurrentReads>::default(),
    ];

    for _ in 0..faults {
        simulation.fail(&mut rng).await;
        // Those from before the fault do not show that the others continue.
        while let Ok(next) = seen.try_recv() {
            invariants
                .iter_mut()
                .for_each(|invariant| invariant.observe(&next));
        }
        let mut writes = rng.random_range(5..40);
        while writes > 0 {
            let next = timeout(PATIENCE, seen.recv())
                .await
                .expect("a majority accepts writes")
                .unwrap();
            writes -= u32::from(matches!(next, Observation::Written { .. }));
            invariants
                .iter_mut()
                .for_each(|invariant| invariant.observe(&next));
        }
        simulation.heal().await;
    }

    stop.send_replace(true);
    assert!(clients.shutdown(PATIENCE).await);

    let masters = simulation.masters.read().await;
    masters.agree().await;
    while let Ok(next) = seen.try_recv() {
        invariants
            .iter_mut()
            .for_each(|invariant| invariant.observe(&next));
    }
    let leader = masters.leader(&MASTERS).await;
    invariants
        .iter_mut()
        .for_each(|invariant| invariant.end(masters.raft(leader).state()));

    drop(masters);
    assert!(simulation.tasks.shutdown(PATIENCE).await);
    Arc::into_inner(simulation)
        .expect("the clients have ended")
        .masters
        .into_inner()
        .end()
        .await;
}
