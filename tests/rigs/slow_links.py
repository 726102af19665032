#!/usr/bin/env python3
"""Three masters with the default timing keep their leader and accept changes on long, full links. IPFS_KIT_BIN names the binary.

    slow_links.py [CASE...]     all cases but `lan`, or the named ones

    copies   120 ms apart, each behind 10 Mbit/s with a queue of 200 ms; all three copy from each other
    leader   50 ms apart; the others copy from the leader, which is behind 20 Mbit/s with a queue of 300 ms
    far      600 ms apart; the leader's machine vanishes
    lan      only measures: a copy, and the failover after the leader has vanished or was killed
"""

import argparse
import contextlib
import dataclasses
import itertools
import os
import pathlib
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True

from routers import Internet, Line  # noqa: E402
from soak import network  # noqa: E402
from soak.content import upload  # noqa: E402
from soak.harness import Failed, Node, Violation, expect, require, until  # noqa: E402

MASTERS = 3
DISK_BYTES = 1 << 30
CHUNK_BYTES = 256 << 10
COPY_SECONDS = 400
# Fewer changes during the copies would show nothing.
MIN_CHANGES = 5
FAILOVERS = 5

numbers = itertools.count()


class Masters:
    def __init__(self, folder: pathlib.Path):
        self.nodes = [Node(folder, next(numbers), DISK_BYTES) for _ in range(MASTERS)]
        self.machines = [node.machine for node in self.nodes]

    def found(self) -> None:
        first, *others = self.nodes
        self.start(first)
        first.post("cluster/init", {})
        for node in others:
            token = until("a token", lambda: first.post("cluster/token", {"role": "master"}))["token"]
            self.start(node, "--join", f"{first.address}/p2p/{first.peer}", "--token", token)
        self.settle()

    def start(self, node: Node, *flags: str) -> None:
        quic = f"/ip4/{node.machine.address}/udp/4001/quic-v1"
        until(f"the start of {node}", lambda: node.start("--swarm", quic, *flags))
        node.peer = node.post("/api/v0/id")["ID"]

    def settle(self) -> tuple[Node, int]:
        """Waits until every master names a leader and three live voters. Returns the leader and its term."""

        def leadership() -> tuple[Node, int]:
            for node in self.nodes:
                status = node.get("cluster/status")
                voters = [member for member in status["members"] if member["voter"] and member["state"] == "alive"]
                expect(status["leader"] and len(voters) == MASTERS, status)
            return next(node for node in self.nodes if node.peer == status["leader"]), status["term"]

        settled: tuple[Node, int] = until("a leader and three voters", leadership, seconds=90)
        return settled

    def is_copied(self, cid: str) -> bool:
        """Asks each master for its own blocks, which works without a leader."""
        path = f"/api/v0/files/stat?arg=/ipfs/{cid}&with-local=true&offline=true"
        with contextlib.suppress(Failed):
            return all(node.post(path).get("Local") for node in self.nodes)
        return False

    def copy(self, cids: list[str]) -> float:
        """Pins the content on all masters, and returns the seconds that the copies took."""
        began = time.monotonic()
        until("the large pins", lambda: self.nodes[0].post("cluster/pins", {"cids": cids, "copies": MASTERS}))
        until("the copies", lambda: expect(all(map(self.is_copied, cids)), "blocks are missing"), COPY_SECONDS, max_pause=0.5)
        return time.monotonic() - began

    def fail_over(self, how: str) -> float:
        """Returns the seconds from the leader's failure to the next change. Afterwards all masters run again."""
        leader, _ = self.settle()
        survivor = next(node for node in self.nodes if node is not leader)

        # A frozen process answers nothing and refuses nothing, like a machine that has vanished.
        leader.send(signal.SIGKILL if how == "killed" else signal.SIGSTOP)
        began = time.monotonic()
        until("a change under a new leader", lambda: change_setting(survivor), seconds=60, max_pause=0.2)
        seconds = time.monotonic() - began

        leader.stop()
        self.start(leader)
        return seconds


@contextlib.contextmanager
def masters_in(folder: pathlib.Path) -> Iterator[Masters]:
    masters = Masters(folder)
    try:
        yield masters
    finally:
        for node in masters.nodes:
            node.retire()


def add_file(node: Node, mebibytes: int) -> str:
    return upload(node, {"file": random.randbytes(mebibytes << 20)}, "pin=true", CHUNK_BYTES).cid


def change_setting(node: Node) -> None:
    node.post("cluster/config", {"key": "tasks.per_author", "value": str(random.randrange(10_000, 100_000))})


