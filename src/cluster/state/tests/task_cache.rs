//! Readers that share the cache of task rows with the state machine.

use super::*;

#[test]
fn a_cached_row_is_visible_only_while_the_tables_have_it() {
    let mut machine = TestMachine::founded();
    let worker = machine.worker(2);
    let task = machine.submit(1);
    let tables = KvTables(machine.kv.clone());
    let cache = TaskCache::enabled();
    let reader = StateReader::with_cache(tables.clone(), cache.clone());
    let state = || {
        let record = reader.task(&task).unwrap();
        assert_eq!(record, StateReader::new(&tables).task(&task).unwrap());
        record.map(|record| record.state)
    };

    let requests = vec![Request::once(Command::Assign {
        task,
        node: worker,
        attempt: 1,
    })];
    let mut view = Overlay::with_cache(&tables, cache);
    machine.index += 1;
    apply(
        &mut view,
        machine.index,
        &Entry {
            time_ms: START_MS,
            proposer: FOUNDER,
            requests,
        },
    )
    .unwrap();
    assert_eq!(state(), Some(TaskState::Pending), "before the commit");
    let mut batch = Batch::new();
    tables::fill(&mut batch, view.into_changes());
    machine.kv.commit(batch, Durability::Lazy).unwrap();
    assert_eq!(state(), Some(TaskState::Assigned));

    // These change the tables without the cache, as a snapshot does.
    machine.one(Command::Cancel { task });
    assert_eq!(state(), Some(TaskState::Cancelled));
    machine.time_ms += 3 * TASK_KEPT_MS;
    machine.one(Command::ForgetTasks {
        before_ms: machine.time_ms,
    });
    assert_eq!(state(), None);
}

#[test]
fn a_spec_is_written_once_beside_older_rows_and_deleted_with_its_task() {
    let mut machine = TestMachine::founded();
    let worker = machine.worker(2);
    let old = machine.submit(1);
    machine.raise_level();
    let new = machine.submit(2);

    let tables = KvTables(machine.kv.clone());
    for (task, has_spec) in [(old, true), (new, false)] {
        let requests = vec![Request::once(Command::Assign {
            task,
            node: worker,
            attempt: 1,
        })];
        let mut view = Overlay::new(&tables);
        apply(
            &mut view,
            machine.index + 1,
            &Entry {
                time_ms: START_MS,
                proposer: FOUNDER,
                requests,
            },
        )
        .unwrap();
        let written: Vec<u8> = view
            .into_changes()
            .into_iter()
            .filter_map(|(_, _, value)| value)
            .flatten()
            .collect();
        assert_eq!(written.windows(4).any(|bytes| bytes == b"noop"), has_spec);
        machine.one(Command::Cancel { task });
    }

    let listed: Vec<TaskId> = machine
        .state
        .tasks(None, None, 2)
        .unwrap()
        .iter()
        .map(|task| task.spec.id())
        .collect();
    assert_eq!(listed, [old.min(new), old.max(new)]);

    machine.time_ms += 3 * TASK_KEPT_MS;
    machine.one(Command::ForgetTasks {
        before_ms: machine.time_ms,
    });
    assert!(
        machine
            .rows()
            .iter()
            .all(|(table, ..)| !table.starts_with("task"))
    );
}
