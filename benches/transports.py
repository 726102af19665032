#!/usr/bin/env python3
"""Measures `cat` from one daemon over its Unix socket and over TCP on loopback, and checks the bytes of every reply.

    transports.py [REQUESTS [MIB]]     default 5000 and 256; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

REQUESTS is the number of small reads for each row and side, and MIB the size of the large file. The sides take turns with
every request. Both use Python's HTTP client, whose own time is part of the figures, and neither sends a token.
"""

import os
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import REQUEST_TIMEOUT, Daemon  # noqa: E402

SMALL_BYTES = 1024
LARGE_READS = 7


class UnixConnection(HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("127.0.0.1", timeout=REQUEST_TIMEOUT)
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self.path))


class File:
    """Random bytes that the daemon has stored."""

    def __init__(self, daemon: Daemon, path: Path, size: int) -> None:
        self.content = os.urandom(size)
        path.write_bytes(self.content)
        self.cid = daemon.cli("add", "-Q", path)

    def read_seconds(self, connection: HTTPConnection) -> float:
        """The time from the request to the last byte. A closed connection is opened in that time."""
        received = bytearray(len(self.content))

        began = time.perf_counter()
        connection.request("POST", f"/api/v0/cat?arg={self.cid}")
        response = connection.getresponse()
        count = response.readinto(received)
        rest = response.read()
        seconds = time.perf_counter() - began

        assert response.status == 200, f"`cat` failed with {response.status}: {received[: min(count, 200)]!r}"
        assert count == len(self.content) and not rest and received == self.content, "`cat` returned other bytes than were added"
        return seconds


def in_turns(connections: list[HTTPConnection], reads: int, read: Callable[[HTTPConnection], float]) -> list[float]:
    """The median seconds for each connection. Its first read fills the caches, and does not count."""
    times: dict[HTTPConnection, list[float]] = {connection: [] for connection in connections}
    order = list(connections)
    for _ in range(1 + reads):
        for connection in order:
            times[connection].append(read(connection))
        # Neither is always the first.
        order.reverse()

    return [statistics.median(taken[1:]) for taken in times.values()]


def measure(connections: list[HTTPConnection], small: File, large: File, requests: int) -> None:
    def on_kept_connection(connection: HTTPConnection) -> float:
        seconds = small.read_seconds(connection)
        assert connection.sock, "the daemon has closed a connection that should be kept"
        return seconds

    def on_new_connection(connection: HTTPConnection) -> float:
        connection.close()
        return small.read_seconds(connection)

    print("| median | Unix socket | TCP | ratio |\n|---|---|---|---|")
    for work, per_second, reads, read in [
        ("kept connection, 1 KiB, µs", 1e6, requests, on_kept_connection),
        ("new connection, 1 KiB, µs", 1e6, requests, on_new_connection),
        (f"large file, {len(large.content) >> 20} MiB, ms", 1e3, LARGE_READS, large.read_seconds),
    ]:
        unix, tcp = in_turns(connections, reads, read)
        print(f"| {work} | {unix * per_second:.1f} | {tcp * per_second:.1f} | {tcp / unix:.2f} |")


def main() -> None:
    requests = int(sys.argv[1]) if sys.argv[1:] else 5000
    mib = int(sys.argv[2]) if sys.argv[2:] else 256

    with tempfile.TemporaryDirectory() as folder:
        scratch = Path(folder)
        socket_path = scratch / "api.sock"
        variables = {"IPFS_KIT_API_SOCKET": str(socket_path), "IPFS_KIT_STORAGE_MAX": "1TiB"}

        with Daemon(scratch / "repo", variables, log_file=scratch / "log").start() as daemon:
            small = File(daemon, scratch / "small", SMALL_BYTES)
            large = File(daemon, scratch / "large", mib << 20)
            os.sync()

            with closing(UnixConnection(socket_path)) as unix, closing(daemon.connection()) as tcp:
                measure([unix, tcp], small, large, requests)


if __name__ == "__main__":
    main()
