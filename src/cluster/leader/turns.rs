//! Sans-IO: the order of pending tasks. Authors take turns, and a priority is worth some turns.
//!
//! A task gets the turn after its author's last one, but none that has passed. So an author with one task waits for one
//! task of each other author, however many these have queued; and as turns pass, every task comes to the front. Both hold
//! within a [`TaskClass`], because tasks of another class may pass it on other workers.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
};

use crate::{
    base::PeerId,
    cluster::model::{TaskId, TaskRecord, needs::NEEDS},
};

/// How many turns earlier a task comes for each step of its priority.
const TURNS_PER_STEP: i64 = 10;

/// Tasks that the same workers can run: a hash of their kind and needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TaskClass(u64);

impl TaskClass {
    pub fn of(task: &TaskRecord) -> Self {
        let mut hasher = DefaultHasher::new();
        (&task.spec.kind, task.spec.params.get(NEEDS)).hash(&mut hasher);
        TaskClass(hasher.finish())
    }
}

/// The turn of a task.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    pub class: TaskClass,
    number: i64,
    /// Its number, brought forward by the task's priority.
    pub position: i64,
}

/// Gives tasks their turns.
#[derive(Debug, Default)]
pub struct Turns {
    /// The latest turn that a task has had.
    now: i64,
    /// The last turn given to each author in a class, if it is still to come.
    last: HashMap<(PeerId, TaskClass), i64>,
    /// The tasks that wait, by the numbers of their turns.
    waiting: HashMap<TaskClass, BTreeSet<(i64, TaskId)>>,
}

impl Turns {
    /// The current turn of a class, which does not pass a task that waits.
    fn current(&self, class: TaskClass) -> i64 {
        self.waiting.get(&class).and_then(BTreeSet::first).map_or(self.now, |(first, _)| self.now.min(*first))
    }

    /// The first turn after `number` that has not passed, or that a task of the class still waits with. A class gets no new
    /// turn in the past, where its later tasks would come before those of all other classes.
    fn after(&self, class: TaskClass, number: i64) -> i64 {
        let waiting = self.waiting.get(&class).and_then(|tasks| tasks.range((number + 1, TaskId([0; 32]))..).next());
        let new = self.now.max(number) + 1;
        waiting.map_or(new, |(waiting, _)| new.min(*waiting))
    }

    /// The turn that a task would get. One whose attempt failed does not wait again.
    pub fn next(&self, task: &TaskRecord) -> Turn {
        let class = TaskClass::of(task);
        let current = self.current(class);
        let number = match task.attempts {
            0 => {
                self.after(class, self.last.get(&(task.spec.author, class)).map_or(current, |last| current.max(*last)))
            }
            _ => current,
        };
        Turn { class, number, position: number - i64::from(task.spec.priority) * TURNS_PER_STEP }
    }

    /// Gives a task the turn of [`Turns::next`]; it waits until [`Turns::end`].
    pub fn give(&mut self, task: &TaskRecord) -> Turn {
        let turn = self.next(task);
        if task.attempts == 0 {
            self.last.insert((task.spec.author, turn.class), turn.number);
        }
        self.waiting.entry(turn.class).or_default().insert((turn.number, task.id));
        turn
    }

    /// A task at this position has had its turn.
    pub fn had(&mut self, position: i64) {
        self.now = self.now.max(position);
    }

    /// A task waits no longer.
    pub fn end(&mut self, task: TaskId, turn: Turn) {
        if let Some(waiting) = self.waiting.get_mut(&turn.class) {
            waiting.remove(&(turn.number, task));
        }
    }

    /// How many tasks of a class wait.
    pub fn waiting(&self, class: TaskClass) -> usize {
        self.waiting.get(&class).map_or(0, BTreeSet::len)
    }

    /// Forgets classes without tasks, and authors without turns to come.
    pub fn tidy(&mut self) {
        self.waiting.retain(|_, waiting| !waiting.is_empty());
        let mut last = std::mem::take(&mut self.last);
        last.retain(|(_, class), last| *last > self.current(*class));
        self.last = last;
    }
}
