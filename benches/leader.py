#!/usr/bin/env python3
"""Measures what workers cost a real leader: first real daemons, then simulated ones. Each size has a new cluster.

    leader.py [WORKERS...]     default 10 1000 4000

IPFS_KIT_BIN names the binary, IPFS_KIT_TOOLS the example `tools`. The cluster has one master and a thousand pins, which are the
inputs of all tasks. It idles, runs TASKS for 8 clients, and works off a backlog while one in twenty workers crashes and returns.
Then the leader is paused for most of each tenth of a second, as by a container's limit on CPU.
WINDOW is the seconds of the idle measurement; a worker's polls repeat every 10 and 20. The last row extrapolates to 10,000 workers.
"""

import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from cluster import BIN, Node, post
from scale import memory

TOOLS = os.environ.get("IPFS_KIT_TOOLS", str(Path(BIN).parent / "examples/tools"))
WINDOW = float(os.environ.get("WINDOW", 10))
TASKS = int(os.environ.get("TASKS", 2_000))
PINS = 1_000
CLIENTS = 8
BACKLOG_CLIENTS = 32
SLOTS = 2
# An idle worker exchanges 2.8 messages a second, some of them in bursts.
IDLE_MESSAGES = 3.5
# The seconds for which a starved leader runs, and is paused.
STARVED_RUN = 0.015
STARVED_PAUSE = 0.085
COLUMNS = {
    "idle": "idle: % of a core",
    "memory": "memory, MiB",
    "traffic": "kB/s",
    "task": "CPU for a task, ms",
    "rate": "tasks/s",
    "messages": "messages/s",
    "lost": "sessions lost",
    "open": "sessions open",
    "files": "open files",
    "queries": "queries for a task",
    "local": "% on a holder",
    "backlog": "backlog: CPU for a task, ms",
    "unfinished": "backlog: not completed",
    "busy_memory": "backlog: memory, MiB",
    "starved": "starved: sessions lost",
}

Figures = dict[str, float]


def total(node: Node, series: str) -> float:
    """The sum of the metrics that match a pattern."""
    connection = node.connection()
    connection.request("GET", "/metrics")
    return sum(map(float, re.findall(rf"^{series} (\S+)$", connection.getresponse().read().decode(), re.MULTILINE)))


def cpu_seconds(node: Node) -> float:
    return float(node.get("/performance")["cpu_seconds"])


def wait_until(is_done: Callable[[], bool], seconds: float) -> None:
    """Gives up after `seconds`; the figures then show what is missing."""
    end = time.monotonic() + seconds
    while not is_done() and time.monotonic() < end:
        time.sleep(0.5)


