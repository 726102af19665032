#!/usr/bin/env python3
"""Measures README's two commands in a fresh clone with two jobs, then edits and the release build.

    benches/build.py COMMIT [STEP…]    the steps are demo, compile, tests, busy, edits and release; by default all

`busy` runs the tests beside two busy loops. The commands' output goes to standard error.
"""

import contextlib
import os
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SAMPLE_SECONDS = 1


def resident_bytes(root: int) -> int:
    """Of a process and its descendants. Pages that they share count for each."""
    listing = subprocess.check_output(["ps", "-eo", "pid=,ppid=,rss="], text=True)
    rows = [[int(field) for field in line.split()] for line in listing.splitlines()]

    family = [root]
    for member in family:
        family.extend(pid for pid, parent, _ in rows if parent == member)
    return sum(kib * 1024 for pid, _, kib in rows if pid in family)


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(work: str, arguments: str) -> bool:
    """Runs cargo, prints a row of the table, and returns whether cargo succeeded."""
    began = time.monotonic()
    cpu_before = cpu_seconds()
    peak = 0
    with subprocess.Popen(["cargo", *arguments.split()], stdout=sys.stderr) as cargo:
        while cargo.poll() is None:
            peak = max(peak, resident_bytes(cargo.pid))
            time.sleep(SAMPLE_SECONDS)

    seconds = time.monotonic() - began
    cpu = cpu_seconds() - cpu_before
    disk = int(subprocess.check_output(["du", "-sB1", "target"]).split()[0])
    verdict = " FAILED" if cargo.returncode else ""
    print(f"| {work}{verdict} | {seconds:.0f} | {cpu:.0f} | {peak / 2**30:.1f} | {disk / 1e9:.1f} |", flush=True)
    return cargo.returncode == 0


def busy() -> bool:
    loops = [subprocess.Popen(["timeout", "2h", "sh", "-c", "while :; do :; done"]) for _ in range(2)]
    try:
        return measure("the same beside two busy loops", "test --no-fail-fast")
    finally:
        for loop in loops:
            loop.terminate()
            loop.wait()


def edit(module: str, package: str) -> bool:
    with open(f"src/{module}/mod.rs", "a") as source:
        source.write("\n/// An edit.\npub fn edited() {}\n")

    is_workspace = Path("src/cluster/Cargo.toml").exists()
    selection = f"-p {package}" if is_workspace else ""
    return measure(f"compiling unit tests after an edit in `{module}`", f"test --lib --no-run {selection}")


STEPS = {
    "demo": lambda: measure("`cargo run -- demo`", "run -- demo --exit"),
    "compile": lambda: measure("compiling the tests", "test --no-run"),
    "tests": lambda: measure("running them", "test --no-fail-fast"),
    "busy": busy,
    "edits": lambda: edit("cli", "ipfs-kit") and edit("cluster", "ipfs-kit-cluster"),
    "release": lambda: measure("release build", "build --release"),
}


def main() -> None:
    names = sys.argv[2:] or list(STEPS)
    if len(sys.argv) < 2 or not set(names) <= set(STEPS):
        sys.exit(__doc__)

    os.environ.update(CARGO_BUILD_JOBS="2", RUST_TEST_THREADS="2")
    os.environ.pop("CARGO_TARGET_DIR", None)
    with tempfile.TemporaryDirectory() as clone, contextlib.chdir(clone):
        subprocess.run(["git", "clone", "-q", ROOT, "."], check=True)
        subprocess.run(["git", "checkout", "-q", sys.argv[1]], check=True)
        subprocess.run(["cargo", "fetch", "--locked"], check=True)

        print("| work | seconds | CPU seconds | memory, GiB | disk so far, GB |\n|---|--:|--:|--:|--:|", flush=True)
        passed = [STEPS[name]() for name in names]
    sys.exit(not all(passed))


if __name__ == "__main__":
    main()
