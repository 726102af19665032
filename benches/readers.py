#!/usr/bin/env python3
"""Measures leechers that pull one file at once from a master: the copies that it sends, and the time beside one reader's.

    readers.py [READERS]     default 8; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

MIB (256) is the size of the file. UPLINK (8MiB) is what each member sends in a second, by `network.upload`; 0 is no limit.
"""

import contextlib
import filecmp
import os
import pathlib
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from cluster import Node

FILE_BYTES = int(os.environ.get("MIB", 256)) << 20
UPLINK = os.environ.get("UPLINK", "8MiB")
SLOW_UPLINK = "100KiB"


@contextlib.contextmanager
def member(repo: pathlib.Path, uplink: str, *args: str) -> Iterator[Node]:
    os.environ["IPFS_KIT_NETWORK_UPLOAD"] = uplink
    with Node(repo, *args) as node:
        yield node


def measure(file: pathlib.Path, readers: int, odd_one: str | None = None) -> tuple[float, float]:
    """The copies that the source sends, and the seconds until all have the file. One reader may be `slow` or `frozen`."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        scratch = pathlib.Path(folder)
        pool = stack.enter_context(ThreadPoolExecutor(readers))
        source = stack.enter_context(member(scratch / "source", UPLINK))
        source.kit("cluster", "init", "--private", "--timing", "wan")
        source.kit("cluster", "config", "set", "pins.target_copies", "1")
        source.kit("dataset", "push", "bench", file.parent)

        token = source.kit("cluster", "token", "create", "--role", "leecher")["token"]
        join = ["--join", source.address, "--token", token, "--role", "leecher"]
        uplinks = [SLOW_UPLINK if odd_one == "slow" else UPLINK] + [UPLINK] * (readers - 1)
        nodes = [stack.enter_context(member(scratch / f"reader{n}", uplink, *join)) for n, uplink in enumerate(uplinks)]

        def pull(node: Node) -> None:
            node.kit("dataset", "pull", "bench", "-o", f"{node.repo}.out")

        began = time.monotonic()
        pulls = [pool.submit(pull, node) for node in nodes]
        if odd_one == "frozen":
            threading.Timer(2, nodes.pop(0).process.send_signal, [signal.SIGSTOP]).start()
            del pulls[0]
        for running in pulls:
            running.result()
        seconds = time.monotonic() - began

        assert all(filecmp.cmp(file, f"{node.repo}.out/{file.name}", shallow=False) for node in nodes)
        return source.kit("bitswap", "stat")["bytes_sent"] / FILE_BYTES, seconds


def main() -> None:
    readers = int(sys.argv[1]) if sys.argv[1:] else 8
    with tempfile.TemporaryDirectory() as folder:
        file = pathlib.Path(folder) / "file"
        with file.open("wb") as out:
            for _ in range(FILE_BYTES >> 20):
                out.write(os.urandom(1 << 20))

        print("| readers | copies sent by the source | s | times one reader's |\n|---|--:|--:|--:|")
        copies, alone = measure(file, 1)
        print(f"| 1 | {copies:.2f} | {alone:.1f} | 1.00 |", flush=True)

        for odd_one in None, "slow", "frozen":
            copies, seconds = measure(file, readers, odd_one)
            label = f"{readers}, one of them {odd_one}" if odd_one else readers
            print(f"| {label} | {copies:.2f} | {seconds:.1f} | {seconds / alone:.2f} |", flush=True)


if __name__ == "__main__":
    main()
