//! The state keeps the error texts of released builds, and readers translate them.

use super::*;
use crate::state::stored_errors::{OVER_QUOTA, pin_request_message, too_large};

#[test]
fn task_errors_are_stored_as_released_and_translated_on_reading() {
    let mut machine = TestMachine::founded();
    // From the next level on, a returned attempt leaves no error.
    let admission = machine.state.meta().unwrap().last_admission;
    for level in 1..=OLDEST_LEVEL {
        machine.one(Command::RaiseLevel { level, admission });
    }
    let node = machine.worker(2);
    let [timed_out, expired, returned] = [1, 2, 3].map(|n| machine.submit(n));
    let leases = vec![(expired, machine.assign(expired, node, 1))];
    let attempts = vec![(returned, machine.assign(returned, node, 1))];

    machine.time_ms += 3_600_000;
    machine.one(Command::Return { attempts });
    machine.one(Command::Expire {
        leases,
        tasks: vec![timed_out],
    });

    let listed = machine.state.all_tasks();
    for (task, stored, message) in [
        (
            timed_out,
            "its time was over before it was done",
            "task timed out after 1 h 0 min",
        ),
        (
            expired,
            "the lease ran out",
            "the worker did not renew the task's lease in time",
        ),
        (
            returned,
            "its worker was stopped",
            "the worker shut down before the task finished",
        ),
    ] {
        let run = machine.state.run_of(&task).unwrap().unwrap();
        assert_eq!(run.detail.error.unwrap(), stored);

        let record = machine.state.task(&task).unwrap().unwrap();
        assert_eq!(record.error.as_deref(), Some(message));
        assert!(listed.contains(&record));

        if task != timed_out {
            assert_eq!(
                machine.state.run_of(&task).unwrap().unwrap().failures()[0].error,
                message
            );
        }
    }
}

#[test]
fn quota_errors_are_stored_as_released_and_translated_on_reading() {
    assert_eq!(
        too_large(2048, 7),
        "it has at least 2048 bytes, and 7 are left of the token's quota"
    );
    assert_eq!(OVER_QUOTA, "it was over the token's quota");

    assert_eq!(
        pin_request_message(too_large(2048, 7)),
        "the pin exceeds the token's quota: at least 2.0 KiB needed, 7 bytes left"
    );
    assert_eq!(
        pin_request_message(OVER_QUOTA.into()),
        "the pin exceeded the token's quota"
    );
    assert_eq!(pin_request_message("no provider".into()), "no provider");
}
