"""A cluster of real daemons, and the calls to them. Each call is written to the history."""

import http.client
import json
import logging
import math
import os
import pathlib
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from daemons import Daemon, StartError
from garage import KEY, Bucket

from .network import Machine

# Seconds within which the cluster has to do what it owes. Only a run that fails waits that long.
PATIENCE = 180
CALL_TIMEOUT = 45
MASTERS = 3
# Without one of them, the others still have space for the spread pin.
WORKERS = 4
# Both the minimum and the default target, so that everything acknowledged outlives the loss of one disk.
COPIES = 2
# Each node has its own loopback.
API = "127.0.0.1:5001"
# Only larger pins are spread.
DISK_BYTES = 16 << 20
# How this build and the releases report an unknown route.
NO_ROUTE_TEXTS = (b"no such route", b"nothing answers at")

SETTINGS = KEY | {
    "IPFS_KIT_API_SOCKET": "api.sock",
    "IPFS_KIT_STORAGE_RECLAIM_AFTER": "3s",
    "IPFS_KIT_TIER_CHECK_INTERVAL": "3s",
    "IPFS_KIT_TASKS_HANDLERS": "nap=sleep 2",
    "IPFS_KIT_WORKERS": "2",
    # A cache that still fills would look like a leak.
    "IPFS_KIT_CACHE_MEMORY_SIZE": "1MiB",
    "IPFS_KIT_CACHE_STATE_SIZE": "1MiB",
    "IPFS_KIT_CACHE_PEERS_SIZE": "1MiB",
}

history = logging.getLogger("history")


class Violation(Exception):
    """The cluster has broken a promise."""


class NotYet(Exception):
    """Something is not so, but may become so; `until` tries again."""


class Failed(NotYet):
    """A call was not acknowledged. It may have taken effect all the same, or do so later."""

    def __init__(self, message: str, status: int | None = None):
        super().__init__(message)
        self.status = status


class NoRoute(Violation):
    """The tested build lacks a route."""


def require(condition: object, violation: str) -> None:
    if not condition:
        raise Violation(violation)


def expect(condition: object, obstacle: object) -> None:
    if not condition:
        raise NotYet(obstacle)


def until(what: str, attempt: Callable[[], Any], seconds: float = PATIENCE, max_pause: float = 1.5) -> Any:
    """Repeats `attempt` while it raises `NotYet`, and returns its result."""
    deadline = time.monotonic() + seconds
    pause = 0.2
    while True:
        try:
            return attempt()
        except NotYet as obstacle:
            require(time.monotonic() < deadline, f"not within {seconds} s: {what}: {obstacle}")

        time.sleep(pause)
        pause = min(pause * 1.5, max_pause)


class Node:
    """A daemon that keeps its repo and its address over restarts. Its API is a Unix socket, which works while it is cut off."""

    def __init__(self, folder: pathlib.Path, number: int, disk_bytes: int):
        self.machine = Machine(number)
        self.name = self.machine.name
        self.address = f"/ip4/{self.machine.address}/tcp/4001"
        self.repo = folder / self.name
        self.log = folder / f"{self.name}.log"
        self.disk_bytes = disk_bytes
        self.peer = ""
        self.bucket: Bucket | None = None
        self.process: subprocess.Popen[str] | None = None
        self.lock = threading.RLock()
        # Whether it is started, and neither stopped nor frozen.
        self.is_running = False
        self.is_retired = False
        # When the cluster was whole again after the last fault of this node.
        self.recovered_at = math.inf

        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("IPFS_", "AWS_"))}
        own = {"IPFS_KIT_NODE_NAME": self.name, "IPFS_KIT_STORAGE_MAX": str(disk_bytes)}
        self.daemon = Daemon(self.repo, SETTINGS | own, inherit=inherited, log_file=self.log)

    def __repr__(self) -> str:
        return self.name

    @property
    def is_reachable(self) -> bool:
        return self.is_running and self.machine.is_connected

    def disturb(self, how: str) -> None:
        history.info("%s %s", self, how)
        self.recovered_at = math.inf

    def start(self, *args: str) -> None:
        with self.lock:
            expect(not self.is_retired, f"{self} is retired")
            self.disturb("starts")
            self.daemon.spawn("--api", API, "--swarm", self.address, *args, launcher=self.machine.command())
            self.process = self.daemon.process

        try:
            self.daemon.wait_until_ready()
        except StartError as error:
            if not self.is_retired:
                print(f"LOUD  {error}", flush=True)
            raise NotYet(error) from None
        self.is_running = True

    def add_tier(self, s3: Bucket) -> None:
        bucket = s3.new_bucket()
        tier = {"name": "cold", "url": f"s3://{bucket.bucket}", "endpoint": bucket.endpoint, "region": "garage"}
        until(f"a tier on {self}", lambda: self.post("tiers", tier))
        self.bucket = bucket

    def send(self, how: signal.Signals) -> None:
        self.disturb(f"gets {how.name}")
        self.is_running = how == signal.SIGCONT
        if self.process:
            self.process.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.send(how)
        if self.process:
            self.process.wait(PATIENCE)

    def retire(self) -> None:
        """Kills the daemon for good."""
        with self.lock:
            self.is_retired = True
            self.stop()

    def request(self, method: str, path: str, body: bytes | None, headers: dict[str, str], timeout: float = CALL_TIMEOUT) -> bytes:
        connection = http.client.HTTPConnection("localhost")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(timeout)
        try:
            connection.sock.connect(str(self.repo / "api.sock"))
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            reply = response.read()
        except http.client.IncompleteRead as error:
            # A stream that fails is broken off, and may have given the reason before.
            raise Failed(f"{self} {path}: broken off after {error.partial[-2000:]!r}") from None
        except (OSError, http.client.HTTPException) as error:
            raise Failed(f"{self} {path}: {error!r}") from None
        finally:
            connection.close()

        if response.status == 404 and any(text in reply for text in NO_ROUTE_TEXTS):
            raise NoRoute(f"the build lacks {path.partition('?')[0]}")
        if response.status >= 300:
            raise Failed(f"{self} {path}: {response.status} {reply.decode(errors='replace').strip()}", response.status)
        return reply

    def lines(self, method: str, path: str, body: Any = None, token: str = "", timeout: float = CALL_TIMEOUT) -> list[Any]:
        """Calls a route that replies with lines of JSON. A relative path begins at `/api/v2`."""
        path = path if path.startswith("/") else f"/api/v2/{path}"
        text = "" if body is None else json.dumps(body)
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token}"

        history.info("%s %s %s %s", self, method, path, text)
        try:
            reply = self.request(method, path, text.encode(), headers, timeout)
        except Failed as error:
            history.info("  failed: %s", error)
            raise

        history.info("  ok: %.2000s", reply.decode().replace("\n", " "))
        # A slow reply has empty lines, which keep the connection alive.
        return [json.loads(line) for line in reply.splitlines() if line]

    def call(self, method: str, path: str, body: Any = None, token: str = "") -> Any:
        lines = self.lines(method, path, body, token)
        return lines[-1] if lines else None

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def post(self, path: str, body: Any = None) -> Any:
        return self.call("POST", path, body)


