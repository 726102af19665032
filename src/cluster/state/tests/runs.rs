//! Tasks in batches: their acceptance, their history, and the conversion of earlier ones.

use std::ops::Range;

use proptest::prelude::*;

use super::{
    super::{
        records::{TASK_ENDS, TASK_STATES, TASKS},
        tasks::{Audience, EncodedSpecs, MAX_TASKS, Positions},
    },
    *,
};
use crate::model::{TaskValue, spec::args_param};

const HOUR_MS: u64 = 3_600_000;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;
const DONE: Outcome = Outcome::Success {
    result: None,
    bytes: 0,
    value: None,
};

fn failure(retryable: bool) -> Outcome {
    Outcome::Failure {
        message: "no".into(),
        retryable,
    }
}

fn with_result(n: u8) -> Outcome {
    Outcome::Success {
        result: Some(cid(n)),
        bytes: 1,
        value: None,
    }
}

/// Specs of the author `peer(author)` that were created at the start.
fn specs(author: u8, numbers: Range<u8>) -> Vec<TaskSpec> {
    let of_author = |n| TaskSpec {
        author: peer(author),
        ..spec(n, START_MS + HOUR_MS).created_at(START_MS)
    };
    numbers.map(of_author).collect()
}

fn ids(specs: &[TaskSpec]) -> Vec<TaskId> {
    specs.iter().map(TaskSpec::id).collect()
}

pub(super) fn accept(specs: &[TaskSpec], assigned: Vec<(Positions, NodeId)>) -> TaskCommand {
    TaskCommand::Accept {
        specs: EncodedSpecs::new(specs),
        audience: Audience::Nobody,
        quota: 200,
        assigned,
    }
}

/// A machine at today's level, with a worker.
fn current() -> (TestMachine, NodeId) {
    let mut machine = TestMachine::founded();
    let node = machine.worker(2);
    machine.raise_level();
    (machine, node)
}

impl TestMachine {
    fn exceptions(&mut self, command: TaskCommand) -> Vec<(TaskId, Reply)> {
        match self.one(command.into()) {
            Reply::Tasks { exceptions, .. } => exceptions,
            other => panic!("{other:?}"),
        }
    }

    /// Runs a batch on `node`, with an outcome for each task.
    fn run_batch(&mut self, specs: &[TaskSpec], node: NodeId, outcome: impl Fn(usize) -> Outcome) {
        assert_eq!(
            self.exceptions(accept(specs, vec![(Positions::ALL, node)])),
            []
        );
        let fence = Fence {
            epoch: FIRST_EPOCH,
            index: self.index,
        };

        for (at, task) in ids(specs).into_iter().enumerate() {
            let report = TaskCommand::Report {
                tasks: vec![task],
                node,
                fence,
                outcome: outcome(at),
            };
            assert_eq!(self.exceptions(report), []);
        }
    }

    fn forget_at(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
        while let Some(command) = self.state.overdue(time_ms).unwrap().pop() {
            self.one(command);
        }
    }

    fn prune_at(&mut self, time_ms: u64, keep: u64) {
        self.time_ms = time_ms;
        while let Some(command) = self.state.prune_command(keep, time_ms).unwrap() {
            self.one(command.into());
        }
    }

    fn kept(&self, specs: &[TaskSpec]) -> usize {
        let is_kept = |task: &&TaskId| self.state.task(task).unwrap().is_some();
        ids(specs).iter().filter(is_kept).count()
    }

    fn task_rows(&self) -> usize {
        let tables = [TASKS, TASK_STATES, TASK_ENDS];
        let rows = self.rows().into_iter();
        rows.filter(|row| tables.contains(&&*row.0)).count()
    }

    /// Converts the tasks, as a leader does. Returns the number of entries.
    fn convert(&mut self) -> usize {
        let mut entries = 0;
        while let Some(command) = self.state.next_task_upgrade(self.time_ms).unwrap() {
            self.one(command);
            entries += 1;
        }
        entries
    }
}

