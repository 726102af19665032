//! Tests of pins with an in-memory engine, and with one that blocks or fails.

use std::{sync::mpsc::Receiver, thread::ThreadId, time::Duration};

use parking_lot::Mutex;

use ipfs_kit_base::{Block, Codec, Hash, Tasks};

use super::*;
use crate::MemoryKv;

fn cid(n: u8) -> Cid {
    *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
        .unwrap()
        .cid()
}

fn pins() -> Pins {
    Pins::new(Arc::new(MemoryKv::new()))
}

#[tokio::test]
async fn pins_are_added_replaced_listed_and_removed() {
    let pins = pins();
    assert!(
        pins.add(&cid(1), PinKind::Direct, Some("one".into()))
            .await
            .unwrap()
    );
    assert!(!pins.add(&cid(1), PinKind::Direct, None).await.unwrap());
    assert_eq!(
        pins.get(&cid(1)).unwrap().unwrap().name.as_deref(),
        Some("one")
    );

    assert!(pins.add(&cid(1), PinKind::Recursive, None).await.unwrap());
    assert!(matches!(
        pins.add(&cid(1), PinKind::Direct, None).await,
        Err(StoreError::PinnedRecursively { .. })
    ));
    assert!(!pins.remove(&cid(1), Some(PinKind::Direct)).await.unwrap());

    for n in 2..10 {
        pins.add(&cid(n), PinKind::Recursive, None).await.unwrap();
    }
    let mut all = Vec::new();
    loop {
        let page = pins.list(all.last().map(|p: &Pin| &p.cid), 4).unwrap();
        if page.is_empty() {
            break;
        }
        all.extend(page);
    }
    assert_eq!(all.len(), 9);

    assert!(pins.remove(&cid(1), None).await.unwrap());
    assert!(!pins.remove(&cid(1), None).await.unwrap());
    assert_eq!(pins.get(&cid(1)).unwrap(), None);
}

#[tokio::test]
async fn holds_of_one_owner_do_not_affect_others() {
    let pins = pins();
    for (owner, n) in [
        ("task:1:1", 1),
        ("task:1:1", 2),
        ("task:1:10", 1),
        ("cluster:x", 1),
        ("task:1:1", 1),
    ] {
        pins.hold(owner, &cid(n)).await.unwrap();
    }
    assert_eq!(pins.holds("task:").unwrap().len(), 3);

    pins.release("task:1:1").await.unwrap();
    pins.release("task:1:1").await.unwrap();
    assert_eq!(
        pins.holds("task:").unwrap(),
        [("task:1:10".to_owned(), cid(1))]
    );
    assert_eq!(pins.holds("").unwrap().len(), 2);
    assert!(pins.hold("", &cid(1)).await.is_err());
}

#[tokio::test]
async fn long_names_are_refused() {
    assert!(
        pins()
            .add(&cid(1), PinKind::Direct, Some("x".repeat(256)))
            .await
            .is_err()
    );
}

/// An engine that passes the size of each commit to a function, which may block or fail it.
struct Gate<F> {
    inner: MemoryKv,
    pass: F,
}

fn gated<F: Fn(usize) -> Result<(), StoreError> + Send + Sync + 'static>(pass: F) -> Pins {
    Pins::new(Arc::new(Gate {
        inner: MemoryKv::new(),
        pass,
    }))
}

impl<F: Fn(usize) -> Result<(), StoreError> + Send + Sync + 'static> Kv for Gate<F> {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.get(table, key)
    }

    fn scan(
        &self,
        table: &str,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<crate::KvPair>, StoreError> {
        self.inner.scan(table, from, to, limit)
    }

    fn last(&self, table: &str) -> Result<Option<crate::KvPair>, StoreError> {
        self.inner.last(table)
    }

    fn commit(&self, batch: crate::Batch, durability: crate::Durability) -> Result<(), StoreError> {
        (self.pass)(batch.len())?;
        self.inner.commit(batch, durability)
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        self.inner.dump(tables, row)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.inner.sync()
    }
}