class Cluster:
    """Masters and workers with small disks, and a leecher, the users' own machine, which no fault touches."""

    leecher: Node

    def __init__(self, folder: pathlib.Path):
        self.folder = folder
        # Former members too.
        self.nodes: list[Node] = []
        self.masters: list[Node] = []
        self.workers: list[Node] = []
        # The server of the members' tiers, once they have them.
        self.s3: Bucket | None = None
        self.is_closed = False

    @property
    def members(self) -> list[Node]:
        return self.masters + self.workers

    def found(self, is_private: bool) -> None:
        self.found_alone(DISK_BYTES, is_private)
        self.masters += [self.join("master") for _ in range(MASTERS - 1)]
        self.workers += [self.join("worker") for _ in range(WORKERS)]
        self.leecher = self.join("leecher", disk_bytes=1 << 30)

    def found_alone(self, disk_bytes: int, is_private: bool) -> None:
        self.masters.append(self.add_node(disk_bytes))
        # On a busy machine, the default timing would elect leaders all the time.
        self.masters[0].post("cluster/init", {"timing": "wan", "private": is_private})
        self.manage("config", key="pins.repair_delay", value="2")
        self.manage("config", key="pins.min_copies", value=str(COPIES))

        # Tokens need the tables of level 5, and each joining master would hold the level back for a moment.
        until("the feature level", lambda: expect(self.masters[0].get("cluster/status")["feature_level"] >= 5, "it is lower"))

    def can_keep_parts(self) -> None:
        expect(self.master().get("cluster/status")["feature_level"] >= 6, "the feature level is below 6")
        members = self.master().get("cluster/usage")["members"]
        expect(sum(bool(member["disk_total"]) for member in members) == len(self.members), f"capacities are unknown: {members}")

    def add_node(self, disk_bytes: int, *args: str) -> Node:
        node = Node(self.folder, len(self.nodes), disk_bytes)
        self.nodes.append(node)
        expect(not self.is_closed, "the run has ended")

        # A join fails when its master crashes.
        until(f"the start of {node}", lambda: node.start(*args))
        node.peer = node.post("/api/v0/id")["ID"]
        if self.s3:
            node.add_tier(self.s3)
        return node

    def add_tiers(self, s3: Bucket) -> None:
        self.s3 = s3
        for node in self.members:
            node.add_tier(s3)

    def join(self, role: str, disk_bytes: int = DISK_BYTES, *args: str) -> Node:
        token = self.manage("token", role=role)["token"]
        master = until("a running master", self.master)
        return self.add_node(disk_bytes, "--join", f"{master.address}/p2p/{master.peer}", "--token", token, *args)

    def master(self) -> Node:
        reachable = [node for node in self.masters if node.is_reachable]
        expect(reachable, "no master runs")
        return reachable[0]

    def manage(self, route: str, **body: Any) -> Any:
        return until(f"cluster {route} {body}", lambda: self.master().post(f"cluster/{route}", body))

    def close(self) -> None:
        self.is_closed = True
        for node in self.nodes:
            node.retire()