#[test]
fn a_batch_has_as_many_rows_and_events_as_one_task() {
    let cost = |count| {
        let (mut machine, node) = current();
        let specs = specs(9, 0..count);
        let submit = accept(&specs, vec![(Positions::ALL, node)]);
        let mut events = machine.entry(vec![Request::once(submit.into())]).events;

        let report = TaskCommand::Report {
            tasks: ids(&specs),
            node,
            fence: machine
                .state
                .task(&specs[0].id())
                .unwrap()
                .unwrap()
                .fence
                .unwrap(),
            outcome: DONE,
        };
        events.extend(machine.entry(vec![Request::once(report.into())]).events);

        let change = |event| match event {
            Event::Tasks(event) if event.run.count() == usize::from(count) => event.change,
            other => panic!("{other:?}"),
        };
        (
            machine.task_rows(),
            Vec::from_iter(events.into_iter().map(change)),
        )
    };

    let ended = TaskChange::Ended { was_assigned: true };
    assert_eq!(
        cost(1).1,
        [TaskChange::Accepted, TaskChange::Assigned, ended]
    );
    assert_eq!(cost(64), cost(1));
}

#[test]
fn each_task_of_a_batch_is_accepted_or_refused_on_its_own() {
    let (mut machine, node) = current();
    let mut batch = specs(9, 0..6);
    machine.exceptions(accept(&batch[..1], Vec::new()));
    let earlier = machine.index;
    batch[1].not_after_ms = START_MS;
    batch[3] = batch[2].clone();

    let absent = NodeId(node.0 + 1);
    let exceptions = machine.exceptions(TaskCommand::Accept {
        specs: EncodedSpecs::new(&batch),
        audience: Audience::Nobody,
        quota: 3,
        assigned: vec![
            (Positions::one(4), absent),
            (Positions::from_iter(0..4), node),
        ],
    });

    let summary = |(task, reply): &(TaskId, Reply)| {
        let position = ids(&batch).iter().position(|id| id == task).unwrap();
        match *reply {
            Reply::Task {
                index, duplicate, ..
            } => (position, Ok((index, duplicate))),
            _ => (position, Err(kind(reply).unwrap())),
        }
    };
    assert_eq!(
        Vec::from_iter(exceptions.iter().map(summary)),
        [
            (0, Ok((earlier, true))),
            (1, Err(Kind::Timeout)),
            (2, Ok((machine.index, true))),
            (5, Err(Kind::Busy)),
            (4, Ok((machine.index, false))),
        ]
    );

    let state = |task| machine.state.task(&task).unwrap().map(|it| it.state);
    let [pending, assigned] = [TaskState::Pending, TaskState::Assigned].map(Some);
    assert_eq!(
        Vec::from_iter(ids(&batch).into_iter().map(state)),
        [pending, None, assigned, assigned, pending, None]
    );
    assert_eq!(machine.state.live_tasks_of(&peer(9)).unwrap(), 3);
}

#[test]
fn a_returned_attempt_does_not_count_and_its_outcome_is_stale() {
    let (mut machine, node) = current();
    let batch = specs(9, 0..2);
    machine.exceptions(accept(&batch, vec![(Positions::ALL, node)]));
    let task = batch[0].id();
    let fence = machine.state.task(&task).unwrap().unwrap().fence.unwrap();

    machine.exceptions(TaskCommand::Return(vec![(task, fence)]));
    let record = machine.state.task(&task).unwrap().unwrap();
    assert_eq!((record.state, record.attempts), (TaskState::Pending, 0));

    let report = TaskCommand::Report {
        tasks: ids(&batch),
        node,
        fence,
        outcome: DONE,
    };
    assert_eq!(machine.exceptions(report), [(task, Reply::Stale)]);
}

#[test]
fn failed_tasks_stay_for_a_week_and_keep_no_result_of_their_batch() {
    let (mut machine, node) = current();
    let batch = specs(9, 0..3);
    machine.run_batch(&batch, node, |at| {
        [with_result(1), failure(false), DONE][at].clone()
    });
    let pins = |machine: &TestMachine| machine.state.meta().unwrap().pins;

    machine.forget_at(START_MS + 2 * HOUR_MS);
    assert_eq!((machine.kept(&batch), pins(&machine)), (3, 1));
    machine.forget_at(START_MS + 2 * HOUR_MS + 1);
    assert_eq!((machine.kept(&batch), pins(&machine)), (1, 0));

    machine.forget_at(START_MS + WEEK_MS);
    let failed = machine.state.task(&batch[1].id()).unwrap().unwrap();
    assert_eq!(failed.error.as_deref(), Some("no"));

    machine.forget_at(START_MS + WEEK_MS + 1);
    assert_eq!(
        (machine.state.meta().unwrap().tasks, machine.task_rows()),
        (0, 0)
    );
}

