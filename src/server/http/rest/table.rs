//! The rows of the route table that Kubo does not have.

use serde_json::Value;

use ipfs_kit_ipfs::content::repo_transfer::ImportEvent;

use super::{
    cluster, cluster_config, content, doctor, jobs, members, peers, repo, task_batches, task_calls,
    task_connection, task_scopes, task_stream, tasks, waits,
};
use crate::http::route::{
    Group, Route,
    Scope::{Admin, Read, Tasks},
};

/// Titles and rows, in the order of the reference page.
pub(in crate::http) const GROUPS: &[Group] = &[
    ("Node", node),
    ("Node", super::local_pins::rows),
    ("Node", super::entries::rows),
    ("Node", super::uploads::rows),
    ("Node", super::why::rows),
    ("Node", super::share::rows),
    ("Node", super::settings::rows),
    ("API tokens", super::session::rows),
    ("API tokens", super::auth::rows),
    ("Cluster", cluster),
    ("Cluster", super::backup::rows),
    ("Members", members),
    ("Cluster pins", super::cluster_pins::rows),
    ("Cluster pins", super::pin_undo::rows),
    ("Cluster pins", super::usage::rows),
    ("Pinning Service API", crate::http::pinning::rows),
    ("Cluster settings", cluster_settings),
    ("Tasks", tasks),
    ("Detached jobs", jobs::rows),
    ("Metadata", super::metadata::rows),
    ("Datasets and models", super::registry::rows),
    ("Datasets and models", super::samples::rows),
    ("Plugins", super::plugins::rows),
    ("Tiers and caches", super::tier::rows),
    ("Events", super::events::rows),
    ("Operations", super::process::rows),
    ("Operations", super::diagnostics::rows),
    ("Operations", monitoring),
    ("Operations", crate::http::monitor::rows),
    ("Operations", crate::http::openapi::rows),
    ("Reading by GET", super::by_get::rows),
];

fn node() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/stat",
            Read,
            "Show the type and size of a block",
            content::stat,
        )
        .arg("A CID or path")
        .text("cid-base", "Multibase of the CID in the reply")
        .flag("offline", "Use only blocks in the repo")
        .duration("timeout", "Time limit for each missing block")
        .note("As `stat`."),
        Route::get(
            "/api/v2/waits",
            Read,
            "List the blocks that the node waits for",
            waits::waits,
        )
        .text(waits::REQUEST, "Only the waits of requests with this name")
        .note("The longest wait first, 100 at most; `peers` counts the connected peers."),
        Route::get(
            "/api/v2/doctor",
            Read,
            "Check how well the node is connected",
            doctor::with_scanner,
        )
        .note("As `doctor`."),
        Route::get(
            "/api/v2/swarm/resources",
            Read,
            "Show connections, streams and their limits",
            peers::resources,
        )
        .note("As `swarm resources`."),
        Route::get(
            "/api/v2/peers/scores",
            Read,
            "List all observed peers, the best first",
            peers::scores,
        ),
        Route::post("/api/v2/peers/ban", Admin, "Ban a peer", peers::ban),
        Route::post("/api/v2/peers/unban", Admin, "End a ban", peers::unban)
            .note("`seconds` is ignored."),
        Route::post(
            "/api/v2/repo/export",
            Admin,
            "Export the repo",
            repo::export,
        )
        .note("Every block, the pins and the root of the files tree, as frames.")
        .bytes("text/plain"),
        Route::post(
            "/api/v2/repo/export/state",
            Admin,
            "Export the repo's other data",
            repo::export_state,
        )
        .note("Metadata, datasets, models, pin requests and names: the state of an export.")
        .bytes("text/plain"),
        Route::post(
            "/api/v2/repo/import",
            Admin,
            "Import another repo",
            repo::import,
        )
        .note(
            r#"`from` is `{"export": FOLDER}`, `{"kubo_folder": FOLDER}` or `{"kubo_api": URL}`."#,
        )
        .lines::<ImportEvent>(),
    ]
}

