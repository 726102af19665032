#!/usr/bin/env python3
"""Six workers of 256 MiB keep two copies of 500 MiB, which enter and leave through a node of 128 MiB. Start with `Run.steps`.

IPFS_KIT_BIN names the binary (target/release/ipfs-kit), and IPFS_BIN that of Kubo. The daemons have a network of their own.
"""

import argparse
import contextlib
import hashlib
import json
import logging
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True

from garage import KIT  # noqa: E402
from soak import network  # noqa: E402
from soak.blocks import blocks_below, holders_by_block  # noqa: E402
from soak.checks import Checks, disk_bytes  # noqa: E402
from soak.harness import API, COPIES, Cluster, Node, NotYet, Violation, expect, history, require, until  # noqa: E402
from soak.model import Model  # noqa: E402

MIB = 1 << 20
CONTENT_BYTES = 500 * MIB
WORKERS = 6
WORKER_BYTES = 256 * MIB
SMALL_BYTES = 128 * MIB
# The largest part on such workers.
PART_BYTES = 16 * MIB
# A store of these sizes has this many segments. While one is compacted, it exists beside its copy.
SEGMENTS = 16
COMMAND_SECONDS = 900

KUBO = os.path.abspath(os.environ.get("IPFS_BIN", "ipfs"))
# On the small node's machine, where all commands run.
GATEWAY = "127.0.0.1:8080"
DATASET = "large"


def folder_sizes() -> dict[str, int]:
    """One file is larger than the small node. The long names make `many` a sharded folder."""
    choice = random.Random(1)
    sizes = {"empty": 0, "films/short": 20 * MIB, "films/old/medium": 45 * MIB, "notes": 2 * MIB}
    sizes |= {f"photos/{number % 4}/{number}": choice.randrange(3 * MIB) for number in range(130)}
    sizes |= {f"many/{number:0150}": choice.randrange(80_000) for number in range(2_000)}
    return sizes | {"films/long": CONTENT_BYTES - sum(sizes.values())}


def write_noise(path: Path, size: int) -> None:
    choice = random.Random(path.name)
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        for offset in range(0, size, MIB):
            file.write(choice.randbytes(min(MIB, size - offset)))


def checksums(root: Path) -> dict[str, str]:
    """By the paths below `root`, which begin with a slash. A single file is `/`."""
    sums = {}
    for path in filter(Path.is_file, [root, *root.rglob("*")]):
        with path.open("rb") as file:
            sums["/" + "/".join(path.relative_to(root).parts)] = hashlib.file_digest(file, "sha256").hexdigest()
    return sums