#[test]
fn a_full_history_drops_the_oldest_tasks_of_large_authors_and_none_runs_again() {
    const KEEP: u64 = 200;
    let (mut machine, node) = current();
    let of_small = specs(8, 0..1);
    let without_time = [TaskSpec {
        author: peer(9),
        ..spec(255, START_MS + HOUR_MS)
    }];
    let failed = specs(9, 250..252);
    let many = specs(9, 0..250);

    machine.run_batch(&of_small, node, |_| DONE);
    machine.run_batch(&without_time, node, |_| DONE);
    machine.run_batch(&failed, node, |_| failure(false));
    for batch in many.chunks(50) {
        machine.run_batch(batch, node, |_| DONE);
    }

    machine.prune_at(START_MS + MIN_KEPT_MS, KEEP);
    assert_eq!(machine.kept(&many), 250, "they are too young");

    machine.prune_at(START_MS + MIN_KEPT_MS + 1, KEEP);
    assert_eq!(
        [&many[..100], &many[100..]].map(|it| machine.kept(it)),
        [0, 150]
    );
    assert_eq!(
        [&of_small, &without_time[..], &failed].map(|it| machine.kept(it)),
        [1, 1, 2]
    );

    let repeated = machine.exceptions(accept(&many[..2], Vec::new()));
    assert!(
        repeated
            .iter()
            .all(|(_, it)| kind(it) == Some(Kind::Conflict))
            && repeated.len() == 2
    );
    let fresh = specs(9, 0..1)[0].clone().created_at(START_MS + 1);
    assert_eq!(machine.exceptions(accept(&[fresh], Vec::new())), []);
}

#[test]
fn large_arguments_and_values_count_as_further_records_until_they_are_dropped() {
    let (mut machine, node) = current();
    let rows = machine.rows().len();
    let text = |kib: usize| TaskValue::of(&"x".repeat(kib * 1024)).unwrap();

    let mut large = specs(9, 0..20);
    for spec in &mut large {
        spec.params = [args_param(text(12))].into();
    }
    for batch in large.chunks(2) {
        machine.run_batch(batch, node, |at| Outcome::Success {
            result: None,
            bytes: 0,
            value: Some(text(at * 14)),
        });
    }

    let record = machine.state.task(&large[1].id()).unwrap().unwrap();
    assert_eq!(
        (record.spec.args(), record.value),
        (Some(text(12)), Some(text(14)))
    );
    assert_eq!(machine.state.history_size().unwrap(), 20 * 13 + 10 * 14);

    machine.prune_at(START_MS + MIN_KEPT_MS + 1, 100);
    assert_eq!(
        [&large[..16], &large[16..]].map(|it| machine.kept(it)),
        [0, 4]
    );

    machine.forget_at(START_MS + WEEK_MS);
    assert_eq!(machine.state.history_size().unwrap(), 0);
    assert_eq!(machine.rows().len(), rows + 1, "only the watermark stays");
}

#[test]
fn failed_tasks_are_dropped_early_only_from_a_history_that_is_far_too_large() {
    let (mut machine, node) = current();
    let failed = specs(9, 0..20);
    for batch in failed.chunks(4) {
        machine.run_batch(batch, node, |_| failure(false));
    }

    machine.prune_at(START_MS + 2 * HOUR_MS, 1);
    assert_eq!(
        machine.kept(&failed),
        20,
        "each stays until an hour after its deadline"
    );
    machine.prune_at(START_MS + 3 * HOUR_MS, 5);
    assert_eq!(machine.kept(&failed), 20);
    machine.prune_at(START_MS + 3 * HOUR_MS, 4);
    assert_eq!(machine.kept(&failed), 4);
}