#[tokio::test]
async fn listed_roots_survive_a_failed_commit() {
    let failure = Mutex::new(Some(StoreError::Closed));
    let pins = gated(move |_| failure.lock().take().map_or(Ok(()), Err));
    pins.list_root(BlockClass::User, cid(1)).await.unwrap();

    pins.save_lists().await.unwrap_err();
    pins.save_lists().await.unwrap();

    assert!(pins.is_saved(BlockClass::User, &cid(1)).unwrap());
}

#[tokio::test]
async fn concurrent_changes_share_the_next_sync() {
    use futures::{FutureExt, future::join_all};
    let (entered, commits) = std::sync::mpsc::sync_channel(16);
    let (go, pass) = std::sync::mpsc::sync_channel(16);
    let pass = Mutex::new(pass);
    let pins = gated(move |changes| {
        entered.send(changes).unwrap();
        let full = || StoreError::Full {
            doing: "testing",
            source: std::io::Error::from_raw_os_error(28),
        };
        if pass.lock().recv().unwrap() {
            Ok(())
        } else {
            Err(full())
        }
    });

    let one = cid(1);
    let mut first = Box::pin(pins.add(&one, PinKind::Recursive, None));
    assert!(first.as_mut().now_or_never().is_none());
    assert_eq!(commits.recv().unwrap(), 1);

    // The others queue up during the first sync; a change sees earlier changes of its group.
    let cids: Vec<Cid> = (2..102).map(cid).collect();
    let mut rest = Box::pin(join_all(
        cids.iter().map(|cid| pins.add(cid, PinKind::Direct, None)),
    ));
    assert!(rest.as_mut().now_or_never().is_none());
    let mut refused = Box::pin(async {
        pins.add(&cid(2), PinKind::Recursive, None).await.unwrap();
        pins.add(&cid(2), PinKind::Direct, None).await
    });
    assert!(refused.as_mut().now_or_never().is_none());

    go.send(true).unwrap();
    assert!(first.await.unwrap());
    assert_eq!(
        commits.recv().unwrap(),
        100,
        "one commit, in which the last change of a pin counts"
    );
    assert!(
        rest.as_mut().now_or_never().is_none(),
        "nothing is answered before it is synced"
    );

    go.send(true).unwrap();
    assert!(rest.await.into_iter().all(|new| new.unwrap()));
    assert!(matches!(
        refused.await,
        Err(StoreError::PinnedRecursively { .. })
    ));
    assert_eq!(pins.list(None, 1000).unwrap().len(), 101);

    // A failed sync fails all changes of its group and no others.
    let all = [cid(200), cid(201)];
    let mut failing = Box::pin(join_all(
        all.iter().map(|cid| pins.add(cid, PinKind::Direct, None)),
    ));
    assert!(failing.as_mut().now_or_never().is_none());
    let mut failed = 0;
    while failed < all.len() {
        failed += commits.recv().unwrap();
        go.send(false).unwrap();
    }

    assert!(
        failing
            .await
            .into_iter()
            .all(|new| matches!(new, Err(StoreError::Full { .. })))
    );
    assert_eq!(pins.get(&cid(200)).unwrap(), None);

    go.send(true).unwrap();
    assert!(pins.add(&cid(200), PinKind::Direct, None).await.unwrap());
}

