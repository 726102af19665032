#!/usr/bin/env python3
"""The S3 tier while its objects vanish, change, freeze and come back old. The cases are in `losses/`.

FULL=1 runs them against all servers. IPFS_KIT_RELEASED names a release's binary, and adds the cases with its repos.
"""

import argparse
import itertools
import multiprocessing
import os
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor

from garage import Bucket, Garage, scope
from losses import checking, ownership, recovery, released, repair
from s3_servers import GarageWithTls, Minio
from tier_steps import passes

SERVERS: dict[str, Callable[[], Bucket]] = {
    "garage": Garage,
    "garage-tls": GarageWithTls,
    "minio": Minio,
    "minio-tls": lambda: Minio(has_tls=True),
}
# The soak has plain Garage.
DEFAULT_SERVER = "minio-tls"
# Many cases wait for a daemon.
CONCURRENT_CASES = 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", default=[""], help="runs only the cases with one of these in their name or their file's")
    parser.add_argument("--server", action="append", choices=SERVERS, help=f"may be repeated ({DEFAULT_SERVER})")
    arguments = parser.parse_args()

    servers = arguments.server or (list(SERVERS) if os.environ.get("FULL") == "1" else [DEFAULT_SERVER])
    cases = repair.CASES + checking.CASES + ownership.CASES + recovery.CASES + (released.CASES if released.PROGRAM else [])
    cases = [case for case in cases if any(word in f"{case.__module__}.{case.__name__}" for word in arguments.words)]
    if not cases:
        parser.error("no case has such a name")

    results: list[bool] = []
    for name in servers:
        print(f"{name}:", flush=True)
        # Each case has its own working folder, so it needs a process. A fork knows the server's key.
        with scope(), ProcessPoolExecutor(CONCURRENT_CASES, multiprocessing.get_context("fork")) as pool:
            results += pool.map(passes, cases, itertools.repeat(SERVERS[name]()))

    print(f"losses on {', '.join(servers)}: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
