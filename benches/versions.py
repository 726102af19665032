#!/usr/bin/env python3
"""Measures the daily work with a dataset: a small edit, a link that breaks or is long, and a large folder beside DVC.

    versions.py [row|cuts|update|mount|dvc]...     default all; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

A relay on loopback counts the bytes, and delays them and each new connection. It models neither loss nor slow start.
`update` needs rsync, `mount` needs FUSE, and `dvc` needs the program that DVC_BIN names.
"""

import asyncio
import contextlib
import filecmp
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from cluster import BIN, Node

ROUND_TRIP = 0.15
MB = 1_000_000


class Relay:
    """Passes connections on to a port. It cuts one at each count of bytes in `cuts`."""

    def __init__(self, port: int, round_trip: float = 0) -> None:
        self.target = port
        self.round_trip = round_trip
        self.bytes = 0
        self.cuts: list[int] = []

        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0))
        self.port: int = server.sockets[0].getsockname()[1]
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(self.round_trip)
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        await asyncio.gather(self.carry(reader, far_writer), self.carry(far_reader, writer))

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        on_the_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(4096 if self.round_trip else 4)

        async def receive() -> None:
            with contextlib.suppress(ConnectionError):
                while data := await reader.read(1 << 16):
                    await on_the_way.put((loop.time() + self.round_trip / 2, data))
            await on_the_way.put((loop.time() + self.round_trip / 2, b""))

        receiving = asyncio.create_task(receive())
        with contextlib.suppress(ConnectionError):
            while True:
                due, data = await on_the_way.get()
                await asyncio.sleep(max(0, due - loop.time()))
                self.bytes += len(data)
                if self.cuts and self.bytes >= self.cuts[0]:
                    self.cuts.pop(0)
                    break
                if not data:
                    break
                writer.write(data)
                await writer.drain()
        receiving.cancel()
        writer.close()

    def command(self, *args: str | Path) -> list[str | Path]:
        return [BIN, "--api-url", f"http://127.0.0.1:{self.port}", *args]

    def moved_by(self, *args: str | Path) -> int:
        before = self.bytes
        seconds(*self.command(*args))
        return self.bytes - before


