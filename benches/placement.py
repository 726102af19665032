#!/usr/bin/env python3
"""Places the parts of a large dataset on simulated workers with a real master, and measures how even the workers are.

    placement.py [TERABYTES [WORKERS]]     default 100 1000

IPFS_KIT_BIN names the binary, IPFS_KIT_TOOLS the example `tools`. A part is a catalog entry with two copies. Its size, from
128 to 512 MiB, is known only to this script. The workers report every copy as made at once.
"""

import base64
import collections
import contextlib
import hashlib
import os
import random
import resource
import subprocess
import sys
import time

from cluster import Node, cid, post
from leader import TOOLS, Cluster, cpu_seconds, row, total
from scale import memory

PARTS_PER_OWNER = 256
CIDS_PER_QUERY = 100
# The placement has settled when the log stands still for this many seconds.
QUIET = 12


def parts_of(terabytes: float) -> dict[str, int]:
    """Sizes by CID; the mean is 256 MiB."""
    sizes = random.Random(1)
    return {cid(n): int(sizes.triangular(128, 512, 128) * 2**20) for n in range(int(terabytes * 1e12 / 2**28))}


def start_workers(cluster: Cluster, count: int) -> None:
    command = [TOOLS, "workers", cluster.leader.address, cluster.token]
    tool = cluster.running.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    cluster.running.callback(tool.kill)
    assert tool.stdin and tool.stdout
    print(count, file=tool.stdin, flush=True)
    assert tool.stdout.readline(), "the workers have not joined"


def pin(master: Node, cids: list[str]) -> None:
    connection = master.connection()
    for start in range(0, len(cids), PARTS_PER_OWNER):
        post(connection, "/api/v2/cluster/pins", {"cids": cids[start : start + PARTS_PER_OWNER], "owner": cids[start]})


def settle(master: Node) -> float:
    """Returns the share of a core that the master uses afterwards."""
    last_index = None
    while True:
        index = total(master, "cluster_raft_committed_index")
        if index != last_index:
            last_index = index
            since = time.monotonic()
            used = cpu_seconds(master)
        elif time.monotonic() - since > QUIET:
            return (cpu_seconds(master) - used) / (time.monotonic() - since)
        time.sleep(2)


def loads(master: Node, parts: dict[str, int]) -> list[int]:
    """The bytes of each holder. Pins whose ids share two bytes share their holders, so one of them is looked up."""
    samples: dict[bytes, str] = {}
    sizes: collections.Counter[str] = collections.Counter()
    for part, size in parts.items():
        pin_id = hashlib.sha256(b"ipfs-kit pin v1" + base64.b32decode(part[1:].upper() + "======")).digest()
        sizes[samples.setdefault(pin_id[:2], part)] += size

    held: collections.Counter[str] = collections.Counter()
    cids = list(sizes)
    for start in range(0, len(cids), CIDS_PER_QUERY):
        for status in master.get("/api/v0/cluster/status?arg=" + "&arg=".join(cids[start : start + CIDS_PER_QUERY]))["pins"]:
            assert len(status["copies"]) == 2, status
            held.update({copy["peer"]: sizes[status["cid"]] for copy in status["copies"]})
    return list(held.values())


def main() -> None:
    parts = parts_of(float(sys.argv[1]) if len(sys.argv) > 1 else 100)
    workers = int(sys.argv[2]) if len(sys.argv) > 2 else 1_000
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    os.environ.update(IPFS_KIT_SWARM_CONNECTIONS=str(max(1_024, 2 * workers)), IPFS_KIT_GATEWAY_ADDRESS="off")

    row(f"{len(parts):,} parts on {workers:,} workers", "")
    row("---", "---")
    with contextlib.ExitStack() as running:
        cluster = Cluster(running)
        master = cluster.leader
        start_workers(cluster, workers)
        row("memory before the pins, MiB", memory(master) >> 20)

        began = time.monotonic()
        pin(master, list(parts))
        idle = settle(master)
        row("pinned and placed, s", round(time.monotonic() - began - QUIET))
        row("memory with the pins, MiB", memory(master) >> 20)
        row("idle, % of a core", f"{idle * 100:.1f}")
        row("groups", int(total(master, "cluster_placement_groups")))

        held = loads(master, parts)
        row("holders", len(held))
        row("fullest, % above the mean", f"{(max(held) * workers / sum(held) - 1) * 100:.1f}")


if __name__ == "__main__":
    main()
