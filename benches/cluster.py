#!/usr/bin/env python3
"""Measures a cluster of three masters and a worker on this machine: planned hand-overs, pins, a killed worker, and the log of a job.

    cluster.py [TRANSFERS]     default 20; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)
"""

import base64
import hashlib
import json
import os
import pathlib
import sys
import tempfile
import threading
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import KIT, Daemon

BIN = KIT
JOB = int(os.environ.get("JOB", 10_000))


class Node(Daemon):
    """A daemon with a repo of its own."""

    command_timeout = None

    def __init__(self, repo, *args):
        super().__init__(repo, inherit=os.environ, log_file=os.devnull)
        self.start("--dht-namespace", f"bench-{os.getpid()}", *args)
        self.address = self.ready.swarm

    def get(self, path):
        connection = self.connection()
        connection.request("GET", path)
        return json.loads(connection.getresponse().read())


def post(connection, path, body):
    connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
    response = connection.getresponse()
    answer = response.read()
    if response.status != 200:
        raise RuntimeError(f"{path}: {answer[:200]}")
    return json.loads(answer)


def transfers(nodes, count):
    """The longest time between two acknowledged writes around each planned change of the leader, in ms."""
    by_peer = {node.kit("id")["id"]: node for node in nodes}
    acknowledged, stop = [], threading.Event()

    def write():
        connection = nodes[0].connection()
        while not stop.is_set():
            post(connection, "/api/v2/tasks", {"kind": "noop", "direct": True})
            acknowledged.append(time.monotonic())

    writer = threading.Thread(target=write)
    writer.start()
    gaps = []
    for number in range(count):
        time.sleep(0.5)
        leader = nodes[0].kit("cluster", "status")["leader"]
        following = next(peer for peer in list(by_peer)[number % 3 :] + list(by_peer) if peer != leader)
        began = time.monotonic()
        nodes[0].kit("cluster", "transfer-leader", following)
        time.sleep(0.5)
        times = [at for at in list(acknowledged) if at > began - 0.1]
        gaps.append(max(b - a for a, b in zip(times, times[1:])) * 1000)
    assert writer.is_alive(), "a write failed"
    stop.set()
    writer.join()
    return sorted(gaps)


def cid(number):
    digest = hashlib.sha256(str(number).encode()).digest()
    return "b" + base64.b32encode(b"\x01\x55\x12\x20" + digest).decode().lower().rstrip("=")


def pins(node, batch, count):
    """Pins accepted in a second."""
    cids = [cid(batch * 10**9 + n) for n in range(count)]
    connection, began = node.connection(), time.monotonic()
    for start in range(0, count, batch):
        post(connection, "/api/v2/cluster/pins", {"cids": cids[start : start + batch]})
    return count / (time.monotonic() - began)


def job(node, scratch):
    """Log entries and seconds of a job with a task for each of many files."""
    files = scratch / "files"
    files.mkdir()
    for number in range(JOB):
        (files / str(number)).write_text(str(number))
    folder = node.kit("add", "-r", files)["cid"]
    before, began = node.kit("cluster", "status")["committed"], time.monotonic()
    done = node.kit("job", "run", "noop", "--over", folder, "--chunk", "1")
    assert done["tasks"] == JOB and not done["failed"], done
    return node.kit("cluster", "status")["committed"] - before, time.monotonic() - began


def moved(node, workers, scratch):
    """What the workers receive during a job, divided by half of its input, which random placement would move."""
    size, connection = 256 * 1024, node.connection()
    node.kit("files", "mkdir", "/all")
    for number, worker in enumerate(workers):
        files = scratch / f"inputs-{number}"
        files.mkdir()
        for _ in range(500):
            (files / os.urandom(8).hex()).write_bytes(os.urandom(size))
        folder = worker.kit("add", "-r", files)["cid"]
        for file in files.iterdir():
            connection.request("POST", f"/api/v0/files/cp?arg=/ipfs/{folder}/{file.name}&arg=/all/{file.name}")
            connection.getresponse().read()

    def received():
        return sum(post(worker.connection(), "/api/v0/bitswap/stat", {})["DataReceived"] for worker in workers)

    before, folder = received(), post(connection, "/api/v0/files/stat?arg=/all", {})["Hash"]
    assert node.kit("job", "run", "hash", "--over", folder, "--chunk", "1")["tasks"] == 1_000
    return (received() - before) / (500 * size)


def killed(node, token, scratch):
    """Seconds from the kill of a worker until its task is another one's."""
    (scratch / "slow.yaml").write_text("tasks:\n  handlers: [slow=sleep 60]\n")
    options = ["--join", node.address, "--token", token, "--config", scratch / "slow.yaml"]
    workers = {worker.kit("id")["id"]: worker for worker in (Node(scratch / f"slow{n}", *options) for n in range(2))}
    try:
        task = node.kit("task", "submit", "slow")["id"]

        def worker_other_than(peer):
            while (now := node.get(f"/api/v2/tasks/status?id={task}")["worker"]) in (None, peer):
                time.sleep(0.02)
            return now

        first = worker_other_than(None)
        workers[first].process.kill()
        began = time.monotonic()
        worker_other_than(first)
        return time.monotonic() - began
    finally:
        for peer, worker in workers.items():
            worker.process.kill()
            worker.process.wait()
            node.kit("cluster", "remove", peer)


def main():
    with tempfile.TemporaryDirectory() as folder:
        scratch, nodes = pathlib.Path(folder), []
        try:
            nodes.append(Node(scratch / "m1"))
            nodes[0].kit("cluster", "init")
            for name, role in [("m2", "master"), ("m3", "master"), ("w1", "worker")]:
                token = nodes[0].kit("cluster", "token", "create", "--role", role)["token"]
                nodes.append(Node(scratch / name, "--join", nodes[0].address, "--token", token))
            while sum(member["voter"] for member in nodes[0].kit("cluster", "status")["members"]) < 3:
                time.sleep(0.1)
            gaps = transfers(nodes[:3], int(sys.argv[1]) if len(sys.argv) > 1 else 20)
            print("| a cluster of three masters and a worker | |\n|---|---|")
            print(f"| planned hand-over, longest pause between writes, ms: median and most of {len(gaps)} | {gaps[len(gaps) // 2]:.0f}, {gaps[-1]:.0f} |")
            entries, seconds = job(nodes[0], scratch)
            print(f"| log entries of a job with {JOB} tasks | {entries} |")
            print(f"| seconds of that job | {seconds:.1f} |")
            nodes.append(Node(scratch / "w2", "--join", nodes[0].address, "--token", token))
            print(f"| bytes moved for 1,000 tasks with inputs on two workers, of random placement's | {moved(nodes[0], nodes[3:], scratch):.3f} |")
            print(f"| a killed worker's task is another one's after, s | {killed(nodes[0], token, scratch):.1f} |")
            # Last, because the workers search for the content of these pins from then on.
            print(f"| pins accepted a second, one by one | {pins(nodes[0], 1, 1_000):.0f} |")
            print(f"| pins accepted a second, 1,000 at a time | {pins(nodes[0], 1_000, 50_000):.0f} |")
        finally:
            for node in nodes:
                node.process.terminate()
            for node in nodes:
                node.process.wait()


if __name__ == "__main__":
    main()
