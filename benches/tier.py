#!/usr/bin/env python3
"""Measures the S3 tier beside plain requests to the same Garage, and the disk cache beside LRU on the same trace.

tier.py [FILES [MIB [READS]]]     default 100000 1024 6000; IPFS_KIT_BIN names the binary
"""

import os
import random
import sys
import time
from collections import OrderedDict
from collections.abc import Iterable
from http.client import HTTPResponse
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from garage import MIB, Garage, Node, random_file, request, scope  # type: ignore[import-not-found]  # noqa: E402

ITEM_BYTES = 16 << 10


def add_files(node: Node, count: int, size: int) -> list[str]:
    """The CIDs of so many files, and last that of their folder."""
    head = b'--x\r\nContent-Disposition: form-data; name="file"; filename="%06d"\r\n\r\n'
    form = b"".join(head % number + os.urandom(size // 2).hex().encode() + b"\r\n" for number in range(count)) + b"--x--\r\n"
    headers = {"Content-Type": "multipart/form-data; boundary=x"}
    lines = request(node.api, "POST", "/api/v0/add?wrap-with-directory=true&cid-version=1", form, headers)
    return [line.decode().split('"Hash":"')[1].split('"')[0] for line in lines]


def archive(s3: Garage, files: int) -> None:
    node = Node("node").start().add_tier(s3.address)
    root, before = add_files(node, files, 1024)[-1], node.json("tier status")["requests"]
    blocks = node.json(f"tier archive {root}")["blocks"]
    assert blocks > files
    print(
        f"| archive {files:,} files, requests | {node.json('tier status')['requests'] - before} | {blocks} | an object a block (counted) |"
    )


def rate(responses: Iterable[HTTPResponse], mib: int) -> float:
    began, buffer, total = time.monotonic(), bytearray(MIB), 0
    for response in responses:
        while count := response.readinto(buffer):
            total += count
    assert total >= mib * MIB
    return total / MIB / (time.monotonic() - began)


def read(s3: Garage, mib: int) -> None:
    node = Node("node").start().add_tier(s3.address)
    random_file("file", mib * MIB)
    cid = node.ok("add -Q file")
    os.remove("file")
    node.ok(f"tier archive {cid}")
    ours, plain = [], []
    for _ in range(3):
        node.kill()
        node.start()
        plain.append(rate((s3.call("GET", key) for key in s3.objects(node.folder)), mib))
        ours.append(rate((request(node.api, "POST", f"/api/v0/cat?arg={root}") for root in [cid]), mib))
    print(f"| read {mib} MiB, MiB/s | {sorted(ours)[1]:.0f} | {sorted(plain)[1]:.0f} | plain download |")


def cache(reads: int) -> None:
    items, slots = reads // 6, reads // 30
    source, node = Node("source").start(), Node("node", cache_disk_size=slots * ITEM_BYTES).start()
    cids = add_files(source, 2 * items, ITEM_BYTES)
    node.ok(f"connect {source.swarm}")
    trace = random.Random(1).choices(cids[:items], [1 / rank for rank in range(1, items + 1)], k=reads)
    trace[reads // 2 : reads // 2] = cids[items:-1]
    lru: OrderedDict[str, bool] = OrderedDict()
    hits = 0
    for cid in trace:
        assert len(request(node.gateway, "GET", f"/ipfs/{cid}").read()) == ITEM_BYTES
        hits += lru.pop(cid, False)
        lru[cid] = True
        if len(lru) > slots:
            lru.popitem(last=False)
    assert node.hits("cache") + node.hits("network") == len(trace)
    print(f"| skewed load with a scan, hits of {len(trace):,} | {node.hits('cache')} | {hits} | LRU (simulated) |")
    print(f"| its misses | {node.hits('network')} | {len(trace) - hits} | LRU (simulated) |")


if __name__ == "__main__":
    FILES, SIZE, READS = [*map(int, sys.argv[1:]), *[100_000, 1024, 6000][len(sys.argv) - 1 :]]
    print("| work | ipfs-kit | other | which |\n|---|---|---|---|")
    with scope():
        server = Garage()
        with scope():
            archive(server, FILES)
        with scope():
            read(server, SIZE)
        cache(READS)