def seconds(*command: str | Path, cwd: Path | None = None) -> float:
    began = time.perf_counter()
    done = subprocess.run(command, cwd=cwd, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr
    return time.perf_counter() - began


def write_files(folder: Path, count: int, in_folder: int, size: int = 2_000) -> None:
    for number in range(count):
        path = folder / f"{number // in_folder:03}/{number:05}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(size))


def assert_equal(source: Path, copy: Path) -> None:
    names = [path.relative_to(source) for path in source.rglob("*") if path.is_file()]
    assert all(filecmp.cmp(source / name, copy / name, shallow=False) for name in names)


def row(node: Node, source: Path, copy: Path) -> None:
    chance = random.Random(1)
    rows = [b"%d,%s\n" % (number, chance.randbytes(46).hex().encode()) for number in range(2_000_000)]
    (source / "table.csv").write_bytes(b"".join(rows))
    node.kit("dataset", "push", "bench", source, "--chunker", "buzhash")
    node.kit("dataset", "pull", "bench", "-o", copy)

    rows.insert(100, b"0,inserted\n")
    (source / "table.csv").write_bytes(b"".join(rows))
    relay = Relay(node.ready.api_port)
    stored_before = node.kit("repo", "stat")["repo_size"]
    pushed = relay.moved_by("dataset", "push", "bench", source)
    stored = node.kit("repo", "stat")["repo_size"] - stored_before
    pulled = relay.moved_by("dataset", "pull", "bench", "-o", copy, "--update")

    assert_equal(source, copy)
    for verb, count in [("stored", stored), ("pushed", pushed), ("pulled", pulled)]:
        print(f"| inserted row, {verb}, MB | {count / MB:.2f} | |")


def cuts(node: Node, source: Path, copy: Path) -> None:
    write_files(source, 5_000, 100, 10_000)
    (source / "weights").write_bytes(os.urandom(200 * MB))
    node.kit("dataset", "push", "bench", source)

    size = 250 * MB
    relay = Relay(node.ready.api_port)
    relay.cuts = [size * sixths // 6 for sixths in range(1, 6)]
    moved = relay.moved_by("dataset", "pull", "bench", "-o", copy)

    assert not relay.cuts
    assert_equal(source, copy)
    print(f"| cut five times, times the bytes | {moved / size:.2f} | |")


def update(node: Node, source: Path, copy: Path) -> None:
    rsync_copy = copy.with_name("rsync")
    write_files(source, 5_000, 100)
    node.kit("dataset", "push", "bench", source)
    node.kit("dataset", "pull", "bench", "-o", copy)
    seconds("rsync", "-a", f"{source}/", rsync_copy)

    write_files(source, 5_000, 100, 2_001)
    node.kit("dataset", "push", "bench", source)
    os.sync()
    ours = seconds(*Relay(node.ready.api_port, ROUND_TRIP).command("dataset", "pull", "bench", "-o", copy, "--update"))

    settings = copy.with_name("rsyncd.conf")
    settings.write_text(f"use chroot = no\nuid = {os.getuid()}\ngid = {os.getgid()}\n[data]\npath = {source}\n")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"rsync://127.0.0.1:{Relay(listener.getsockname()[1], ROUND_TRIP).port}/data/"

        def serve() -> None:
            with listener.accept()[0] as connection:
                descriptor = connection.fileno()
                subprocess.run(["rsync", "--daemon", f"--config={settings}"], stdin=descriptor, stdout=descriptor, check=False)

        threading.Thread(target=serve, daemon=True).start()
        theirs = seconds("rsync", "-a", url, rsync_copy)

    assert_equal(source, copy)
    assert_equal(source, rsync_copy)
    print(f"| update at 150 ms, s | {ours:.2f} | {theirs:.2f} |")


def mount(node: Node, source: Path, copy: Path) -> None:
    count = 5_000
    write_files(source, count, 250)
    node.kit("dataset", "push", "bench", source)

    command = Relay(node.ready.api_port, ROUND_TRIP).command("mount", "dataset:bench", copy)
    with subprocess.Popen(command, stderr=subprocess.PIPE) as process:
        try:
            assert process.stderr and process.stderr.readline().startswith(b"mounted")
            took = seconds("tar", "-cf", copy.with_name("files.tar"), "-C", copy, ".")
            assert_equal(source, copy)
        finally:
            process.terminate()
    print(f"| tar of a mount at 150 ms, files a second | {count / took:.0f} | |")


def dvc(node: Node, source: Path, copy: Path) -> None:
    """One of 20,000 files changes. DVC's remote is a local folder, and its push is `add` and `push`."""
    os.environ.update(DVC_NO_ANALYTICS="1", DVC_SITE_CACHE_DIR=str(source.with_name("site")))
    program = os.environ["DVC_BIN"]
    first, second = source.with_name("first"), source.with_name("second")
    for project in (first, second):
        project.mkdir()
        seconds(program, "init", "--no-scm", cwd=project)
        seconds(program, "config", "core.check_update", "false", cwd=project)
        seconds(program, "remote", "add", "-d", "store", source.with_name("store"), cwd=project)

    def dvc_push() -> float:
        return seconds(program, "add", "data", cwd=first) + seconds(program, "push", cwd=first)

    def dvc_update() -> float:
        (second / "data.dvc").write_bytes((first / "data.dvc").read_bytes())
        return seconds(program, "pull", cwd=second)

    write_files(source, 20_000, 1_000, 4_096)
    seconds("cp", "-r", source, first / "data")
    node.kit("dataset", "push", "bench", source)
    node.kit("dataset", "pull", "bench", "-o", copy)
    dvc_push()
    dvc_update()

    changed = os.urandom(4_096)
    for folder in (source, first / "data"):
        (folder / "000/00000").write_bytes(changed)
    os.sync()

    kit: list[str | Path] = [BIN, "--repo", node.repo, "dataset"]
    times = {
        "status": (seconds(*kit, "status", source), seconds(program, "status", cwd=first)),
        "push": (seconds(*kit, "push", "bench", source), dvc_push()),
        "update": (seconds(*kit, "pull", "bench", "-o", copy, "--update"), dvc_update()),
    }
    assert_equal(source, copy)
    assert_equal(source, second / "data")
    for work, (ours, theirs) in times.items():
        print(f"| {work} of 20,000 files, ms | {ours * 1000:.0f} | {theirs * 1000:.0f} |")


def main() -> None:
    os.environ["IPFS_KIT_STORAGE_MAX"] = "1TiB"
    cases = {case.__name__: case for case in (row, cuts, update, mount, dvc)}

    print("| work | ipfs-kit | rsync or DVC |\n|---|---|---|")
    for name in sys.argv[1:] or cases:
        with tempfile.TemporaryDirectory() as folder:
            scratch = Path(folder)
            (scratch / "source").mkdir()
            os.environ["XDG_CACHE_HOME"] = str(scratch / "cache")
            with Node(scratch / "repo") as node:
                node.env["XDG_CACHE_HOME"] = os.environ["XDG_CACHE_HOME"]
                cases[name](node, scratch / "source", scratch / "copy")


if __name__ == "__main__":
    main()