#[test]
fn at_the_limit_of_records_only_the_reserve_is_left() {
    let (mut machine, _) = current();
    let mut refusal_at = |tasks| {
        let meta = Meta {
            tasks,
            ..machine.state.meta().unwrap()
        };
        let mut batch = Batch::new();
        batch.put(
            records::META,
            records::META_KEY,
            records::encode_meta(&meta, FEATURE_LEVEL),
        );
        machine.kv.commit(batch, Durability::Lazy).unwrap();

        let new = [spec(machine.index as u8, START_MS + HOUR_MS)];
        let exceptions = machine.exceptions(accept(&new, Vec::new()));
        exceptions.first().and_then(|(_, reply)| kind(reply))
    };

    assert_eq!(refusal_at(MAX_TASKS), None);
    assert_eq!(refusal_at(2 * MAX_TASKS), Some(Kind::Busy));
}

#[test]
fn tasks_that_wait_for_an_upgrade_lose_no_time() {
    let mut machine = TestMachine::founded();
    let node = machine.worker(2);
    machine.raise_level_to(OLDEST_LEVEL);
    let task = machine.submit(1);

    machine.time_ms += HOUR_MS / 2;
    assert_eq!(
        machine.convert(),
        1,
        "the leader notes when the pause begins"
    );
    machine.time_ms += 5 * HOUR_MS;
    machine.raise_level();

    let time_out = TaskCommand::TimeOut(vec![task]);
    assert_eq!(
        machine.one(time_out.clone().into()),
        Reply::tasks_are_paused()
    );
    machine.convert();
    assert!(!machine.state.are_tasks_paused().unwrap());
    assert!(
        machine
            .state
            .settings()
            .unwrap()
            .iter()
            .all(|(key, _)| !key.starts_with("tasks."))
    );

    machine.time_ms += HOUR_MS / 2 - 1;
    machine.exceptions(time_out.clone());
    let assign = TaskCommand::Assign {
        tasks: vec![task],
        node,
        attempt: 1,
    };
    assert_eq!(machine.exceptions(assign), []);

    machine.time_ms += 1;
    machine.exceptions(time_out);
    assert_eq!(
        machine.state.task(&task).unwrap().unwrap().state,
        TaskState::TimedOut
    );
}

/// What one log entry does to a range of 90 tasks.
#[derive(Clone, Debug)]
enum Step {
    Submit,
    Assign,
    Report(Outcome),
    /// Reports with the fence of the attempt before.
    ReportLate,
    Cancel,
    Expire,
    TimeOut,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Submit),
        6 => Just(Step::Assign),
        2 => Just(Step::Report(DONE)),
        1 => (0u8..3).prop_map(|n| Step::Report(with_result(n))),
        3 => any::<bool>().prop_map(|retryable| Step::Report(failure(retryable))),
        1 => Just(Step::ReportLate),
        1 => Just(Step::Cancel),
        2 => Just(Step::Expire),
        1 => Just(Step::TimeOut),
    ]
}

/// The commands of level 7 for a step, which the records of `machine` fill in.
fn single_commands(
    machine: &TestMachine,
    node: NodeId,
    step: &Step,
    specs: &[TaskSpec],
) -> Vec<Command> {
    let command = |spec: &TaskSpec| {
        let task = spec.id();
        let record = machine.state.task(&task).unwrap();
        let fence = record.as_ref().and_then(|it| it.fence).unwrap_or_default();
        let report = |fence, outcome| Command::Complete {
            task,
            fence,
            node,
            outcome,
            holders: vec![node],
        };

        match step.clone() {
            Step::Submit => Command::Submit {
                task,
                spec: spec.clone(),
            },
            Step::Assign => Command::Assign {
                task,
                node,
                attempt: record.map_or(0, |it| it.attempts) + 1,
            },
            Step::Report(outcome) => report(fence, outcome),
            Step::ReportLate => {
                let index = fence.index.saturating_sub(1);
                report(Fence { index, ..fence }, DONE)
            }
            Step::Cancel => Command::Cancel { task },
            Step::Expire => Command::Expire {
                leases: vec![(task, fence)],
                tasks: Vec::new(),
            },
            Step::TimeOut => Command::Expire {
                leases: Vec::new(),
                tasks: vec![task],
            },
        }
    };
    specs.iter().map(command).collect()
}