@dataclasses.dataclass
class Changes:
    """Small pins, on one master after the other."""

    seconds: list[float] = dataclasses.field(default_factory=list)
    failures: list[Failed] = dataclasses.field(default_factory=list)

    def add_pin(self, nodes: list[Node]) -> None:
        node = nodes[len(self.seconds) % len(nodes)]
        cid = upload(node, {"small": random.randbytes(100)}, "pin=true").cid
        began = time.monotonic()
        try:
            node.post("cluster/pins", {"cids": [cid]})
        except Failed as failure:
            self.failures.append(failure)
        self.seconds.append(time.monotonic() - began)

    def __str__(self) -> str:
        return f"{len(self.failures)} of {len(self.seconds)} changes failed, median {statistics.median(self.seconds):.1f} s"


def change_while_copying(masters: Masters, internet: Internet, cids: list[str]) -> None:
    _, term = masters.settle()
    changes = Changes()
    queues_ms: list[float] = []

    with ThreadPoolExecutor() as pool:
        copies = pool.submit(masters.copy, cids)

        def sample_queues() -> None:
            while not copies.done():
                queues_ms.append(max(router.queue_ms() for router in internet.routers.values()))
                time.sleep(0.5)

        sampling = pool.submit(sample_queues)
        while not copies.done():
            changes.add_pin(masters.nodes)
            time.sleep(0.5)
        sampling.result()

    elections = masters.settle()[1] - term
    print(f"  {changes}; {elections} new terms")
    print(f"  the copies took {copies.result():.0f} s; the fullest queue held {statistics.mean(queues_ms):.0f} ms on average")
    require(not changes.failures, f"a change has failed: {changes.failures[:1]}")
    require(not elections, "the copies have caused an election")
    require(len(changes.seconds) >= MIN_CHANGES, "the copies ended too early")


def copies(masters: Masters) -> None:
    with Internet(masters.machines, round_trip_ms=120) as internet:
        for router in internet.routers.values():
            router.narrow(Line(mbit=10, queue_ms=200))
        masters.found()
        change_while_copying(masters, internet, [add_file(node, mebibytes=25) for node in masters.nodes])


def leader(masters: Masters) -> None:
    with Internet(masters.machines, round_trip_ms=50) as internet:
        masters.found()
        source, _ = masters.settle()
        cid = add_file(source, mebibytes=50)

        # On a busy disk, the upload may have stalled the leader.
        if masters.settle()[0] is not source:
            until("the former leader", lambda: source.post("cluster/transfer-leader", {"member": source.peer}))
        internet.routers[source.machine].narrow(Line(mbit=20, queue_ms=300))
        change_while_copying(masters, internet, [cid])


def far(masters: Masters) -> None:
    with Internet(masters.machines, round_trip_ms=600):
        masters.found()
        changes = Changes()
        for _ in range(2 * MASTERS):
            changes.add_pin(masters.nodes)

        print(f"  {changes}")
        require(not changes.failures, f"a change has failed: {changes.failures[:1]}")
        print(f"  a vanished leader was replaced after {masters.fail_over('vanished'):.1f} s")


def lan(masters: Masters) -> None:
    masters.found()
    print(f"  two copies of 100 MiB took {masters.copy([add_file(masters.nodes[0], 100)]):.1f} s")
    for how in ("vanished", "killed"):
        seconds = sorted(masters.fail_over(how) for _ in range(FAILOVERS))
        print(f"  a {how} leader was replaced after {', '.join(f'{each:.2f}' for each in seconds)} s")


CASES = {case.__name__: case for case in (copies, leader, far, lan)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE")
    names = parser.parse_args().cases or ["copies", "leader", "far"]
    if unknown := set(names) - CASES.keys():
        parser.error(f"there is no case {', '.join(unknown)}")

    os.environ["PYTHONUNBUFFERED"] = "1"
    network.isolate()
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)

    folder = pathlib.Path(tempfile.mkdtemp(prefix="slow-links-"))
    failed = 0
    for name in names:
        print(name)
        try:
            with masters_in(folder) as masters:
                CASES[name](masters)
        except Violation as violation:
            print(f"FAIL  {name}: {violation}")
            failed += 1

    if failed:
        sys.exit(f"slow links: {failed} of {len(names)} cases failed; the logs and the repos are in {folder}")
    shutil.rmtree(folder)
    print(f"slow links: {len(names)} cases passed")


if __name__ == "__main__":
    main()
