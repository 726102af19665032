#!/usr/bin/env python3
"""Runs an operator's procedures and faults in a random order on a cluster of real processes, while clients pin content and run
tasks and jobs. In the end every pin has its copies, removed pins have none, and every task and job has completed.

    soak.py [ROUNDS [SEED]]     default 12 and a random seed; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

The seed decides the order of the faults, not their timing. After a failure the repos and logs stay.
"""

import contextlib
import hashlib
import http.client
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

BIN = os.environ.get("IPFS_KIT_BIN", pathlib.Path(__file__).resolve().parents[2] / "target/release/ipfs-kit")
# Seconds within which the cluster has to recover from a fault.
PATIENCE = 120
# Pins that the client keeps at most.
MAX_PINS = 150


class Refused(Exception):
    """A command or a request has failed."""


class Down(Refused):
    """A node has not answered."""


def until(what: str, check: Callable[[], Any]) -> Any:
    """Repeats `check` until it returns something true."""
    end, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < end:
        try:
            if last := check():
                return last
        except Refused as error:
            last = error
        time.sleep(0.2)
    raise AssertionError(f"not within {PATIENCE} s: {what}; last: {last}")


class Node:
    """A daemon that keeps its repo and its address over restarts."""

    def __init__(self, repo: pathlib.Path, *args: str):
        self.repo, self.address = repo, "/ip4/127.0.0.1/tcp/0"
        self.lock = threading.RLock()
        # A join fails when its master crashes.
        until(f"the start of {repo.name}", lambda: self.start(*args) or True)
        self.peer = self.kit("id")["id"]

    def start(self, *args: str) -> None:
        command = [BIN, "--repo", self.repo, "daemon", "--api", "127.0.0.1:0", "--swarm", self.address.split("/p2p/")[0]]
        with open(self.repo.with_suffix(".log"), "a") as log:
            command += ["--dht-namespace", f"soak-{os.getpid()}", *args]
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        for line in self.process.stdout:
            if line.startswith("Swarm listening on "):
                self.address = line.split()[-1]
            if line.startswith("Daemon is ready"):
                _, _, ip, _, port, *_ = (self.repo / "api").read_text().strip().split("/")
                self.api = f"{ip}:{port}"
                return
        raise Refused(f"{self.repo.name} exits with {self.process.wait()}")

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        with self.lock:
            self.process.send_signal(how)
            self.process.wait(PATIENCE)

    def crash(self) -> None:
        """Kills the daemon and starts it again, if it runs."""
        with self.lock:
            if self.process.poll() is None:
                self.stop()
                self.start()

    def kit(self, *args: Any) -> Any:
        command = [BIN, "--api-url", self.api, *map(str, args), "--format", "json"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=3 * PATIENCE)
        if done.returncode:
            raise Refused(f"{self.repo.name}: {' '.join(map(str, args))}: {done.stderr.strip()} {done.stdout.strip()}")
        return json.loads(done.stdout)

    def request(self, path: str, body: Any = None) -> bytes:
        connection = http.client.HTTPConnection(self.api, timeout=PATIENCE)
        try:
            method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
            connection.request(method, path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Down(f"{self.repo.name}: {path}: {error}") from error
        finally:
            connection.close()
        if response.status != 200:
            raise Refused(f"{self.repo.name}: {path}: {answer[:400]!r}")
        return answer

    def ask(self, path: str, body: Any = None) -> Any:
        return json.loads(self.request("/api/v1/" + path, body))

    def has(self, cid: str, digest: bytes) -> bool:
        """Whether the node stores all of a file."""
        try:
            return hashlib.sha256(self.request(f"/api/v0/cat?arg={cid}&offline=true", {})).digest() == digest
        except Refused:
            return False


class Soak:
    """Three masters, four workers, and a leecher through which the clients work."""

    def __init__(self, folder: pathlib.Path, seed: int):
        self.folder, self.seed, self.random = folder, seed, random.Random(seed)
        self.started: list[Node] = []
        self.masters: list[Node] = []
        self.workers: list[Node] = []
        # Pins of which the cluster alone has copies, with their SHA-256 and their number of copies; and removed ones.
        self.pins: dict[str, tuple[bytes, int]] = {}
        self.removed: dict[str, bytes] = {}
        self.tasks: list[str] = []
        self.jobs = 0
        self.errors: list[str] = []
        self.ending = threading.Event()

    def start(self, *args: str) -> Node:
        self.started.append(Node(self.folder / f"n{len(self.started)}", *args))
        return self.started[-1]

    def join(self, role: str) -> Node:
        token = until("a token", lambda: self.masters[0].kit("cluster", "token", "create", "--role", role))["token"]
        return self.start("--join", self.masters[0].address, "--token", token)

    def manage(self, *args: str) -> None:
        until(" ".join(args), lambda: self.masters[0].kit("cluster", *args))

    def remove(self, node: Node) -> None:
        """A removal whose answer was lost is not repeated."""
        gone = lambda: all(member["peer"] != node.peer for member in self.masters[0].ask("cluster/peers"))
        until(f"the removal of {node.repo.name}", lambda: gone() or self.masters[0].kit("cluster", "remove", node.peer))

    def found(self) -> None:
        self.masters.append(self.start())
        self.manage("init")
        self.manage("config", "set", "pins.repair_delay", "2")
        self.masters += [self.join("master") for _ in range(2)]
        self.workers += [self.join("worker") for _ in range(4)]
        self.client = self.join("leecher")

    def copies(self, cid: str) -> dict[str, Any]:
        return self.client.ask(f"cluster/pins/status?cid={cid}")

    def settle(self) -> None:
        """Waits until the cluster is whole, and each pin has two copies on its members."""

        def whole() -> bool:
            status = self.client.kit("cluster", "status")
            members = status["members"]
            if not status["healthy"] or len(members) != 7 or sum(member["voter"] for member in members) != 3:
                raise Refused(status)
            return all(member["state"] == "alive" for member in members)

        until("a healthy cluster", whole)
        for cid, (digest, _) in list(self.pins.items()):
            stored = lambda: cid not in self.pins or sum(node.has(cid, digest) for node in self.workers + self.masters) >= 2
            until(f"two copies of {cid}", stored)

    def pin(self, choice: random.Random) -> None:
        """Adds, changes or removes a pin."""
        step, copies = choice.random(), choice.choice([None, 2, 3])
        member = lambda: choice.choice(self.masters + self.workers)  # Leechers cannot change pins.
        cid = choice.choice(list(self.pins)) if self.pins else None
        if cid and (step < 0.1 or len(self.pins) >= MAX_PINS):
            self.removed[cid] = self.pins.pop(cid)[0]
            until("pin rm", lambda: member().ask("cluster/pins/rm", {"cids": [cid]}))
        elif cid and step < 0.4:
            until("other copies", lambda: member().ask("cluster/pins", {"cids": [cid], "copies": copies}))
            self.pins[cid] = (self.pins[cid][0], copies or 2)
        else:
            data, file = choice.randbytes(choice.choice([100, 600_000])), self.folder / "file"
            file.write_bytes(data)
            cid = self.client.kit("add", file)["cid"]
            until("pin add", lambda: member().ask("cluster/pins", {"cids": [cid], "copies": copies}))
            until(f"first copies of {cid}", lambda: self.copies(cid)["complete"] >= 2)
            self.client.kit("unpin", cid)
            self.pins[cid] = (hashlib.sha256(data).digest(), copies or 2)

    def submit(self, choice: random.Random) -> None:
        order = {"kind": "word-count", "input": self.text, "direct": choice.random() < 0.5}
        self.tasks.append(until("a task is accepted", lambda: self.client.ask("tasks", order))["id"])

    def job(self, _: random.Random) -> None:
        """Runs a job whose results are new, so that they have to come from the workers."""
        folder = self.folder / "entries"
        folder.mkdir(exist_ok=True)
        for number in range(20):
            (folder / str(number)).write_text(f"{self.jobs} {number}")
        job = ["job", "run", "hash", "--over", self.client.kit("add", "-r", folder)["cid"], "--chunk", 1]
        done = self.client.kit(*job)
        assert done == self.client.kit(*job, "--parallel", 0), done
        self.jobs += 1

    def collect(self, choice: random.Random) -> None:
        with contextlib.suppress(Down):
            lines = choice.choice([*self.masters, *self.workers, self.client]).request("/api/v0/repo/gc", {}).splitlines()
            assert not any(json.loads(line).get("Error") for line in lines), lines

    def repeat(self, step: Callable[[random.Random], None]) -> None:
        choice = random.Random(f"{self.seed} {step.__name__}")
        try:
            while not self.ending.wait(0.1):
                step(choice)
        except Exception:
            self.errors.append(traceback.format_exc())

    def any_member(self) -> Node:
        return self.random.choice(self.masters + self.workers)

    def restart(self) -> None:
        node = self.any_member()
        node.stop(self.random.choice([signal.SIGKILL, signal.SIGTERM]))
        time.sleep(self.random.choice([0, 1, 1, 12]))
        node.start()

    def pause(self) -> None:
        process = self.any_member().process
        process.send_signal(signal.SIGSTOP)
        time.sleep(self.random.choice([2, 2, 12]))
        process.send_signal(signal.SIGCONT)

    def kill_all(self) -> None:
        nodes = self.random.choice([self.masters, self.workers, self.masters + self.workers])
        for node in nodes:
            node.stop()
        for node in self.random.sample(nodes, len(nodes)):
            node.start()

    def drain_briefly(self) -> None:
        peer = self.random.choice(self.workers).peer
        self.manage("drain", peer)
        time.sleep(self.random.random() * 3)
        self.manage("undrain", peer)

    def retire_worker(self) -> None:
        node = self.random.choice(self.workers)
        self.manage("drain", node.peer)
        self.remove(node)
        self.replace(self.workers, node, "worker")

    def lose_worker(self) -> None:
        self.lose(self.workers, self.random.choice(self.workers), "worker")

    def lose_master(self) -> None:
        self.masters.append(self.masters.pop(self.random.randrange(3)))
        self.lose(self.masters, self.masters[-1], "master")

    def lose(self, nodes: list[Node], node: Node, role: str) -> None:
        node.stop()
        self.remove(node)
        self.replace(nodes, node, role)

    def replace(self, nodes: list[Node], node: Node, role: str) -> None:
        node.stop()
        nodes[nodes.index(node)] = self.join(role)

    def swap_roles(self) -> None:
        master, worker = self.random.randrange(1, 3), self.random.randrange(4)
        self.manage("set-role", self.workers[worker].peer, "master")
        self.manage("set-role", self.masters[master].peer, "worker")
        self.masters[master], self.workers[worker] = self.workers[worker], self.masters[master]

    def transfer_leader(self) -> None:
        self.manage("transfer-leader")

    def check(self) -> None:
        nodes = [*self.masters, *self.workers, self.client]
        assert {pin["cid"] for pin in self.client.kit("cluster", "pin", "ls")["pins"]} == set(self.pins), "the list of pins"

        def holders(cid: str, digest: bytes, wanted: int) -> bool:
            found = [node for node in nodes if node.has(cid, digest)]
            if len(found) == wanted:
                return True
            for node in found:
                node.request("/api/v0/repo/gc", {})
            raise Refused(f"it is on {[node.repo.name for node in found]}")

        for cid, (digest, copies) in self.pins.items():
            until(f"{copies} copies of {cid}", lambda: holders(cid, digest, copies) and self.copies(cid)["complete"] == copies)
        for cid, digest in self.removed.items():
            until(f"no copy of {cid}", lambda: holders(cid, digest, 0))
        for task in self.tasks:
            ended = until("an outcome", lambda: self.client.ask(f"tasks/wait?id={task}"))
            assert ended["state"] == "completed", self.client.ask(f"tasks/explain?id={task}")
        for node in self.started:
            lines = node.repo.with_suffix(".log").read_text().splitlines()
            errors = [line for line in lines if " ERROR " in line or "panicked" in line]
            assert not errors, f"{node.repo.name} has logged {errors[0]}"

    def run(self, rounds: int) -> None:
        self.found()
        self.settle()
        (self.folder / "text").write_text("some words\n")
        self.text = self.client.kit("add", self.folder / "text")["cid"]
        steps = (self.pin, self.submit, self.job, self.collect)
        clients = [threading.Thread(target=self.repeat, args=[step], daemon=True) for step in steps]
        for client in clients:
            client.start()
        until("some pins", lambda: len(self.pins) >= 10 or self.errors)
        procedures = [self.drain_briefly, self.transfer_leader, self.retire_worker, self.lose_worker, self.lose_master, self.swap_roles]
        faults = [self.restart, self.pause, self.kill_all, *procedures]
        order: list[Callable[[], None]] = []
        for _ in range(rounds):
            order = order or self.random.sample(faults, len(faults))
            fault, began = order.pop(), time.monotonic()
            print(f"{time.strftime('%T')} {fault.__name__}", end="", flush=True)
            # Members crash in the middle of a procedure.
            victims = self.random.sample(self.masters + self.workers, self.random.randrange(4) if fault in procedures else 0)
            crashes = [threading.Timer(self.random.random() * 0.3, victim.crash) for victim in victims]
            print("".join(f", {victim.repo.name} crashes" for victim in victims), end="", flush=True)
            for crash in crashes:
                crash.start()
            fault()
            for crash in crashes:
                crash.join()
            done = time.monotonic()
            self.settle()
            print(f": {done - began:.1f} s, whole after {time.monotonic() - done:.1f} s more", flush=True)
            assert not self.errors, self.errors[0]
        self.ending.set()
        for client in clients:
            client.join()
        assert not self.errors, self.errors[0]
        assert self.tasks and self.jobs, "no task or no job has run"
        self.check()
        print(f"soak: after {rounds} faults {len(self.pins)} pins have their copies, {len(self.tasks)} tasks and {self.jobs} jobs are completed")


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 12
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else random.randrange(10**6)
    soak = Soak(pathlib.Path(tempfile.mkdtemp(prefix="soak-")), seed)
    print(f"seed {seed}, in {soak.folder}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        soak.run(rounds)
    finally:
        soak.ending.set()
        for node in soak.started:
            node.stop()
    shutil.rmtree(soak.folder)


if __name__ == "__main__":
    main()