fn cluster() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v2/cluster/init",
            Admin,
            "Create a cluster with this node as its master",
            cluster::init,
        ),
        Route::get(
            "/api/v2/cluster/status",
            Read,
            "Show the cluster",
            super::member_names::status,
        )
        .note("As `cluster status`."),
        Route::get(
            "/api/v2/cluster/names",
            Read,
            "List the members' names and labels",
            super::member_names::names,
        ),
        Route::get(
            "/api/v2/cluster/peers",
            Read,
            "List masters and workers",
            super::member_names::peers,
        )
        .note("As `members` of `cluster status`."),
        Route::get(
            "/api/v2/cluster/leechers",
            Read,
            "List leechers with their last contact",
            super::leechers::list,
        ),
        Route::get(
            "/api/v2/cluster/resources",
            Read,
            "Show load, memory and disk space",
            cluster::resources,
        )
        .note("Of masters and workers, as `cluster resources`."),
        Route::get(
            "/api/v2/cluster/alerts",
            Read,
            "List open alerts",
            cluster::alerts,
        )
        .note("As `cluster alerts`."),
        Route::get(
            "/api/v2/cluster/alerts/events",
            Read,
            "Follow alerts",
            cluster::alert_events,
        )
        .note(
            "`opened` and `closed` carry an alert, which may be `no-leader`. The stream starts \
             with `opened` for all open alerts.",
        )
        .note("`checked` follows each check, about once a second; its `open` counts the alerts.")
        .lines::<Value>()
        .endless(),
        Route::get(
            "/api/v2/cluster/backup",
            Admin,
            "Download a backup, with the cluster's key",
            members::backup,
        )
        .bytes("text/plain"),
    ]
}

fn members() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v2/cluster/token",
            Admin,
            "Create a join token",
            cluster::token,
        ),
        Route::get(
            "/api/v2/cluster/tokens",
            Admin,
            "List the join tokens that have not expired",
            cluster::tokens,
        )
        .note("As `cluster token ls`.")
        .unaudited(),
        Route::post(
            "/api/v2/cluster/token/revoke",
            Admin,
            "Revoke a join token",
            cluster::revoke_token,
        ),
        Route::post(
            "/api/v2/cluster/drain",
            Admin,
            "Drain a member",
            members::drain,
        ),
        Route::post(
            "/api/v2/cluster/undrain",
            Admin,
            "Stop draining a member",
            members::undrain,
        ),
        Route::post(
            "/api/v2/cluster/remove",
            Admin,
            "Remove a member",
            members::remove,
        )
        .note("A leecher that does not answer needs `force` too."),
        Route::post(
            "/api/v2/cluster/set-role",
            Admin,
            "Change a member's role",
            members::set_role,
        )
        .note("Replies once the member is admitted in its new role."),
        Route::post(
            "/api/v2/cluster/transfer-leader",
            Admin,
            "Transfer the leadership",
            members::transfer_leader,
        ),
        Route::post(
            "/api/v2/cluster/rekey",
            Admin,
            "Replace the cluster's key",
            super::rekey::rekey,
        )
        .note("The cluster's ID changes. Replies once the members that answer have switched."),
        Route::post(
            "/api/v2/cluster/leave",
            Admin,
            "Leave the cluster",
            members::leave,
        ),
    ]
}

fn cluster_settings() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/cluster/config",
            Admin,
            "Show the cluster's settings",
            cluster_config::settings,
        )
        .note("As `cluster config show`.")
        .unaudited(),
        Route::post(
            "/api/v2/cluster/config",
            Admin,
            "Change a setting",
            cluster_config::set,
        )
        .note(r#"`value` is a text as on the command line, such as `"30m"`."#)
        .note(
            "Replies give durations of members' settings in milliseconds; append `ms` to send \
             them back.",
        ),
        Route::get(
            "/api/v2/cluster/config/history",
            Admin,
            "List the latest changes",
            cluster_config::history,
        )
        .note("As `cluster config history`.")
        .unaudited(),
        Route::post(
            "/api/v2/cluster/config/rollback",
            Admin,
            "Restore a revision",
            cluster_config::rollback,
        ),
        Route::post(
            "/api/v2/cluster/config/propose",
            Admin,
            "Propose a value",
            cluster_config::propose,
        )
        .note("As `cluster config propose`."),
        Route::post(
            "/api/v2/cluster/config/vote",
            Admin,
            "Vote on a proposal",
            cluster_config::vote,
        ),
    ]
}

