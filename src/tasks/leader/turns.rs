//! Sans-IO: fair queueing of pending tasks between authors. A turn is a virtual time; a priority
//! makes it earlier.
//!
//! A task gets the turn after its author's last one, but none that has passed. So an author with
//! one task waits for one task of each other author, however many these have queued; and as turns
//! pass, every task comes to the front. An author has turns for each kind, and a turn has not
//! passed while a task of the same [`TaskClass`] waits with it: other classes may run ahead on
//! other workers.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::model::{TaskRecord, TaskSpec, needs::NEEDS};

/// How many turns earlier a task comes for each step of its priority.
const TURNS_PER_STEP: i64 = 10;

/// Tasks that the same workers can run: hashes of their kind and needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TaskClass {
    kind: u64,
    needs: u64,
}

impl TaskClass {
    pub(super) fn of(spec: &TaskSpec) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        TaskClass {
            kind: hasher.hash_one(&spec.kind),
            needs: hasher.hash_one(spec.params.get(NEEDS)),
        }
    }
}

/// The turn of a task, or the first of the consecutive turns of several.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub class: TaskClass,
    author: PeerId,
    number: i64,
    /// The turn's number, brought forward by the task's priority.
    pub position: i64,
}

/// Gives tasks their turns.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The latest turn that a task has had.
    now: i64,
    /// The last turn given to each author for a kind, if it is still to come.
    last: HashMap<(PeerId, u64), i64>,
    /// The numbers of the queue's entries, by the numbers of their turns.
    waiting: HashMap<TaskClass, BTreeSet<(i64, u64)>>,
}

impl Turns {
    /// The current turn of a class, which does not pass a task that waits.
    fn current(&self, class: TaskClass) -> i64 {
        self.waiting
            .get(&class)
            .and_then(BTreeSet::first)
            .map_or(self.now, |(first, _)| self.now.min(*first))
    }

    /// The first turn after `number` that has not passed, or that a task of the class still waits
    /// with. A class gets no new turn in the past, where its later tasks would come before those of
    /// all other classes.
    fn after(&self, class: TaskClass, number: i64) -> i64 {
        let waiting = self
            .waiting
            .get(&class)
            .and_then(|tasks| tasks.range((number + 1, 0)..).next());
        let new = self.now.max(number) + 1;
        waiting.map_or(new, |(waiting, _)| new.min(*waiting))
    }

    /// The turn that a task would get. One whose attempt failed does not wait again.
    pub(super) fn next(&self, task: &TaskRecord) -> Turn {
        let class = TaskClass::of(&task.spec);
        let author = task.spec.author;
        let current = self.current(class);
        let number = if task.attempts == 0 {
            let last = self.last.get(&(author, class.kind));
            self.after(class, last.map_or(current, |last| current.max(*last)))
        } else {
            current
        };

        Turn {
            class,
            author,
            number,
            position: number - i64::from(task.spec.priority) * TURNS_PER_STEP,
        }
    }

    /// Gives `count` tasks the turns from that of [`Turns::next`] on. They wait as `entry`
    /// until [`Turns::end`].
    pub(crate) fn give(&mut self, entry: u64, task: &TaskRecord, count: usize) -> Turn {
        let turn = self.next(task);
        if task.attempts == 0 {
            let last = turn.number + count as i64 - 1;
            self.last.insert((turn.author, turn.class.kind), last);
        }
        self.waiting
            .entry(turn.class)
            .or_default()
            .insert((turn.number, entry));
        turn
    }

    /// Returns the turns of `count` tasks to their author, after they were evicted from the full
    /// queue.
    pub(super) fn give_back(&mut self, turn: Turn, count: usize) {
        if let Some(last) = self.last.get_mut(&(turn.author, turn.class.kind))
            && *last == turn.number + count as i64 - 1
        {
            *last = turn.number - 1;
        }
    }

    /// The turn of the tasks that still wait as `entry`, after `count` have had theirs.
    pub(super) fn skip(&mut self, entry: u64, turn: Turn, count: usize) -> Turn {
        let later = Turn {
            number: turn.number + count as i64,
            position: turn.position + count as i64,
            ..turn
        };
        let waiting = self.waiting.entry(turn.class).or_default();
        waiting.remove(&(turn.number, entry));
        waiting.insert((later.number, entry));
        later
    }

    /// Advances the virtual time to the position of a task that has had its turn.
    pub(crate) fn advance_to(&mut self, position: i64) {
        self.now = self.now.max(position);
    }

    /// Removes an entry that no longer waits.
    pub(super) fn end(&mut self, entry: u64, turn: Turn) {
        if let Some(waiting) = self.waiting.get_mut(&turn.class) {
            waiting.remove(&(turn.number, entry));
        }
    }

    /// How many entries of a class wait.
    pub(super) fn waiting(&self, class: TaskClass) -> usize {
        self.waiting.get(&class).map_or(0, BTreeSet::len)
    }

    /// Forgets classes without tasks, and authors without turns to come.
    pub(super) fn prune(&mut self) {
        self.waiting.retain(|_, waiting| !waiting.is_empty());
        let passed = self
            .waiting
            .keys()
            .map(|class| self.current(*class))
            .fold(self.now, i64::min);
        self.last.retain(|_, last| *last > passed);
    }
}