class Run:
    """A folder is pushed as a dataset, and a file with `cluster-add`. Each step returns what it has seen."""

    small: Node

    def __init__(self, folder: Path, is_folder: bool):
        self.folder = folder
        self.is_folder = is_folder
        self.input = folder / "input"
        self.output = folder / "output"
        self.push = ["dataset", "push", DATASET, "input"] if is_folder else ["cluster-add", "input"]
        self.cluster = Cluster(folder)
        self.checks = Checks(self.cluster, Model())
        self.peaks: dict[Node, int] = {}

        # The root of each version, and the checksums and blocks of the last.
        self.roots: list[str] = []
        self.sums: dict[str, str] = {}
        self.blocks: frozenset[bytes] = frozenset()

    def steps(self) -> list[Callable[[], str]]:
        writes = [self.found, self.write_input, self.interrupt_push, self.continue_push, self.wipe_worker, self.repair]
        reads = [self.get, self.read_by_gateway, self.read_by_rpc, self.read_by_kubo]
        jobs = [self.run_job] if self.is_folder else []
        return [*writes, *reads, *jobs, self.change_input, self.push_change, self.remove_first, self.get, self.remove_rest]

    def found(self) -> str:
        cluster = self.cluster
        cluster.found_alone(SMALL_BYTES, is_private=False)

        self.small = cluster.join("master", SMALL_BYTES, "--gateway", GATEWAY)
        # With two masters the health is never ok.
        cluster.masters += [self.small, cluster.join("master", SMALL_BYTES)]
        cluster.workers += [cluster.join("worker", WORKER_BYTES) for _ in range(WORKERS)]
        until("a cluster that can keep parts", cluster.can_keep_parts)
        return f"{cluster.masters[0]} leads, and {self.small} is the small node"

    def write_input(self) -> str:
        for name, size in (folder_sizes() if self.is_folder else {"": CONTENT_BYTES}).items():
            write_noise(self.input / name, size)
        return self.add_plainly()

    def interrupt_push(self) -> str:
        with self.running(KIT, "--api-url", API, *self.push) as push:

            def is_halfway() -> None:
                require(push.poll() is None, f"the push has ended early with {push.returncode}; see commands.log")
                expect(self.sent() > CONTENT_BYTES // 2, "less is sent")

            until("half of the push", is_halfway, COMMAND_SECONDS, max_pause=0.05)

        require(self.roots[0] not in self.small.get("cluster/pins")["cids"], "half of the content counts as a pin")
        self.kit("cluster", "gc")
        return f"killed after {self.sent() // MIB} MiB"

    def continue_push(self) -> str:
        sent = self.push_input()
        require(self.sent() < CONTENT_BYTES + SMALL_BYTES // 2, f"both attempts together have sent {self.sent() // MIB} MiB")
        return f"sent {sent // MIB} MiB; {self.status()['parts']['total']} parts"

    def wipe_worker(self) -> str:
        until("no spare copies", self.has_no_spare_copies)

        # Below the minimum of copies the repair begins at once, and could end before the status is read.
        self.cluster.manage("config", key="pins.copy_rate", value="1KiB")

        victim = max(self.cluster.workers, key=lambda node: self.peaks[node])
        self.cluster.workers.remove(victim)
        victim.retire()
        shutil.rmtree(victim.repo)

        def named_paths() -> list[str]:
            status = self.status()
            expect(status["complete"] == 1 and status["parts"]["at_risk"], status)
            expect(not self.small.get("cluster/status")["healthy"], "the health is ok")

            paths = [entry["path"] for entry in status["parts"]["at_risk"]]
            expect(self.sums.keys() & paths, f"no file is among {paths}")
            return paths

        paths = until("the paths at risk", named_paths)
        unknown = [path for path in paths if not (self.input / path[1:]).exists()]
        require(not unknown, f"the status names paths that do not exist: {unknown[:3]}")
        return f"{len(paths)} paths are named as at risk"

    def repair(self) -> str:
        [victim] = [node for node in self.cluster.nodes if node.is_retired]
        self.cluster.workers.append(self.cluster.join("worker", WORKER_BYTES))
        self.cluster.manage("remove", member=victim.peer)
        self.cluster.manage("config", key="pins.copy_rate", value="100MiB")

        until("the repair", lambda: expect(self.status()["complete"] >= COPIES, "copies lack"), COMMAND_SECONDS)
        self.require_copies()
        until("the health", lambda: expect(self.small.get("cluster/status")["healthy"], "it is not ok"))
        until("no spare copies", self.has_no_spare_copies)
        return f"the members store {self.used() // MIB} MiB"

    def get(self) -> str:
        self.kit("get", self.roots[-1], "-o", "output")
        return self.compare_output()

    def read_by_gateway(self) -> str:
        requests = [f"url = http://{GATEWAY}/ipfs/{self.roots[-1]}{path}\noutput = output{path}\n" for path in self.sums]
        (self.folder / "requests").write_text("".join(requests).replace("/\n", "\n"))
        self.run("curl", "-fsS", "--fail-early", "--create-dirs", "--config", "requests")
        return self.compare_output()

    def read_by_rpc(self) -> str:
        self.run(KUBO, "--api", f"/ip4/{API.replace(':', '/tcp/')}", "get", "--progress=false", "-o", "output", self.roots[-1])
        return self.compare_output()

    def read_by_kubo(self) -> str:
        """Kubo knows only the small node, and has to find the holders."""
        self.run(KUBO, "init", "--profile=test", "--empty-repo")
        self.run(KUBO, "config", "Routing.Type", "dhtclient")
        # Kubo 0.40 pauses at each change of holders once it has found itself as a provider.
        own_id = json.loads((self.folder / "kubo/config").read_text())["Identity"]["PeerID"]
        self.run(KUBO, "config", "--json", "Routing.IgnoreProviders", json.dumps([own_id]))

        with self.running(KUBO, "daemon"):
            until("the start of Kubo", lambda: expect((self.folder / "kubo/api").exists(), "it has no API"))
            self.run(KUBO, "swarm", "connect", f"{self.small.address}/p2p/{self.small.peer}")
            self.run(KUBO, "get", "--progress=false", "-o", "output", self.roots[-1])

        shutil.rmtree(self.folder / "kubo")
        return self.compare_output()

    def run_job(self) -> str:
        job = self.kit("job", "run", "hash", "--over", f"dataset:{DATASET}", "--detach")["id"]

        def ended() -> Any:
            status = self.small.get(f"jobs/status?id={job}&wait_ms=5000")
            expect(status["state"] not in ("pending", "running"), status)
            return status

        status = until("the end of the job", ended, COMMAND_SECONDS)
        require(status["state"] == "completed", f"the job has not completed: {status}")
        self.kit("get", status["cid"], "-o", "results")
        self.kit("job", "rm", job)

        results = list(filter(Path.is_file, (self.folder / "results").rglob("*")))
        lines = sorted(line for result in results for line in result.read_text().splitlines())
        wanted = sorted(f"{checksum}  {path[1:]}" for path, checksum in self.sums.items())
        require(lines == wanted, f"the job has {len(lines)} of {len(wanted)} lines; these differ: {sorted({*lines} ^ {*wanted})[:4]}")
        return f"{len(lines)} right checksums in {len(results)} results"

    def change_input(self) -> str:
        with (self.input / "notes" if self.is_folder else self.input).open("r+b") as file:
            file.seek(MIB)
            file.write(b"the second version")
        return self.add_plainly()

    def push_change(self) -> str:
        until("no spare copies", self.has_no_spare_copies)
        before = self.used()
        sent = self.push_input()
        require(sent < 2 * MIB, f"a small change has sent {sent} bytes")

        # The changed part may get other holders.
        until("shared parts", lambda: expect(self.used() - before < COPIES * PART_BYTES, f"{self.used() - before} bytes are new"))
        return f"sent {sent >> 10} KiB; the members store {(self.used() - before) >> 10} KiB more"

    def remove_first(self) -> str:
        self.remove(version=1)
        first_root = blocks_below(self.roots[0], [])

        def is_collected() -> None:
            self.kit("cluster", "gc")
            expect(not any(holders_by_block(self.cluster.members, first_root).values()), "its root is stored")

        until("the end of the first version", is_collected)
        self.require_copies()
        return "the second version has its copies"

    def remove_rest(self) -> str:
        """Without a garbage collection."""
        self.remove(version=2)
        until("free space", lambda: expect(self.used() < 2 * MIB, {node: disk_bytes(node) for node in self.cluster.members}))
        require(not self.small.get("cluster/pins")["cids"], "pins are left")
        return f"the members store {self.used() >> 10} KiB"

    def add_plainly(self) -> str:
        """Learns the CID and the blocks of the input from a repo without a daemon."""
        plain = [KIT, "--repo", "plain", "--offline"]
        self.run(*plain, "init")
        root = self.run(*plain, "add", "-rQ", "input").strip()
        self.roots.append(root)
        self.blocks = blocks_below(root, self.run(*plain, "refs", "-r", root).split())
        self.sums = checksums(self.input)

        if self.is_folder:
            links = json.loads(self.run(*plain, "dag", "get", f"{root}/many"))["Links"]
            require(len(links) <= 256, "no folder is sharded")
        shutil.rmtree(self.folder / "plain")
        return f"{root} has {len(self.blocks)} blocks"

    def push_input(self) -> int:
        """Returns the bytes that it has sent."""
        before = self.sent()
        root = self.kit(*self.push)["cid"]
        require(root == self.roots[-1], f"the push gives {root}, and a plain add {self.roots[-1]}")
        self.require_copies()
        return self.sent() - before

    def remove(self, version: int) -> None:
        if self.is_folder:
            self.kit("dataset", "rm", f"{DATASET}@{version}")
        else:
            self.kit("cluster", "pin", "rm", self.roots[version - 1])

    def compare_output(self) -> str:
        different = sorted(checksums(self.output).items() ^ self.sums.items())
        require(not different, f"other content was read: {different[:4]}")
        self.run("rm", "-r", "output")
        return "equal"

    def status(self) -> Any:
        return self.small.get(f"cluster/pins/status?cid={self.roots[-1]}")

    def require_copies(self) -> None:
        holders = holders_by_block(self.cluster.members, self.blocks)
        lacking = sum(len(nodes) < COPIES for nodes in holders.values())
        require(not lacking, f"{lacking} blocks are on fewer than {COPIES} members")

    def has_no_spare_copies(self) -> None:
        """But for the few blocks above the parts."""
        spare = [nodes for nodes in holders_by_block(self.cluster.members, self.blocks).values() if len(nodes) > COPIES]
        expect(len(spare) < len(self.blocks) // 20, f"{len(spare)} blocks have more copies: {spare[:8]}")

    def used(self) -> int:
        return until("the sizes of the disks", lambda: sum(map(disk_bytes, self.cluster.members)))

    def sent(self) -> int:
        """The bytes between the commands and the small node, which alone use its loopback."""
        assert self.small.process
        devices = Path(f"/proc/{self.small.process.pid}/net/dev").read_text()
        return int(devices.partition("lo:")[2].split()[0])

    def watch_disks(self) -> None:
        while not self.cluster.is_closed:
            for node in self.cluster.members:
                with contextlib.suppress(NotYet):
                    self.peaks[node] = max(self.peaks.get(node, 0), disk_bytes(node))
            time.sleep(0.1)

    @contextlib.contextmanager
    def running(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        """Starts a command on the small node's machine, and kills it afterwards."""
        history.info("$ %s", " ".join(words))
        own = {"HOME": str(self.folder), "IPFS_PATH": str(self.folder / "kubo")}
        variables = own | {"PATH": os.environ["PATH"], "IPFS_KIT_CONFIG": "/dev/null", "IPFS_TELEMETRY": "off"}
        command = self.small.machine.command(*words)

        with (self.folder / "commands.log").open("a") as log:
            with subprocess.Popen(command, cwd=self.folder, env=variables, stdout=subprocess.PIPE, stderr=log, text=True) as process:
                try:
                    yield process
                finally:
                    process.kill()

    def run(self, *words: str) -> str:
        with self.running(*words) as process:
            printed, _ = process.communicate(timeout=COMMAND_SECONDS)

        said = (self.folder / "commands.log").read_text()[-1000:]
        require(process.returncode == 0, f"{' '.join(words)} exits with {process.returncode}: {said}")
        return printed

    def kit(self, *words: str) -> Any:
        return json.loads(self.run(KIT, "--api-url", API, "--format", "json", *words))

    def perform(self) -> None:
        watcher = threading.Thread(target=self.watch_disks, daemon=True)
        watcher.start()
        for step in self.steps():
            began = time.monotonic()
            seen = step()
            print(f"{time.monotonic() - began:6.1f} s  {step.__name__.replace('_', ' ')}: {seen}", flush=True)

            self.checks.daemons_run()
            require(watcher.is_alive(), "the thread that measures the disks has failed")
            for node, peak in list(self.peaks.items()):
                allowed = node.disk_bytes + node.disk_bytes // SEGMENTS
                require(peak <= allowed, f"{node} has stored {peak} bytes, more than a segment over its limit of {node.disk_bytes}")

        self.checks.logs_are_clean()
        print("most MiB on each disk:", {node: peak // MIB for node, peak in self.peaks.items()})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("content", choices=["folder", "file"])
    content = parser.parse_args().content
    for program in (KIT, KUBO):
        if not shutil.which(program):
            parser.error(f"{program} is not a program; set IPFS_KIT_BIN and IPFS_BIN")
    network.isolate()

    folder = Path(tempfile.mkdtemp(prefix="spread-"))
    print(f"a {content} of {CONTENT_BYTES // MIB} MiB, in {folder}", flush=True)
    logging.basicConfig(filename=folder / "history.log", level=logging.INFO, format="%(asctime)s %(message)s")
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)

    run = Run(folder, content == "folder")
    try:
        run.perform()
    except (Violation, NotYet, subprocess.TimeoutExpired) as failure:
        sys.exit(f"FAIL  {failure}\nthe history, the logs and the repos are in {folder}")
    finally:
        run.cluster.close()

    shutil.rmtree(folder)
    print(f"spread: all checks of the {content} passed")


if __name__ == "__main__":
    main()
