//! Lets one thread run at a time, until it waits. The seed chooses the next among those that are
//! ready. When none is, the clock moves to the earliest deadline.

use std::{
    cell::Cell,
    collections::BTreeMap,
    ptr,
    sync::{
        Mutex, MutexGuard, OnceLock,
        atomic::{
            AtomicBool, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};

use super::{DEAD, FROZEN, Process, RUNNING, libc};
use crate::chance::Chance;

/// A deadline that never comes.
const NEVER: u64 = u64::MAX;
/// The address of a wait that only its deadline ends.
const NO_ADDRESS: usize = 0;
/// A thread that reads the clock this often without waiting may be waiting for it in a loop.
const MAX_CLOCK_READS: u32 = 50_000;

static NOW_NS: AtomicU64 = AtomicU64::new(0);
static CLOCK_READS: AtomicU32 = AtomicU32::new(0);
static DIRECTOR: OnceLock<&'static Thread> = OnceLock::new();
/// Only the running thread locks this, so no thread ever waits for it.
static SCHEDULER: Mutex<Scheduler> = Mutex::new(Scheduler {
    ready: Vec::new(),
    director_is_ready: false,
    frozen: Vec::new(),
    waiters: BTreeMap::new(),
    deadlines: BTreeMap::new(),
    joinable: Vec::new(),
    tickets: 0,
    chance: Chance::new(0),
    fingerprint: 0,
});

thread_local! {
    static CURRENT: Cell<Option<&'static Thread>> = const { Cell::new(None) };
}

pub struct Thread {
    process: AtomicPtr<Process>,
    /// The real futex on which the thread sleeps: 1 when it may run.
    turn: AtomicU32,
    /// The number of its latest wait, and what ends that wait.
    ticket: AtomicU64,
    address: AtomicUsize,
    deadline_ns: AtomicU64,
    timed_out: AtomicBool,
}

struct Scheduler {
    ready: Vec<&'static Thread>,
    director_is_ready: bool,
    /// Threads that are ready, in processes that are frozen.
    frozen: Vec<&'static Thread>,
    /// By address and ticket.
    waiters: BTreeMap<(usize, u64), &'static Thread>,
    /// By deadline and ticket.
    deadlines: BTreeMap<(u64, u64), &'static Thread>,
    /// The threads that have not ended, with their `pthread_t`.
    joinable: Vec<(u64, &'static Thread)>,
    tickets: u64,
    chance: Chance,
    fingerprint: u64,
}

fn lock() -> MutexGuard<'static, Scheduler> {
    SCHEDULER.lock().unwrap()
}

/// Whether the running thread is inside the scheduler.
pub(super) fn is_locked() -> bool {
    SCHEDULER.try_lock().is_err()
}

/// The time since the start of the run.
pub fn now() -> Duration {
    Duration::from_nanos(NOW_NS.load(Relaxed))
}

/// A hash of every switch between threads so far, and of its time.
pub fn fingerprint() -> u64 {
    lock().fingerprint
}

/// This thread, if it belongs to the simulation.
pub(super) fn current() -> Option<&'static Thread> {
    CURRENT.get()
}

pub(super) fn current_or_panic() -> &'static Thread {
    current().expect("this thread belongs to the simulation")
}

/// Makes this thread the director.
pub(super) fn begin(seed: u64, world: &'static Process) {
    lock().chance = Chance::new(seed).fork();
    let director = DIRECTOR.get_or_init(|| Thread::new(world));
    CURRENT.set(Some(director));
}

/// The process that no fault ends.
pub(super) fn world() -> &'static Process {
    DIRECTOR.get().unwrap().process()
}

pub(super) fn random() -> u64 {
    lock().chance.next()
}

pub(super) fn retry_frozen() {
    let scheduler = &mut *lock();
    scheduler.ready.append(&mut scheduler.frozen);
}

/// Ends the waits of up to `count` threads on `address`, and returns how many.
pub(super) fn wake(address: usize, count: usize) -> usize {
    let mut scheduler = lock();
    let mut woken = 0;
    while woken < count {
        let mut waiters = scheduler.waiters.range((address, 0)..(address, u64::MAX));
        let Some((_, &thread)) = waiters.next() else {
            break;
        };

        scheduler.end_wait(thread, false);
        woken += usize::from(thread.state() != DEAD);
    }
    woken
}

impl Thread {
    pub(super) fn new(process: &'static Process) -> &'static Thread {
        Box::leak(Box::new(Thread {
            process: AtomicPtr::new(ptr::from_ref(process).cast_mut()),
            turn: AtomicU32::new(0),
            ticket: AtomicU64::new(0),
            address: AtomicUsize::new(NO_ADDRESS),
            deadline_ns: AtomicU64::new(NEVER),
            timed_out: AtomicBool::new(false),
        }))
    }

    pub(super) fn process(&self) -> &'static Process {
        // SAFETY: the pointer always comes from a `&'static Process`.
        unsafe { &*self.process.load(Relaxed) }
    }

    pub(super) fn move_to(&self, process: &'static Process) {
        self.process
            .store(ptr::from_ref(process).cast_mut(), Relaxed);
    }

    fn state(&self) -> u8 {
        self.process().state.load(Relaxed)
    }

    /// Called by the parent of a new thread.
    pub(super) fn register(&'static self, handle: u64) {
        let mut scheduler = lock();
        scheduler.joinable.push((handle, self));
        scheduler.ready.push(self);
    }

    /// The first call of a new thread.
    pub(super) fn enter(&'static self) {
        self.await_turn();
        CURRENT.set(Some(self));
    }

