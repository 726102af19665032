#!/usr/bin/env python3
"""Measures what small tasks and pins cost as a cluster grows: three masters, a leecher and many workers on this machine.

    workers.py [WORKERS...]     default 3 30; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)
"""

import os
import pathlib
import sys
import tempfile
import time

from cluster import Node

TASKS, PINS = 400, 2_000
# Announcements follow the work, and count as its cost.
AFTERWARDS = 5


def cpu_seconds(nodes):
    fields = (pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split() for node in nodes)
    return sum(int(stat[11]) + int(stat[12]) for stat in fields) / os.sysconf("SC_CLK_TCK")


def cost(nodes, work):
    """The seconds that `work` takes, and those of all nodes' CPU."""
    before, began = cpu_seconds(nodes), time.monotonic()
    work()
    seconds = time.monotonic() - began
    time.sleep(AFTERWARDS)
    return f"{seconds:.1f}, {cpu_seconds(nodes) - before:.1f}"


def add_files(node, folder, count):
    folder.mkdir()
    for number in range(count):
        (folder / str(number)).write_bytes(os.urandom(2_000))
    return node.kit("add", "-r", folder)["cid"]


def measure(workers, scratch, nodes):
    nodes.append(Node(scratch / "first"))
    nodes[0].kit("cluster", "init")
    for role, count in [("master", 2), ("leecher", 1), ("worker", workers)]:
        token = nodes[0].kit("cluster", "token", "create", "--role", role)["token"]
        nodes.extend(Node(scratch / f"{role}{n}", "--join", nodes[0].address, "--token", token) for n in range(count))
    leecher, worker = nodes[3], nodes[4]
    over, pinned = add_files(leecher, scratch / "inputs", TASKS), add_files(worker, scratch / "pins", PINS)
    cids = [entry["cid"] for entry in worker.kit("ls", pinned)["entries"]]
    # The first pin places the groups.
    worker.kit("cluster", "pin", "add", "--wait", cids[0])
    time.sleep(AFTERWARDS)

    def job():
        done = leecher.kit("job", "run", "hash", "--over", over, "--chunk", "1")
        assert done["tasks"] == TASKS and not done["failed"], done

    return cost(nodes, job), cost(nodes, lambda: worker.kit("cluster", "pin", "add", "--wait", *cids))


def main():
    print(f"| workers | a job of {TASKS} tasks: s, s of CPU | {PINS:,} pins: s, s of CPU |\n|---|---|---|")
    for workers in map(int, sys.argv[1:] or [3, 30]):
        with tempfile.TemporaryDirectory() as folder:
            nodes = []
            try:
                print("| {} | {} | {} |".format(workers, *measure(workers, pathlib.Path(folder), nodes)), flush=True)
            finally:
                for node in nodes:
                    node.process.kill()
                    node.process.wait()


if __name__ == "__main__":
    main()