/// Today's commands for those of level 7. Neighbours that are alike become one.
pub(super) fn translate(commands: &[Command]) -> Vec<Command> {
    let are_alike = |a: &Command, b: &Command| match (a, b) {
        (Command::Submit { .. }, Command::Submit { .. }) => true,
        (
            Command::Assign { node, attempt, .. },
            Command::Assign {
                node: other,
                attempt: next,
                ..
            },
        ) => (node, attempt) == (other, next),
        (
            Command::Complete {
                node,
                fence,
                outcome,
                ..
            },
            Command::Complete {
                node: other,
                fence: next,
                outcome: end,
                ..
            },
        ) => (node, fence, outcome) == (other, next, end),
        _ => false,
    };

    let mut translated = Vec::new();
    for alike in commands.chunk_by(are_alike) {
        let (mut tasks, mut specs) = (Vec::new(), Vec::new());
        for command in alike {
            match command {
                Command::Submit { spec, .. } => specs.push(spec.clone()),
                Command::Assign { task, .. } | Command::Complete { task, .. } => tasks.push(*task),
                _ => {}
            }
        }

        translated.push(match alike[0].clone() {
            Command::Submit { .. } => accept(&specs, Vec::new()).into(),
            Command::Assign { node, attempt, .. } => TaskCommand::Assign {
                tasks,
                node,
                attempt,
            }
            .into(),
            Command::Complete {
                node,
                fence,
                outcome,
                ..
            } => TaskCommand::Report {
                tasks,
                node,
                fence,
                outcome,
            }
            .into(),
            Command::Expire { leases, tasks } if tasks.is_empty() => {
                TaskCommand::Expire(leases).into()
            }
            Command::Expire { tasks, .. } => TaskCommand::TimeOut(tasks).into(),
            Command::Return { attempts } => TaskCommand::Return(attempts).into(),
            Command::ForgetTasks { .. } => TaskCommand::Forget.into(),
            other => other,
        });
    }
    translated
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// The rules of level 7 are the model: they have one command for each step of each task.
    #[test]
    fn batches_have_the_records_of_single_tasks_also_after_their_conversion(
        steps in proptest::collection::vec((any_step(), 0usize..90, 1usize..24, 0u64..9_000), 40),
        converts_at in prop_oneof![Just(0usize), 0usize..40],
    ) {
        let all = Vec::from_iter((0..90).map(|n| spec(n, START_MS + 100_000 + u64::from(n) * 2_000)));
        let [(mut model, node), (mut machine, _)] = [(); 2].map(|()| {
            let mut machine = TestMachine::founded();
            let node = machine.worker(2);
            machine.raise_level_to(OLDEST_LEVEL);
            (machine, node)
        });
        let requests = |commands: Vec<Command>| commands.into_iter().map(Request::once).collect();
        let known = |machine: &TestMachine| {
            let records = machine.state.all_tasks();
            let run = |id| machine.state.run_of(id).unwrap().unwrap();
            let details = Vec::from_iter(records.iter().map(|it| run(&it.id).detail));
            let Meta { tasks, live_tasks, .. } = machine.state.meta().unwrap();
            (records, details, tasks, live_tasks, machine.state.pins(None, 100).unwrap())
        };

        for (at, (step, first, count, elapsed_ms)) in steps.iter().enumerate() {
            if at == converts_at {
                machine.raise_level();
                machine.convert();
                model.index = machine.index;
                prop_assert_eq!(known(&machine), known(&model));
            }

            let specs = &all[*first..all.len().min(first + count)];
            let commands = single_commands(&model, node, step, specs);
            (model.time_ms, machine.time_ms) = (model.time_ms + elapsed_ms, model.time_ms + elapsed_ms);
            machine.entry(requests(if at < converts_at { commands.clone() } else { translate(&commands) }));
            model.entry(requests(commands));
        }
        prop_assert_eq!(known(&machine), known(&model));

        // As after a restart.
        machine.state.tasks.rebuild(&machine.state.tables).unwrap();
        prop_assert_eq!(known(&machine), known(&model));

        machine.time_ms += HOUR_MS;
        machine.exceptions(TaskCommand::TimeOut(ids(&all)));
        machine.forget_at(machine.time_ms + WEEK_MS + 1);
        prop_assert_eq!((machine.task_rows(), known(&machine)), (0, Default::default()));
    }
}