fn tasks() -> Vec<Route> {
    // A token that submits tasks can follow them.
    let of_task = |route: Route| route.or(Tasks).text("id", "The task's ID").required();
    let transient = "Has no effect";

    vec![
        Route::post("/api/v2/tasks", Tasks, "Submit a task", task_scopes::submit)
            .flag("transient", transient)
            .note(
                "Replies once a master has accepted the task; with `wait_ms`, when it ends or \
                 that time has passed.",
            )
            .note(
                "`timeout_ms` is a minute by default, and also sets the deadline, which is 1 to \
                 24 hours.",
            )
            .note("Most kinds need the scope `read` too, and `pin` needs `write`.")
            .note("`priority` is 0 to 255.")
            .note(
                "With `direct`, a kind that no member runs gives an error that lists the known \
                 kinds.",
            ),
        Route::post(
            "/api/v2/tasks/batch",
            Tasks,
            "Submit up to 1,000 tasks",
            task_batches::submit,
        )
        .flag("transient", transient)
        .note(
            "Each is accepted or refused on its own, so check `accepted`. They run in any \
             order.",
        )
        .note(
            "A malformed CID, or a task for which the token lacks a scope, fails the request \
             and submits none.",
        ),
        Route::post(
            "/api/v2/tasks/stream",
            Tasks,
            "Submit and follow up to 1,000 tasks",
            task_stream::open,
        )
        .note(
            "Each gets a line when it is accepted, has ended or fails. With `wait`, one that \
             ends within a second gets only its last line.",
        )
        .note("The tasks continue when the client leaves.")
        .lines::<task_calls::StreamLine>(),
        Route::get(
            "/api/v2/tasks/connection",
            Tasks,
            "Submit and follow any number of tasks over a WebSocket",
            task_connection::open,
        )
        .or(Read)
        .unaudited()
        .websocket()
        .note("The client sends calls, and gets the lines of `tasks/stream`."),
        Route::post(
            "/api/v2/tasks/run",
            Tasks,
            "Run a task on this node, without a cluster",
            task_scopes::run,
        )
        .note(
            "Uses `kind`, `input`, `params` and `args` only. Replies when the task ends; the result \
             is kept for ten minutes.",
        ),
        Route::post(
            "/api/v2/jobs",
            Tasks,
            "Run a job, which ends with the request",
            jobs::run_as,
        )
        .text(
            "owner",
            "32 hex digits; a file `owner-DIGITS` in the repo lets one job run programs on \
             this node",
        )
        .note(
            "`progress` comes twice a second: `stage` from 1, its input `over`, `tasks`, \
             `ended`, `seconds_left`, and `waiting` (why a task waits, or null).",
        )
        .note("`done` has the keys of `job run`.")
        .lines::<jobs::JobEvent>(),
        Route::get("/api/v2/tasks", Read, "List tasks", tasks::page)
            .or(Tasks)
            .text(
                "state",
                "A state, or `all`; by default those that have not ended. `running` includes \
                 `assigned`",
            )
            .text("after", "`next` of the previous page")
            .text(
                "worker",
                "A member's peer ID: lists up to 100 of its tasks in one page, unfinished ones \
                 first, then the newest. They are found among the latest 2,000 of each state",
            )
            .note(
                "A page has tasks of one state, in the order of acceptance. The last is empty \
                 and has no `next`.",
            ),
        of_task(Route::get(
            "/api/v2/tasks/status",
            Read,
            "Show a task as the masters have it",
            tasks::status,
        ))
        .number("after", "A `changed_index`")
        .number("wait_ms", "How long to wait for a change since `after`")
        .note(
            "Without a leader the state may be stale. `waiting` says why the task is not \
             done.",
        ),
        of_task(Route::get(
            "/api/v2/tasks/wait",
            Read,
            "Wait for a task's end",
            tasks::wait,
        ))
        .duration("timeout", "Time limit; a minute by default")
        .note("`kind`, `input` and `attempts` are null."),
        of_task(Route::get(
            "/api/v2/tasks/result",
            Read,
            "Read a task's result, if a file, or else its value",
            task_scopes::result,
        ))
        .duration("timeout", "Time limit; a minute by default")
        .bytes("text/plain"),
        of_task(Route::get(
            "/api/v2/tasks/output",
            Read,
            "Read the last attempt's log",
            task_scopes::output,
        ))
        .number("offset", "`next` of the previous reply")
        .text("attempt", "`attempt` of the previous reply")
        .number("wait_ms", "How long to wait for more")
        .note(
            "After a gap, the reply's `offset` is greater than the request's. `printed` \
             counts all bytes.",
        ),
        of_task(Route::get(
            "/api/v2/tasks/explain",
            Read,
            "Explain why a task runs where it does",
            tasks::explain,
        ))
        .note("As `task explain`."),
        Route::post(
            "/api/v2/tasks/cancel",
            Tasks,
            "Cancel a task",
            tasks::cancel,
        ),
        Route::post(
            "/api/v2/tasks/retry",
            Tasks,
            "Submit the work of an ended task as a new task",
            task_scopes::retry,
        )
        .duration("timeout", "A longer deadline than the original task's"),
    ]
}

fn monitoring() -> Vec<Route> {
    vec![
        Route::get(
            "/health",
            Read,
            "Check that the node serves",
            super::process::health,
        )
        .note(
            "A caller without this scope, or without a token, gets 200 and \
             `{\"status\":\"ok\"}` only.",
        )
        .liveness(),
    ]
}