def keep_on(process: int, cores: list[int]) -> None:
    for thread in os.listdir(f"/proc/{process}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread), cores)


class Cluster:
    def __init__(self, running: contextlib.ExitStack):
        self.running, self.folder = running, Path(running.enter_context(tempfile.TemporaryDirectory()))
        self.leader = self.start()
        self.leader.kit("cluster", "init", "--public")
        self.token = self.leader.kit("cluster", "token", "create", "--role", "worker")["token"]
        self.inputs: list[str] = []

    def start(self, *args: str) -> Node:
        node = Node(Path(tempfile.mkdtemp(dir=self.folder)), *args)
        self.running.callback(node.process.wait)
        self.running.callback(node.process.kill)
        return node

    def pin(self) -> None:
        file = self.folder / "file"
        file.write_bytes(os.urandom(PINS * 64))
        root = self.leader.kit("add", "--raw-leaves", "--chunker", "size-64", file)["cid"]
        blocks = subprocess.check_output([BIN, "--repo", self.leader.repo, "refs", "-r", root], text=True).split()
        self.inputs = [cid for cid in blocks if cid.startswith("bafk")]

        # An overloaded leader never finds all copies complete, which shows in the share of tasks on a holder.
        command = [BIN, "--repo", str(self.leader.repo), "cluster", "pin", "add", "--wait", *self.inputs]
        try:
            subprocess.run(command, stdout=subprocess.DEVNULL, timeout=max(10, 2 * WINDOW), check=True)
        except subprocess.SubprocessError:
            print("LOUD  the inputs may lack copies: `cluster pin add --wait` failed or timed out", file=sys.stderr)

    def submit(self, count: int, clients: int, seconds: float, key: str = "state", **order: object) -> list[str]:
        """The states, or another key, of the tasks that were accepted in time."""
        end = time.monotonic() + seconds

        def client(first: int) -> list[str]:
            connection = self.leader.connection()
            states = []
            for number in range(first, count, clients):
                if time.monotonic() > end:
                    break
                task = {"kind": "noop", "input": self.inputs[number % len(self.inputs)], "direct": True, **order}
                try:
                    states.append(post(connection, "/api/v2/tasks", task)[key])
                except (OSError, RuntimeError, http.client.HTTPException) as error:
                    print(f"a submission failed: {error}", file=sys.stderr)
                    connection = self.leader.connection()
            return states

        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            return [state for states in pool.map(client, range(clients)) for state in states]

    def measure_idle(self) -> Figures:
        traffic = total(self.leader, r"ipfs_kit_network_\w+")
        before = cpu_seconds(self.leader)
        began = time.monotonic()
        time.sleep(WINDOW)

        return {
            "idle": (cpu_seconds(self.leader) - before) / (time.monotonic() - began) * 100,
            "traffic": (total(self.leader, r"ipfs_kit_network_\w+") - traffic) / WINDOW / 1e3,
            "memory": memory(self.leader) / 2**20,
            "files": len(os.listdir(f"/proc/{self.leader.process.pid}/fd")),
        }

    def cost(self, idle: float, work: Callable[[], float]) -> tuple[float, float]:
        """The milliseconds of CPU beyond `idle` for each task that `work` completes, and their number in a second."""
        before = cpu_seconds(self.leader)
        began = time.monotonic()
        done = work()

        seconds = time.monotonic() - began
        for_tasks = cpu_seconds(self.leader) - before - idle / 100 * seconds
        return for_tasks / done * 1e3 if done else float("nan"), done / seconds

    def measure_tasks(self, idle: float) -> Figures:
        task, rate = self.cost(idle, lambda: self.submit(TASKS, CLIENTS, WINDOW, wait_ms=20_000).count("completed"))
        return {"task": task, "rate": rate}


class Fleet:
    """The simulated workers."""

    def __init__(self, cluster: Cluster):
        command = [TOOLS, "workers", cluster.leader.address, cluster.token]
        self.tool = cluster.running.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        cluster.running.callback(self.tool.kill)

        # A simulation that is short of CPU leaves the leader's frames unread, and then loses sessions by its own fault.
        last, *others = sorted(os.sched_getaffinity(0), reverse=True)
        if others:
            keep_on(self.tool.pid, [last])
            keep_on(cluster.leader.process.pid, others)

    def ask(self, command: str = "count") -> dict[str, int]:
        assert self.tool.stdin and self.tool.stdout
        print(command, file=self.tool.stdin, flush=True)
        return dict(json.loads(self.tool.stdout.readline()))

    def is_idle(self) -> bool:
        before = self.ask()
        time.sleep(2)
        return self.ask()["messages"] - before["messages"] <= 2 * IDLE_MESSAGES * before["workers"]


def real(cluster: Cluster, count: int) -> Figures:
    for _ in range(count):
        cluster.start("--join", cluster.leader.address, "--token", cluster.token)
    cluster.pin()

    figures = cluster.measure_idle()
    return figures | cluster.measure_tasks(figures["idle"])


def backlog(cluster: Cluster, fleet: Fleet, count: int, idle: float) -> Figures:
    """Fills every slot and the queue, restarts workers, and then lets the tasks end."""
    wanted = SLOTS * count + TASKS
    figures: Figures = {}
    accepted: list[str] = []

    def work() -> float:
        fleet.ask("pause")
        tasks = cluster.submit(wanted, BACKLOG_CLIENTS, 9 * WINDOW, "id", params={"ms": "20"}, timeout_ms=600_000)
        accepted.extend(tasks)
        figures["busy_memory"] = memory(cluster.leader) / 2**20

        fleet.ask(f"restart {max(1, count // 20)}")
        fleet.ask("resume")
        wait_until(lambda: total(cluster.leader, "cluster_tasks_open") == 0, 15 + 6 * WINDOW)
        return len(accepted) - total(cluster.leader, "cluster_tasks_open")

    figures["backlog"], _ = cluster.cost(idle, work)

    # By their records: the metrics of ended tasks skip some in a burst.
    states = [cluster.leader.get(f"/api/v2/tasks/status?id={task}")["state"] for task in accepted]
    figures["unfinished"] = wanted - states.count("completed")
    return figures


def starve(cluster: Cluster, fleet: Fleet) -> int:
    """The sessions that end while the leader has less CPU than their heartbeats need."""
    before = fleet.ask()["lost"]
    end = time.monotonic() + 3 * WINDOW
    while time.monotonic() < end:
        cluster.leader.process.send_signal(signal.SIGSTOP)
        time.sleep(STARVED_PAUSE)
        cluster.leader.process.send_signal(signal.SIGCONT)
        time.sleep(STARVED_RUN)
    return fleet.ask()["lost"] - before


def simulated(cluster: Cluster, count: int) -> Figures:
    fleet = Fleet(cluster)
    fleet.ask(f"grow {count}")
    wait_until(lambda: fleet.ask()["open"] == count, WINDOW)
    cluster.pin()
    wait_until(fleet.is_idle, 20 + WINDOW)

    before = fleet.ask()
    figures = cluster.measure_idle()
    figures["messages"] = (fleet.ask()["messages"] - before["messages"]) / WINDOW

    # Work that may end at any time must not be subtracted from that for tasks.
    idle = figures["idle"]
    if figures["messages"] > IDLE_MESSAGES * count:
        print(f"{count} workers: pins were still moving, so the figures for tasks include all of the leader's CPU", file=sys.stderr)
        idle = 0

    figures |= cluster.measure_tasks(idle)
    counts = fleet.ask()
    figures["queries"] = counts["queries"] / max(1, counts["attempts"])
    figures["local"] = counts["local"] / max(1, counts["attempts"]) * 100

    figures |= backlog(cluster, fleet, count, idle)
    wait_until(lambda: fleet.ask()["open"] == count, WINDOW)
    after = fleet.ask()
    print(f"{count} workers: {before['lost']} sessions were lost while they joined and got their pins", file=sys.stderr)
    print(f"{count} workers: the simulation sent a heartbeat up to {after['most_late_ms']} ms late", file=sys.stderr)
    return figures | {"lost": after["lost"] - before["lost"], "open": after["open"], "starved": starve(cluster, fleet)}


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def report(name: str, figures: Figures) -> None:
    def cell(figure: float | None) -> str:
        return "" if figure is None else f"{figure:.{0 if figure >= 100 or figure % 1 == 0 else 2}f}"

    row(name, *(cell(figures.get(column)) for column in COLUMNS))


def compare(results: dict[int, Figures]) -> None:
    """Each size beside the smallest, and the line through the two largest."""
    sizes = sorted(results)
    for size in sizes[1:]:
        report(f"{size} beside {sizes[0]}, times", {key: results[size][key] / results[sizes[0]][key] for key in ["task", "backlog"]})

    low, high = sizes[-2:]
    steps = (10_000 - high) / (high - low)
    keys = ["idle", "memory", "traffic", "messages", "files", "busy_memory"]
    report("10000 extrapolated", {key: results[high][key] + (results[high][key] - results[low][key]) * steps for key in keys})


def main() -> None:
    counts = sorted({int(count) for count in sys.argv[1:]}) or [10, 1_000, 4_000]
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    os.environ.update(IPFS_KIT_SWARM_CONNECTIONS=str(max(1_024, 2 * counts[-1])), IPFS_KIT_GATEWAY_ADDRESS="off")

    row("workers", *COLUMNS.values())
    row(*["---"] * (1 + len(COLUMNS)))
    daemons = min(counts[0], 30)
    with contextlib.ExitStack() as running:
        report(f"{daemons} real", real(Cluster(running), daemons))

    results = {}
    for count in counts:
        with contextlib.ExitStack() as running:
            results[count] = simulated(Cluster(running), count)
        report(f"{count} simulated", results[count])
    if len(results) > 1:
        compare(results)


if __name__ == "__main__":
    main()
