#!/usr/bin/env python3
"""Measures the same work done serially and in parallel, and checks that both give the same results.

    parallel.py [TURNS]     default 2; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

The serial side runs one command for each file, and its daemon has one slot for tasks. The parallel side passes all files to
one command, and has a slot for each core. Each side gets a fresh daemon in every turn.

FILES (100) is the number of small files, MIB (16) the size of each large one, PAGES (2000) the size of the site, and
STEPS (3000000) the length of the loop that the CPU-bound job runs in each task.
"""

import filecmp
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import Daemon  # noqa: E402

FILES = int(os.environ.get("FILES", 100))
MIB = int(os.environ.get("MIB", 16))
PAGES = int(os.environ.get("PAGES", 2000))
STEPS = int(os.environ.get("STEPS", 3_000_000))
SMALL_BYTES = 4096
LARGE_FILES = 8
TASKS = 16
CORES = len(os.sched_getaffinity(0))

SITE = Path(__file__).resolve().parents[1] / "examples/site"
# The sandbox hides a Python that is installed outside the system's folders, unless `read` names it.
PYTHON = os.path.realpath(sys.executable)
HANDLERS = {
    "busy": {"command": ["awk", f"{{ for (i = 0; i < {STEPS}; i++) sum += i % 7; print sum, $0 }}"]},
    "site-index": {"command": [PYTHON, str(SITE / "index.py")], "read": [sys.base_prefix]},
    "site-render": {"command": [PYTHON, str(SITE / "render.py")], "read": [sys.base_prefix]},
}


def write_files(folder: Path, contents: Iterable[bytes]) -> None:
    folder.mkdir()
    for number, content in enumerate(contents):
        (folder / f"{number:05}").write_bytes(content)


def write_inputs(inputs: Path) -> None:
    write_files(inputs / "small", (os.urandom(SMALL_BYTES) for _ in range(FILES)))
    write_files(inputs / "large", (os.urandom(MIB << 20) for _ in range(LARGE_FILES)))
    write_files(inputs / "lines", (b"line %d\n" % number for number in range(TASKS)))

    (inputs / "pages").mkdir()
    subprocess.run([sys.executable, SITE / "make.py", inputs / "pages", str(PAGES)], check=True)


class Side:
    """The serial or the parallel way to work, with its times in milliseconds and the CIDs of its latest results."""

    def __init__(self, is_parallel: bool) -> None:
        self.is_parallel = is_parallel
        self.times: dict[str, list[float]] = defaultdict(list)
        self.results: dict[str, list[str]] = {}

    @contextmanager
    def timed(self, work: str) -> Iterator[None]:
        os.sync()
        began = time.perf_counter()
        yield
        self.times[work].append((time.perf_counter() - began) * 1000)

    def for_all(self, daemon: Daemon, command: Sequence[str | Path], arguments: Sequence[str | Path]) -> list[str]:
        """Runs the command once with all arguments, or once for each, and returns the lines that it prints."""
        batches = [arguments] if self.is_parallel else [[argument] for argument in arguments]
        return [line for batch in batches for line in daemon.cli(*command, *batch).splitlines()]

    def add_and_get(self, daemon: Daemon, what: str, source: Path, output: Path) -> list[str]:
        files = sorted(source.iterdir())
        with self.timed(f"add {what}"):
            cids = self.for_all(daemon, ["add", "--quiet"], files)
        self.results[what] = cids

        with self.timed(f"get {what}"):
            self.for_all(daemon, ["get", "--output-dir", output], cids)
        for file, cid in zip(files, cids, strict=True):
            assert filecmp.cmp(file, output / cid, shallow=False), f"{file.name} of {what} came back changed"
        return cids

    def pin_again(self, daemon: Daemon, what: str, cids: list[str]) -> None:
        daemon.cli("pin", "rm", *cids)
        with self.timed(f"pin {what}"):
            self.for_all(daemon, ["pin", "add"], cids)

        pinned = daemon.cli("pin", "ls", "--type", "recursive", "--quiet").split()
        assert set(cids) <= set(pinned), f"not all of {what} are pinned"

    def run_job(self, daemon: Daemon, work: str, *arguments: str | Path) -> None:
        with self.timed(work):
            job = daemon.kit("job", "run", "--reuse=false", *arguments)
        assert not job["failed"] and not job["reused"], job
        self.results[work] = [job["cid"]]

    def take_turn(self, inputs: Path, scratch: Path) -> None:
        settings = scratch / "settings.json"
        settings.write_text(json.dumps({"tasks": {"parallel": CORES if self.is_parallel else 1, "handlers": HANDLERS}}))

        with Daemon(scratch / "repo", {"IPFS_KIT_STORAGE_MAX": "1TiB"}, log_file=scratch / "log").start("--config", settings) as daemon:
            small = f"small files, {FILES} of {SMALL_BYTES >> 10} KiB"
            cids = self.add_and_get(daemon, small, inputs / "small", scratch / "small")
            self.pin_again(daemon, small, cids)
            self.add_and_get(daemon, f"large files, {LARGE_FILES} of {MIB} MiB", inputs / "large", scratch / "large")

            # One task runs before the clock starts, so that the first job does not wait for the new cluster.
            daemon.cli("cluster", "init")
            busy: list[str | Path] = ["busy", "--each", "--chunk", "1", "--over", inputs / "lines"]
            daemon.cli("job", "run", *busy, "--only", "00000")
            self.run_job(daemon, f"a CPU-bound job of {TASKS} tasks", *busy)

            site: list[str | Path] = ["--file", SITE / "job.yaml", "--chunk", str(max(1, PAGES // TASKS)), "--over", inputs / "pages"]
            self.run_job(daemon, f"render {PAGES:,} pages", *site)


def main() -> None:
    turns = int(sys.argv[1]) if sys.argv[1:] else 2
    parallel, serial = Side(is_parallel=True), Side(is_parallel=False)
    sides = [parallel, serial]

    with tempfile.TemporaryDirectory() as inputs:
        write_inputs(Path(inputs))
        for _ in range(turns):
            for side in sides:
                with tempfile.TemporaryDirectory() as scratch:
                    side.take_turn(Path(inputs), Path(scratch))

            for work, cids in serial.results.items():
                assert parallel.results[work] == cids, f"{work}: the serial and the parallel results differ"
            # Neither is always the first.
            sides.reverse()

    print(f"| ms on {CORES} cores, median of {turns} | parallel | serial | ratio |\n|---|---|---|---|")
    for work in serial.times:
        together, one_by_one = statistics.median(parallel.times[work]), statistics.median(serial.times[work])
        print(f"| {work} | {together:.0f} | {one_by_one:.0f} | {one_by_one / together:.2f} |")


if __name__ == "__main__":
    main()
