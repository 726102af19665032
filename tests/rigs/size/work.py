"""Tasks and jobs, beside many records of both."""

import json
from collections.abc import Callable

from .cases import case, has_all, measured
from .site import PATIENCE, Site, wait_until

TASKS = "/api/v2/tasks"
JOBS = "/api/v2/jobs"
NOOP = {"kind": "noop"}
# A cluster with a million records deletes some to accept more.
KEPT_TASKS = 0.9


def lists_tasks(site: Site, count: int) -> None:
    has_all(count, int(site.size.tasks * KEPT_TASKS))


def start_task(site: Site) -> None:
    site.kept["task"] = site.call(f"POST {TASKS}", {"kind": "hang"})["id"]


def hash_block(site: Site) -> None:
    site.kept["task"] = site.call(f"POST {TASKS}", {"kind": "hash", "input": site.pins[1]})["id"]
    site.call(f"GET {TASKS}/wait?id={site.kept['task']}")


def submit_and_follow(site: Site) -> None:
    """Concurrent calls of the SDK share one connection."""
    one_task = f"async () => (await kit.waitTask((await kit.submitTask({NOOP})).id)).state"
    states = site.javascript(f"Promise.all(Array.from({{length: 100}}, {one_task}))")
    has_all(states.count("completed"), 100)


def with_job(kind: str) -> Callable[[Site], None]:
    """Prepares a job, which has ended unless it hangs."""

    def prepare(site: Site) -> None:
        site.kept["job"] = site.submit_job(kind) if kind == "hang" else site.run_job(kind)

    return prepare


def job_of(site: Site) -> dict[str, str]:
    return {"kind": "done", "over": site.job_input}


case("ipfs-kit task ls", lambda s: s.kit("task ls"))
case("ipfs-kit task ls: all", lambda s: lists_tasks(s, len(s.kit("task ls --state all").splitlines())))
case("ipfs-kit task submit", lambda s: s.kit("task submit noop --wait"))
case("ipfs-kit task batch", lambda s: s.kit("task batch --wait -", "\n".join([json.dumps(NOOP)] * 100)))
for command in ["status", "result", "watch", "logs", "explain", "retry"]:
    case(f"ipfs-kit task {command}", lambda s, command=command: s.kit(f"task {command} {s.kept['task']}"), hash_block)
case("ipfs-kit task cancel", lambda s: s.kit(f"task cancel {s.kept['task']}"), start_task)

case(f"GET {TASKS}", lambda s: lists_tasks(s, sum(1 for _ in s.pages(f"GET {TASKS}?state=all", "tasks"))))
case(f"GET {TASKS}: of a worker", lambda s: s.call(f"GET {TASKS}?worker={s.worker.ready.id}"))
case(f"POST {TASKS}", lambda s: s.call(f"POST {TASKS}", {**NOOP, "wait_ms": 20_000}))
case(f"POST {TASKS}/batch", lambda s: has_all(s.call(f"POST {TASKS}/batch", {"tasks": [NOOP] * 100, "wait_ms": 20_000})["accepted"], 100))
case(f"POST {TASKS}/stream", lambda s: has_all(len(s.lines(f"POST {TASKS}/stream", {"tasks": [NOOP] * 100, "wait": True})), 100))
case(f"GET {TASKS}/connection", submit_and_follow)
for route in ["status", "wait", "result", "output", "explain"]:
    case(f"GET {TASKS}/{route}", lambda s, route=route: s.request(f"GET {TASKS}/{route}?id={s.kept['task']}"), hash_block)
case(f"POST {TASKS}/retry", lambda s: s.call(f"POST {TASKS}/retry", {"id": s.kept["task"]}))
case(f"POST {TASKS}/cancel", lambda s: s.call(f"POST {TASKS}/cancel", {"id": s.kept["task"]}), start_task)

case("python tasks", lambda s: lists_tasks(s, s.python("sum(1 for _ in kit.tasks('all'))")))
case("python cluster_state", lambda s: s.python("len(kit.cluster_state())"))
case("python submit_task", lambda s: s.python("kit.submit_task('noop')"))
case("python submit_tasks", lambda s: s.python(f"kit.submit_tasks([{NOOP}] * 100)"))
case("python task_status", lambda s: s.python(f"kit.task_status({s.kept['task']!r})"), hash_block)
case("python wait_task", lambda s: s.python(f"kit.wait_task({s.kept['task']!r})"))
case("js waitTask", lambda s: s.javascript(f"kit.waitTask({s.kept['task']!r})"))
case("js submitTask", lambda s: s.javascript(f"kit.submitTask({NOOP})"))
case("js submitTasks", lambda s: s.javascript(f"kit.submitTasks(Array(100).fill({NOOP}))"))
case("python cancel_task", lambda s: s.python(f"kit.cancel_task({s.kept['task']!r})"), start_task)

case("ipfs-kit job ls", lambda s: has_all(len(s.json("job ls")["jobs"]), s.size.jobs))
case("ipfs-kit job run", lambda s: s.kit(f"job run done --over {s.job_input}"))
case("ipfs-kit job run: many files", lambda s: s.kit("job run done --over dataset:files"))
for command in ["status", "wait", "logs", "rm"]:
    case(f"ipfs-kit job {command}", lambda s, command=command: s.kit(f"job {command} {s.kept['job']}"), with_job("done"))
