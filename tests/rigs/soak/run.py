"""Uses the features of a cluster at once while its members fail. IPFS_KIT_BIN names the binary (target/release/ipfs-kit)."""

import argparse
import functools
import itertools
import logging
import math
import os
import pathlib
import queue
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator

from garage import KIT, Bucket, Garage, scope

from . import network
from .buckets import BucketFaults, restore_task_results
from .checks import Checks, disk_bytes
from .faults import Faults
from .harness import Cluster, Node, NoRoute, Violation, expect, history, require, until
from .levels import Levels
from .model import Model
from .workloads import WORKLOADS, Oversized, Workload

# A shorter run ends before memory can level off.
LONG_RUN_SECONDS = 600
# Seconds for which clients begin new actions while the cluster recovers.
BUSY_RECOVERY = 5
# A busy machine takes longer rather than pass without having tried anything.
MIN_FAULTS = 3
# The share of a run that passes before the members get their tiers.
WITHOUT_TIERS = 1 / 3


class Run:
    def __init__(self, folder: pathlib.Path, seed: int, seconds: int, workloads: list[str], s3: Bucket | None):
        self.s3 = s3
        # Not drawn at random, which would shift the seed's other choices.
        self.is_private = seed % 2 == 0
        self.seconds = seconds
        self.began = time.monotonic()
        self.cluster = Cluster(folder)
        self.model = Model()
        self.checks = Checks(self.cluster, self.model)
        self.faults = Faults(self.cluster, self.checks, seed)
        self.bucket_faults = BucketFaults(self.checks, seed)
        self.levels = Levels()
        self.workloads = {name: WORKLOADS[name](self.checks, random.Random(f"{seed} {name}")) for name in workloads}
        self.missing_routes: set[str] = set()
        # The threads that repeat a step, each with the event that ends it.
        self.loops: dict[str, tuple[threading.Thread, threading.Event]] = {}
        self.clients_pause_at = math.inf
        # The first failure of any thread, or None when the run has passed.
        self.verdict: queue.Queue[str | None] = queue.Queue()

    def phases(self) -> None:
        self.cluster.found(self.is_private)
        self.checks.settle()
        for workload in self.workloads.values():
            workload.prepare()
        self.say("the private cluster is founded" if self.is_private else "the cluster is founded")

        for name in self.workloads.keys() - {"tiers"}:
            self.start_client(name)
        self.repeat("audit", self.checks.audit_next, 1)
        self.repeat("exits", self.checks.daemons_run, 1)
        self.repeat("levels", self.levels.sample, 2)
        faults = self.inject_faults()

        self.end_clients(*self.workloads.keys() & self.loops.keys())
        self.end_loops(*self.loops)
        growing = self.levels.growing()

        self.check_what_is_kept()
        self.check_that_space_returns()
        self.checks.logs_are_clean()
        require(self.checks.completed_audits or not self.checks.attempted_audits, "no audit has got an answer")
        require(not growing, f"not levelled off: {', '.join(growing)}")
        require(not self.missing_routes, "; ".join(self.missing_routes))

        actions = sum(workload.done.total() for workload in self.workloads.values())
        print(f"soak: all checks passed after {faults} faults and {actions} actions of clients")
        self.verdict.put(None)

    def inject_faults(self) -> int:
        # The first fault needs something to endanger.
        until("the first actions", self.all_have_acted)
        self.settle()

        count = 0
        for fault in self.schedule():
            history.info("fault: %s", fault.__name__)
            victims = fault()
            ended = time.monotonic()
            self.settle()
            self.say(f"{fault.__name__} {victims}: whole {time.monotonic() - ended:.0f} s later, with {len(self.model.holds)} holds")
            count += 1

            # Clients that have waited get their turn.
            time.sleep(2)
        return count

    def schedule(self) -> Iterator[Callable[[], list[Node]]]:
        """Once the members have tiers, the first and the third fault are those of a bucket, and then every fourth."""
        began = time.monotonic()
        of_members = self.faults.schedule()
        of_buckets = itertools.cycle([self.bucket_faults.damage_objects, self.bucket_faults.bring_back_old_objects])

        def turns(share: float, minimum: int) -> Iterator[int]:
            for turn in itertools.count():
                progress = (time.monotonic() - began) / self.seconds
                if progress >= share and turn >= minimum:
                    return
                if self.seconds >= LONG_RUN_SECONDS and progress > 0.15 and not self.faults.spared:
                    self.watch_levels()
                yield turn

        if self.s3:
            yield from (next(of_members) for _ in turns(WITHOUT_TIERS, 1))
            self.add_tiers(self.s3)
        for turn in turns(1, MIN_FAULTS):
            yield next(of_buckets if self.s3 and (turn == 0 or turn % 4 == 2) else of_members)

    def add_tiers(self, s3: Bucket) -> None:
        # A member with a tier takes a pin of any size.
        if isinstance(oversized := self.workloads.get("oversized"), Oversized):
            self.end_clients("oversized")
            until("check 3: the space of the oversized pin", oversized.has_left)

        # It would also keep a version of the spread pin whole.
        paused = self.workloads.keys() & {"spread"}
        self.end_clients(*paused)

        self.cluster.add_tiers(s3)
        for name in ["tiers", *paused]:
            self.start_client(name)
        until("the first archived copies", lambda: expect(self.workloads["tiers"].done.total() >= 5, "too few actions"))
        self.say("the members have tiers")

    def start_client(self, name: str) -> None:
        workload = self.workloads[name]
        self.repeat(name, functools.partial(self.act, workload), workload.PAUSE)

    def end_clients(self, *names: str) -> None:
        """The cluster is whole now, so no fault explains an action that is still never acknowledged."""
        for name in names:
            thread, _ = self.loops[name]
            if thread.is_alive():
                until(f"an acknowledgement of each action of {name}", self.workloads[name].has_proven_its_actions)
        self.end_loops(*names)

    def all_have_acted(self) -> None:
        idle = [name for name, workload in self.workloads.items() if name in self.loops and not workload.done]
        expect(not idle or self.missing_routes, f"{idle} have completed none")

    def settle(self) -> None:
        """On a busy machine some new pin always lacks its copies, so the health is ok only once the clients pause."""
        self.clients_pause_at = time.monotonic() + BUSY_RECOVERY
        self.checks.settle()
        self.clients_pause_at = math.inf

    def act(self, workload: Workload) -> None:
        if time.monotonic() < self.clients_pause_at:
            workload.step()

    def watch_levels(self) -> None:
        self.levels.watched = {"master": self.cluster.masters[0], "worker": self.cluster.workers[0], "leecher": self.cluster.leecher}
        self.faults.spared = list(self.levels.watched.values())
        self.say(f"{self.faults.spared} keep their processes from now on")

    def check_what_is_kept(self) -> None:
        self.checks.settle()
        if self.is_private:
            for node in [*self.cluster.members, self.cluster.leecher]:
                session = until(f"the session of {node}", functools.partial(node.get, "session"))
                require(session.get("private"), f"{node} is not private")

        for name, workload in self.workloads.items():
            workload.check()
            self.say(f"{name}: " + ", ".join(f"{count} {action}" for action, count in workload.done.items()))

        for hold in self.model.holds:
            until(f"check 3: no spare copy of {hold}", functools.partial(self.checks.has_no_spare_copies, hold))

        # Reclaiming the spare copies must not have touched the others.
        self.checks.settle()
        self.say(f"{len(self.model.holds)} holds read back; {self.disks()}")

    def check_that_space_returns(self) -> None:
        for hold in list(self.model.holds):
            self.model.release(hold)
        for workload in self.workloads.values():
            workload.remove_all()

        until("check 3: no pins after all are removed", self.checks.has_no_pins)
        for node in self.cluster.members:
            until(f"check 3: a nearly empty disk on {node}", functools.partial(self.checks.is_nearly_empty, node))
            if node.bucket:
                until(f"the results of tasks on the disk of {node}", functools.partial(restore_task_results, node))
                until(f"check 3: no packs of {node}", functools.partial(self.bucket_faults.has_no_packs, node))
        self.say(f"everything is removed; {self.disks()}")

    def disks(self) -> str:
        sizes = until("the sizes of the disks", lambda: {node: disk_bytes(node) >> 10 for node in self.cluster.members})
        return f"KiB on the disks: {sizes}"

    def say(self, text: str) -> None:
        history.info("%s", text)
        print(f"{time.monotonic() - self.began:4.0f} s  {text}", flush=True)

    def spawn(self, name: str, work: Callable[[], None]) -> threading.Thread:
        def report_failure() -> None:
            try:
                work()
            except Violation as violation:
                self.verdict.put(f"{name}: {violation}")
            except Exception:
                self.verdict.put(f"{name}: {traceback.format_exc()}")

        thread = threading.Thread(target=report_failure, name=name, daemon=True)
        thread.start()
        return thread

    def repeat(self, name: str, step: Callable[[], None], pause: float) -> None:
        resting = threading.Event()

        def loop() -> None:
            while not resting.is_set():
                try:
                    step()
                except NoRoute as route:
                    # The other workloads continue, so that an earlier release is judged by what it does have.
                    self.missing_routes.add(str(route))
                    self.say(f"{name} ends early: {route}")
                    return
                resting.wait(pause)

        self.loops[name] = (self.spawn(name, loop), resting)

    def end_loops(self, *names: str) -> None:
        loops = [self.loops.pop(name) for name in names]
        for _, resting in loops:
            resting.set()
        for thread, _ in loops:
            thread.join()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=60, help="for how long new faults begin (60)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeats the choices of a run, but not its timing")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="runs only these workloads")
    arguments = parser.parse_args()

    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")
    if not shutil.which(KIT):
        parser.error(f"{KIT} is not a program; build it, or set IPFS_KIT_BIN")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    has_tiers = "tiers" in arguments.only
    if has_tiers:
        # Its installation needs the network.
        Garage.program()
    network.isolate()

    folder = pathlib.Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"seed {arguments.seed}, {arguments.seconds} s, in {folder}", flush=True)
    # In UTC, as the daemons' logs.
    logging.Formatter.converter = time.gmtime
    logging.basicConfig(filename=folder / "history.log", level=logging.INFO, format="%(asctime)s %(threadName)s: %(message)s")

    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)

    with scope():
        run = Run(folder, arguments.seed, arguments.seconds, arguments.only, Garage(network.S3_HOST) if has_tiers else None)
        try:
            run.spawn("run", run.phases)
            failure = run.verdict.get()
        except KeyboardInterrupt:
            failure = "interrupted"

        history.info("verdict: %s", failure or "passed")
        run.cluster.close()

    if failure:
        print(f"FAIL  {failure}\nseed {arguments.seed}; the history, the logs and the repos are in {folder}", file=sys.stderr, flush=True)
        # An orderly exit would wait for the threads that still repeat their calls.
        os._exit(1)
    shutil.rmtree(folder)
