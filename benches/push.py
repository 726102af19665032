#!/usr/bin/env python3
"""Measures `dataset push` of a folder with one changed file beside `rsync -a`, and its first push beside a plain add.

    push.py [FILES...]     the numbers of files (20000 200000); IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

KIB (4) is the size of a file.
"""

import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

from cluster import Node

FILE_BYTES = int(os.environ.get("KIB", 4)) << 10
FILES_IN_FOLDER = 1000
ROUNDS = 3


def milliseconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return (time.perf_counter() - began) * 1000


def write(source: pathlib.Path, number: int) -> None:
    folder = source / f"{number // FILES_IN_FOLDER:03}"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{number:06}.bin").write_bytes(os.urandom(FILE_BYTES))


@contextlib.contextmanager
def daemon() -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as folder:
        node = Node(pathlib.Path(folder) / "repo")
        try:
            yield node
        finally:
            node.stop()


def measure(count: int, scratch: pathlib.Path) -> None:
    source = scratch / "source"
    for number in range(count):
        write(source, number)

    def rsync() -> None:
        subprocess.run(["rsync", "-a", source, scratch / "copy"], check=True)

    rsync()
    os.sync()
    with daemon() as node:
        plain = milliseconds(lambda: node.kit("add", "-r", source))

    with daemon() as node:

        def push() -> str:
            return node.kit("dataset", "push", "bench", source)["cid"]

        print(f"| first push of {count:,} files | {milliseconds(push):.0f} | {plain:.0f} (add -r) |")

        pushes = []
        rsyncs = []
        for turn in range(ROUNDS):
            write(source, turn * count // ROUNDS)
            pushes.append(milliseconds(push))
            rsyncs.append(milliseconds(rsync))

        assert push() == node.kit("add", "-rn", source)["cid"]
        print(f"| one of {count:,} files changed | {statistics.median(pushes):.0f} | {statistics.median(rsyncs):.0f} (rsync) |")


def main() -> None:
    os.environ["IPFS_KIT_STORAGE_MAX"] = "1TiB"
    print("| work | push, ms | other, ms |\n|---|---|---|")
    for count in map(int, sys.argv[1:] or ["20000", "200000"]):
        with tempfile.TemporaryDirectory() as scratch:
            measure(count, pathlib.Path(scratch))


if __name__ == "__main__":
    main()
