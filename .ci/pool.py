#!/usr/bin/env python3
"""Runs ignored Rust tests side by side, a process each. Each line of the input has a test program, a tab and a test's name."""

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass

# The tests wait about half of their time.
SLOTS = 2 * (os.process_cpu_count() or 1)


@dataclass
class Result:
    name: str
    has_passed: bool
    seconds: float
    cpu_seconds: float
    output: str


def run(program: str, name: str) -> Result:
    began = time.monotonic()
    command = [program, "--ignored", "--exact", name]

    # A pipe would stay open for as long as any process that the test has left behind.
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
            _, status, usage = os.wait4(process.pid, 0)
        log.seek(0)
        output = log.read()
    return Result(name, status == 0 and " 1 passed;" in output, time.monotonic() - began, usage.ru_utime + usage.ru_stime, output)


def main() -> int:
    tests = [line.rstrip("\n").split("\t") for line in sys.stdin]
    failures = []

    with ThreadPoolExecutor(SLOTS) as pool:
        for future in as_completed([pool.submit(run, *test) for test in tests]):
            result = future.result()
            notices = [line for line in result.output.splitlines() if line.startswith("LOUD  ")]
            times = f"{result.seconds:5.1f} s, CPU {result.cpu_seconds:5.1f} s"
            print(f"{'ok  ' if result.has_passed else 'FAIL'}  {times}  {result.name}", *notices, sep="\n", flush=True)
            if not result.has_passed:
                failures.append(result)

    for failure in failures:
        print(failure.output)
    print(f"{len(tests) - len(failures)} tests passed, {len(failures)} failed")
    return 1 if failures or not tests else 0


if __name__ == "__main__":
    sys.exit(main())