/// Makes 250 changes in a row; returns how many were committed on the caller's thread.
async fn committed_here() -> usize {
    let threads = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&threads);
    let pins = gated(move |_| {
        noted.lock().push(std::thread::current().id());
        Ok(())
    });

    for n in 0..250 {
        assert!(pins.add(&cid(n), PinKind::Recursive, None).await.unwrap());
    }

    let threads = threads.lock();
    assert_eq!(
        (threads.len(), pins.list(None, 1000).unwrap().len()),
        (250, 250)
    );
    threads
        .iter()
        .filter(|id| **id == std::thread::current().id())
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_commits_run_on_the_callers_thread() {
    let here = test_support::poll("a commit runs on the caller's thread", async || {
        let here = committed_here().await;
        (here > 0).then_some(here)
    })
    .await;
    assert!(
        (1..250).contains(&here),
        "{here} of 250; how quick it is shows the first"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_of_one_task_are_not_committed_one_by_one_on_its_thread() {
    let here = Arc::new(Mutex::new(0));
    let last_thread = Arc::new(Mutex::new(None));
    let counted = here.clone();
    let noted = last_thread.clone();
    let caller = std::thread::current().id();
    let pins = gated(move |_| {
        *counted.lock() += usize::from(std::thread::current().id() == caller);
        *noted.lock() = Some(std::thread::current().id());
        Ok(())
    });
    until_quick(&pins, &last_thread).await;

    let cids: Vec<Cid> = (0..250).map(cid).collect();
    try_join_all(cids.iter().map(|cid| pins.add(cid, PinKind::Direct, None)))
        .await
        .unwrap();
    assert!(*here.lock() < 32, "{here:?}");

    // A change that is not polled again holds up no other.
    for cid in &cids {
        let mut parked = Box::pin(pins.hold("parked", cid));
        let _ = futures::poll!(&mut parked);
        tokio::time::timeout(Duration::from_secs(20), pins.hold("other", cid))
            .await
            .unwrap()
            .unwrap();
    }
}

/// Makes changes until one is committed on the caller's thread.
async fn until_quick(pins: &Pins, last_thread: &Mutex<Option<ThreadId>>) {
    let mut round = 0;
    test_support::poll("a commit runs on the caller's thread", async || {
        // Only changes with an effect are timed, so each round has a new owner.
        round += 1;
        let owner = format!("warming{round}");

        for n in 0..10 {
            pins.hold(&owner, &cid(n)).await.unwrap();
            if *last_thread.lock() == Some(std::thread::current().id()) {
                return Some(());
            }
        }
        None
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_fire_while_a_commit_stalls_on_a_worker_thread() {
    // The stall needs a sleeping second worker, which most rounds have.
    for _ in 0..20 {
        let (resume, resumed) = std::sync::mpsc::sync_channel(1);
        let stall = Arc::new(Mutex::new(None::<Receiver<()>>));
        let last_thread = Arc::new(Mutex::new(None));
        let stalling = stall.clone();
        let noted = last_thread.clone();
        let pins = gated(move |_| {
            *noted.lock() = Some(std::thread::current().id());
            if let Some(resumed) = stalling.lock().take() {
                resumed
                    .recv_timeout(Duration::from_secs(20))
                    .expect("the timer fires during the stall");
            }
            Ok(())
        });
        until_quick(&pins, &last_thread).await;

        *stall.lock() = Some(resumed);
        let tasks = Tasks::new();
        tasks.spawn("timer", async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            resume.send(()).unwrap();
        });
        let holding = tasks.spawn("hold", async move {
            // Woken by a timer, this runs on the worker that was driving the timers.
            tokio::time::sleep(Duration::from_millis(5)).await;
            pins.hold("stalled", &cid(0)).await.unwrap();
        });
        holding.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_without_effect_does_not_make_a_slow_disk_look_quick() {
    let caller = std::thread::current().id();
    let (_never, slow) = std::sync::mpsc::sync_channel::<()>(1);
    let slow = Mutex::new(slow);
    let pins = gated(move |_| {
        assert_ne!(std::thread::current().id(), caller);
        slow.lock()
            .recv_timeout(Duration::from_millis(2))
            .unwrap_err();
        Ok(())
    });

    for n in 0..10 {
        pins.hold("task", &cid(n)).await.unwrap();
        pins.release("unknown").await.unwrap();
    }
}

#[tokio::test]
async fn a_hold_moves_to_another_owner_in_one_commit() {
    let commits = Arc::new(Mutex::new(Vec::new()));
    let noted = commits.clone();
    let pins = gated(move |changes| {
        noted.lock().push(changes);
        Ok(())
    });
    pins.hold("task", &cid(1)).await.unwrap();
    pins.hold("task", &cid(2)).await.unwrap();

    let [cluster, task] = ["cluster", "task"].map(super::Owner::from_key);
    pins.hold_instead(&cluster, &cid(2), Some(task.clone()))
        .await
        .unwrap();

    assert_eq!(pins.holds("").unwrap(), [("cluster".to_owned(), cid(2))]);
    assert_eq!(*commits.lock(), [1, 1, 3]);
    assert!(pins.is_held(&cluster, &cid(2)).unwrap() && !pins.is_held(&task, &cid(2)).unwrap());
}

#[tokio::test]
async fn the_only_worker_thread_never_blocks_on_the_disk() {
    assert_eq!(committed_here().await, 0);
}

#[tokio::test]
async fn pins_are_removed_atomically_and_updated() {
    let pins = pins();
    for n in 1..4 {
        pins.add(&cid(n), PinKind::Recursive, Some(format!("pin {n}")))
            .await
            .unwrap();
    }
    pins.add(&cid(9), PinKind::Direct, None).await.unwrap();

    assert_eq!(
        pins.remove_all(vec![cid(1), cid(8), cid(2)], None)
            .await
            .unwrap(),
        Some(cid(8))
    );
    assert_eq!(
        pins.remove_all(vec![cid(9), cid(1)], Some(PinKind::Direct))
            .await
            .unwrap(),
        Some(cid(1))
    );
    assert_eq!(pins.list(None, 10).unwrap().len(), 4);
    assert_eq!(
        pins.remove_all(vec![cid(1), cid(2)], None).await.unwrap(),
        None
    );

    assert!(matches!(
        pins.update(&cid(1), &cid(5), true).await,
        Err(StoreError::UpdateFrom { .. })
    ));
    assert!(matches!(
        pins.update(&cid(9), &cid(5), true).await,
        Err(StoreError::UpdateFrom { .. })
    ));

    pins.update(&cid(3), &cid(3), true).await.unwrap();
    pins.update(&cid(3), &cid(9), false).await.unwrap();
    let moved = pins.get(&cid(9)).unwrap().unwrap();
    assert_eq!(
        (moved.kind, moved.name.as_deref()),
        (PinKind::Recursive, Some("pin 3"))
    );
    assert!(matches!(
        pins.update(&cid(3), &cid(9), true).await,
        Err(StoreError::UpdateTo { .. })
    ));

    pins.update(&cid(3), &cid(4), true).await.unwrap();
    assert_eq!(pins.get(&cid(3)).unwrap(), None);
}

#[test]
fn temporary_pins_last_until_all_guards_are_dropped() {
    let pins = pins();
    let one = pins.under_way(&cid(1));
    let again = pins.clone().under_way(&cid(1));
    let two = pins.under_way(&cid(2));
    assert_eq!(pins.roots_under_way().len(), 2);

    drop((one, two));
    assert_eq!(pins.roots_under_way(), [cid(1)]);
    drop(again);
    assert!(pins.roots_under_way().is_empty());
}

#[tokio::test]
async fn a_dropped_caller_keeps_its_temporary_pin_until_the_change_is_durable() {
    use futures::FutureExt;
    let (entered, commits) = std::sync::mpsc::sync_channel(16);
    let (go, pass) = std::sync::mpsc::sync_channel(16);
    let pass = Mutex::new(pass);
    let pins = gated(move |_| {
        entered.send(()).unwrap();
        pass.lock().recv().unwrap();
        Ok(())
    });

    assert!(
        pins.add(&cid(1), PinKind::Recursive, None)
            .now_or_never()
            .is_none(),
        "asked for, and given up"
    );
    commits.recv().unwrap();
    assert_eq!(
        (pins.get(&cid(1)).unwrap(), pins.roots_under_way()),
        (None, vec![cid(1)])
    );

    // The next group starts when the first has replied.
    let two = cid(2);
    let next = pins.add(&two, PinKind::Direct, None);
    let open = async {
        go.send(()).unwrap();
        go.send(()).unwrap();
    };
    assert!(futures::join!(next, open).0.unwrap());
    assert!(pins.get(&cid(1)).unwrap().is_some() && pins.roots_under_way().is_empty());
}

/// A row as release 0.2.0 stores it.
#[derive(Serialize)]
struct ReleasedRow {
    root: Cid,
    state: &'static str,
    since_ms: u64,
    stamp: u64,
}

async fn listed(pins: &Pins, class: BlockClass) -> Vec<ListedRoot> {
    let page = pins.roots(class).next().await.unwrap();
    page.unwrap_or_default()
}

#[tokio::test]
async fn the_lists_and_pins_of_a_release_keep_their_classes() {
    let rows = [
        ("own_roots", "normal"),
        ("inherited_roots", "normal"),
        ("released_roots", "orphan"),
        ("released_roots", "leftover"),
        ("uploads", "proposed"),
    ];
    let mut batch = crate::Batch::new();
    for (number, (table, state)) in (0..).zip(rows) {
        let row = ReleasedRow {
            root: cid(number),
            state,
            since_ms: 1,
            stamp: 2,
        };
        batch.put(table, row.root.to_bytes(), cbor::to_vec(&row));
    }
    let pin = std::collections::BTreeMap::from([("kind", "recursive")]);
    batch.put(PINS, cid(9).to_bytes(), cbor::to_vec(&pin));
    let pins = pins();
    let durability = crate::Durability::Immediate;
    pins.state.commit(batch, durability).unwrap();

    assert_eq!(listed(&pins, BlockClass::User).await[0].root, cid(0));
    assert_eq!(listed(&pins, BlockClass::Held).await[0].root, cid(1));
    let reasons = [2, 3].map(|number| pins.spare_reason(&cid(number)).unwrap().unwrap());
    assert_eq!(reasons, [SpareReason::Released, SpareReason::Abandoned]);
    assert!(!pins.uploads().await.unwrap()[0].is_confirmed());

    let spare = listed(&pins, BlockClass::Spare).await;
    pins.unlist(BlockClass::Spare, &spare).await.unwrap();
    assert_eq!(listed(&pins, BlockClass::Spare).await, []);

    pins.remove(&cid(9), None).await.unwrap();
    assert!(pins.is_saved(BlockClass::User, &cid(9)).unwrap());
}

#[tokio::test]
async fn a_pin_expires_unless_it_was_renewed_or_made_for_good() {
    let pins = pins();
    let until = |expires_ms| PinTerms {
        is_borrowed: false,
        expires_ms,
    };
    let times = [
        [Some(1), Some(ipfs_kit_base::time::unix_ms() - 1)],
        [Some(1), Some(u64::MAX)],
        [Some(1), None],
        [None, Some(1)],
    ];
    for (number, times) in (0..).zip(times) {
        for time in times {
            pins.add_on_terms(&cid(number), PinKind::Recursive, None, until(time))
                .await
                .unwrap();
        }
    }

    // For this handle the wall clock has jumped ahead, from 1970.
    let mut jumped = pins.clone();
    jumped.clock.booted_ms = 0;
    jumped.remove_expired().await.unwrap();
    assert!(pins.get(&cid(0)).unwrap().is_some());

    pins.remove_expired().await.unwrap();
    let is_pinned = [0, 1, 2, 3].map(|number| pins.get(&cid(number)).unwrap().is_some());
    assert_eq!(is_pinned, [false, true, true, true]);
}
