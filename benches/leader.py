#!/usr/bin/env python3
"""Measures what workers cost a real leader: first real daemons, then as many simulated ones, then more of those.

    leader.py [WORKERS...]     default 30 100 1000 4095

IPFS_KIT_BIN names the binary, IPFS_KIT_TOOLS the example `tools`. The cluster has one master and a thousand pins. WINDOW is
the seconds of each idle measurement; a worker's polls repeat every 10 and 20.
"""

import concurrent.futures
import contextlib
import os
import re
import resource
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
TASKS, PINS, CLIENTS = int(os.environ.get("TASKS", 1_000)), 1_000, 8
COLUMNS = ["workers", "idle: % of a core", "memory, MiB", "kB/s", "CPU for a task, ms", "tasks/s", "messages/s", "sessions lost; open"]


def total(node: Node, series: str) -> float:
    """The sum of the metrics that match a pattern."""
    connection = node.connection()
    connection.request("GET", "/metrics")
    return sum(map(float, re.findall(rf"^{series} (\S+)$", connection.getresponse().read().decode(), re.MULTILINE)))


def cpu_seconds(node: Node) -> float:
    return float(node.get("/performance")["cpu_seconds"])


class Cluster:
    def __init__(self, running: contextlib.ExitStack):
        self.running, self.folder = running, Path(running.enter_context(tempfile.TemporaryDirectory()))
        self.leader = self.start()
        self.leader.kit("cluster", "init")
        self.token = self.leader.kit("cluster", "token", "create", "--role", "worker")["token"]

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
        self.leader.kit("cluster", "pin", "add", "--wait", *(cid for cid in blocks if cid.startswith("bafk")))

    def run_tasks(self, count: int) -> int:
        """Returns how many were completed: an overloaded leader gets one window for them."""
        connection, end, completed = self.leader.connection(), time.monotonic() + WINDOW, 0
        while completed < count and time.monotonic() < end:
            task = post(connection, "/api/v1/tasks", {"kind": "noop", "direct": True, "wait_ms": 20_000})
            completed += task["state"] == "completed"
        return completed

    def measure(self, count: int, messages: Callable[[], float] = float) -> list[str]:
        """The columns from the CPU to the messages."""
        leader = self.leader
        assert total(leader, r'cluster_members{role="worker",\S+') == count
        # Groups of pins move to the new workers.
        time.sleep(WINDOW / 2)
        traffic, sent = total(leader, r"ipfs_kit_network_\w+"), messages()
        before = cpu_seconds(leader)
        time.sleep(WINDOW)
        idle, resident = (cpu_seconds(leader) - before) / WINDOW, memory(leader)
        traffic, sent = total(leader, r"ipfs_kit_network_\w+") - traffic, messages() - sent
        before, began = cpu_seconds(leader), time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            done = sum(pool.map(self.run_tasks, [TASKS // CLIENTS] * CLIENTS))
        seconds = time.monotonic() - began
        for_tasks = cpu_seconds(leader) - before - idle * seconds
        figures = [idle * 100, resident / 2**20, traffic / WINDOW / 1e3, for_tasks / done * 1e3, done / seconds, sent / WINDOW]
        return [f"{figure:.{0 if figure >= 100 else 2}f}" for figure in figures]


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def real(cluster: Cluster, count: int) -> None:
    for _ in range(count):
        cluster.start("--join", cluster.leader.address, "--token", cluster.token)
    cluster.pin()
    row(f"{count} real", *cluster.measure(count)[:-1], "", "")


def simulated(cluster: Cluster, counts: list[int]) -> None:
    command = [TOOLS, "workers", cluster.leader.address, cluster.token]
    tool = cluster.running.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    cluster.running.callback(tool.kill)

    def ask(workers: int = 0) -> dict[str, int]:
        assert tool.stdin and tool.stdout
        print(workers, file=tool.stdin, flush=True)
        return dict(zip(["open", "ended", "messages"], map(int, tool.stdout.readline().split()), strict=True))

    for count in counts:
        ask(count)
        if count == counts[0]:
            cluster.pin()
        ended = ask()["ended"]
        figures, after = cluster.measure(count, lambda: ask()["messages"]), ask()
        row(f"{count} simulated", *figures, f"{after['ended'] - ended}; {after['open']}")


def main() -> None:
    counts = [int(count) for count in sys.argv[1:]] or [30, 100, 1_000, 4_095]
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    os.environ.update(IPFS_KIT_SWARM_CONNECTIONS=str(max(1_024, 2 * counts[-1])), IPFS_KIT_GATEWAY_ADDRESS="off")
    row(*COLUMNS)
    row(*["---"] * len(COLUMNS))
    with contextlib.ExitStack() as running:
        real(Cluster(running), counts[0])
    with contextlib.ExitStack() as running:
        simulated(Cluster(running), counts)


if __name__ == "__main__":
    main()
