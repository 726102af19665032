#!/usr/bin/env python3
"""Measures what `cluster.private` costs when a worker fetches from its master. An open and a private cluster take turns.

    privacy.py [SECONDS]     for how long new rounds begin (90); IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

MIB (128) is the size of the large file, FILES (2000) the number of small ones. TMPDIR=/dev/shm leaves out the disk's noise.
"""

import collections
import contextlib
import json
import os
import pathlib
import statistics
import sys
import tempfile
import time

from cluster import Node

MIB = int(os.environ.get("MIB", 128))
FILES = int(os.environ.get("FILES", 2000))
SMALL_BYTES = 4096
FIRST_BYTES_IN_ROUND = 20
MIN_ROUNDS = 3

LARGE = f"a file of {MIB} MiB"
MANY = f"{FILES:,} files of 4 KiB"
FIRST = "first byte of a small file"


def rpc(node: Node, route: str) -> tuple[float, bytes]:
    """Returns the milliseconds until the first byte of the body, and the body."""
    with contextlib.closing(node.connection()) as connection:
        connection.connect()
        began = time.perf_counter()
        connection.request("POST", f"/api/v0/{route}")
        response = connection.getresponse()
        first = response.read(1)
        elapsed = time.perf_counter() - began
        body = first + response.read()

    assert response.status == 200, f"{route}: {body!r}"
    return elapsed * 1000, body


class Pair:
    """A cluster of a master, which has the content, and a worker."""

    def __init__(self, mode: str, scratch: pathlib.Path, stack: contextlib.ExitStack):
        def start(role: str, *args: str) -> Node:
            node = Node(scratch / f"{mode}-{role}", *args)
            stack.callback(node.process.wait)
            stack.callback(node.process.terminate)
            return node

        self.mode = mode
        self.master = start("master")
        if mode == "private":
            self.master.kit("cluster", "init", "--private")
        else:
            self.master.kit("cluster", "init", "--public")
            self.master.kit("cluster", "config", "propose", "cluster.private_topics", "false")

        token = self.master.kit("cluster", "token", "create", "--role", "worker")["token"]
        self.worker = start("worker", "--join", self.master.address, "--token", token)

        self.roots = {name: self.master.kit("add", "-r", scratch / name)["cid"] for name in (LARGE, MANY)}
        listing = json.loads(rpc(self.master, f"ls?arg={self.roots[MANY]}")[1])
        self.small = [link["Hash"] for link in listing["Objects"][0]["Links"][:FIRST_BYTES_IN_ROUND]]
        assert self.worker.kit("cluster", "status")["privacy"] == mode

    def received(self) -> int:
        return json.loads(rpc(self.worker, "bitswap/stat")[1])["DataReceived"]

    def fetch(self, case: str) -> float:
        """Returns the milliseconds, and leaves the worker empty again."""
        before = self.received()
        if case == FIRST:
            elapsed = statistics.median(rpc(self.worker, f"cat?arg={cid}")[0] for cid in self.small)
        else:
            began = time.perf_counter()
            rpc(self.worker, f"pin/add?arg={self.roots[case]}")
            elapsed = (time.perf_counter() - began) * 1000
            rpc(self.worker, f"pin/rm?arg={self.roots[case]}")

        size = {LARGE: MIB << 20, MANY: FILES * SMALL_BYTES, FIRST: len(self.small) * SMALL_BYTES}[case]
        assert self.received() - before >= size, f"{case}: the worker already had some of it"
        rpc(self.worker, "repo/gc")
        return elapsed


def write_content(scratch: pathlib.Path) -> None:
    with (scratch / LARGE).open("wb") as file:
        file.writelines(os.urandom(1 << 20) for _ in range(MIB))

    (scratch / MANY).mkdir()
    for number in range(FILES):
        (scratch / MANY / str(number)).write_bytes(os.urandom(SMALL_BYTES))


def report(times: dict[tuple[str, str], list[float]], rounds: int) -> None:
    print(f"| ms, median of {rounds} rounds | open | private | cost | middle half of the rounds' costs |\n|---|---|---|---|---|")
    for case in (LARGE, MANY, FIRST):
        costs = [private / public - 1 for public, private in zip(times[case, "open"], times[case, "private"], strict=True)]
        low, _, high = statistics.quantiles(costs)

        public = statistics.median(times[case, "open"])
        private = statistics.median(times[case, "private"])
        print(f"| {case} | {public:.2f} | {private:.2f} | {private / public - 1:+.1%} | {low:+.1%} to {high:+.1%} |")


def main() -> None:
    deadline = time.monotonic() + (int(sys.argv[1]) if len(sys.argv) > 1 else 90)
    os.environ["IPFS_KIT_GATEWAY_ADDRESS"] = "off"
    times: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
    rounds = 0

    with contextlib.ExitStack() as stack:
        scratch = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        write_content(scratch)
        pairs = [Pair(mode, scratch, stack) for mode in ("open", "private")]

        while rounds < MIN_ROUNDS or time.monotonic() < deadline:
            for case in (LARGE, MANY, FIRST):
                for pair in pairs:
                    times[case, pair.mode].append(pair.fetch(case))
            # Neither is always the first.
            pairs.reverse()
            rounds += 1

    report(times, rounds)


if __name__ == "__main__":
    main()