    /// The last call of a thread.
    pub(super) fn leave(&'static self) {
        lock().joinable.retain(|(_, other)| !ptr::eq(*other, self));
        wake(ptr::from_ref(self).addr(), usize::MAX);

        CURRENT.set(None);
        let next = lock().next();
        next.give_turn();
    }

    /// Waits until the thread with this `pthread_t` has ended.
    pub(super) fn join(&'static self, handle: u64) {
        let has_handle = |(own, _): &&(u64, &Thread)| *own == handle;
        let found = lock().joinable.iter().find(has_handle).copied();
        if let Some((_, other)) = found {
            self.wait(ptr::from_ref(other).addr(), None);
        }
    }

    /// Waits until `address` is woken; false if `deadline` comes first.
    pub(super) fn wait(&'static self, address: usize, deadline: Option<Duration>) -> bool {
        let deadline_ns = deadline.map_or(NEVER, nanoseconds);
        let next = {
            let mut scheduler = lock();
            scheduler.begin_wait(self, address, deadline_ns);
            scheduler.next()
        };

        if !ptr::eq(next, self) {
            next.give_turn();
            self.await_turn();
        }
        !self.timed_out.load(Relaxed)
    }

    pub(super) fn sleep(&'static self, duration: Duration) {
        self.wait(NO_ADDRESS, Some(now().saturating_add(duration)));
    }

    /// Lets time pass for a thread that reads the clock in a loop.
    pub(super) fn count_clock_read(&'static self) {
        if CLOCK_READS.fetch_add(1, Relaxed) > MAX_CLOCK_READS {
            self.sleep(Duration::from_millis(1));
        }
    }

    fn give_turn(&self) {
        self.turn.store(1, Release);
        libc::real_wake(&self.turn);
    }

    fn await_turn(&self) {
        while self.turn.swap(0, Acquire) == 0 {
            libc::real_wait(&self.turn, 0);
        }
    }
}

fn nanoseconds(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(NEVER)
}

impl Scheduler {
    fn begin_wait(&mut self, thread: &'static Thread, address: usize, deadline_ns: u64) {
        self.tickets += 1;
        thread.ticket.store(self.tickets, Relaxed);
        thread.address.store(address, Relaxed);
        thread.deadline_ns.store(deadline_ns, Relaxed);

        if address != NO_ADDRESS {
            self.waiters.insert((address, self.tickets), thread);
        }
        if deadline_ns != NEVER {
            self.deadlines.insert((deadline_ns, self.tickets), thread);
        }
    }

    fn end_wait(&mut self, thread: &'static Thread, timed_out: bool) {
        let ticket = thread.ticket.load(Relaxed);
        let address = thread.address.swap(NO_ADDRESS, Relaxed);
        if address != NO_ADDRESS {
            self.waiters.remove(&(address, ticket));
        }
        let deadline_ns = thread.deadline_ns.swap(NEVER, Relaxed);
        if deadline_ns != NEVER {
            self.deadlines.remove(&(deadline_ns, ticket));
        }

        thread.timed_out.store(timed_out, Relaxed);
        if ptr::eq(thread, *DIRECTOR.get().unwrap()) {
            self.director_is_ready = true;
        } else {
            self.ready.push(thread);
        }
    }

    /// Chooses the thread that runs next.
    fn next(&mut self) -> &'static Thread {
        let thread = loop {
            if !self.ready.is_empty() {
                let index = self.chance.below(self.ready.len());
                let thread = self.ready.swap_remove(index);
                match thread.state() {
                    RUNNING => break thread,
                    FROZEN => self.frozen.push(thread),
                    _ => {}
                }
            } else if self.director_is_ready {
                self.director_is_ready = false;
                break *DIRECTOR.get().unwrap();
            } else {
                self.advance();
            }
        };

        CLOCK_READS.store(0, Relaxed);
        let step = self.fingerprint ^ thread.ticket.load(Relaxed);
        self.fingerprint = Chance::new(step).next() ^ NOW_NS.load(Relaxed);
        thread
    }

    /// Moves the clock to the earliest deadline, and ends the waits that have it.
    fn advance(&mut self) {
        let (&(earliest_ns, _), _) = self.deadlines.first_key_value().expect("a deadlock");
        NOW_NS.fetch_max(earliest_ns, Relaxed);

        while let Some((&(deadline_ns, _), &thread)) = self.deadlines.first_key_value()
            && deadline_ns == earliest_ns
        {
            self.end_wait(thread, true);
        }
    }
}

/// A sleep that other threads can shorten without waking the sleeper.
pub struct Alarm {
    sleeper: OnceLock<&'static Thread>,
}

impl Alarm {
    pub const fn new() -> Self {
        let sleeper = OnceLock::new();
        Alarm { sleeper }
    }

    /// Always called by the same thread.
    pub fn sleep_until(&self, deadline: Option<Duration>) {
        let sleeper = self.sleeper.get_or_init(current_or_panic);
        sleeper.wait(ptr::from_ref(self).addr(), deadline);
    }

    /// Ends the present sleep, if there is one, at `deadline` or earlier.
    pub fn ring_by(&self, deadline: Duration) {
        let address = ptr::from_ref(self).addr();
        let deadline_ns = nanoseconds(deadline);
        let Some(&sleeper) = self.sleeper.get() else {
            return;
        };
        if sleeper.address.load(Relaxed) != address
            || sleeper.deadline_ns.load(Relaxed) <= deadline_ns
        {
            return;
        }

        let ticket = sleeper.ticket.load(Relaxed);
        let former_ns = sleeper.deadline_ns.swap(deadline_ns, Relaxed);
        let mut scheduler = lock();
        scheduler.deadlines.remove(&(former_ns, ticket));
        scheduler.deadlines.insert((deadline_ns, ticket), sleeper);
    }
}
