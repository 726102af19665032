#!/usr/bin/env python3
"""Measures the S3 tier beside plain requests and restic on the same Garage, and the disk cache beside LRU on the same trace.

tier.py [FILES [MIB [READS [PACKS]]]]     default 100000 1024 6000 100000; IPFS_KIT_BIN names the binary
"""

import json
import os
import random
import subprocess
import sys
import time
from collections import OrderedDict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from garage import KEY, MIB, Garage, Node, installed, random_file, request, scope  # noqa: E402
from s3_servers import Front  # type: ignore[import-not-found]  # noqa: E402

ITEM_BYTES = 16 << 10
# Each takes a call and several syncs.
REAL_PACKS = 1_200
RESTIC_VERSION = "0.18.1"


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


def check_requests(s3: Garage, packs: int, padding: int = 0) -> tuple[int, int]:
    """All requests, and the listings among them, that the server gets for a check of so many packs with a block each.

    `padding` more objects are only named like packs: they are listed, but the catalog does not have them.
    """
    node = Node(f"node-{os.urandom(4).hex()}").start().add_tier(s3.address)
    *cids, root = add_files(node, packs, 64)
    # The blocks of a pinned folder would be archived too, and walked for each pack.
    node.ok(f"pin rm {root}")
    for cid in cids:
        reply = request(node.api, "POST", "/api/v2/tiers/archive", json.dumps({"cids": [cid]}), {"Content-Type": "application/json"})
        assert json.load(reply)["blocks"] == 1
    node.kill()

    front = Front(s3)
    node.add_tier(front.address)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: s3.call("PUT", f"{node.folder}/{number:016x}.car", b"?").read(), range(padding)))

    front.requests.clear()
    assert node.json("--timeout 0 tier check")["packs"] == len(s3.objects(node.folder)) - padding == packs
    return len(front.requests), sum("list-type" in line for line in front.requests)


def restic_requests(s3: Garage, mib: int) -> tuple[int, int]:
    """The packs of one backup, at restic's least size of 4 MiB, and the requests of its check."""
    program = installed("restic", "restic", RESTIC_VERSION)

    def restic(endpoint: str, line: str) -> None:
        settings = {"RESTIC_REPOSITORY": f"s3:{endpoint}/bucket/restic", "RESTIC_PASSWORD": "none", "AWS_DEFAULT_REGION": "garage"}
        subprocess.run([program, "-q", *line.split()], env=KEY | settings | {"HOME": os.getcwd()}, check=True, stdout=subprocess.DEVNULL)

    random_file("file", mib * MIB)
    restic(s3.endpoint, "init")
    restic(s3.endpoint, "backup --pack-size 4 --compression off file")

    front = Front(s3)
    restic(front.endpoint, "check --no-lock")
    return len(s3.objects("restic/data/", "")), len(front.requests)


def check(s3: Garage, mib: int, packs: int) -> None:
    few, theirs = restic_requests(s3, mib)
    print(f"| check as many packs as restic has ({few}), requests | {check_requests(s3, few)[0]} | {theirs} | restic check --no-lock |")

    requests, listings = check_requests(s3, min(packs, REAL_PACKS), max(packs - REAL_PACKS, 0))
    print(f"| check {packs:,} packs, requests | {requests} | | |")
    print(f"| its listings | {listings} | | |")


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
    FILES, SIZE, READS, PACKS = [*map(int, sys.argv[1:]), *[100_000, 1024, 6000, 100_000][len(sys.argv) - 1 :]]
    print("| work | ipfs-kit | other | which |\n|---|---|---|---|")
    with scope():
        server = Garage()
        with scope():
            archive(server, FILES)
        with scope():
            read(server, SIZE)
        with scope():
            check(server, SIZE, PACKS)
        cache(READS)