case("ipfs-kit job cancel", lambda s: s.kit(f"job cancel {s.kept['job']}"), with_job("hang"))
case("ipfs-kit job retry", lambda s: s.kit(f"job retry {s.kept['job']}"), with_job("fail"))

case(f"GET {JOBS}", lambda s: has_all(len(list(s.pages(f"GET {JOBS}", "jobs"))), s.size.jobs))
case(f"POST {JOBS}", lambda s: s.lines(f"POST {JOBS}", job_of(s))[-1]["done"])
case(f"POST {JOBS}/submit", lambda s: s.submit_job("done"))
for route in ["status", "tasks", "logs"]:
    case(f"GET {JOBS}/{route}", lambda s, route=route: s.request(f"GET {JOBS}/{route}?id={s.jobs[0]}"))
for route, kind in [("cancel", "hang"), ("retry", "fail"), ("rm", "done")]:
    case(f"POST {JOBS}/{route}", lambda s, route=route: s.request(f"POST {JOBS}/{route}?id={s.kept['job']}"), with_job(kind))

case("python jobs", lambda s: has_all(s.python("len(list(kit.jobs()))"), s.size.jobs))
for method in ["run_job", "submit_job"]:
    case(f"python {method}", lambda s, method=method: s.python(f"kit.{method}('done', {s.job_input!r})"))
for method in ["job_status", "wait_job", "job_tasks"]:
    case(f"python {method}", lambda s, method=method: s.python(f"list(kit.{method}({s.jobs[0]!r}))"))
# At a million task records, those of the first jobs have given way.
case("python job_logs", lambda s: s.python(f"list(kit.job_logs({s.kept['job']!r}))"), with_job("done"))
for method, kind in [("cancel_job", "hang"), ("retry_job", "fail"), ("remove_job", "done")]:
    case(f"python {method}", lambda s, method=method: s.python(f"kit.{method}({s.kept['job']!r})"), with_job(kind))
for method in ["runJob", "submitJob"]:
    case(f"js {method}", lambda s, method=method: s.javascript(f"kit.{method}({job_of(s)})"))
for method in ["waitJob", "removeJob"]:
    case(f"js {method}", lambda s, method=method: s.javascript(f"kit.{method}({s.kept['job']!r})"), with_job("done"))
case("mcp list_jobs", lambda s: s.tool("list_jobs"))
case("mcp run_job", lambda s: s.tool("run_job", **job_of(s)))
for tool in ["job_status", "job_logs"]:
    case(f"mcp {tool}", lambda s, tool=tool: s.tool(tool, id=s.jobs[0]))
case("mcp cancel_job", lambda s: s.tool("cancel_job", id=s.kept["job"]), with_job("hang"))


def start_waiting_tasks(site: Site) -> None:
    reply = site.call(f"POST {TASKS}/batch", {"tasks": [{"kind": "hang"}] * site.size.listed(1_000), "direct": True})
    site.kept["waiting"] = [task["id"] for task in reply["tasks"]]


def leave_unread(site: Site, what: str, order: dict[str, object]) -> None:
    """Opens 30 streams, and reads only their heads."""
    before = site.memory_mib("RssAnon")
    connections = [site.master.connection(PATIENCE) for _ in range(30)]
    for connection in connections:
        connection.request("POST", f"{TASKS}/stream", json.dumps(order), {"Content-Type": "application/json"})
    responses = [connection.getresponse() for connection in connections]
    assert all(response.status == 200 for response in responses)

    # A client that reads is served meanwhile.
    has_all(len(site.lines(f"POST {TASKS}/stream", {"follow": site.tasks})), len(site.tasks))
    site.notes.append(f"30 unread streams of {what} took {site.memory_mib('RssAnon') - before:.0f} MiB")
    for connection in connections:
        connection.close()


@measured(f"POST {TASKS}/stream: unread, of new tasks")
def unread_new(site: Site) -> None:
    leave_unread(site, "new tasks", {"tasks": [NOOP] * site.size.listed(1_000), "wait": True, "direct": True, "timeout_ms": 600_000})
    wait_until("all tasks have ended", lambda: not site.call(f"GET {TASKS}")["tasks"])


@measured(f"POST {TASKS}/stream: unread, of ended tasks")
def unread_ended(site: Site) -> None:
    leave_unread(site, "ended tasks", {"follow": site.tasks})


@measured(f"POST {TASKS}/stream: unread, of waiting tasks", start_waiting_tasks)
def unread_waiting(site: Site) -> None:
    # The first task has ended, so the head comes at once.
    leave_unread(site, "waiting tasks", {"follow": [site.tasks[0], *site.kept["waiting"][1:]]})


@measured(f"POST {TASKS}/cancel: all that wait")
def cancel_waiting(site: Site) -> None:
    for task in reversed(site.kept["waiting"]):
        site.call(f"POST {TASKS}/cancel", {"id": task})
