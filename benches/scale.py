#!/usr/bin/env python3
"""Measures a large cluster on this machine: a repair, a million pins, a full queue, a long job, a busy topic.

    scale.py repair|pins|queue|job|pubsub [COUNT]     IPFS_KIT_BIN names the binary (target/release/ipfs-kit)
"""

import concurrent.futures
import contextlib
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time

from cluster import BIN, Node, pins, post

PIN_BYTES = 4096
COPY_RATE = 8 << 20


def until(condition):
    """Seconds until it holds."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < 600, "not within ten minutes"
        time.sleep(0.25)
    return time.monotonic() - began


def memory(node):
    """Anonymous memory in bytes."""
    return int(pathlib.Path(f"/proc/{node.process.pid}/status").read_text().split("RssAnon:")[1].split()[0]) * 1024


def cpu(node):
    """CPU time in seconds."""
    return sum(map(int, pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def repair(master, join, count=100_000):
    """Two workers hold all pins; one is killed, and a new one joins."""
    first, second = join("worker"), join("worker")
    file, rng = master.repo.parent / "file", random.Random(1)
    file.write_bytes(b"".join(rng.randbytes(PIN_BYTES) for _ in range(count)))
    root = first.kit("add", "--raw-leaves", "--chunker", f"size-{PIN_BYTES}", file)["cid"]
    second.kit("pin", root)
    refs = subprocess.check_output([BIN, "--repo", first.repo, "refs", "-r", root], text=True).split()
    cids = [cid for cid in refs if cid.startswith("bafk")]
    for key, value in [("pins.repair_delay", 0), ("pins.copy_rate", COPY_RATE)]:
        master.kit("cluster", "config", "set", key, str(value))
    for start in range(0, count, 1_000):
        post(master.connection(), "/api/v2/cluster/pins", {"cids": cids[start : start + 1_000]})

    def copied_to(node):
        # A member reports a pin as copied only when it can list all that it misses.
        replicas = master.kit("cluster", "pin", "status", cids[0])["copies"]
        return any(copy["peer"] == node.kit("id")["id"] and copy["state"] == "pinned" for copy in replicas)

    until(lambda: copied_to(first) and copied_to(second))
    before = master.kit("cluster", "status")["committed"]
    second.process.kill()
    third = join("worker")
    seconds = until(lambda: post(third.connection(), "/api/v0/repo/stat", {})["NumObjects"] >= count and copied_to(third))
    print(f"| a worker with {count} pins is lost: log entries | {master.kit('cluster', 'status')['committed'] - before} |")
    print(f"| until all have two copies again, s; by the time of their bytes | {seconds:.1f}; {seconds * COPY_RATE / count / PIN_BYTES:.2f} |")


def many_pins(master, join, count=1_000_000):
    """The holder of the copies is paused, because the content does not exist."""
    join("worker").process.send_signal(signal.SIGSTOP)
    before = memory(master)
    print(f"| {count} pins, 1,000 at a time, one master: a second | {pins(master, 1_000, count):.0f} |")
    print(f"| the master's anonymous memory, bytes a pin | {(memory(master) - before) / count:.0f} |")
    before = cpu(master)
    print(f"| 30,000 more, one by one: a second; the master's CPU, s | {pins(master, 1, 30_000):.0f}; {cpu(master) - before:.1f} |")
    began = time.monotonic()
    join("master"), join("master")
    until(lambda: sum(member["voter"] for member in master.kit("cluster", "status")["members"]) == 3)
    print(f"| two new masters vote after, s | {time.monotonic() - began:.1f} |")


def queue(master, join, count=100_000):
    """The tasks need a label that no member has, until a worker with it joins."""
    clients = 20
    master.kit("cluster", "config", "set", "tasks.per_author", "100000")

    def submit(_):
        connection, task = master.connection(), {"kind": "noop", "direct": True, "params": {"ipfs-kit.needs": "late"}}
        return [post(connection, "/api/v2/tasks", task)["id"] for _ in range(count // clients)]

    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        accepted = {task for part in pool.map(submit, range(clients)) for task in part}
    print(f"| {count} tasks are queued in, s; the master's anonymous memory, MiB | {time.monotonic() - began:.1f}; {memory(master) >> 20} |")
    os.environ["IPFS_KIT_TASKS_LABELS"] = "late"
    join("worker")
    seconds, page = until(lambda: not master.get("/api/v2/tasks")["tasks"]), master.get("/api/v2/tasks?state=completed")
    while page:
        accepted -= {task["id"] for task in page["tasks"]}
        page = page.get("next") and master.get(f"/api/v2/tasks?state=completed&after={page['next']}")
    assert not accepted, f"{len(accepted)} tasks are not completed"
    print(f"| all are completed after, s | {seconds:.1f} |")


def long_job(master, join, count=30_000):
    """A task with a result for each line of a list, which the cluster pins."""
    join("worker"), join("worker")
    leecher, file = join("leecher"), master.repo.parent / "file"
    file.write_text("".join(f"{number}\n" for number in range(count)))
    lines = master.kit("add", file)["cid"]
    master.kit("cluster", "pin", "add", lines, "--wait")
    began = time.monotonic()
    leecher.kit("job", "run", "hash", "--over", lines, "--chunk", "1")
    print(f"| a job of {count} tasks with results, s; the master's CPU, s | {time.monotonic() - began:.1f}; {cpu(master):.1f} |")


def pubsub(master, join, clients=4):
    """Submissions over pubsub for three minutes, among more members than a mesh holds."""
    leechers = [join(role) for role in ["worker"] * 9 + ["leecher"] * 2][-2:]

    def submit(client):
        connection, accepted, end = leechers[client % 2].connection(), 0, time.monotonic() + 60
        while time.monotonic() < end:
            post(connection, "/api/v2/tasks", {"kind": "noop"})
            accepted += 1
        return accepted

    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        for minute in 1, 2, 3:
            rate = sum(pool.map(submit, range(clients))) / 60
            print(f"| minute {minute}: tasks a second; a leecher's anonymous memory, MiB | {rate:.0f}; {memory(leechers[0]) >> 20} |")


def main():
    measure = {"repair": repair, "pins": many_pins, "queue": queue, "job": long_job, "pubsub": pubsub}[sys.argv[1]]
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as running:

        def start(*args):
            node = Node(pathlib.Path(tempfile.mkdtemp(dir=scratch)), *args)
            running.callback(node.process.wait)
            running.callback(node.process.kill)
            return node

        def join(role):
            return start("--join", master.address, "--token", master.kit("cluster", "token", "create", "--role", role)["token"])

        master = start()
        master.kit("cluster", "init")
        measure(master, join, *map(int, sys.argv[2:]))


if __name__ == "__main__":
    main()
