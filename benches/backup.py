#!/usr/bin/env python3
"""Measures an encrypted backup of a dataset to a folder, beside restic on the same files: the first, and one after a change of 1 %.

backup.py [LARGE [SMALL]]     the numbers of files of 10 MiB (100) and of 4 KiB (100000); IPFS_KIT_BIN names the binary
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from garage import MIB, Node, eventually, installed, scope

AGE_VERSION = "1.3.1"
RESTIC_VERSION = "0.18.1"
FILES_IN_FOLDER = 1000


@dataclass
class Run:
    milliseconds: float
    read_bytes: int
    written_bytes: int


def write(numbers: range, size: int) -> None:
    for number in numbers:
        folder = Path(f"files/{number // FILES_IN_FOLDER:03}")
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{number:06}.bin").write_bytes(os.urandom(size))


def size_of(folder: str) -> int:
    return sum(path.stat().st_size for path in Path(folder).rglob("*") if path.is_file())


def measure(destination: str, back_up: Callable[[], int]) -> Run:
    """`back_up` returns the bytes that it has read from the source."""
    os.sync()
    before = size_of(destination)

    began = time.perf_counter()
    read_bytes = back_up()
    milliseconds = (time.perf_counter() - began) * 1000
    return Run(milliseconds, read_bytes, size_of(destination) - before)


def restic(line: str) -> str:
    program = installed("restic", "restic", RESTIC_VERSION)
    settings = {"RESTIC_REPOSITORY": "theirs", "RESTIC_PASSWORD": "none", "HOME": os.getcwd()}
    return subprocess.check_output([program, "--quiet", "--json", *line.split()], env=settings, text=True)


def start_cluster(has_worker: bool) -> tuple[Node, Node]:
    """The master, and the member that keeps the content."""
    master = Node("master", storage_max="1TiB").start()
    master.ok("cluster init")
    eventually("the cluster has holds", lambda: master.json("cluster status")["feature_level"] >= 6)
    master.ok("cluster config set pins.target_copies 1")
    if not has_worker:
        return master, master

    token = master.json("cluster token create --role worker")["token"]
    worker = Node("worker", storage_max="1TiB").start("--join", master.swarm, "--token", token)
    eventually("the worker has reported its disk", lambda: len(master.json("cluster resources")["members"]) == 2)
    return master, worker


def compare(name: str, count: int, size: int, has_worker: bool) -> None:
    subprocess.run([installed("age-keygen", "age", AGE_VERSION), "-o", "key"], check=True, capture_output=True)
    restic("init")
    master, holder = start_cluster(has_worker)

    def ours() -> int:
        return master.json("cluster backup --with-content ours --key-file key")["content"]["read_bytes"]

    def theirs() -> int:
        summary = json.loads(restic("backup files").splitlines()[-1])
        return (summary["files_new"] + summary["files_changed"]) * size

    def percent(part: int) -> str:
        return f"{100 * part / (count * size):.2f}"

    for which, numbers in [("first", range(count)), ("after 1 %", range(0, count, 100))]:
        write(numbers, size)
        holder.ok("dataset push bench files")
        assert not has_worker or size_of("master") < count * size / 2, "the master has a copy"

        own = measure("ours", ours)
        other = measure("theirs", theirs)
        print(f"| {name}, {which}, ms | {own.milliseconds:.0f} | {other.milliseconds:.0f} |")
        print(f"| {name}, {which}, read, % | {percent(own.read_bytes)} | {percent(other.read_bytes)} |")
        print(f"| {name}, {which}, written, % | {percent(own.written_bytes)} | {percent(other.written_bytes)} |")

    master.ok("cluster backups verify ours --key-file key")


def main() -> None:
    large, small = [*map(int, sys.argv[1:]), *[100, 100_000][len(sys.argv) - 1 :]]
    print("| work | ipfs-kit | restic |\n|---|---|---|")
    for name, count, size in [("large", large, 10 * MIB), ("small", small, 4 << 10)]:
        for place in ["master", "worker"]:
            with scope():
                compare(f"{name} on the {place}", count, size, place == "worker")


if __name__ == "__main__":
    main()
