#!/usr/bin/env python3
"""Measures idle event streams: the daemon's memory and processor time, and how long one event takes to reach all.

    benches/events.py [STREAMS] [IDLE_SECONDS]

IPFS_KIT_BIN names the binary. Kubo has no events; if IPFS_BIN names it, its `pubsub/sub` is measured beside ours.
"""

import contextlib
import os
import pathlib
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import KIT, Daemon  # noqa: E402

KUBO = os.environ.get("IPFS_BIN")
STREAMS = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
# By default, one round of heartbeats.
IDLE_SECONDS = float(sys.argv[2]) if len(sys.argv) > 2 else 15
OPENED_AT_ONCE = 100
UPGRADE = f"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n"
SUBSCRIBE = "POST /api/v0/pubsub/sub?arg=ubmV3cw"


@contextlib.contextmanager
def daemon(program: str) -> Iterator[tuple[int, int, dict[str, str]]]:
    """Yields the process id, the API's port, and the environment for commands."""
    with tempfile.TemporaryDirectory() as repo:
        if program == KIT:
            with Daemon(f"{repo}/kit", inherit=os.environ, log_file=os.devnull).start() as node:
                yield node.process.pid, node.ready.api_port, node.env
            return

        env = os.environ | {"IPFS_PATH": repo, "IPFS_TELEMETRY": "off"}
        for command in (["init", "--profile=test"], ["config", "--json", "Pubsub.Enabled", "true"]):
            subprocess.run([program, *command], env=env, check=True, capture_output=True)
        with subprocess.Popen([program, "daemon", "--routing=none"], env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            try:
                next(line for line in process.stdout or [] if line.startswith(b"Daemon is ready"))
                yield process.pid, int(pathlib.Path(repo, "api").read_text().split("/")[4]), env
            finally:
                process.kill()


def resident_mib(pid: int) -> float:
    return int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize() / 2**20


def cpu_seconds(pid: int) -> float:
    return sum(map(int, pathlib.Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def read_until(streams: list[socket.socket], wanted: bytes) -> None:
    for stream in streams:
        seen = b""
        while wanted not in seen:
            more = stream.recv(65536)
            assert more, f"a stream has ended after {seen!r}"
            seen += more


def measure(name: str, program: str, request: str, headers: str = "") -> None:
    command, event = (["pubsub", "pub", "news"], b"topicIDs") if request == SUBSCRIBE else (["add"], b"pin.added")
    with contextlib.ExitStack() as stack:
        pid, port, env = stack.enter_context(daemon(program))
        before = resident_mib(pid)
        streams: list[socket.socket] = []
        for first in range(0, STREAMS, OPENED_AT_ONCE):
            for _ in range(min(OPENED_AT_ONCE, STREAMS - first)):
                streams.append(stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30)))
                streams[-1].sendall(f"{request} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n{headers}\r\n".encode())
            read_until(streams[first:], b"\r\n\r\n")
        used = cpu_seconds(pid)
        time.sleep(IDLE_SECONDS)
        load, memory, began = (cpu_seconds(pid) - used) / IDLE_SECONDS, resident_mib(pid), time.monotonic()
        subprocess.run([program, *command], input=b"hello", env=env, check=True, capture_output=True)
        read_until(streams, event)
        each, took = (memory - before) * 1024 / STREAMS, time.monotonic() - began
        print(f"| {name} | {before:.0f} | {memory:.0f} | {each:.1f} | {load * 100:.1f} | {took * 1000:.0f} |", flush=True)


def main() -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    print(f"| {STREAMS} idle streams | MiB before | MiB with them | KiB each | % of a core | a command reaches all, ms |")
    print("|---|---|---|---|---|---|")
    measure("server-sent events", KIT, "GET /api/v2/events")
    measure("WebSocket", KIT, "GET /api/v2/events/ws", UPGRADE)
    measure("`pubsub/sub`", KIT, SUBSCRIBE)
    if KUBO:
        measure("Kubo's `pubsub/sub`", KUBO, SUBSCRIBE)
    else:
        print("LOUD  Kubo was not measured: IPFS_BIN is not set", file=sys.stderr)


if __name__ == "__main__":
    main()
